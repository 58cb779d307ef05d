package rest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"reflect"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A request for a volume of another metadata group is authorized and decoded here, and then proxied to that
// group's leader. Decoding returns a forwardError, so the local handler never runs. The volume has a different
// name in that group, which is substituted in the request and replaced again in the response.

// Upstream is the server of the metadata group that owns a volume. Requests over Transport have administrator rights
// there, so they are authorized before they are forwarded.
type Upstream struct {
	Volume    string // the volume's name in that group
	Transport http.RoundTripper
}

// NeverForward makes this server handle the endpoint even for volumes of other metadata groups.
func (e Endpoint) NeverForward() Endpoint {
	e.neverForward = true
	return e
}

// AroundForward wraps the forwarding of a request to another metadata group: around must call forward, which
// fails if that group does. The client has its response when forward returns, so a later error is only logged.
func (e Endpoint) AroundForward(around func(ctx context.Context, volume string, forward func() error) error) Endpoint {
	e.aroundForward = around
	return e
}

// volumeField returns the field Volume of the request or reply that p points to; nil if it has none.
func volumeField(p any) (name *string) {
	if v := reflect.ValueOf(p).Elem(); v.Kind() == reflect.Struct {
		if f := v.FieldByName("Volume"); f.IsValid() {
			name, _ = f.Addr().Interface().(*string)
		}
	}
	return name
}

// upstreamKey is the context key of Options.UpstreamOf in a request that may be forwarded.
type upstreamKey struct{}

// allowForwarding marks r as forwardable if the endpoint and the caller's grant permit that.
func (d *Door) allowForwarding(r *http.Request, e *Endpoint) *http.Request {
	if r.Header.Get(api.VolumeHeader) != "" {
		r = r.WithContext(context.WithValue(r.Context(), detourKey{}, d.inOtherGroup))
	}
	// The upstream cannot check a grant that is confined to a user or directory. Unless the endpoint delegates the
	// user's rights, this server therefore handles such a request, and accesses the volume remotely.
	g := callerOf(r.Context()).grant
	delegates := g.User != nil && e.forwardsUsers
	if d.o.UpstreamOf == nil || e.neverForward || g.Confined() && !delegates {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), upstreamKey{}, d.o.UpstreamOf))
}

func (d *Door) inOtherGroup(volume string) bool {
	return d.o.UpstreamOf != nil && d.o.UpstreamOf(volume) != nil
}

// forwardError tells the handler to proxy the request to the metadata group that owns the volume.
type forwardError struct {
	to     *Upstream
	volume string // its name here
	req    any    // pointer to the request
}

func (fe *forwardError) Error() string { return "another server keeps volume " + fe.volume }

// checkForward returns a forwardError if another metadata group owns the volume in req, a pointer to a struct.
func checkForward(ctx context.Context, req any) error {
	find, ok := ctx.Value(upstreamKey{}).(func(string) *Upstream)
	field := volumeField(req)
	if !ok || field == nil {
		return nil
	}
	name := *field
	to := find(name)
	if to == nil {
		return nil
	}
	if err := CheckVolume(ctx, name); err != nil {
		return err
	}
	return &forwardError{to, name, req}
}

// proxyRequest forwards an authorized request, with the caller's role in place of its credentials. It always
// sends a response, and returns an error if that response reports a failure.
func (d *Door) proxyRequest(w http.ResponseWriter, r *http.Request, e *Endpoint, fwd *forwardError) error {
	out, err := fwd.upstreamRequest(r, e)
	if err != nil {
		WriteError(w, err)
		return err
	}
	failed := errUpstream
	p := &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "group", ""
			p.Out.Header.Del("Authorization")
			p.Out.Header.Del("Cookie")
			if !FromServer(r.Context()) {
				p.Out.Header.Set(remoteHeader, "1")
			}
			p.Out.Header.Del(rightsHeader)
			switch c := callerOf(r.Context()); {
			case c.grant.Confined():
				p.Out.Header.Set(rightsHeader, base64.StdEncoding.EncodeToString(access.Delegate(c.principal, c.grant, fwd.volume)))
				p.Out.Header.Set(roleHeader, strconv.Itoa(int(RoleNone))) // so that an earlier release refuses
			case !c.grant.Administers():
				p.Out.Header.Set(roleHeader, strconv.Itoa(int(c.grant.Role)))
			}
		},
		Transport: fwd.to.Transport, FlushInterval: -1, ErrorLog: nil,
		ModifyResponse: func(resp *http.Response) error {
			if resp.StatusCode < http.StatusBadRequest {
				failed = nil
			}
			fwd.localize(resp, e)
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() == nil {
				d.o.Log.Warn("rest: the group that keeps a volume did not answer", "volume", fwd.volume, "err", err)
			}
			WriteError(w, fsapi.Errorf(fsapi.TimedOut, "the group that keeps volume %s does not answer now: %w", fwd.volume, err))
		},
	}
	p.ServeHTTP(w, out)
	return failed
}

var errUpstream = errors.New("the group of the volume has refused the request, or does not answer")

// upstreamRequest returns a copy of r that uses the upstream's name for the volume.
func (fe *forwardError) upstreamRequest(r *http.Request, e *Endpoint) (*http.Request, error) {
	out := r.Clone(r.Context())
	if e.http.custom || takesQuery(r.Method) {
		q, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			return nil, fsapi.Wrap(fsapi.Invalid, err, "read the query")
		}
		q.Set("volume", fe.to.Volume)
		out.URL.RawQuery = q.Encode()
		return out, nil
	}
	*volumeField(fe.req) = fe.to.Volume
	b, err := json.Marshal(fe.req)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "encode the request")
	}
	out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(b)), int64(len(b))
	out.URL.RawQuery = "" // it may name the volume as it is called here
	out.Header.Set("Content-Type", jsonType)
	out.Header.Del("Content-Length")
	return out, nil
}

