package webdav

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// scope selects the locks that checkLocks examines. Each value includes the previous one.
type scope int

const (
	scopeSelf   scope = iota // locks that cover the resource
	scopeParent              // and its parent, which gains or loses a member
	scopeTree                // and all its descendants
)

// checkLocks fails with 423 unless, for each locked path in the scope, the caller owns a lock that covers it
// and has submitted the token in the If header.
func (q *request) checkLocks(p *resource, s scope) error {
	keys := []key{p.key()}
	if up, ok := p.key().parent(); ok && (s == scopeParent || s == scopeTree) {
		keys = append(keys, up)
	}
	if s == scopeTree {
		keys = append(keys, q.d.locks.lockedDescendants(p.key())...)
	}
	if q.d.o.Locked != nil {
		return q.checkLocksAtLeader(keys)
	}
	for _, k := range keys {
		locks := q.d.locks.covering(k)
		mine := func(l lock) bool { return l.Who == q.caller.name() && q.cond.submitted(l.token) }
		if len(locks) > 0 && !slices.ContainsFunc(locks, mine) { // one of several shared locks is enough
			return tokenMissing(locks[0].href)
		}
	}
	if s == scopeTree {
		return q.checkForeignLocksInTree(p)
	}
	return nil
}

func tokenMissing(href string) error {
	return &statusError{status: http.StatusLocked, cond: "lock-token-submitted", href: href, err: fsapi.WouldBlock}
}

// checkLocksAtLeader implements checkLocks on a node that is not the leader. Requests served there submit no
// tokens, so any lock is a conflict.
func (q *request) checkLocksAtLeader(keys []key) error {
	paths := make([]string, len(keys))
	for i, k := range keys {
		paths[i] = k.path
	}
	href, err := q.d.o.Locked(q.ctx, keys[0].volume, paths)
	if err == nil && href != "" {
		err = tokenMissing(href)
	}
	return err
}

// lock handles LOCK. A request with a body creates a lock, and one without refreshes a lock.
func (q *request) lock() error {
	timeout, err := lockTimeout(q.r.Header.Get("Timeout"))
	if err != nil {
		return err
	}
	p, err := q.target(true)
	if err != nil {
		return err
	}
	if err := q.may(p, access.PutObject); err != nil { // before the body is read
		return err
	}
	body, err := q.body()
	if err != nil {
		return err
	}
	if body == nil {
		return q.refresh(p, timeout)
	}
	l, err := q.parseLockInfo(body)
	if err != nil {
		return err
	}
	if l.timeout = timeout; timeout == 0 {
		l.timeout = defaultTimeout
	}
	if err := q.mayLock(p); err != nil {
		return err
	}
	made := !p.exists()
	if made {
		if err := q.createEmpty(p); err != nil {
			return err
		}
	}
	l.key, l.href, l.holder, l.principal = p.key(), p.responseHref(), q.holder(), q.caller.principal
	granted, err := q.d.locks.acquire(q.ctx, l)
	if err != nil {
		return err
	}
	q.w.Header().Set("Lock-Token", "<"+l.token+">")
	code := http.StatusOK
	if made {
		code = http.StatusCreated
	}
	return q.sendLock(code, &granted)
}

// holder returns the caller's identity as a lock records it.
func (q *request) holder() holder {
	h := holder{Who: q.caller.name(), Name: "anonymous", Origin: q.caller.grant.Origin, Conditions: q.caller.principal.Conditions}
	if u := q.caller.grant.User; u != nil {
		h.Key = u.Key
	}
	audit.Note(q.ctx, func(e *audit.Event) { h.Name = cmp.Or(e.User, h.Name) })
	return h
}

// mayLock checks the preconditions, and that the caller may write p, or create it if it does not exist.
func (q *request) mayLock(p *resource) error {
	if err := q.checkPreconditions(p); err != nil {
		return err
	}
	if p.exists() {
		return p.fs.Access(q.ctx, cred, p.attr.Ino, 2)
	}
	if err := q.checkParent(p); err != nil {
		return err
	}
	return q.checkLocks(p, scopeParent)
}

// createEmpty creates the empty file that locking an unmapped URL requires (RFC 4918, 7.3).
func (q *request) createEmpty(p *resource) error {
	if p.slash {
		return refuse(http.StatusConflict, "%s ends in a slash, as directories do: make it first", q.displayPath(p))
	}
	file := vfs.NewNode{Type: fsapi.TypeRegular, Mode: q.d.o.Access.FileMode()}
	attr, f, err := p.fs.Create(q.ctx, cred, p.dir.Ino, p.name, file, vfs.OpenWrite|vfs.OpenExcl)
	if errors.Is(err, fsapi.Exist) {
		return refuse(http.StatusConflict, "another client has just created %s: try again", q.displayPath(p))
	}
	if err != nil {
		return err
	}
	p.attr = attr
	if err := f.Close(); err != nil {
		return err
	}
	return p.fs.SyncDir(q.ctx, cred, p.dir.Ino)
}

