package azure

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// cachingIdentity keeps its first token, as the SDK's identities do. It gets none while current is negative.
type cachingIdentity struct {
	current *atomic.Int64
	token   int64
}

func (c *cachingIdentity) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	if c.token <= 0 {
		c.token = c.current.Load()
	}
	if c.token < 0 {
		return azcore.AccessToken{}, &azidentity.AuthenticationFailedError{RawResponse: &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody}}
	}
	return azcore.AccessToken{Token: fmt.Sprint(c.token), ExpiresOn: time.Now().Add(time.Hour)}, nil
}

// The service calls a token expired that has an hour left by this machine's clock.
func TestExpiredToken(t *testing.T) {
	var current atomic.Int64
	srv := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") == fmt.Sprint("Bearer ", current.Load()) {
			w.Header().Set("X-Ms-Error-Code", "BlobNotFound")
			w.WriteHeader(http.StatusNotFound)
			return
		}
		w.Header().Set("X-Ms-Error-Code", "InvalidAuthenticationInfo")
		w.Header().Set("WWW-Authenticate", "Bearer authorization_uri=https://login.test/tenant/oauth2/authorize resource_id=https://storage.test")
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer srv.Close()
	o, conns := Options{Container: "container", Endpoint: srv.URL}, provider.NewClient(srv.Client().Transport.(*http.Transport), verify)
	client, err := o.client(conns, func() (azcore.TokenCredential, error) { return &cachingIdentity{current: &current}, nil })
	if err != nil {
		t.Fatal(err)
	}
	s, _ := provider.New(&bucket{client: client, conns: conns}, provider.Options{Retry: backoff.Policy{Attempts: 2}})
	defer s.Close()
	for _, step := range []struct {
		token int64
		want  fsapi.Failure
	}{{-1, fsapi.FailureRefused}, {1, fsapi.FailureAbsent}, {2, fsapi.FailureAbsent}, {-1, fsapi.FailureUnavailable}, {3, fsapi.FailureAbsent}} {
		current.Store(step.token)
		if _, err := s.Stat(t.Context(), "x"); fsapi.FailureOf(err) != step.want {
			t.Errorf("%+v: %v", step, err)
		}
	}
}
