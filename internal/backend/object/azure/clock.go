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
	ahead := s.date(r)
	resp, err := r.Next()
	if err != nil || resp.StatusCode != http.StatusForbidden {
		return resp, err
	}
	now := provider.ClockSkew(resp.Header)
	if (now - ahead).Abs() < time.Minute { // the date was not the cause
		return resp, nil
	}
	s.ahead.Store(int64(now))
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, 64<<10)) // so that the connection can be used again
	resp.Body.Close()
	if err := r.RewindBody(); err != nil {
		return nil, err
	}
	s.date(r)
	return r.Next()
}

// date sets the x-ms-date header to the server's time and returns the skew that it applied. Without skew it
// leaves the header to the SDK, which looks it up only in lower case.
func (s *serverTime) date(r *policy.Request) (ahead time.Duration) {
	h, name := r.Raw().Header, "x-ms-date"
	h.Del(name)
	delete(h, name)
	if ahead = time.Duration(s.ahead.Load()); ahead != 0 {
		h[name] = []string{time.Now().Add(ahead).UTC().Format(http.TimeFormat)}
	}
	return ahead
}
