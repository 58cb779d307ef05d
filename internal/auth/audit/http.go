package audit

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"net"
	"net/http"
	"slices"
)

// noteKey is the context key of a request's *Event.
type noteKey struct{}

// Handler wraps a door's handler and audits each request after it has been served. It fills in the client
// address, method, path and status. The door adds the rest with Note.
func (l *Log) Handler(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := &Event{
			Door: door, Address: ClientAddress(r), Action: r.Method, Resource: r.URL.Path, Request: rand.Text()[:16],
			Changes: !slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions, "PROPFIND", "REPORT"}, r.Method),
		}
		recorder := &statusRecorder{ResponseWriter: w}
		defer func() { // also runs if the handler aborts the connection with a panic
			e.Status = cmp.Or(e.Status, recorder.status, http.StatusOK) // a door notes a failure that follows status 200
			l.Audit(r.Context(), *e)
		}()
		next.ServeHTTP(recorder, r.WithContext(context.WithValue(r.Context(), noteKey{}, e)))
	})
}

// Note calls fn with the event of the request that ctx belongs to, so that a door can set the user, action,
// resource or Changes. It must not be called after the handler has returned. Outside a Handler it does nothing.
func Note(ctx context.Context, fn func(*Event)) {
	if e, ok := ctx.Value(noteKey{}).(*Event); ok {
		fn(e)
	}
}

// ClientAddress returns the client's address without its port, as iam.Table.SignIn expects it.
func ClientAddress(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr
	}
	return host
}

// statusRecorder records the status of a response.
type statusRecorder struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (r *statusRecorder) WriteHeader(status int) {
	if r.status == 0 && status >= 200 { // 1xx responses are not final
		r.status = status
	}
	r.ResponseWriter.WriteHeader(status)
}

// ReadFrom implements io.ReaderFrom, so that the connection can still use sendfile.
func (r *statusRecorder) ReadFrom(from io.Reader) (int64, error) {
	return io.Copy(r.ResponseWriter, from)
}

// Unwrap is for http.ResponseController.
func (r *statusRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }
