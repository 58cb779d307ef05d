package rest

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/thumbnail"
	"github.com/strakefs/strake/internal/vfs"
)

// door is this door's name in changes.
const door = "rest"

// Volumes finds a volume's FS; "" is the default volume. fsapi.NotExist.
type Volumes interface {
	Volume(name string) (fs vfs.FS, resolved string, err error)
}

// Tokens authenticates bearer tokens.
type Tokens = access.Tokens

// Feed follows committed changes. fn gets each batch's changes in order; the
// call ends with ctx, with fn's error, or with fsapi.NotExist where from is no
// longer retained.
type Feed interface {
	Last() uint64
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
	// VolumeName names a volume for events.
	VolumeName(id fsapi.VolumeID) string
}

// Options of New.
type Options struct {
	Volumes   Volumes
	Tokens    Tokens
	Users     *iam.Table      // who may sign in with Basic authentication; nil: nobody
	Access    *access.Checker // of Volumes; nil: one with the defaults
	Feed      Feed
	Endpoints []Endpoint // administration
	// Elsewhere finds the server of another group that keeps a volume, and then answers requests about it; nil: this one
	// does. The field itself may be nil.
	Elsewhere func(volume string) *Other
	// Snapshots lists those of a volume of this server, the oldest first; nil: versions come from none.
	Snapshots func(ctx context.Context, volume string) ([]vfs.Snapshot, error)
	// Tiers is the bitmask of tiers on which all bytes of a file can be read: bit
	// 0 hot, 1 warm, 2 cold.
	Tiers   func(ctx context.Context, volume string, ino fsapi.Ino) (uint8, error)
	Metrics http.Handler // GET /metrics
	Ready   func() error // GET /readyz: nil when every door answers
	Audit   *audit.Log   // nil: none
	Log     *slog.Logger
	Version string
	Store   string // the store's id, for api.StoreHeader; "": it is not named
	Pages   Pages  // on the network; nil: none
	// Thumbnails makes the renditions of pictures; nil: there are none.
	Thumbnails *thumbnail.Maker
	// Publish, if set, returns when what an administrator has changed holds on all nodes. The answer waits for it.
	Publish func(context.Context) error
}

// Pages are what browsers show: the web console.
type Pages interface {
	// Routes are patterns of http.ServeMux, each with what serves it.
	Routes() map[string]http.Handler
	// Principal is who sent a request from a browser; ok is false where that is nobody who
	// signed in. fsapi.Unauthorized for a request that another site made.
	Principal(r *http.Request) (p *access.Principal, ok bool, err error)
}

// Door is the HTTP door. It has two handlers: one for the network, which asks
// for tokens, and one for the socket in the data directory, whose file mode is
// the authority.
type Door struct {
	o     Options
	table []Endpoint
	finds chan struct{} // one value for each search in progress
}

// New makes the door. It fails if two endpoints claim one pattern.
func New(o Options) *Door {
	if o.Access == nil {
		o.Access = access.New(o.Volumes, "")
	}
	d := &Door{o: o, finds: make(chan struct{}, maxFinds)}
	d.table = slices.Concat(d.endpoints(), d.findEndpoints(), d.versionEndpoints(), []Endpoint{d.thumbnailEndpoint()}, o.Endpoints)
	return d
}

// Handler serves requests; with trusted, every request is an administrator's.
func (d *Door) Handler(trusted bool) http.Handler {
	mux := http.NewServeMux()
	for _, e := range d.table {
		mux.Handle(e.Method+" "+e.Path, d.guard(e, trusted))
		if root, ok := strings.CutSuffix(e.Path, "/{path...}"); ok {
			mux.Handle(e.Method+" "+root, d.guard(e, trusted))
		}
	}
	if trusted {
		profiles(mux)
	} else if d.o.Pages != nil {
		for pattern, h := range d.o.Pages.Routes() {
			mux.Handle(pattern, h)
		}
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if allow := methodsAt(mux, r); len(allow) > 0 {
			w.Header().Set("Allow", strings.Join(allow, ", "))
			d.fail(w, r, &statusError{http.StatusMethodNotAllowed, fsapi.Errorf(fsapi.NotSupported, "%s takes %s, not %s", r.URL.Path, strings.Join(allow, ", "), r.Method)})
			return
		}
		d.fail(w, r, fsapi.Errorf(fsapi.NotExist, "there is nothing at %s %s; see /v1/openapi.json", r.Method, r.URL.Path))
	})
	return d.o.Audit.Handler(door, plain(mux))
}

// plain hands over requests with plain paths: without "//", "/./" and "/../". http.ServeMux
// would send a redirection, which curl and others do not follow unless told to: an upload
// would not have happened, and nobody would notice. A dot is one in either form (RFC 3986,
// 6.2.2.2).
func plain(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sent := r.URL.EscapedPath()
		clean := path.Clean("/" + dots.Replace(sent))
		if strings.HasSuffix(sent, "/") && clean != "/" {
			clean += "/"
		}
		if clean != sent {
			if u, err := url.Parse(clean); err == nil {
				other := *r
				u.RawQuery = r.URL.RawQuery
				other.URL = u
				r = &other
			}
		}
		next.ServeHTTP(w, r)
	})
}

var dots = strings.NewReplacer("%2e", ".", "%2E", ".")

