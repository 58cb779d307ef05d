package s3migrate

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
)

// Every connection goes to the test's own server, whatever host a request names.
func TestRegions(t *testing.T) {
	const amazon, paris = "s3.amazonaws.com", "s3.eu-west-3.amazonaws.com"
	for _, c := range []struct {
		name, host               string
		status                   int
		region, location, inBody string
		wantHost, wantError      string // of a request that is signed for eu-west-3
	}{
		{name: "301", host: amazon, status: 301, region: "eu-west-3", inBody: "<Endpoint>box.s3.eu-west-3.amazonaws.com</Endpoint>", wantHost: paris},
		{name: "307", host: "s3-us-west-2.amazonaws.com", status: 307, location: "http://box.s3-eu-west-3.amazonaws.com/", wantHost: paris},
		{name: "400", host: amazon, status: 400, inBody: "<Region>eu-west-3</Region>", wantHost: paris},
		{name: "dual stack", host: "s3.dualstack.us-east-1.amazonaws.com", status: 400, region: "eu-west-3", wantHost: "s3.dualstack.eu-west-3.amazonaws.com"},
		{name: "the region counts", host: amazon, status: 301, region: "eu-west-3", location: "http://other.test/", wantHost: paris},
		{name: "same server", host: "old.test", status: 301, region: "eu-west-3", wantHost: "old.test"},
		{name: "no region", host: amazon, status: 301, region: "other.test/", wantError: "other.test/"},
		{name: "other host", host: "old.test", status: 307, region: "far-1", location: "http://other.test:9/box", wantError: "other.test:9 in the region far-1"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var asked []string
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				asked = append(asked, r.Host)
				inParis := strings.Contains(r.Header.Get("Authorization"), "/eu-west-3/")
				if r.URL.Path == "/box" && r.Host == c.wantHost && inParis || r.URL.Path == "/near" && r.Host == c.host && !inParis {
					return
				}
				w.Header().Set("X-Amz-Bucket-Region", c.region)
				w.Header().Set("Location", c.location)
				w.WriteHeader(c.status)
				fmt.Fprintf(w, "<Error><Code>Elsewhere</Code>%s</Error>", c.inBody)
			}))
			defer server.Close()
			e, err := newEndpoint("the source", Server{URL: "http://" + c.host, AccessKey: "key", SecretKey: "secret"}, nil, 1)
			if err != nil {
				t.Fatal(err)
			}
			e.http.Proxy, e.http.DialContext = nil, func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
			}
			get := func(bucket string) error {
				_, _, err := e.fetch(t.Context(), call{method: http.MethodGet, bucket: bucket})
				return err
			}
			if c.wantError != "" {
				if err := get("box"); err == nil || !strings.Contains(err.Error(), c.wantError) || !slices.Equal(slices.Compact(asked), []string{c.host}) {
					t.Fatalf("got %v after requests to %q", err, asked)
				}
				return
			}
			for _, bucket := range []string{"box", "near", "box"} {
				if err := get(bucket); err != nil {
					t.Fatal(bucket, err)
				}
			}
			if want := []string{c.host, c.wantHost, c.host, c.wantHost}; !slices.Equal(asked, want) {
				t.Fatalf("requests went to %q, want %q", asked, want)
			}
		})
	}
}
