package rest

import (
	"bytes"
	"context"
	"net/http"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// BeginCommand records the start of a request with an api.CommandHeader, so that the next leader can tell the
// client its outcome after a failover. The door calls finish once, with the response. status is 0 if the outcome
// is unknown, and body is empty if a successful response has none or is too long to record.
type BeginCommand func(ctx context.Context, id string) (finish func(status int, body []byte), err error)

// maxRecordedResponse bounds the recorded response of a command, in bytes.
const maxRecordedResponse = 4 << 10

// minCommandID is the minimum length of an id. A guessed id would reveal the response, such as a new token.
const minCommandID = 26

// commandGrace is how long a command may go on when the leader steps down, so that its outcome is known.
const commandGrace = time.Second

// serveCommand calls serve. If the request has an api.CommandHeader, it records its start and its response.
func (d *Door) serveCommand(w http.ResponseWriter, r *http.Request, e *Endpoint, serve http.HandlerFunc) {
	id := r.Header.Get(api.CommandHeader)
	recordable := r.Method == http.MethodPost || r.Method == http.MethodDelete
	if id == "" || d.o.BeginCommand == nil || !recordable || e.Role == RoleNone {
		serve(w, r)
		return
	}
	if len(id) < minCommandID {
		WriteError(w, fsapi.Errorf(fsapi.Invalid, "%s is too short to be secret: send at least %d random characters",
			api.CommandHeader, minCommandID))
		return
	}
	finish, err := d.o.BeginCommand(r.Context(), id)
	if err != nil {
		if fsapi.FieldOf(err) == api.CommandHeader && d.cutByStepDown(r.Context(), err) {
			err = fsapi.InField(api.CommandHeader, ErrLeaderChanged) // which tells the client that nothing was done
		}
		WriteError(w, err)
		return
	}
	resp := &responseRecorder{ResponseWriter: w, status: http.StatusOK, stream: e.Stream}
	knownStatus := 0
	defer func() { finish(knownStatus, resp.body) }() // also if the connection is cut, by a panic
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.Context()))
	defer cancel(nil)
	defer context.AfterFunc(r.Context(), func() {
		if d.o.SteppingDown != nil && d.o.SteppingDown() {
			_ = clock.Sleep(ctx, clock.Real, commandGrace) // it ends early with the command
		}
		cancel(context.Cause(r.Context()))
	})()
	serve(resp, r.WithContext(ctx))
	// A stream sends 200 before it has finished, and a server error or a cancellation leaves the outcome open.
	succeeded := resp.status == http.StatusOK && !e.Stream
	completed := succeeded || resp.status < 500 && ctx.Err() == nil
	switch {
	case completed && len(resp.body) > 0 && len(resp.body) <= maxRecordedResponse:
		knownStatus = resp.status
	case succeeded && len(resp.body) > maxRecordedResponse, resp.status == http.StatusNoContent:
		knownStatus, resp.body = resp.status, nil
	}
}

// responseRecorder keeps a copy of a response, or of the last line of a stream. It keeps one byte more than
// maxRecordedResponse, so that an overflow can be detected.
type responseRecorder struct {
	http.ResponseWriter
	status int
	stream bool
	body   []byte
}

// WriteHeader implements http.ResponseWriter.
func (a *responseRecorder) WriteHeader(status int) {
	a.status = status
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *responseRecorder) Write(p []byte) (int, error) {
	if a.stream && bytes.HasSuffix(a.body, []byte("\n")) {
		a.body = a.body[:0]
	}
	a.body = append(a.body, p[:min(len(p), maxRecordedResponse+1-len(a.body))]...)
	return a.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (a *responseRecorder) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// ErrLeaderChanged is the answer to a request that was under way when the leader stepped down.
var ErrLeaderChanged = fsapi.Errorf(fsapi.Closed, "the leader changed before it answered")

// cutByStepDown reports whether an error is likely due to this server stepping down as leader.
func (d *Door) cutByStepDown(ctx context.Context, err error) bool {
	kind := fsapi.KindOf(err)
	return d.o.SteppingDown != nil && d.o.SteppingDown() &&
		(ctx.Err() != nil || httpdoor.Status(kind) >= 500 || kind == fsapi.Fenced || kind == fsapi.Stale)
}

// doorKey is the context key of the Door in the request of a stream.
type doorKey struct{}

// streamCut reports whether a stream has ended because the leader steps down. Its connection is then cut, which
// tells clients to go on at the next leader.
func streamCut(ctx context.Context, err error) bool {
	d, ok := ctx.Value(doorKey{}).(*Door)
	return ok && (err != nil || ctx.Err() != nil) && d.cutByStepDown(ctx, err)
}
