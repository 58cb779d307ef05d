package rest

import (
	"bytes"
	"context"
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

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Other is the server of another group, which keeps a volume. Whoever reaches it so is an administrator there.
type Other struct {
	Volume    string // its name there
	Transport http.RoundTripper
}

// Here is the endpoint where requests about a volume are answered by this server, whoever keeps the volume.
func (e Endpoint) Here() Endpoint {
	e.here = true
	return e
}

// otherKey is of the context of a request that may have to go on to another server. Its value finds that.
type otherKey struct{}

// mayGoOn is the request where another server may have to answer it.
func (d *Door) mayGoOn(r *http.Request, e *Endpoint) *http.Request {
	// That server could not check a confined grant: the view reaches the volume through this one.
	if d.o.Elsewhere == nil || e.here || callerOf(r.Context()).grant.Confined() {
		return r
	}
	if f, ok := e.Req.FieldByName("Volume"); !ok || f.Type.Kind() != reflect.String {
		return r
	}
	return r.WithContext(context.WithValue(r.Context(), otherKey{}, d.o.Elsewhere))
}

func (d *Door) keptElsewhere(volume string) bool {
	return d.o.Elsewhere != nil && d.o.Elsewhere(volume) != nil
}

// goesOn is an error that says who answers a request.
type goesOn struct {
	to     *Other
	volume string // its name here
	req    any    // pointer to the request
}

func (g *goesOn) Error() string { return "another server keeps volume " + g.volume }

// elsewhere is a goesOn where another server keeps the volume that a request, a pointer to a struct, is about.
func elsewhere(ctx context.Context, req any) error {
	find, ok := ctx.Value(otherKey{}).(func(string) *Other)
	if !ok {
		return nil
	}
	name := reflect.ValueOf(req).Elem().FieldByName("Volume").String()
	to := find(name)
	if to == nil {
		return nil
	}
	if err := Within(ctx, name); err != nil {
		return err
	}
	return &goesOn{to, name, req}
}

// pass has another server answer a request, whose sender may ask for that.
func (d *Door) pass(w http.ResponseWriter, r *http.Request, e *Endpoint, on *goesOn) error {
	out, err := on.request(r, e)
	if err != nil {
		return err
	}
	p := &httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host, p.Out.Host = "http", "group", ""
			p.Out.Header.Del("Authorization")
			p.Out.Header.Del("Cookie")
			if g := callerOf(r.Context()).grant; !g.Administers() {
				p.Out.Header.Set(roleHeader, strconv.Itoa(int(g.Role)))
			}
		},
		Transport: on.to.Transport, FlushInterval: -1, ErrorLog: nil,
		ModifyResponse: func(resp *http.Response) error { return on.named(resp, e) },
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			if r.Context().Err() == nil {
				d.o.Log.Warn("rest: the group that keeps a volume did not answer", "volume", on.volume, "err", err)
			}
			Refuse(w, fsapi.Errorf(fsapi.TimedOut, "the group that keeps volume %s does not answer now: %w", on.volume, err))
		},
	}
	p.ServeHTTP(w, out)
	return nil
}

// request is what the other server is asked, which has another name for the volume.
func (g *goesOn) request(r *http.Request, e *Endpoint) (*http.Request, error) {
	out := r.Clone(r.Context())
	if e.http.own || takesQuery(r.Method) {
		q, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			return nil, fsapi.Wrap(fsapi.Invalid, err, "read the query")
		}
		q.Set("volume", g.to.Volume)
		out.URL.RawQuery = q.Encode()
		return out, nil
	}
	there := reflect.New(e.Req)
	there.Elem().Set(reflect.ValueOf(g.req).Elem())
	there.Elem().FieldByName("Volume").SetString(g.to.Volume)
	b, err := json.Marshal(there.Interface())
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "encode the request")
	}
	out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(b)), int64(len(b))
	out.URL.RawQuery = "" // it may name the volume as it is called here
	out.Header.Set("Content-Type", jsonType)
	out.Header.Del("Content-Length")
	return out, nil
}

// mostRefusal is the most bytes that an error has.
const mostRefusal = 64 << 10

// named has an answer call the volume what it is called here.
func (g *goesOn) named(resp *http.Response, e *Endpoint) error {
	if resp.StatusCode >= 400 && strings.HasPrefix(resp.Header.Get("Content-Type"), jsonType) {
		b, err := io.ReadAll(io.LimitReader(resp.Body, mostRefusal))
		if err != nil {
			return err
		}
		var x api.Error
		if json.Unmarshal(b, &x) == nil {
			x.Message = strings.ReplaceAll(x.Message, g.to.Volume, g.volume)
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
	if e.Raw || e.http.answer != "" && e.http.answer != "text/event-stream" || !namesVolume(e.Resp) {
		return nil // the bytes of a file may say anything
	}
	resp.Body = &renamed{in: resp.Body, from: inJSON(g.to.Volume), to: inJSON(g.volume)}
	resp.ContentLength = -1
	resp.Header.Del("Content-Length")
	return nil
}

// namesVolume reports whether values of a type say what a volume is called.
func namesVolume(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice:
		return namesVolume(t.Elem())
	case reflect.Struct:
		return slices.ContainsFunc(reflect.VisibleFields(t), func(f reflect.StructField) bool {
			return f.Name == "Volume" || f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct && f.Type.Elem() != t && namesVolume(f.Type.Elem())
		})
	}
	return false
}

// inJSON is a volume's name as answers have it. No text in them looks the same, as quotes within one are escaped.
func inJSON(volume string) []byte {
	b, _ := json.Marshal(volume) // a string can always be encoded
	return append([]byte(`"volume":`), b...)
}

// renamed replaces one text by another on the way.
type renamed struct {
	in       io.ReadCloser
	from, to []byte
	held     []byte // read, and not looked at
	out      []byte // to be given out
	err      error  // of in
}

// Close implements io.Closer.
func (r *renamed) Close() error { return r.in.Close() }

// Read implements io.Reader. It holds back only what may be the beginning of from.
func (r *renamed) Read(p []byte) (int, error) {
	for len(r.out) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		n, err := r.in.Read(p)
		r.held, r.err = append(r.held, p[:n]...), err
		done := bytes.ReplaceAll(r.held, r.from, r.to)
		keep := 0
		if err == nil {
			keep = beginning(done, r.from)
		}
		r.out, r.held = done[:len(done)-keep], bytes.Clone(done[len(done)-keep:])
	}
	n := copy(p, r.out)
	r.out = r.out[n:]
	return n, nil
}

// beginning is how many bytes at the end of b begin text.
func beginning(b, text []byte) int {
	for n := min(len(b), len(text)-1); n > 0; n-- {
		if bytes.HasSuffix(b, text[:n]) {
			return n
		}
	}
	return 0
}

// answered reports whether another server has answered a request.
func (d *Door) answered(w http.ResponseWriter, r *http.Request, e *Endpoint, err error) (error, bool) {
	var on *goesOn
	if !errors.As(err, &on) {
		return err, false
	}
	if !e.http.own {
		noteSubject(r.Context(), reflect.ValueOf(on.req).Elem().Interface())
	}
	err = d.pass(w, r, e, on)
	return err, err == nil
}
