package rest

import (
	"cmp"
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
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/thumbnail"
	"github.com/strakefs/strake/internal/vfs"
)

// door is the name of this door in the change feed and the audit log.
const door = "rest"

// Volumes resolves a volume name; "" is the default volume. Volume returns fsapi.NotExist for an unknown name.
type Volumes interface {
	Volume(name string) (fs vfs.FS, resolved string, err error)
}

// Tokens authenticates bearer tokens.
type Tokens = access.Tokens

// Feed is the log of durable changes.
type Feed interface {
	// Last returns the number of the newest transaction, once that is durable.
	Last(ctx context.Context) (uint64, error)
	// Follow calls fn for each transaction in order, until ctx ends or fn fails. It returns fsapi.NotExist if from is no
	// longer retained.
	Follow(ctx context.Context, from uint64, fn func(seq uint64, changes []fsapi.Change) error) error
	// VolumeName names a volume for events.
	VolumeName(id fsapi.VolumeID) string
}

// Options of New.
type Options struct {
	Volumes   Volumes
	Tokens    Tokens
	Users     *iam.Table      // for Basic authentication; nil disables it
	Access    *access.Checker // of Volumes; nil: one with the defaults
	Feed      Feed
	Endpoints []Endpoint // administration
	// Groups has the feeds of further metadata groups. Optional.
	Groups httpdoor.Groups
	// UpstreamOf returns the server of the metadata group that owns a volume, or nil if this server does. Optional.
	UpstreamOf func(volume string) *Upstream
	// Snapshots are the source of earlier versions. Optional.
	Snapshots Snapshots
	// Tiers is the bitmask of tiers on which all bytes of a file can be read: bit
	// 0 hot, 1 warm, 2 cold.
	Tiers   func(ctx context.Context, volume string, ino fsapi.Ino) (uint8, error)
	Metrics http.Handler // GET /metrics
	Ready   func() error // GET /readyz: returns nil when every door is serving
	Audit   *audit.Log   // nil: none
	Log     *slog.Logger
	Version string
	StoreID string  // the store's id, for api.StoreHeader; "" omits the header
	Console Console // on the network; nil: none
	// Thumbnails renders previews of pictures; nil disables them.
	Thumbnails *thumbnail.Maker
	// Publish, if set, blocks until an administrative change has reached all nodes. The response waits for it.
	Publish func(context.Context) error
	// BeginCommand records commands for the next leader, and SteppingDown reports whether this server's term as
	// leader is ending. Both are optional.
	BeginCommand BeginCommand
	SteppingDown func() bool
}

// Console is the web console.
type Console interface {
	// Routes returns the handlers by http.ServeMux pattern.
	Routes() map[string]http.Handler
	// Principal authenticates a browser's session; ok is false without one. It returns fsapi.Unauthorized for a
	// cross-site request.
	Principal(r *http.Request) (p *access.Principal, ok bool, err error)
}

// Door is the REST server. It has two handlers: one for the network, which authorizes every request to an endpoint with
// a role, and one for the socket in the data directory, which only its file mode protects.
type Door struct {
	o     Options
	table []Endpoint
	finds chan struct{} // semaphore for searches

	selections selectionStore
}

// New returns a Door. Its Handler panics if two endpoints have the same pattern.
func New(o Options) *Door {
	if o.Access == nil {
		o.Access = access.New(o.Volumes, "")
	}
	d := &Door{o: o, finds: make(chan struct{}, maxFinds)}
	d.table = slices.Concat(d.endpoints(), d.findEndpoints(), d.versionEndpoints(), d.selectionEndpoints(),
		[]Endpoint{d.thumbnailEndpoint()}, o.Endpoints)
	return d
}

