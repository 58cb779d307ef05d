package servers

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/strakefs/strake/test/s3sign"
)

// Rule is a way in which a store differs from the server that stands behind it. It
// answers a request itself, or lets next do it and changes the request or the answer.
// It may be called concurrently.
type Rule func(w http.ResponseWriter, r *http.Request, next http.Handler)

// Like is the endpoint of a store that has what s has and differs from it by rules,
// of which the first sees a request first.
func (s *S3Server) Like(t testing.TB, rules ...Rule) (endpoint string) {
	t.Helper()
	return like(t, s.Endpoint, signing{s}, rules)
}

// Like is a connection string of a store that has what s has and differs from it by
// rules. These cannot change what of a request is signed.
func (s *AzureServer) Like(t testing.TB, rules ...Rule) (connection string) {
	t.Helper()
	at, err := url.Parse(s.Endpoint)
	if err != nil {
		t.Fatal(err)
	}
	return s.connection(like(t, at.Scheme+"://"+at.Host, http.DefaultTransport, rules) + at.Path)
}

func like(t testing.TB, server string, through http.RoundTripper, rules []Rule) string {
	t.Helper()
	to, err := url.Parse(server)
	if err != nil {
		t.Fatal(err)
	}
	var next http.Handler = &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = to.Scheme, to.Host
			r.Out.Host = r.In.Host // which may be signed
		},
		Transport: through,
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { // the client has gone away, mostly
			panic(http.ErrAbortHandler)
		},
	}
	for i := len(rules) - 1; i >= 0; i-- {
		rule, below := rules[i], next
		next = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { rule(w, r, below) })
	}
	p := httptest.NewServer(next)
	t.Cleanup(p.Close)
	return p.URL
}

// signing signs requests anew, as rules may have changed them.
type signing struct{ s *S3Server }

// RoundTrip implements http.RoundTripper.
func (g signing) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Del("Authorization")
	if r.Header.Get("X-Amz-Content-Sha256") == "" {
		return nil, fmt.Errorf("%s %s is not signed", r.Method, r.URL)
	}
	key := s3sign.Signer{ID: g.s.AccessKey, Secret: g.s.SecretKey}
	if err := key.S3(r); err != nil {
		return nil, err
	}
	return http.DefaultTransport.RoundTrip(r)
}
