package azure

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// tokenSource turns the failures of an identity that has worked into outages. The SDK renews tokens five minutes early, but
// by this machine's clock, and goes on using one that the service has rejected. It is safe for concurrent use.
type tokenSource struct {
	find     func() (azcore.TokenCredential, error) // returns an identity with an empty cache
	identity atomic.Pointer[azcore.TokenCredential]
	accepted atomic.Bool // the service has accepted a token
}

// reset forgets the cached token. It must succeed once before the other methods are called.
func (s *tokenSource) reset() error {
	identity, err := s.find()
	if err == nil {
		s.identity.Store(&identity)
	}
	return err
}

// GetToken implements azcore.TokenCredential.
func (s *tokenSource) GetToken(ctx context.Context, o policy.TokenRequestOptions) (azcore.AccessToken, error) {
	token, err := (*s.identity.Load()).GetToken(ctx, o)
	if err != nil && s.accepted.Load() {
		err = provider.RenewalError(err)
	}
	return token, err
}

// Do implements policy.Policy. After a rejection, provider.Store repeats the request, which then gets a new token.
func (s *tokenSource) Do(r *policy.Request) (*http.Response, error) {
	resp, err := r.Next()
	switch {
	case err != nil:
	case resp.StatusCode != http.StatusUnauthorized:
		s.accepted.Store(true)
	case s.accepted.Load():
		defer resp.Body.Close()
		if err = s.reset(); err == nil {
			err = classify(runtime.NewResponseError(resp))
		}
		return nil, provider.RenewalError(err)
	}
	return resp, err
}
