package client

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ErrNoAnswer is in the errors of requests whose connection ended before the answer. They may have been carried out.
var ErrNoAnswer = errors.New("closed the connection without an answer")

// ErrUnknownOutcome is in the errors of changes that were interrupted, and that a patient client could neither repeat
// nor find the outcome of.
var ErrUnknownOutcome = errors.New("the command may or may not have been carried out")

// errAnswerLost is the error of an interrupted change whose answer was too long to be recorded.
var errAnswerLost = fsapi.Errorf(fsapi.IO, "the command was carried out, but its answer was lost when the leader changed")

// isCut reports whether an error of net/http says that the connection has ended.
func isCut(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		errors.Is(err, syscall.ECONNABORTED) || errors.Is(err, net.ErrClosed) ||
		strings.Contains(err.Error(), "server closed idle connection") // which net/http does not export
}

// interrupted reports whether a request has failed because its server stopped or stepped down.
func interrupted(err error) bool {
	return errors.Is(err, ErrNoAnswer) || errors.Is(err, fsapi.Fenced) || errors.Is(err, fsapi.Closed)
}

// Patient has the client outlast a change of the leader. It repeats a request that does no harm twice. Of any other
// it asks the next leader what became of it, and sends it again only if it was not begun.
func (c *Client) Patient() { c.patient = true }

// Few repetitions suffice, since a node lets each of them wait for the next leader.
const (
	repetitions = 4
	repeatPause = 100 * time.Millisecond // doubled each time
	// An attempt that has taken longAttempt may have waited for a leader in vain. It counts as three.
	longAttempt = 25 * time.Second
)

// attempts paces the repetitions of one request.
type attempts struct {
	failed int
	begun  time.Time // of the last one
}

func firstAttempt() *attempts { return &attempts{begun: time.Now()} }

// again waits before another attempt, and reports whether there is to be one.
func (a *attempts) again(ctx context.Context) bool {
	if a.failed++; time.Since(a.begun) > longAttempt {
		a.failed += 2
	}
	ok := a.failed <= repetitions && clock.Sleep(ctx, clock.Real, repeatPause<<a.failed) == nil
	a.begun = time.Now()
	return ok
}

// Repeat calls fn, and on a patient client again if a change of the leader has interrupted it. It is for work that
// does no harm twice, and that Do cannot repeat: a request with a body, or the reading of an answer.
func (c *Client) Repeat(ctx context.Context, fn func() error) error {
	for a := firstAttempt(); ; {
		if err := fn(); !c.patient || !interrupted(err) || !a.again(ctx) {
			return err
		}
	}
}

// doPatiently is do, with repetitions for a request without a body.
func (c *Client) doPatiently(ctx context.Context, method, path string, q url.Values, header http.Header, body io.Reader) (*http.Response, error) {
	for a := firstAttempt(); ; {
		resp, err := c.do(ctx, method, path, q, header, body)
		switch {
		case a.failed > 0 && method == http.MethodDelete && errors.Is(err, fsapi.NotExist): // an earlier attempt has removed it
			return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
		case !c.patient || !interrupted(err):
			return resp, err
		case body == nil && (idempotent(method, path) || method == http.MethodDelete) && a.again(ctx):
		case method == http.MethodGet || method == http.MethodHead:
			return nil, err
		default:
			return nil, unknownOutcome(err)
		}
	}
}

func unknownOutcome(err error) error {
	return fsapi.Errorf(fsapi.KindOf(err), "%w: %w", err, ErrUnknownOutcome)
}

// exchange sends a request as Call does, and passes the answer to read. A patient client may do both again. read
// reports whether it has got any further.
func (c *Client) exchange(ctx context.Context, method, path string, req any, read func(*http.Response) (progress bool, err error)) error {
	harmless := idempotent(method, path)
	recorded := c.patient && !harmless && method == http.MethodPost
	for a := firstAttempt(); ; {
		id, sent := "", time.Now()
		if recorded {
			id = rand.Text()
		}
		resp, err := c.send(ctx, method, path, id, req)
		if err == nil {
			var progress bool
			if progress, err = read(resp); progress {
				a = firstAttempt()
			}
			_ = resp.Body.Close() // which was read only
		}
		switch {
		case recorded && err != nil && fsapi.FieldOf(err) == api.CommandHeader:
			recorded = interrupted(err) && a.again(ctx)
			continue
		case !c.patient || !interrupted(err):
			return err
		case !harmless && !recorded:
			return unknownOutcome(err)
		case recorded:
			o, oerr := Invoke(ctx, c, apiv1.CommandOutcome, api.CommandOutcomeReq{Command: id})
			if oerr == nil && o.Status != 0 {
				return replay(&o, read)
			}
			if oerr == nil && o.Begun {
				return unknownOutcome(fsapi.Errorf(fsapi.Closed, "the leader stopped or changed in the middle of the command"))
			}
			if oerr != nil || time.Since(sent) > o.Covers {
				return unknownOutcome(err)
			}
			a.begun = time.Now() // there is a leader
		}
		if !a.again(ctx) {
			return err
		}
	}
}

// replay passes the recorded answer of a command to read, or returns its error.
func replay(o *api.CommandOutcome, read func(*http.Response) (bool, error)) error {
	if o.Body == "" {
		return errAnswerLost
	}
	var e api.Error
	if o.Status >= 400 && json.Unmarshal([]byte(o.Body), &e) == nil {
		return errorOf(o.Status, &e)
	}
	_, err := read(&http.Response{StatusCode: o.Status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(o.Body))})
	return err
}

// idempotent reports whether a request may be sent twice. A second invite merely expires unused.
func idempotent(method, path string) bool {
	switch path {
	case apiv1.InviteNode.Path, apiv1.SetVoters.Path, apiv1.SetLearners.Path, apiv1.AutomateCluster.Path, apiv1.SetOneCopy.Path,
		apiv1.CordonNode.Path, apiv1.DrainNode.Path, apiv1.UncordonNode.Path, apiv1.FindNodes.Path, apiv1.CommandOutcome.Path,
		apiv1.SetConfig.Path, apiv1.SetNetwork.Path, apiv1.SetPolicy.Path, apiv1.SetQuota.Path, apiv1.AcceptClock.Path,
		apiv1.Flush.Path, apiv1.Fsck.Path, apiv1.RunDrill.Path, apiv1.Warmup.Path, apiv1.Evict.Path, apiv1.GC.Path, apiv1.Quiesce.Path:
		return true
	}
	if strings.HasPrefix(path+"/", apiv1.FindByPost.Root()+"/") { // a POST only for the length of its parameters
		return true
	}
	return (method == http.MethodGet || method == http.MethodHead) && strings.HasPrefix(path, apiv1.Prefix+"/") // a health check wants the present state
}
