package azure

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestOnlyAzureSaysThatABlobIsAbsent(t *testing.T) {
	for _, c := range []struct {
		header http.Header // of a 404; nil: the connection is dropped
		want   fsapi.Failure
	}{
		{http.Header{"X-Ms-Error-Code": {"BlobNotFound"}}, fsapi.FailureAbsent},
		{http.Header{"X-Ms-Request-Id": {"1"}}, fsapi.FailureAbsent},
		{http.Header{"X-Ms-Error-Code": {"ContainerNotFound"}}, fsapi.FailureUnavailable},
		{http.Header{"X-Ms-Request-Id": {"1"}, "Content-Type": {"text/html"}}, fsapi.FailureUnavailable},
		{http.Header{"Server": {"nginx"}}, fsapi.FailureUnavailable},
		{nil, fsapi.FailureUnavailable},
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if c.header == nil {
				panic(http.ErrAbortHandler)
			}
			maps.Copy(w.Header(), c.header)
			w.WriteHeader(http.StatusNotFound)
		}))
		s, err := Open(Options{
			Container: "container", ConnectionString: "BlobEndpoint=" + srv.URL + ";SharedAccessSignature=sig=secret",
			Options: provider.Options{Retry: backoff.Policy{Attempts: 1}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.Stat(t.Context(), "x"); fsapi.FailureOf(err) != c.want || strings.Contains(err.Error(), "secret") {
			t.Errorf("%v: %v: %v", c.header, fsapi.FailureOf(err), err)
		}
		s.Close()
		srv.Close()
	}
}

func TestTokenServiceOutageIsNoRefusal(t *testing.T) {
	if err := classify(&azidentity.AuthenticationFailedError{}); fsapi.FailureOf(err) != fsapi.FailureUnavailable {
		t.Errorf("without an answer: %v: %v", fsapi.FailureOf(err), err)
	}
	for status, want := range map[int]fsapi.Failure{503: fsapi.FailureUnavailable, 429: fsapi.FailureUnavailable, 401: fsapi.FailureRefused} {
		err := classify(&azidentity.AuthenticationFailedError{RawResponse: &http.Response{StatusCode: status, Body: http.NoBody}})
		if fsapi.FailureOf(err) != want {
			t.Errorf("%d: %v: %v", status, fsapi.FailureOf(err), err)
		}
	}
}
