package client

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ErrNoAnswer is in the errors of requests whose connection ended before the answer. They may have been carried out.
var ErrNoAnswer = errors.New("closed the connection without an answer")

// UnknownOutcome is the advice for such a request.
const UnknownOutcome = "the command may or may not have been carried out: check, and repeat it"

// isCut reports whether an error of net/http says that the connection has ended.
func isCut(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) ||
		strings.Contains(err.Error(), "server closed idle connection") // which net/http does not export
}

// Patient has Call and Do repeat a request that a stopping server or leader has cut off, if it does no harm twice.
func (c *Client) Patient() { c.patient = true }

// Few repetitions suffice, since a node lets each of them wait for the next leader.
const (
	repetitions = 3
	repeatPause = 200 * time.Millisecond // doubled each time
)

// repeats waits before another attempt, and reports whether there is to be one after that many.
func (c *Client) repeats(ctx context.Context, method, path string, err error, attempts int) bool {
	interrupted := errors.Is(err, ErrNoAnswer) || errors.Is(err, fsapi.Fenced) || errors.Is(err, fsapi.Closed)
	return c.patient && interrupted && attempts <= repetitions && idempotent(method, path) &&
		clock.Sleep(ctx, clock.Real, repeatPause<<(attempts-1)) == nil
}

// doPatiently is do, with repetitions for a request without a body.
func (c *Client) doPatiently(ctx context.Context, method, path string, q url.Values, header http.Header, body io.Reader) (*http.Response, error) {
	for attempts := 1; ; attempts++ {
		resp, err := c.do(ctx, method, path, q, header, body)
		if err == nil || body != nil || !c.repeats(ctx, method, path, err, attempts) {
			return resp, err
		}
	}
}

// idempotent reports whether a request may be sent twice. A second invite merely expires unused.
func idempotent(method, path string) bool {
	switch path {
	case "/v1/cluster/invite", "/v1/cluster/voters", "/v1/cluster/cordon", "/v1/cluster/drain", "/v1/cluster/uncordon", "/v1/cluster/find",
		"/v1/cluster/auto", "/v1/cluster/one-copy", "/v1/admin/config", "/v1/admin/network", "/v1/admin/policy", "/v1/admin/quota":
		return true
	}
	return method == http.MethodGet && strings.HasPrefix(path, "/v1/") // a health check wants the present state
}
