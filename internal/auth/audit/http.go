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

// noteKey is where a request's context has its *Event.
type noteKey struct{}

// Handler audits each request of a door once it was answered. HTTP says from where it came,
// its method, path and status. The door adds who it was and what they did, with Note.
func (l *Log) Handler(door string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		e := &Event{
			Door: door, Address: ClientAddress(r), Action: r.Method, Resource: r.URL.Path, Request: rand.Text()[:16],
			Changes: !slices.Contains([]string{http.MethodGet, http.MethodHead, http.MethodOptions, "PROPFIND", "REPORT"}, r.Method),
		}
		answer := &response{ResponseWriter: w}
		defer func() { // also where the handler cuts the connection, by a panic
			e.Status = cmp.Or(e.Status, answer.status, http.StatusOK) // a door notes a failure that follows status 200
			l.Audit(r.Context(), *e)
		}()
		next.ServeHTTP(answer, r.WithContext(context.WithValue(r.Context(), noteKey{}, e)))
	})
}

// Note lets a door say more of the request whose context it is: who made it, what the door
// calls it, what it is about, and whether it changes something. It must not be called after
// the request was answered. Without a Handler around the door it does nothing.
func Note(ctx context.Context, fn func(*Event)) {
	if e, ok := ctx.Value(noteKey{}).(*Event); ok {
		fn(e)
	}
}

// ClientAddress is a client's address without its port, as iam.Table.SignIn takes it.
func ClientAddress(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if err != nil {
		return r.RemoteAddr
	}
	return host
}

// response notes the status of an answer.
type response struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (r *response) WriteHeader(status int) {
	if r.status == 0 && status >= 200 { // those below come before the answer
		r.status = status
	}
	r.ResponseWriter.WriteHeader(status)
}

// ReadFrom lets the connection take files by itself, where it can.
func (r *response) ReadFrom(from io.Reader) (int64, error) { return io.Copy(r.ResponseWriter, from) }

// Unwrap is for http.ResponseController.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }
