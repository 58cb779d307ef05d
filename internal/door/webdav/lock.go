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

// scope says which locks matter for a request.
type scope int

const (
	itself  scope = iota // of the place
	names                // and of its directory, which gets or loses a name
	allOfIt              // and of everything in the place
)

// unlocked says whether the caller may change a place: of each lock that holds for it, the
// If header has the token. 423 where not.
func (q *request) unlocked(p *place, s scope) error {
	places := []key{p.key()}
	if up, ok := p.key().above(); ok && (s == names || s == allOfIt) {
		places = append(places, up)
	}
	if s == allOfIt {
		places = append(places, q.d.locks.below(p.key())...)
	}
	if q.d.o.Locked != nil {
		return q.unlockedAtLeader(places)
	}
	for _, k := range places {
		locks := q.d.locks.covering(k)
		mine := func(l lock) bool { return l.Who == q.who.name() && q.cond.submitted(l.token) }
		if len(locks) > 0 && !slices.ContainsFunc(locks, mine) { // one of several shared ones is enough
			return tokenMissing(locks[0].href)
		}
	}
	return nil
}

func tokenMissing(href string) error {
	return &refusal{status: http.StatusLocked, cond: "lock-token-submitted", href: href, err: fsapi.WouldBlock}
}

// unlockedAtLeader is unlocked for a request that names no lock.
func (q *request) unlockedAtLeader(places []key) error {
	paths := make([]string, len(places))
	for i, k := range places {
		paths[i] = k.path
	}
	href, err := q.d.o.Locked(q.ctx, places[0].volume, paths)
	if err == nil && href != "" {
		err = tokenMissing(href)
	}
	return err
}

// lock answers LOCK: with a body it takes a lock, without one it refreshes one.
func (q *request) lock() error {
	timeout, err := lockTimeout(q.r.Header.Get("Timeout"))
	if err != nil {
		return err
	}
	p, err := q.here(true)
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
	l, err := q.wanted(body)
	if err != nil {
		return err
	}
	if l.timeout = timeout; timeout == 0 {
		l.timeout = defaultTimeout
	}
	if err := q.mayLock(p); err != nil {
		return err
	}
	made := !p.there()
	if made {
		if err := q.reserve(p); err != nil {
			return err
		}
	}
	l.key, l.href, l.holder, l.principal = p.key(), p.shown(), q.holder(), q.who.principal
	granted, err := q.d.locks.take(q.ctx, l)
	if err != nil {
		return err
	}
	q.w.Header().Set("Lock-Token", "<"+l.token+">")
	code := http.StatusOK
	if made {
		code = http.StatusCreated
	}
	return q.lockAnswer(code, &granted)
}

// holder describes the caller for a lock.
func (q *request) holder() holder {
	h := holder{Who: q.who.name(), Name: "anonymous", Origin: q.who.grant.Origin, Conditions: q.who.principal.Conditions}
	if u := q.who.grant.User; u != nil {
		h.Key = u.Key
	}
	audit.Note(q.ctx, func(e *audit.Event) { h.Name = cmp.Or(e.User, h.Name) })
	return h
}

// mayLock says whether the caller may write what is to be locked, or make it.
func (q *request) mayLock(p *place) error {
	if err := q.holdsFor(p); err != nil {
		return err
	}
	if p.there() {
		return p.fs.Access(q.ctx, cred, p.attr.Ino, 2)
	}
	if err := q.mayMake(p); err != nil {
		return err
	}
	return q.unlocked(p, names)
}

// reserve makes the empty file that a lock is on where there was nothing (RFC 4918, 7.3).
func (q *request) reserve(p *place) error {
	if p.slash {
		return refuse(http.StatusConflict, "%s ends in a slash, as directories do: make it first", q.shownPath(p))
	}
	attr, f, err := p.fs.Create(q.ctx, cred, p.dir.Ino, p.name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: q.d.o.Access.FileMode()}, vfs.OpenWrite|vfs.OpenExcl)
	if errors.Is(err, fsapi.Exist) {
		return refuse(http.StatusConflict, "another client has just created %s: try again", q.shownPath(p))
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

// wanted is the lock that a body asks for.
func (q *request) wanted(body *element) (*lock, error) {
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

// lockTimeout reads the Timeout header, of which the first value that is understood counts.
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

func (q *request) refresh(p *place, timeout time.Duration) error {
	if len(q.cond) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "a LOCK without a body refreshes a lock, and the If header names it")
	}
	for _, list := range q.cond {
		for _, c := range list.conds {
			if l, err := q.d.locks.refresh(q.ctx, p.key(), c.token, q.who.name(), timeout); err != nil {
				return err
			} else if l != nil {
				return q.lockAnswer(http.StatusOK, l)
			}
		}
	}
	return &refusal{status: http.StatusPreconditionFailed, cond: "lock-token-matches-request-uri", err: fsapi.Precondition}
}

func (q *request) lockAnswer(code int, l *lock) error {
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(code)
	x := &writer{w: q.w}
	x.raw(xmlHead + `<D:prop xmlns:D="DAV:"><D:lockdiscovery>`)
	x.lock(l)
	x.raw("</D:lockdiscovery></D:prop>")
	return cut(x.err)
}

// lock writes a lock as activelock.
func (x *writer) lock(l *lock) {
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
	x.element("timeout", "Second-"+strconv.FormatInt(int64(l.timeout/time.Second), 10))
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
	p, err := q.here(true)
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
		if l.Who != q.who.name() && (q.who.grant.User != nil || q.who.grant.Role < access.RoleWrite) { // a token is for administration, too
			return fsapi.Errorf(fsapi.NotPermitted, "the lock belongs to another user: an administrator can release it with a token")
		}
		if _, err := q.d.locks.remove(q.ctx, func(o *lock) bool { return o.token == token }); err != nil {
			return err
		}
		q.w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return &refusal{status: http.StatusConflict, cond: "lock-token-matches-request-uri", err: fsapi.NotExist}
}