// Handler returns the HTTP handler. With onSocket, every request is an administrator's.
func (d *Door) Handler(onSocket bool) http.Handler {
	mux := http.NewServeMux()
	for _, e := range d.table {
		mux.Handle(e.Pattern(), d.endpointHandler(e, onSocket))
		if root := e.Root(); root != e.Path {
			mux.Handle(e.Method+" "+root, d.endpointHandler(e, onSocket))
		}
	}
	if onSocket {
		registerProfiles(mux)
	} else if d.o.Console != nil {
		for pattern, h := range d.o.Console.Routes() {
			mux.Handle(pattern, h)
		}
	}
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		if allow := allowedMethods(mux, r); len(allow) > 0 {
			w.Header().Set("Allow", strings.Join(allow, ", "))
			d.handleError(w, r, &statusError{http.StatusMethodNotAllowed, fsapi.Errorf(fsapi.NotSupported, "%s takes %s, not %s",
				r.URL.Path, strings.Join(allow, ", "), r.Method)})
			return
		}
		d.handleError(w, r, fsapi.Errorf(fsapi.NotExist, "there is nothing at %s %s; see /v1/openapi.json", r.Method, r.URL.Path))
	})
	return d.o.Audit.Handler(door, normalizePaths(mux))
}

// normalizePaths removes "//", "/./" and "/../" from request paths, also with percent-encoded dots (RFC 3986, 6.2.2.2).
// http.ServeMux would redirect instead, and clients such as curl would silently skip the upload.
func normalizePaths(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		sent := r.URL.EscapedPath()
		clean := path.Clean("/" + dotDecoder.Replace(sent))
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

var dotDecoder = strings.NewReplacer("%2e", ".", "%2E", ".")

// allowedMethods returns the methods that have a route for the request's path.
func allowedMethods(mux *http.ServeMux, r *http.Request) (list []string) {
	for _, method := range []string{http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPatch, http.MethodPost, http.MethodDelete} {
		other := *r
		other.Method = method
		if _, pattern := mux.Handler(&other); pattern != "/" && pattern != "" {
			list = append(list, method)
		}
	}
	return list
}

// registerProfiles adds the net/http/pprof routes. They are for the socket only, because they reveal memory.
func registerProfiles(mux *http.ServeMux) {
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
}

// endpointHandler authorizes a request, serves or forwards it, and writes any error. It aborts the request if its
// credential is revoked meanwhile.
func (d *Door) endpointHandler(e Endpoint, onSocket bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		audit.Note(r.Context(), func(a *audit.Event) {
			a.Action = e.Method + " " + e.Root()
			a.Resource = r.PathValue("path")
			if onSocket {
				a.User, a.Address = "local/socket", ""
				a.Direct = isDirect(r)
			}
		})
		w.Header().Set("Cache-Control", "no-cache") // prevents heuristic freshness (RFC 9111, 4.2.2)
		if d.o.StoreID != "" {
			w.Header().Set(api.StoreHeader, d.o.StoreID)
		}
		if e.Role > RoleNone {
			c, err := d.authorize(r, &e, onSocket)
			if err != nil {
				if fsapi.KindOf(err) == fsapi.Unauthorized {
					w.Header().Set("WWW-Authenticate", `Bearer realm="strake"`)
				}
				writeError(w, httpdoor.StatusOf(w.Header(), err), err)
				return
			}
			ctx := context.WithValue(r.Context(), callerKey{}, c)
			if !onSocket {
				var done func()
				ctx, done = d.o.Access.HoldWhile(ctx, c.principal, func(_ context.Context, g *Grant) error { return e.checkGrant(g) })
				defer done()
				defer httpdoor.AbortOnRevoke(ctx, w)()
			}
			r = r.WithContext(ctx)
		}
		r = d.allowForwarding(r, &e)
		if d.o.Publish != nil && (e.Role == RoleAdmin || e.allowUsers) && e.Method != http.MethodGet {
			r = r.WithContext(context.WithValue(r.Context(), publishKey{}, d.o.Publish))
			audit.Note(r.Context(), func(a *audit.Event) { a.Administrative = true })
		}
		if e.Stream {
			r = r.WithContext(context.WithValue(r.Context(), doorKey{}, d))
		}
		d.serveCommand(w, r, &e, func(w http.ResponseWriter, r *http.Request) {
			if err := e.serve(w, r); err != nil {
				if err, done := d.forwardIfNeeded(w, r, &e, err); !done {
					d.handleError(w, r, err)
				}
			}
		})
	})
}

