package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// maxBody bounds a JSON request body, in bytes.
const maxBody = 16 << 20

// maxAnonymousBody is maxBody for endpoints that need no token.
const maxAnonymousBody = 64 << 10

// Role is what a token may do. Each includes those below it.
type Role = access.Role

// The roles.
const (
	RoleNone  = access.RoleNone
	RoleRead  = access.RoleRead
	RoleWrite = access.RoleWrite
	RoleAdmin = access.RoleAdmin
)

// An Endpoint binds a route of package apiv1 to a handler and to the role that it requires. The types of the route
// drive both the handler and the OpenAPI document, so the two cannot diverge.
type Endpoint struct {
	apiv1.Route
	Role          Role
	Req           reflect.Type // struct; from the query for GET and DELETE, else a JSON body
	Resp          reflect.Type
	Stream        bool // the response is one JSON value a line
	Raw           bool // the response is bytes
	http          httpSpec
	scope         endpointScope
	allowConfined bool                                                                 // see AllowConfined
	allowUsers    bool                                                                 // see AllowUsers
	neverForward  bool                                                                 // see NeverForward
	forwardsUsers bool                                                                 // see ForwardsUsers
	undocumented  bool                                                                 // see Undocumented
	aroundForward func(ctx context.Context, volume string, forward func() error) error // see AroundForward
	serve         func(w http.ResponseWriter, r *http.Request) error
}

// httpSpec describes, for the OpenAPI document, an endpoint whose handler reads and writes HTTP directly.
type httpSpec struct {
	custom   bool     // set for such endpoints: parameters are in the query, and the body is raw bytes
	headers  []string // request headers specific to the endpoint
	body     string   // media type of the request's body; empty: it has none
	response string   // media type; empty: Resp as JSON, or no body for api.Empty
	statuses []int    // of success; nil: 200
}

// Refused returns a copy of e that fails every request with err.
func (e Endpoint) Refused(err error) Endpoint {
	e.serve = func(http.ResponseWriter, *http.Request) error { return err }
	return e
}

// Undocumented returns a copy of e that the OpenAPI document leaves out, because it is no part of the released API.
func (e Endpoint) Undocumented() Endpoint {
	e.undocumented = true
	return e
}

// WithSummary returns a copy of e with another summary, for a server that answers the route differently.
func (e Endpoint) WithSummary(text string) Endpoint {
	e.Summary = text
	return e
}

// auditResource records the names in a request in the audit log. It omits all other fields, because some are secrets.
func auditResource(ctx context.Context, req any) {
	audit.Note(ctx, func(e *audit.Event) {
		v, list := reflect.ValueOf(req), []string{}
		for _, name := range []string{"Volume", "User", "Name", "ID", "Kind", "Path", "From", "To"} {
			if f := v.FieldByName(name); f.IsValid() && !f.IsZero() {
				list = append(list, fmt.Sprint(f))
			}
		}
		e.Resource = strings.Join(list, " ")
	})
}

// JSON returns an endpoint that responds with one JSON value.
func JSON[Req, Resp any](route apiv1.JSON[Req, Resp], role Role, fn func(ctx context.Context, req Req) (Resp, error)) Endpoint {
	e := newEndpoint[Req, Resp](route.Route, role)
	e.serve = func(w http.ResponseWriter, r *http.Request) error {
		if role == RoleNone {
			r.Body = http.MaxBytesReader(nil, r.Body, maxAnonymousBody)
		}
		var req Req
		if err := readRequest(r, &req); err != nil {
			return err
		}
		auditResource(r.Context(), req)
		ctx, warnings := withConfirmation(r)
		resp, err := fn(ctx, req)
		if err = awaitPublish(r.Context(), err); err != nil {
			return withVolume(req, err)
		}
		warnings.addTo(&resp)
		return writeJSON(w, http.StatusOK, resp)
	}
	return e
}

