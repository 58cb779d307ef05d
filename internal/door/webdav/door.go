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

// doorName is this door's name in changes and locks.
const doorName = "webdav"

// Options of New.
type Options struct {
	Users  *iam.Table
	Tokens access.Tokens
	Access *access.Checker
	Clock  clock.Clock
	Log    *slog.Logger
	Audit  *audit.Log // nil: none
	// Locked is Door.Locked of the leader, on a node that does not lead; nil: this door has the locks.
	Locked func(ctx context.Context, volume string, paths []string) (href string, err error)

	// Records keep the locks for the next server; nil: they end with this one. The other two are then not needed.
	Records iam.Records
	// ByOrigin returns the credential that an access.Grant.Origin names.
	ByOrigin func(origin string) (access.Credential, error)
	// OpenLocal is Access.Open for a volume of this server. It does not wait while clients reclaim their locks.
	OpenLocal func(who *access.Principal, volume string) (*access.View, error)
}

// Door is the WebDAV door.
type Door struct {
	o     Options
	locks *lockTable
	sums  sumCache
	stop  context.CancelFunc // nil before Start
	loops sync.WaitGroup
}

// New makes the door.
func New(o Options) *Door {
	d := &Door{o: o}
	d.locks = newLockTable(&d.o)
	return d
}

// Start restores the stored locks, and looks after all locks until Close. It must return before any door of the
// server grants a lock. A door with Options.Locked needs neither call.
func (d *Door) Start(ctx context.Context) error {
	if d.o.Records != nil {
		if err := d.locks.restore(ctx); err != nil {
			return err
		}
	}
	ctx, d.stop = context.WithCancel(context.WithoutCancel(ctx))
	d.loops.Go(func() { d.locks.expire(ctx) })
	d.loops.Go(func() { d.locks.maintain(ctx) })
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

// FreeLocks releases the locks of a holder, named as in Locks, and counts them.
func (d *Door) FreeLocks(ctx context.Context, name string) (int, error) {
	return d.locks.remove(ctx, func(l *lock) bool { return l.Name == name })
}

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve answers on l until Shutdown: over TLS where secure is not nil.
func (d *Door) Serve(l net.Listener, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "WebDAV", Door: doorName, Handler: d.o.Audit.Handler(doorName, d), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelWarn),
		AllOptions: true, // clients look for DAV in the answer of OPTIONS *
		Anywhere:   anywhere,
	})
}

// anywhere reports whether any node of a cluster can answer a request: it carries a file, and names no lock.
func anywhere(r *http.Request) bool {
	return (r.Method == http.MethodGet || r.Method == http.MethodHead || r.Method == http.MethodPut) && len(r.Header["If"]) == 0
}

// Locked returns the address of a lock that holds for one of some paths in a volume; "" if there is none.
func (d *Door) Locked(volume string, paths []string) (href string) {
	for _, path := range paths {
		if locks := d.locks.covering(key{volume, path}); len(locks) > 0 {
			return locks[0].href
		}
	}
	return ""
}

// method is how one method of HTTP is answered.
type method struct {
	name  string
	serve func(q *request) error
}

// methods are all there are, in the order in which Allow lists them.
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

// request is one request on its way.
type request struct {
	d    *Door
	w    http.ResponseWriter
	r    *http.Request
	ctx  context.Context
	who  *caller
	cond ifHeader

	views   map[string]*access.View // by volume
	release func()                  // ends the hold; nil: there is none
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
	h.Set("Cache-Control", "no-cache") // else a cache may guess how long a file stays as it is (RFC 9111, 4.2.2)
	for _, m := range methods() {
		if m.name != q.r.Method {
			continue
		}
		if m.name == http.MethodOptions { // which says nothing of files, and comes before signing in
			return m.serve(q)
		}
		var err error
		if q.who, err = q.d.signIn(q.r); err != nil {
			return err
		}
		if u := q.who.grant.User; u != nil && u.Name != "" {
			audit.Note(q.ctx, func(e *audit.Event) { e.User, e.Key = u.Name, u.Key })
		}
		q.hold()
		if q.cond, err = parseIf(q.r.Header.Values("If")); err != nil {
			return err
		}
		return m.serve(q)
	}
	h.Set("Allow", allowed())
	return refuse(http.StatusMethodNotAllowed, "there is no method %s here", q.r.Method)
}

// hold makes the request end with its credential.
func (q *request) hold() {
	ctx, done := q.d.o.Access.Hold(q.ctx, q.who.principal)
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

// options says what there is. Windows and Office go on only where MS-Author-Via says DAV.
func (q *request) options() error {
	h := q.w.Header()
	h["Dav"] = []string{"1, 2, 3", "<http://apache.org/dav/propset/fs/1>"} // the property executable
	h.Set("MS-Author-Via", "DAV")
	h.Set("Allow", allowed())
	h.Set("Accept-Ranges", "bytes")
	h.Set("Content-Length", "0")
	q.w.WriteHeader(http.StatusOK)
	return nil
}