// handleError sends an error response. If the response has already begun, it aborts the connection so that the client
// notices the truncation.
func (d *Door) handleError(w http.ResponseWriter, r *http.Request, err error) {
	if cut, ok := errors.AsType[*abortError](err); ok {
		d.o.Log.Warn("rest: response cut short", "path", r.URL.Path, "err", cut.err)
		panic(http.ErrAbortHandler)
	}
	if d.cutByStepDown(r.Context(), err) {
		WriteError(w, ErrLeaderChanged)
		return
	}
	inVolume := &volumeError{volume: r.URL.Query().Get("volume")}
	if errors.As(err, &inVolume) || r.Method != http.MethodPost {
		if fs, verr := d.openView(r.Context(), inVolume.volume); verr == nil {
			err = withPaths(r.Context(), fs, err)
		}
		err = withVolumeFlag(inVolume.volume, err)
	}
	kind := fsapi.KindOf(err)
	status := httpdoor.StatusOf(w.Header(), err)
	if own, ok := errors.AsType[*statusError](err); ok {
		status = own.status
	}
	if status >= 500 && kind != fsapi.NotSupported {
		d.o.Log.Warn("rest: request failed", "method", r.Method, "path", r.URL.Path, "err", err)
	}
	writeError(w, status, err)
}

func writeError(w http.ResponseWriter, status int, err error) {
	kind := fsapi.KindOf(err)
	_ = writeJSON(w, status, api.Error{
		Kind: kind.Error(), Code: int(kind), Message: err.Error(), Field: fsapi.FieldOf(err), Report: api.ReportOf(err),
	})
}

// WriteError sends err as the API's JSON error response.
func WriteError(w http.ResponseWriter, err error) {
	writeError(w, httpdoor.StatusOf(w.Header(), err), err)
}

// abortError is an error after part of the response has been sent.
type abortError struct{ err error }

func (e *abortError) Error() string { return e.err.Error() }

// statusError overrides the HTTP status that an error's kind maps to.
type statusError struct {
	status int
	err    error
}

func (s *statusError) Error() string { return s.err.Error() }
func (s *statusError) Unwrap() error { return s.err }

// Server runs the door on a listener and ends with Shutdown.
type Server = httpdoor.Server

// Serve serves l in the background until Shutdown. It uses TLS if secure is not nil, and takes ownership of secure.
func (d *Door) Serve(l net.Listener, onSocket bool, secure *tls.Config) *Server {
	return httpdoor.Serve(l, httpdoor.Options{
		Protocol: "HTTP", Door: door, Handler: d.Handler(onSocket), TLS: secure, Log: httpdoor.ErrorLog(d.o.Log, slog.LevelWarn),
		Anywhere: servableByAnyNode, Browsers: d.o.Console != nil,
	})
}

// servableByAnyNode reports whether a request needs no forwarding to the leader: it is about files and carries its
// credentials. Only the leader knows the console's sessions, and stored selections.
func servableByAnyNode(r *http.Request) bool {
	clean := path.Clean(r.URL.Path) + "/"
	roots := []string{apiv1.ReadFile.Root(), apiv1.ListDir.Root(), apiv1.ZipDir.Root(), apiv1.FileRanges.Root()}
	return r.Header.Get("Authorization") != "" && !r.URL.Query().Has("selection") &&
		slices.ContainsFunc(roots, func(root string) bool { return strings.HasPrefix(clean, root+"/") })
}

// publishKey is the context key of Options.Publish in a request whose response must wait for it.
type publishKey struct{}

// awaitPublish returns err if it is not nil, and otherwise waits until the request's change has reached all nodes.
// It also waits before fsapi.Exist: the caller may go on to use what another request has just created.
func awaitPublish(ctx context.Context, err error) error {
	if publish, ok := ctx.Value(publishKey{}).(func(context.Context) error); ok && (err == nil || errors.Is(err, fsapi.Exist)) {
		published := publish(ctx)
		return cmp.Or(err, published)
	}
	return err
}

// cred is passed to an access.View, which applies the caller's own permissions.
var cred = &fsapi.Cred{Door: fsapi.ParseDoor(door)}