// parseLockInfo builds the requested lock from a lockinfo element and the Depth header.
func (q *request) parseLockInfo(body *element) (*lock, error) {
	kind, scope := body.child("locktype"), body.child("lockscope")
	if body.name != (name{davNS, "lockinfo"}) || kind == nil || scope == nil || kind.child("write") == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "the body is not a lockinfo with the locktype write and a lockscope")
	}
	l := &lock{owner: body.child("owner"), shared: scope.child("shared") != nil}
	if !l.shared && scope.child("exclusive") == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "a lockscope is exclusive or shared")
	}
	switch q.r.Header.Get("Depth") {
	case "", "infinity", "Infinity":
		l.deep = true
	case "0":
	default:
		return nil, fsapi.Errorf(fsapi.Invalid, "the Depth of a lock is 0 or infinity")
	}
	return l, nil
}

// lockTimeout returns the first valid value in a Timeout header, capped at maxTimeout, or 0 without a header.
func lockTimeout(header string) (time.Duration, error) {
	if header == "" {
		return 0, nil
	}
	for _, v := range strings.Split(header, ",") {
		v = strings.TrimSpace(v)
		if strings.EqualFold(v, "Infinite") {
			return maxTimeout, nil
		}
		if s, ok := strings.CutPrefix(strings.ToLower(v), "second-"); ok {
			if n, err := strconv.ParseUint(s, 10, 32); err == nil && n > 0 {
				return min(time.Duration(n)*time.Second, maxTimeout), nil
			}
		}
	}
	return 0, fsapi.Errorf(fsapi.Invalid, "Timeout: %s is neither Second-N nor Infinite", header)
}

func (q *request) refresh(p *resource, timeout time.Duration) error {
	if len(q.cond) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "a LOCK without a body refreshes a lock, and the If header names it")
	}
	for _, list := range q.cond {
		for _, c := range list.conds {
			if l, err := q.d.locks.refresh(q.ctx, p.key(), c.token, q.caller.name(), timeout); err != nil {
				return err
			} else if l != nil {
				return q.sendLock(http.StatusOK, l)
			}
		}
	}
	return &statusError{status: http.StatusPreconditionFailed, cond: "lock-token-matches-request-uri", err: fsapi.Precondition}
}

func (q *request) sendLock(code int, l *lock) error {
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(code)
	x := &writer{w: q.w}
	x.raw(xmlHead + `<D:prop xmlns:D="DAV:"><D:lockdiscovery>`)
	x.lock(l, l.timeout)
	x.raw("</D:lockdiscovery></D:prop>")
	return abortResponse(x.err)
}

// lock writes l as an activelock element, whose timeout is the time left, rounded up to seconds.
func (x *writer) lock(l *lock, left time.Duration) {
	scope, depth := "exclusive", "0"
	if l.shared {
		scope = "shared"
	}
	if l.deep {
		depth = "infinity"
	}
	x.raw("<D:activelock><D:locktype><D:write/></D:locktype><D:lockscope><D:" + scope + "/></D:lockscope>")
	x.element("depth", depth)
	if l.owner != nil {
		x.tree(l.owner, map[string]string{"D": davNS})
	}
	seconds := int64((left + time.Second - 1) / time.Second)
	x.element("timeout", "Second-"+strconv.FormatInt(seconds, 10))
	x.raw("<D:locktoken>")
	x.element("href", l.token)
	x.raw("</D:locktoken><D:lockroot>")
	x.element("href", l.href)
	x.raw("</D:lockroot></D:activelock>")
}

func (q *request) unlock() error {
	token, ok := strings.CutPrefix(strings.TrimSpace(q.r.Header.Get("Lock-Token")), "<")
	token, closed := strings.CutSuffix(token, ">")
	if !ok || !closed {
		return fsapi.Errorf(fsapi.Invalid, "UNLOCK names the lock in the header Lock-Token: <TOKEN>")
	}
	p, err := q.target(true)
	if err != nil {
		return err
	}
	if err := q.may(p, access.PutObject); err != nil {
		return err
	}
	for _, l := range q.d.locks.covering(p.key()) {
		if l.token != token {
			continue
		}
		// A bearer token with write access is an administrative credential, and may release any lock.
		if l.Who != q.caller.name() && (q.caller.grant.User != nil || q.caller.grant.Role < access.RoleWrite) {
			return fsapi.Errorf(fsapi.NotPermitted, "the lock belongs to another user: an administrator can release it with a token")
		}
		if _, err := q.d.locks.remove(q.ctx, func(o *lock) bool { return o.token == token }); err != nil {
			return err
		}
		q.w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return &statusError{status: http.StatusConflict, cond: "lock-token-matches-request-uri", err: fsapi.NotExist}
}
