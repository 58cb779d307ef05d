package s3

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// hold ends a request in progress when its credential ends, or a right that it used is taken away.
type hold struct {
	done, finish func()
	who          *access.Principal

	mu   sync.Mutex
	used []allowed // guarded by mu
}

// allowed is a decision in a request's favour.
type allowed struct {
	request  *iam.Request
	inBucket bool // one that exists
	bucket   string
	granted  bool // by the ACL of an object, or because the action needs only not to be denied
}

// stillGranted is granted in a bucket as it is now. Turning its ACLs off ends only what an ACL gave.
func (a allowed) stillGranted(b *access.Bucket) bool {
	return a.granted && (!b.ACLsOff() || a.request.Action == listenToBucket)
}

// mostUsed bounds the decisions that are made again. Only a bulk delete has more, and it is short.
const mostUsed = 8

// note remembers a decision. h may be nil, as for work of the door itself.
func (h *hold) note(a allowed) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.used) < mostUsed {
		h.used = append(h.used, a)
	}
}

// user is the request's user with the policies that hold now.
func (h *hold) user() (*iam.Identity, error) {
	g, err := h.who.Credential()
	if err != nil {
		return nil, err
	}
	return g.User, nil
}

// recheck makes the decisions again, with the user and the buckets as they are now.
func (h *hold) recheck(ctx context.Context, checker *access.Checker, who *iam.Identity) error {
	h.mu.Lock()
	used := slices.Clone(h.used)
	h.mu.Unlock()
	for _, a := range used {
		b := &access.Bucket{Name: a.bucket}
		var err error
		if a.inBucket {
			b, err = checker.Bucket(ctx, a.bucket)
		}
		if err == nil {
			err = b.May(who, a.request, a.stillGranted(b))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// hold registers the request of q.who, until release.
func (q *request) hold() {
	if q.held != nil {
		return
	}
	who := &access.Principal{Credential: access.UserCredential(q.o.Users, q.who)}
	h, checker := &hold{who: who}, q.o.Access
	q.ctx, h.done = checker.HoldWhile(q.ctx, who, func(ctx context.Context, g *access.Grant) error { return h.recheck(ctx, checker, g.User) })
	q.held, h.finish = h, httpdoor.AbortOnRevoke(q.ctx, q.w)
}

// release ends the hold. It panics with http.ErrAbortHandler if that was revoked.
func (q *request) release() {
	if q.held != nil {
		defer q.held.done()
		q.held.finish()
	}
}
