package s3

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
)

func TestEndpointFollowsRegion(t *testing.T) {
	for given, want := range map[string]string{
		"https://s3.eu-central-1.wasabisys.com": "s3.eu-west-1.wasabisys.com",
		"https://s3.wasabisys.com/":             "s3.eu-west-1.wasabisys.com",
		"https://s3.us-east-1.amazonaws.com":    "s3.eu-west-1.amazonaws.com",
		"https://s3.garage.example":             "s3.garage.example",
	} {
		p := newEndpointResolver(Options{Endpoint: given, PathStyle: true})
		p.region.Store(new("eu-west-1"))
		got, err := p.ResolveEndpoint(t.Context(), s3.EndpointParameters{Bucket: new("bucket"), Endpoint: &given})
		if err != nil || got.URI.Host != want {
			t.Errorf("%s became %s, %v; want %s", given, got.URI.Host, err, want)
		}
	}
}