// localize gives the volume its local name in an error or a JSON reply. It never changes file content.
func (fe *forwardError) localize(resp *http.Response, e *Endpoint) {
	reply := e.Resp
	if resp.StatusCode >= http.StatusBadRequest && strings.HasPrefix(resp.Header.Get("Content-Type"), jsonType) {
		reply = reflect.TypeFor[api.Error]()
	} else if e.Raw || e.http.custom {
		return
	}
	resp.Body = &localizedBody{Closer: resp.Body, in: bufio.NewReader(resp.Body), reply: reply, forward: fe}
	resp.ContentLength = -1
	resp.Header.Del("Content-Length")
}

// localizedBody applies forwardError.rename to a body that has one JSON value of the type reply on each line.
type localizedBody struct {
	io.Closer
	in      *bufio.Reader
	reply   reflect.Type
	forward *forwardError
	line    []byte // output not returned yet
	err     error  // of in
}

// Read implements io.Reader.
func (b *localizedBody) Read(p []byte) (int, error) {
	for len(b.line) == 0 {
		if b.err != nil {
			return 0, b.err
		}
		b.line, b.err = b.in.ReadBytes('\n')
		if v := reflect.New(b.reply); json.Unmarshal(b.line, v.Interface()) == nil && b.forward.rename(v) {
			text, err := json.Marshal(v.Interface())
			b.line, b.err = append(text, '\n'), cmp.Or(err, b.err)
		}
	}
	n := copy(p, b.line)
	b.line = b.line[n:]
	return n, nil
}

// rename replaces the upstream's name for the volume in the fields of a decoded reply that hold a volume or a message,
// and reports whether there was one.
func (fe *forwardError) rename(v reflect.Value) (changed bool) {
	switch v.Kind() {
	case reflect.Pointer:
		return fe.rename(v.Elem())
	case reflect.Slice:
		for i := 0; i < v.Len() && v.Type().Elem().Kind() != reflect.Uint8; i++ {
			changed = fe.rename(v.Index(i)) || changed
		}
	case reflect.Struct:
		for i := range v.NumField() {
			switch f, name := v.Field(i), v.Type().Field(i).Name; {
			case !f.CanSet():
			case f.Kind() != reflect.String:
				changed = fe.rename(f) || changed
			case name == "Volume" && f.String() == fe.to.Volume,
				(name == "Message" || name == "Error" || name == "Warning" || name == "Note") && strings.Contains(f.String(), fe.to.Volume):
				f.SetString(strings.ReplaceAll(f.String(), fe.to.Volume, fe.volume))
				changed = true
			}
		}
	}
	return changed
}

// forwardIfNeeded proxies the request if err is a forwardError, and reports whether a response was sent.
func (d *Door) forwardIfNeeded(w http.ResponseWriter, r *http.Request, e *Endpoint, err error) (error, bool) {
	var fwd *forwardError
	if !errors.As(err, &fwd) {
		return err, false
	}
	if !e.http.custom {
		auditResource(r.Context(), reflect.ValueOf(fwd.req).Elem().Interface())
	}
	sent := false
	forward := func() error {
		sent = true
		return d.proxyRequest(w, r, e, fwd)
	}
	if e.aroundForward == nil {
		return forward(), true
	}
	if err = e.aroundForward(r.Context(), fwd.volume, forward); sent && err != nil && !errors.Is(err, errUpstream) {
		d.o.Log.Warn("rest: cannot record a change that another group has made", "volume", fwd.volume, "err", err)
	}
	return err, sent
}

// isDetour reports whether r comes from a mount whose volume another metadata group owns. Other nodes connect it
// to that group without this server.
func isDetour(r *http.Request) bool {
	find, _ := r.Context().Value(detourKey{}).(func(string) bool)
	name, _ := url.PathUnescape(r.Header.Get(api.VolumeHeader))
	return find != nil && find(name)
}

// detourKey is the context key of Door.inOtherGroup in a request that names the volume of a mount.
type detourKey struct{}

// rightsHeader carries access.Delegate of a member in a request that is forwarded to another metadata group, in base64.
// It counts only on the socket.
const rightsHeader = "Strake-Rights"

// ForwardsUsers also forwards the requests of users who are not administrators. The handler must evaluate access
// policies with DelegatedVolume.
func (e Endpoint) ForwardsUsers() Endpoint {
	e.forwardsUsers = true
	return e
}

// delegatedCaller returns the member for whom another metadata group has forwarded a request.
func delegatedCaller(rights string, e *Endpoint) (*caller, error) {
	text, err := base64.StdEncoding.DecodeString(rights)
	if err != nil || !e.forwardsUsers {
		return nil, fsapi.Errorf(fsapi.Invalid, "this request takes no header %s", rightsHeader)
	}
	who, volume, err := access.Delegated(text)
	if err != nil {
		return nil, err
	}
	g, err := who.Credential()
	if err != nil {
		return nil, err
	}
	return &caller{principal: who, grant: g, user: g.User, scope: e.scope, relayed: true, delegatedVolume: volume}, e.checkGrant(g)
}

// DelegatedVolume returns the name that access policies have for the volume of a request that another metadata group
// has forwarded for a member; "" for any other request.
func DelegatedVolume(ctx context.Context) string { return callerOf(ctx).delegatedVolume }
