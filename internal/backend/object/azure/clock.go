package azure

import (
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// serverTime dates requests by the server's clock once clock skew has been detected. Azure rejects a request
// that is signed with an account key if its date is too far off ("Authorize with Shared Key", Azure Storage
// REST API).
type serverTime struct{ ahead atomic.Int64 } // nanoseconds that the server's clock is ahead; 0: no skew

var _ policy.Policy = (*serverTime)(nil)

// Do implements policy.Policy. It retries once if clock skew may have caused a rejection.
func (s *serverTime) Do(r *policy.Request) (*http.Response, error) {
	signed := s.date(r)
	resp, err := r.Next()
	if err != nil || resp.StatusCode != http.StatusForbidden || !provider.Misdated(resp, signed) {
		return resp, err
	}
	s.ahead.Store(int64(provider.ClockSkew(resp.Header)))
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10)) // so that the connection can be used again
	resp.Body.Close()
	if err := r.RewindBody(); err != nil {
		return nil, err
	}
	s.date(r)
	return r.Next()
}

// date sets the x-ms-date header to the server's time, and returns that. The SDK looks the header up only in lower case.
func (s *serverTime) date(r *policy.Request) time.Time {
	h, name := r.Raw().Header, "x-ms-date"
	now := time.Now().Add(time.Duration(s.ahead.Load()))
	h.Del(name)
	h[name] = []string{now.UTC().Format(http.TimeFormat)}
	return now
}
