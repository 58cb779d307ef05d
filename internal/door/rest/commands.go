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

// BeginCommand records that the command with an api.CommandHeader begins. The door calls finish once, with the
// answer; status is 0 if that does not tell the outcome, and body is empty if a success is too long to keep.
type BeginCommand func(ctx context.Context, id string) (finish func(status int, body []byte), err error)

// maxAnswer bounds the answer of a command that is recorded, in bytes.
const maxAnswer = 4 << 10

// minCommandID is the least length of an id. Whoever guesses one can read its answer, such as a new token.
const minCommandID = 26

// commandGrace is how long a command may go on when the leader steps down, so that its outcome is known.
const commandGrace = time.Second

// serveCommand calls serve, and records the request if it asks for that.
func (d *Door) serveCommand(w http.ResponseWriter, r *http.Request, e *Endpoint, serve http.HandlerFunc) {
	id := r.Header.Get(api.CommandHeader)
	if id == "" || d.o.BeginCommand == nil || r.Method != http.MethodPost || e.Role == RoleNone {
		serve(w, r)
		return
	}
	if len(id) < minCommandID {
		WriteError(w, fsapi.Errorf(fsapi.Invalid, "%s is too short to be secret: send at least %d random characters", api.CommandHeader, minCommandID))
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
	answer, known := &answerRecorder{ResponseWriter: w, status: http.StatusOK, stream: e.Stream}, 0
	defer func() { finish(known, answer.body) }() // also if the connection is cut, by a panic
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(r.Context()))
	defer cancel(nil)
	defer context.AfterFunc(r.Context(), func() {
		if d.o.SteppingDown != nil && d.o.SteppingDown() {
			_ = clock.Sleep(ctx, clock.Real, commandGrace) // it ends early with the command
		}
		cancel(context.Cause(r.Context()))
	})()
	serve(answer, r.WithContext(ctx))
	completed := answer.status == http.StatusOK && !e.Stream || answer.status < 500 && ctx.Err() == nil
	switch {
	case completed && len(answer.body) > 0 && len(answer.body) <= maxAnswer:
		known = answer.status
	case answer.status == http.StatusOK && !e.Stream && len(answer.body) > maxAnswer:
		known, answer.body = answer.status, nil
	}
}

// answerRecorder keeps an answer, or the last line of a stream, up to one byte beyond maxAnswer.
type answerRecorder struct {
	http.ResponseWriter
	status int
	stream bool
	body   []byte
}

// WriteHeader implements http.ResponseWriter.
func (a *answerRecorder) WriteHeader(status int) {
	a.status = status
	a.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (a *answerRecorder) Write(p []byte) (int, error) {
	if a.stream && bytes.HasSuffix(a.body, []byte("\n")) {
		a.body = a.body[:0]
	}
	a.body = append(a.body, p[:min(len(p), maxAnswer+1-len(a.body))]...)
	return a.ResponseWriter.Write(p)
}

// Unwrap is for http.ResponseController.
func (a *answerRecorder) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// ErrLeaderChanged is the answer to a request that was under way when the leader stepped down.
var ErrLeaderChanged = fsapi.Errorf(fsapi.Closed, "the leader changed before it answered")

// cutByStepDown reports whether an error, whatever it says, is due to the end of this server's term as leader.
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