// methodsAt are the methods that there are for the path of a request.
func methodsAt(mux *http.ServeMux, r *http.Request) (list []string) {
	for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPatch, http.MethodPost, http.MethodDelete} {
		other := *r
		other.Method = method
		if _, pattern := mux.Handler(&other); pattern != "/" && pattern != "" {
			list = append(list, method)
		}
	}
	return list
}

// profiles serves the Go runtime's profiles (net/http/pprof): to those whom the
// socket lets in only, as they show what is in memory.
func profiles(mux *http.ServeMux) {
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
}

// guard checks the token, runs the endpoint and writes its error.
func (d *Door) guard(e Endpoint, trusted bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		audit.Note(r.Context(), func(a *audit.Event) {
			a.Action = e.Method + " " + strings.TrimSuffix(e.Path, "/{path...}")
			if a.Resource = r.PathValue("path"); trusted {
				a.User, a.Address = "local/socket", ""
			}
		})
		w.Header().Set("Cache-Control", "no-cache") // else a cache may guess how long a file stays as it is (RFC 9111, 4.2.2)
		if d.o.Store != "" {
			w.Header().Set(api.StoreHeader, d.o.Store)
		}
		if e.Role > RoleNone {
			c, err := d.authorize(r, &e, trusted)
			if err != nil {
				if fsapi.KindOf(err) == fsapi.Unauthorized {
					w.Header().Set("WWW-Authenticate", `Bearer realm="strake"`)
				}
				refuse(w, httpdoor.Status(fsapi.KindOf(err)), err)
				return
			}
			ctx := context.WithValue(r.Context(), callerKey{}, c)
			if !trusted {
				var done func()
				ctx, done = d.o.Access.HoldWhile(ctx, c.who, func(_ context.Context, g *Grant) error { return e.admits(g) })
				defer done()
				defer httpdoor.AbortOnRevoke(ctx, w)()
			}
			r = r.WithContext(ctx)
		}
		if r = d.mayGoOn(r, &e); d.o.Publish != nil && (e.Role == RoleAdmin || e.members) && e.Method != http.MethodGet {
			r = r.WithContext(context.WithValue(r.Context(), publishKey{}, d.o.Publish))
		}
		if err := e.serve(w, r); err != nil {
			if err, done := d.answered(w, r, &e, err); !done {
				d.fail(w, r, err)
			}
		}
	})
}

// fail answers an error. After the header has gone out the connection is cut,
// so that the client cannot take a part for the whole.
func (d *Door) fail(w http.ResponseWriter, r *http.Request, err error) {
	if cut, ok := errors.AsType[*cutError](err); ok {
		d.o.Log.Warn("rest: response cut short", "path", r.URL.Path, "err", cut.err)
		panic(http.ErrAbortHandler)
	}
	of := &inVolume{volume: r.URL.Query().Get("volume")}
	if errors.As(err, &of) || r.Method != http.MethodPost {
		if fs, verr := d.view(r.Context(), of.volume); verr == nil {
			err = withPaths(r.Context(), fs, err)
		}
	}
	kind := fsapi.KindOf(err)
	status := httpdoor.Status(kind)
	if own, ok := errors.AsType[*statusError](err); ok {
		status = own.status
	}
	if status >= 500 && kind != fsapi.NotSupported {
		d.o.Log.Warn("rest: request failed", "method", r.Method, "path", r.URL.Path, "err", err)
	}
	refuse(w, status, err)
}

func refuse(w http.ResponseWriter, status int, err error) {
	kind := fsapi.KindOf(err)
	_ = writeJSON(w, status, api.Error{Kind: kind.Error(), Code: int(kind), Message: err.Error(), Field: fsapi.FieldOf(err)})
}

// Refuse answers a request with an error, as the door does.
func Refuse(w http.ResponseWriter, err error) { refuse(w, httpdoor.Status(fsapi.KindOf(err)), err) }

// cutError is an error after part of the response has been sent.
type cutError struct{ err error }

func (c *cutError) Error() string { return c.err.Error() }

// statusError is an error with a status that no kind has.
type statusError struct {
	status int
	err    error
}

func (s *statusError) Error() string { return s.err.Error() }
func (s *statusError) Unwrap() error { return s.err }

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve answers on l until Shutdown: over TLS where secure, which it owns from then
// on, is not nil. It owns one goroutine and the connections' ones.
func (d *Door) Serve(l net.Listener, trusted bool, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "HTTP", Door: door, Handler: d.Handler(trusted), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelWarn),
		Anywhere: anywhere, Browsers: d.o.Pages != nil,
	})
}

// anywhere reports whether any node of a cluster can answer a request: it is about files, and has a token. Only
// the leader knows the sessions of the console.
func anywhere(r *http.Request) bool {
	clean := path.Clean(r.URL.Path) + "/"
	return r.Header.Get("Authorization") != "" &&
		slices.ContainsFunc([]string{"/v1/files/", "/v1/ls/", "/v1/archive/", "/v1/ranges/"}, func(p string) bool { return strings.HasPrefix(clean, p) })
}

// publishKey is where the context of a request has Options.Publish, if its answer must wait for that.
type publishKey struct{}

// published is the error of an endpoint, or else returns when its change holds on all nodes.
func published(ctx context.Context, err error) error {
	if publish, ok := ctx.Value(publishKey{}).(func(context.Context) error); ok && err == nil {
		return publish(ctx)
	}
	return err
}

var cred = &fsapi.Cred{Door: door}
