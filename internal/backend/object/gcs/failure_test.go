package gcs

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"golang.org/x/oauth2"

	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestOutagesAreToldFromAbsenceAndRefusal(t *testing.T) {
	for _, c := range []struct {
		ofToken bool // the token service gives the answer
		status  int
		body    string
		want    fsapi.Failure
	}{
		{false, 404, `{"error":{"message":"No such object: bucket/x"}}`, fsapi.FailureAbsent},
		{false, 404, `{"error":{"message":"The specified bucket does not exist."}}`, fsapi.FailureUnavailable},
		{true, 503, "", fsapi.FailureUnavailable},
		{true, 429, "", fsapi.FailureUnavailable},
		{true, 400, `{"error":"invalid_grant"}`, fsapi.FailureRefused},
	} {
		srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, c.body, c.status) }))
		b := &bucket{client: srv.Client()}
		if c.ofToken {
			b.client = (&oauth2.Config{Endpoint: oauth2.Endpoint{TokenURL: srv.URL}}).Client(t.Context(), &oauth2.Token{RefreshToken: "x"})
		}
		if err := b.call(t.Context(), http.MethodGet, srv.URL, nil, nil); fsapi.FailureOf(err) != c.want {
			t.Errorf("%+v: %v: %v", c, fsapi.FailureOf(err), err)
		}
		srv.Close()
	}
}
