package webdav

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// doorName identifies this door in the change feed and the lock service.
const doorName = "webdav"

// Options configures a Door.
type Options struct {
	Users  *iam.Table
	Tokens access.Tokens
	Access *access.Checker
	Clock  clock.Clock
	Log    *slog.Logger
	Audit  *audit.Log // nil: none
	// Locked calls Door.Locked on the leader. It is nil on the leader and on a single server.
	Locked func(ctx context.Context, volume string, paths []string) (href string, err error)

	// Records persists locks across restarts and failovers. If it is nil, locks end with the process, and
	// ByOrigin and OpenLocal are not needed.
	Records iam.Records
	// ByOrigin returns the credential that an access.Grant.Origin names.
	ByOrigin func(origin string) (access.Credential, error)
	// OpenLocal is Access.Open for a volume of this server. It does not wait while clients reclaim their locks.
	OpenLocal func(who *access.Principal, volume string) (*access.View, error)
}

// Door is the WebDAV server. It implements http.Handler and is safe for concurrent use.
type Door struct {
	o     Options
	locks *lockTable
	sums  sumCache
	stop  context.CancelFunc // nil before Start
	loops sync.WaitGroup
}

// New returns a Door that is not yet started or listening.
func New(o Options) *Door {
	d := &Door{o: o}
	d.locks = newLockTable(&d.o)
	return d
}

// Start restores the persisted locks, and then maintains all locks until Close. It must return before any door
// of the server grants a lock. With Options.Locked set, neither Start nor Close is needed.
func (d *Door) Start(ctx context.Context) error {
	if d.o.Records != nil {
		if err := d.locks.restore(ctx); err != nil {
			return err
		}
	}
	ctx, d.stop = context.WithCancel(context.WithoutCancel(ctx))
	d.loops.Go(func() { d.locks.expire(ctx) })
	d.loops.Go(func() { d.locks.maintain(ctx) })
	d.loops.Go(func() { d.locks.followReplaced(ctx) })
	return nil
}

// Close unlocks the files. Call it when no door grants locks any more. d may be nil.
func (d *Door) Close() {
	if d != nil && d.stop != nil {
		d.stop()
		d.locks.close()
		d.loops.Wait()
	}
}

// Locks returns the locks that are held now.
func (d *Door) Locks() []api.Lock { return d.locks.list() }

// FreeLocks releases the locks of the client that Locks reports as name, and returns their number.
func (d *Door) FreeLocks(ctx context.Context, name string) (int, error) {
	return d.locks.remove(ctx, func(l *lock) bool { return l.Name == name })
}

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve serves WebDAV on l until Shutdown. It uses TLS if secure is not nil.
func (d *Door) Serve(l net.Listener, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "WebDAV", Door: doorName, Handler: d.o.Audit.Handler(doorName, d), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelWarn),
		AllOptions: true, // clients look for the DAV header in the response to OPTIONS *
		Anywhere:   anyNodeCanServe,
	})
}

// anyNodeCanServe reports whether a node other than the leader may serve r. That is true for downloads and
// uploads that submit no lock token.
func anyNodeCanServe(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodPut) && len(r.Header["If"]) == 0
}

// Locked returns the href of the root of a lock that covers any of the paths, or "" if none is locked.
func (d *Door) Locked(volume string, paths []string) (href string) {
	for _, path := range paths {
		if locks := d.locks.covering(key{volume, path}); len(locks) > 0 {
			return locks[0].href
		}
	}
	return ""
}

// method pairs an HTTP method with its handler.
type method struct {
	name  string
	serve func(q *request) error
}

// methods returns the supported methods, in the order of the Allow header.
func methods() []method {
	return []method{
		{http.MethodOptions, (*request).options},
		{http.MethodGet, (*request).get},
		{http.MethodHead, (*request).get},
		{http.MethodPut, (*request).put},
		{http.MethodDelete, (*request).delete},
		{"MKCOL", (*request).mkcol},
		{"PROPFIND", (*request).propfind},
		{"PROPPATCH", (*request).proppatch},
		{"COPY", (*request).copy},
		{"MOVE", (*request).move},
		{"LOCK", (*request).lock},
		{"UNLOCK", (*request).unlock},
	}
}

// request holds the state of one request. Only the handler's goroutine uses it.
type request struct {
	d      *Door
	w      http.ResponseWriter
	r      *http.Request
	ctx    context.Context
	caller *caller
	cond   ifHeader

	views   map[string]*access.View // by volume
	release func()                  // undoes abortOnRevoke; nil before authentication
}

// ServeHTTP implements http.Handler.
func (d *Door) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q := &request{d: d, w: w, r: r, ctx: r.Context()}
	defer func() {
		if q.release != nil {
			q.release()
		}
	}()
	if err := q.serve(); err != nil {
		q.fail(err)
	}
}

func (q *request) serve() error {
	h := q.w.Header()
	h.Set("Cache-Control", "no-cache") // prevents heuristic freshness (RFC 9111, 4.2.2)
	for _, m := range methods() {
		if m.name != q.r.Method {
			continue
		}
		if m.name == http.MethodOptions { // reveals nothing about files, and clients send it before they authenticate
			return m.serve(q)
		}
		var err error
		if q.caller, err = q.d.signIn(q.r); err != nil {
			return err
		}
		if u := q.caller.grant.User; u != nil && u.Name != "" {
			audit.Note(q.ctx, func(e *audit.Event) { e.User, e.Key = u.Name, u.Key })
		}
		q.abortOnRevoke()
		if q.cond, err = parseIf(q.r.Header.Values("If")); err != nil {
			return err
		}
		return m.serve(q)
	}
	h.Set("Allow", allowed())
	return refuse(http.StatusMethodNotAllowed, "there is no method %s here", q.r.Method)
}

// abortOnRevoke arranges for the request to be aborted if its credential is revoked.
func (q *request) abortOnRevoke() {
	ctx, done := q.d.o.Access.Hold(q.ctx, q.caller.principal)
	finish := httpdoor.AbortOnRevoke(ctx, q.w)
	q.ctx, q.r, q.release = ctx, q.r.WithContext(ctx), func() {
		defer done()
		finish()
	}
}

func allowed() string {
	list := ""
	for _, m := range methods() {
		if list != "" {
			list += ", "
		}
		list += m.name
	}
	return list
}

// options handles OPTIONS. Windows and Office continue only if MS-Author-Via is DAV.
func (q *request) options() error {
	h := q.w.Header()
	h["Dav"] = []string{"1, 2, 3", "<http://apache.org/dav/propset/fs/1>"} // the URL advertises the "executable" property
	h.Set("MS-Author-Via", "DAV")
	h.Set("Allow", allowed())
	h.Set("Accept-Ranges", "bytes")
	h.Set("Content-Length", "0")
	q.w.WriteHeader(http.StatusOK)
	return nil
}
