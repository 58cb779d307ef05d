package s3

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// revocationGuard aborts a running request when its credential expires or a permission that it used is revoked.
type revocationGuard struct {
	unregister, abortIfRevoked func()
	principal                  *access.Principal

	mu   sync.Mutex
	used []usedPermission // guarded by mu
}

// usedPermission records an access check that the request passed.
type usedPermission struct {
	request  *iam.Request
	inBucket bool // the bucket existed
	bucket   string
	granted  bool // by an object ACL, or because the action is allowed unless denied
}

// stillGranted returns granted under the bucket's current settings. Disabling ACLs revokes only what an ACL granted.
func (p usedPermission) stillGranted(b *access.Bucket) bool {
	return p.granted && (!b.ACLsOff() || p.request.Action == listenToBucket)
}

// maxUsedPermissions limits the checks that are repeated. Only DeleteObjects makes more, and it is short.
const maxUsedPermissions = 8

// track records a passed check. The guard is nil for the door's background work.
func (rg *revocationGuard) track(a usedPermission) {
	if rg == nil {
		return
	}
	rg.mu.Lock()
	defer rg.mu.Unlock()
	if len(rg.used) < maxUsedPermissions {
		rg.used = append(rg.used, a)
	}
}

// forget drops the recorded checks. A nil guard has none.
func (rg *revocationGuard) forget() {
	if rg == nil {
		return
	}
	rg.mu.Lock()
	defer rg.mu.Unlock()
	rg.used = nil
}

// user returns the request's user with their current policies.
func (rg *revocationGuard) user() (*iam.Identity, error) {
	g, err := rg.principal.Credential()
	if err != nil {
		return nil, err
	}
	return g.User, nil
}

// reauthorize repeats the recorded checks against the current user and bucket settings.
func (rg *revocationGuard) reauthorize(ctx context.Context, checker *access.Checker, user *iam.Identity) error {
	rg.mu.Lock()
	used := slices.Clone(rg.used)
	rg.mu.Unlock()
	for _, a := range used {
		b := &access.Bucket{Name: a.bucket}
		var err error
		if a.inBucket {
			b, err = checker.Bucket(ctx, a.bucket)
		}
		if err == nil {
			err = b.May(user, a.request, a.stillGranted(b))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// watchRevocation installs the guard for q.user, until unwatchRevocation.
func (q *request) watchRevocation() {
	if q.guard != nil {
		return
	}
	principal := &access.Principal{Credential: access.UserCredential(q.opts.Users, q.user)}
	h, checker := &revocationGuard{principal: principal}, q.opts.Access
	q.ctx, h.unregister = checker.HoldWhile(q.ctx, principal,
		func(ctx context.Context, g *access.Grant) error { return h.reauthorize(ctx, checker, g.User) })
	q.guard, h.abortIfRevoked = h, httpdoor.AbortOnRevoke(q.ctx, q.w)
}

// unwatchRevocation removes the guard. It panics with http.ErrAbortHandler if access was revoked.
func (q *request) unwatchRevocation() {
	if q.guard != nil {
		defer q.guard.unregister()
		q.guard.abortIfRevoked()
	}
}