// Stream returns an endpoint that streams newline-delimited JSON. An error after the first line is converted by fail
// and sent as the last line.
func Stream[Req, Event any](route apiv1.Stream[Req, Event], role Role, fail func(error) Event,
	fn func(ctx context.Context, req Req, emit func(Event) error) error,
) Endpoint {
	e := newEndpoint[Req, Event](route.Route, role)
	e.Stream = true
	e.serve = func(w http.ResponseWriter, r *http.Request) error {
		var req Req
		if err := readRequest(r, &req); err != nil {
			return err
		}
		auditResource(r.Context(), req)
		flush := http.NewResponseController(w)
		started := false
		emit := func(ev Event) error {
			if !started {
				w.Header().Set("Content-Type", "application/x-ndjson")
				started = true
			}
			if err := json.NewEncoder(w).Encode(ev); err != nil {
				return err
			}
			return flush.Flush()
		}
		err := awaitPublish(r.Context(), fn(r.Context(), req, emit))
		if streamCut(r.Context(), err) {
			return &abortError{ErrLeaderChanged}
		}
		if err != nil && started {
			return emit(fail(err))
		}
		return withVolume(req, err)
	}
	return e
}

// Raw returns an endpoint that responds with bytes. An error after the first byte aborts the connection, so that a
// truncated response never looks complete.
func Raw[Req any](route apiv1.Raw[Req], role Role, fn func(ctx context.Context, req Req, w io.Writer) error) Endpoint {
	e := newEndpoint[Req, struct{}](route.Route, role)
	e.Raw = true
	e.serve = func(w http.ResponseWriter, r *http.Request) error {
		var req Req
		if err := readRequest(r, &req); err != nil {
			return err
		}
		auditResource(r.Context(), req)
		out := &rawBody{w: w}
		err := fn(r.Context(), req, out)
		if err != nil && out.started {
			return &abortError{err}
		}
		return err
	}
	return e
}

// rawBody is the response body of a Raw endpoint.
type rawBody struct {
	w       http.ResponseWriter
	started bool
}

// Write implements io.Writer.
func (b *rawBody) Write(p []byte) (int, error) {
	if !b.started {
		b.w.Header().Set("Content-Type", "application/octet-stream")
		b.started = true
	}
	return b.w.Write(p)
}

func newEndpoint[Req, Resp any](route apiv1.Route, role Role) Endpoint {
	return Endpoint{Route: route, Role: role, Req: reflect.TypeFor[Req](), Resp: reflect.TypeFor[Resp]()}
}

// readRequest decodes a request, and checks that the caller may use its volume here.
func readRequest(r *http.Request, req any) error {
	if err := decodeRequest(r, req); err != nil {
		return err
	}
	return checkRequestVolume(r.Context(), req)
}

// decodeRequest fills req from the query (GET, DELETE) or the body.
func decodeRequest(r *http.Request, req any) error {
	if takesQuery(r.Method) {
		return readQuery(r, req)
	}
	body, err := httpdoor.ReadDocument(r, r.Body, maxBody)
	if errors.Is(err, fsapi.Busy) {
		return &statusError{http.StatusServiceUnavailable, err}
	}
	if err == nil {
		err = httpdoor.ParseJSON(r.Context(), body, func() error { return decodeBody(r, body, req) })
	}
	if fsapi.FieldOf(err) != "" { // a form shows it at the field
		return err
	}
	if err != nil && !errors.Is(err, io.EOF) { // no body: all defaults
		return fsapi.Errorf(fsapi.Invalid, "request body is not what %s %s takes: %v", r.Method, r.URL.Path, err)
	}
	return mergeQuery(r, reflect.ValueOf(req).Elem())
}

// decodeBody decodes a JSON body, in which sizes and durations may have units. It returns io.EOF if body is empty.
func decodeBody(r *http.Request, body []byte, req any) error {
	t := reflect.TypeOf(req).Elem()
	plain, err := expandQuantities(body, t)
	if err != nil {
		return err
	}
	if err := refuseLikelyTypos(r, body, t); err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(plain))
	d.DisallowUnknownFields()
	err = d.Decode(req)
	if err == nil || errors.Is(err, io.EOF) || !bytes.Equal(plain, body) { // line numbers in a rewritten body would mislead
		return err
	}
	return textfile.JSONError(body, 0, err)
}

