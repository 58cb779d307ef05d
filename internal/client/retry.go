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

// A failover interrupts requests, and leaves open whether they took effect. A retrying client (see EnableRetries)
// retries an idempotent request. It sends any other POST, and the DELETE of a file, with a random id in
// api.CommandHeader, which the leader records before it starts. After an interruption, the client asks the next
// leader about that id:
//
//   - If a response was recorded, the client uses it.
//   - If the command never started, the id is refused from then on, and the client retries with a new one.
//   - Otherwise the request fails with ErrUnknownOutcome.
//
// Such a command therefore runs at most once.

// ErrNoAnswer is wrapped by the error of a request that lost its connection. The request may have taken effect.
var ErrNoAnswer = errors.New("closed the connection without an answer")

// ErrUnknownOutcome is wrapped by the error of an interrupted change that cannot be retried safely.
var ErrUnknownOutcome = errors.New("the command may or may not have been carried out")

// errAnswerLost is the error of an interrupted change whose answer was empty, or too long to be recorded.
var errAnswerLost = fsapi.Errorf(fsapi.IO, "the command was carried out, but its answer was lost when the leader changed")

// isDisconnect reports whether an error of net/http means that the connection was lost.
func isDisconnect(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNABORTED) || errors.Is(err, net.ErrClosed) ||
		strings.Contains(err.Error(), "server closed idle connection") // which net/http does not export
}

// interrupted reports whether a request has failed because its server stopped or stepped down.
func interrupted(err error) bool {
	return errors.Is(err, ErrNoAnswer) || errors.Is(err, fsapi.Fenced) || errors.Is(err, fsapi.Closed)
}

// EnableRetries makes the client survive a change of the leader. It retries idempotent requests, and other commands
// only if the next leader confirms that they never started.
func (c *Client) EnableRetries() { c.retries = true }

// A few retries suffice, because a node holds each of them until there is a leader.
const (
	maxRetries = 4
	retryPause = 100 * time.Millisecond // doubled each time
	// An attempt that has taken longAttempt may have waited for a leader in vain. It counts as three.
	longAttempt = 25 * time.Second
)

// retrier counts and paces the retries of one request.
type retrier struct {
	failed  int
	started time.Time // of the latest attempt
}

func newRetrier() *retrier { return &retrier{started: time.Now()} }

// retry records a failure, and reports whether to try again. If so, it first backs off.
func (a *retrier) retry(ctx context.Context) bool {
	a.failed++
	if time.Since(a.started) > longAttempt {
		a.failed += 2
	}
	ok := a.failed <= maxRetries && clock.Sleep(ctx, clock.Real, retryPause<<a.failed) == nil
	a.started = time.Now()
	return ok
}

// Repeat calls fn and, on a retrying client, retries it if a failover interrupts it. It is for idempotent work
// that Do cannot retry: a request with a body, or the reading of a response.
func (c *Client) Repeat(ctx context.Context, fn func() error) error {
	for a := newRetrier(); ; {
		if err := fn(); !c.retries || !interrupted(err) || !a.retry(ctx) {
			return err
		}
	}
}

// doWithRetries is do, but a retrying client retries an idempotent request or a DELETE that has no body.
func (c *Client) doWithRetries(ctx context.Context, method, path string, q url.Values, header http.Header,
	body io.Reader,
) (*http.Response, error) {
	for a := newRetrier(); ; {
		resp, err := c.do(ctx, method, path, q, header, body)
		switch {
		case a.failed > 0 && method == http.MethodDelete && errors.Is(err, fsapi.NotExist): // an earlier attempt has removed it
			return &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}, nil
		case !c.retries || !interrupted(err):
			return resp, err
		case body == nil && (idempotent(method, path) || method == http.MethodDelete) && a.retry(ctx):
			continue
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

// exchange sends a request and passes the response to read. A retrying client may retry both. read reports
// whether it made progress, which resets the count of retries.
func (c *Client) exchange(ctx context.Context, method, path string, req any, read func(*http.Response) (progress bool, err error)) error {
	mode := retryNever
	if idempotent(method, path) {
		mode = retryAlways
	} else if method == http.MethodPost {
		mode = retryUnlessBegun
	}
	return c.exchangeWith(ctx, mode, func(id string) (*http.Response, error) { return c.send(ctx, method, path, id, req) }, read)
}

// retryMode selects when an interrupted request is sent again.
type retryMode int

const (
	retryNever retryMode = iota
	retryAlways
	retryUnlessBegun // according to the leader's record of its id
)

// exchangeWith implements exchange. send makes one attempt, with id as its api.CommandHeader unless that is empty.
func (c *Client) exchangeWith(ctx context.Context, mode retryMode, send func(id string) (*http.Response, error),
	read func(*http.Response) (progress bool, err error),
) error {
	recorded := c.retries && mode == retryUnlessBegun
	for a := newRetrier(); ; {
		id, sent := "", time.Now()
		if recorded {
			id = rand.Text()
		}
		resp, err := send(id)
		if err == nil {
			var progress bool
			if progress, err = read(resp); progress {
				a = newRetrier()
			}
			_ = resp.Body.Close()
		}
		switch {
		case recorded && err != nil && fsapi.FieldOf(err) == api.CommandHeader:
			// The server could not record the id, and did nothing. After a failover, retry with a new id. For any
			// other cause, or when the retries are used up, send the command without one.
			recorded = interrupted(err) && a.retry(ctx)
			continue
		case !c.retries || !interrupted(err):
			return err
		case mode != retryAlways && !recorded:
			return unknownOutcome(err)
		case recorded:
			o, oerr := Invoke(ctx, c, apiv1.CommandOutcome, api.CommandOutcomeReq{Command: id})
			if oerr == nil && o.Status != 0 {
				return replay(&o, read)
			}
			if oerr == nil && o.Begun {
				return unknownOutcome(fsapi.Errorf(fsapi.Closed, "the leader stopped or changed in the middle of the command"))
			}
			if oerr != nil || time.Since(sent) > o.Covers { // the record may have expired
				return unknownOutcome(err)
			}
			a.started = time.Now() // the time was not spent in vain: there is a leader
		}
		if !a.retry(ctx) {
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
		apiv1.Flush.Path, apiv1.Fsck.Path, apiv1.RunDrill.Path, apiv1.Warmup.Path, apiv1.Evict.Path, apiv1.GC.Path, apiv1.Quiesce.Path,
		apiv1.RestoreQuarantine.Path, apiv1.ReleaseQuarantine.Path:
		return true
	}
	if strings.HasPrefix(path+"/", apiv1.FindByPost.Root()+"/") { // a POST only for the length of its parameters
		return true
	}
	// Health checks, which lack the prefix, must report the present state.
	return (method == http.MethodGet || method == http.MethodHead) && strings.HasPrefix(path, apiv1.Prefix+"/")
}
