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
}

// Door is the WebDAV door.
type Door struct {
	o     Options
	locks *lockTable
	sums  sumCache
}

// New makes the door.
func New(o Options) *Door { return &Door{o: o, locks: newLockTable(o.Clock)} }

// Server runs the door on a listener and ends with Shutdown.
type Server struct {
	door *Door
	http *httpdoor.Server
	stop context.CancelFunc
	wait sync.WaitGroup
}

// Connections is the number of clients that are connected now.
func (s *Server) Connections() int { return s.http.Connections() }

// Serve answers on l until Shutdown: over TLS where secure is not nil.
func (d *Door) Serve(l net.Listener, secure *tls.Config) *Server {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Server{door: d, stop: cancel, http: httpdoor.Serve(l, httpdoor.Options{
		Protocol: "WebDAV", Door: doorName, Handler: d.o.Audit.Handler(doorName, d), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelWarn),
		AllOptions: true, // clients look for DAV in the answer of OPTIONS *
		Anywhere:   anywhere,
	})}
	s.wait.Go(func() { d.locks.expire(ctx) })
	return s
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

// Shutdown stops listening, lets running requests end within ctx, gives up all locks and
// returns when nothing is left.
func (s *Server) Shutdown(ctx context.Context) error {
	err := s.http.Shutdown(ctx)
	s.stop()
	s.wait.Wait()
	s.door.locks.close()
	return err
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