// mergeQuery takes the volume from the query if the body req names none. It rejects any query parameter that
// contradicts the body, because ignoring it could change the wrong thing.
func mergeQuery(r *http.Request, req reflect.Value) error {
	q, err := parseQuery(r)
	if err != nil || len(q) == 0 {
		return err
	}
	for i := range req.NumField() {
		name, f := jsonName(req.Type().Field(i)), req.Field(i)
		if !q.Has(name) {
			continue
		}
		fromQuery := reflect.New(req.Type()).Elem()
		fromQuery.Field(i).Set(f)
		if err := decodeQuery(url.Values{name: q[name]}, fromQuery); err != nil {
			return err
		}
		if name == "volume" && f.IsZero() {
			f.Set(fromQuery.Field(i))
		}
		if !reflect.DeepEqual(f.Interface(), fromQuery.Field(i).Interface()) {
			return fsapi.Errorf(fsapi.Invalid, "the query and the body do not say the same of %q: %s %s takes it in the body",
				name, r.Method, r.URL.Path)
		}
	}
	return nil
}

// takesQuery reports whether a method carries its parameters in the query.
func takesQuery(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodDelete
}

// readQuery fills req, a pointer to a struct, from the query.
func readQuery(r *http.Request, req any) error {
	q, err := parseQuery(r)
	if err != nil {
		return err
	}
	return decodeQuery(q, reflect.ValueOf(req).Elem())
}

// parseQuery rejects a malformed query instead of dropping parts of it, which might name another volume.
func parseQuery(r *http.Request) (url.Values, error) {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid,
			"the query %q is not understood: %v. Write & between parameters, and in their values %%25 for %% and %%3B for a semicolon",
			r.URL.RawQuery, err)
	}
	return q, nil
}

// decodeQuery sets the fields of v, named by their json tags. It ignores empty values, except that an empty boolean is true.
func decodeQuery(q url.Values, v reflect.Value) error {
	fields := map[string]reflect.StructField{}
	for i := range v.NumField() {
		fields[jsonName(v.Type().Field(i))] = v.Type().Field(i)
	}
	for name, values := range q {
		f, ok := fields[name]
		if !ok {
			return fsapi.Errorf(fsapi.Invalid, "unknown query parameter %q: there are %s",
				name, strings.Join(slices.Sorted(maps.Keys(fields)), ", "))
		}
		text := values[len(values)-1]
		if text == "" && f.Type.Kind() != reflect.Bool {
			continue
		}
		if n, ok, err := parseQuantity(f, text); ok && err == nil {
			text = strconv.FormatInt(n, 10)
		}
		if err := setField(v.FieldByIndex(f.Index), text); err != nil {
			return fsapi.Errorf(fsapi.Invalid, "query parameter %s=%q: %v", name, values[len(values)-1], err)
		}
	}
	return nil
}

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

func setField(f reflect.Value, s string) error {
	if f.Type() == reflect.TypeFor[time.Time]() {
		t, err := units.ParseMoment(s, time.Local)
		f.Set(reflect.ValueOf(t))
		return err
	}
	switch f.Kind() {
	case reflect.Pointer: // distinguishes a zero value from an absent one
		v := reflect.New(f.Type().Elem())
		if err := setField(v.Elem(), s); err != nil {
			return err
		}
		f.Set(v)
	case reflect.String:
		f.SetString(s)
	case reflect.Bool:
		if s == "" {
			f.SetBool(true)
			return nil
		}
		b, err := units.ParseBool(s)
		f.SetBool(b)
		return err
	case reflect.Int, reflect.Int64:
		n, err := strconv.ParseInt(s, 10, 64)
		f.SetInt(n)
		return err
	case reflect.Float64:
		n, err := units.ParseNumber(s)
		f.SetFloat(n)
		return err
	case reflect.Uint32, reflect.Uint64:
		n, err := strconv.ParseUint(s, 10, f.Type().Bits())
		f.SetUint(n)
		return err
	default:
		return errors.New("cannot be given in a query")
	}
	return nil
}

func writeJSON(w http.ResponseWriter, status int, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode response")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, err = w.Write(append(b, '\n'))
	return err
}

// WithAuth returns a copy of e that first calls authenticate, and serves the request with the context that it returns.
// It is for RoleNone endpoints with credentials other than tokens.
func (e Endpoint) WithAuth(authenticate func(r *http.Request) (context.Context, error)) Endpoint {
	serve := e.serve
	e.serve = func(w http.ResponseWriter, r *http.Request) error {
		ctx, err := authenticate(r)
		if err != nil {
			return err
		}
		return serve(w, r.WithContext(ctx))
	}
	return e
}
