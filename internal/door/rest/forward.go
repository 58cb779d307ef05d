package rest

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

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

// upstreamKey is the context key of Options.UpstreamOf in a request that may be forwarded.
type upstreamKey struct{}

// allowForwarding marks r as forwardable if the endpoint and the caller's grant permit that.
func (d *Door) allowForwarding(r *http.Request, e *Endpoint) *http.Request {
	if r.Header.Get(api.VolumeHeader) != "" {
		r = r.WithContext(context.WithValue(r.Context(), detourKey{}, d.inOtherGroup))
	}
	// The upstream cannot check a grant that is confined to a user or directory, so this server accesses the volume remotely.
	if g := callerOf(r.Context()).grant; d.o.UpstreamOf == nil || e.neverForward || g.Confined() && (g.User == nil || !e.forwardsUsers) {
		return r
	}
	if f, ok := e.Req.FieldByName("Volume"); !ok || f.Type.Kind() != reflect.String {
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
	if !ok {
		return nil
	}
	name := reflect.ValueOf(req).Elem().FieldByName("Volume").String()
	to := find(name)
	if to == nil {
		return nil
	}
	if err := CheckVolume(ctx, name); err != nil {
		return err
	}
	return &forwardError{to, name, req}
}

// proxyRequest forwards an authorized request, with the caller's role in place of its credentials.
func (d *Door) proxyRequest(w http.ResponseWriter, r *http.Request, e *Endpoint, fwd *forwardError) error {
	out, err := fwd.upstreamRequest(r, e)
	if err != nil {
		return err
	}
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
		ModifyResponse: func(resp *http.Response) error { return fwd.rewriteResponse(resp, e) },
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() == nil {
				d.o.Log.Warn("rest: the group that keeps a volume did not answer", "volume", fwd.volume, "err", err)
			}
			WriteError(w, fsapi.Errorf(fsapi.TimedOut, "the group that keeps volume %s does not answer now: %w", fwd.volume, err))
		},
	}
	p.ServeHTTP(w, out)
	return nil
}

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
	upstreamReq := reflect.New(e.Req)
	upstreamReq.Elem().Set(reflect.ValueOf(fe.req).Elem())
	upstreamReq.Elem().FieldByName("Volume").SetString(fe.to.Volume)
	b, err := json.Marshal(upstreamReq.Interface())
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "encode the request")
	}
	out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(b)), int64(len(b))
	out.URL.RawQuery = "" // it may name the volume as it is called here
	out.Header.Set("Content-Type", jsonType)
	out.Header.Del("Content-Length")
	return out, nil
}

// maxErrorBody bounds an error response, in bytes.
const maxErrorBody = 64 << 10

// rewriteResponse replaces the upstream's name for the volume with the local one.
func (fe *forwardError) rewriteResponse(resp *http.Response, e *Endpoint) error {
	if resp.StatusCode >= 400 && strings.HasPrefix(resp.Header.Get("Content-Type"), jsonType) {
		b, err := io.ReadAll(io.LimitReader(resp.Body, maxErrorBody))
		if err != nil {
			return err
		}
		var x api.Error
		if json.Unmarshal(b, &x) == nil {
			x.Message = strings.ReplaceAll(x.Message, fe.to.Volume, fe.volume)
			if b, err = json.Marshal(x); err != nil {
				return err
			}
			b = append(b, '\n')
		}
		_ = resp.Body.Close()
		resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(b)), int64(len(b))
		resp.Header.Set("Content-Length", strconv.Itoa(len(b)))
		return nil
	}
	if e.Raw || e.http.response != "" && e.http.response != "text/event-stream" || !hasVolumeField(e.Resp) {
		return nil // never rewrite file content
	}
	resp.Body = &replacingReader{in: resp.Body, from: volumeJSON(fe.to.Volume), to: volumeJSON(fe.volume)}
	resp.ContentLength = -1
	resp.Header.Del("Content-Length")
	return nil
}

// hasVolumeField reports whether t or the elements of its lists have a Volume field.
func hasVolumeField(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		return hasVolumeField(t.Elem())
	case reflect.Struct:
		return slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
			return f.Name == "Volume" || f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct && f.Type.Elem() != t && hasVolumeField(f.Type.Elem())
		})
	}
	return false
}

// volumeJSON returns the encoded "volume" member. It cannot occur inside a JSON string, where quotes are escaped.
func volumeJSON(volume string) []byte {
	b, _ := json.Marshal(volume) // a string can always be encoded
	return append([]byte(`"volume":`), b...)
}

// replacingReader replaces every occurrence of from in a stream with to.
type replacingReader struct {
	in       io.ReadCloser
	from, to []byte
	pending  []byte // input that may be the start of from
	out      []byte // output not returned yet
	err      error  // of in
}

// Close implements io.Closer.
func (r *replacingReader) Close() error { return r.in.Close() }

// Read implements io.Reader. It holds back only what may be the beginning of from.
func (r *replacingReader) Read(p []byte) (int, error) {
	for len(r.out) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		n, err := r.in.Read(p)
		r.pending, r.err = append(r.pending, p[:n]...), err
		done := bytes.ReplaceAll(r.pending, r.from, r.to)
		keep := 0
		if err == nil {
			keep = partialMatchLen(done, r.from)
		}
		r.out, r.pending = done[:len(done)-keep], bytes.Clone(done[len(done)-keep:])
	}
	n := copy(p, r.out)
	r.out = r.out[n:]
	return n, nil
}

// partialMatchLen returns the length of the longest suffix of b that is a proper prefix of text.
func partialMatchLen(b, text []byte) int {
	for n := min(len(b), len(text)-1); n > 0; n-- {
		if bytes.HasSuffix(b, text[:n]) {
			return n
		}
	}
	return 0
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
	err = d.proxyRequest(w, r, e, fwd)
	return err, err == nil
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

// ForwardsUsers forwards the requests of members, too. The handler must heed DelegatedVolume.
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
