package s3

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyendpoints "github.com/aws/smithy-go/endpoints"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// place is where a bucket is asked for: in which region, and whether its name stands in
// the host's or in the path. What the URL leaves open, or has wrong, the service's answers
// tell. Safe for concurrent use.
type place struct {
	s3.EndpointResolverV2
	host   string // of the endpoint, where it is not known which of the two it takes; else empty
	inPath atomic.Bool
	tried  atomic.Bool            // whether it is in the path, as there was no bucket of its name
	region atomic.Pointer[string] // nil: the one that was configured
}

func newPlace(o Options) *place {
	p := &place{EndpointResolverV2: s3.NewDefaultEndpointResolverV2()}
	if u, err := url.Parse(o.Endpoint); err == nil && !o.PathStyle {
		p.host = u.Hostname()
	}
	p.inPath.Store(o.PathStyle || p.host == "localhost") // a name below it may be there, and mean the same to the service
	return p
}

// regionalEndpoint matches the endpoints that serve only the region in their name.
var regionalEndpoint = regexp.MustCompile(`^(https?://s3)(?:\.[a-z0-9-]+)?\.((?:wasabisys|amazonaws)\.com/?)$`)

// regionName matches a region that is safe in a host name.
var regionName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,64}$`)

// ResolveEndpoint implements s3.EndpointResolverV2. It is asked before each attempt.
func (p *place) ResolveEndpoint(ctx context.Context, params s3.EndpointParameters) (smithyendpoints.Endpoint, error) {
	if p.inPath.Load() {
		yes := true
		params.ForcePathStyle = &yes
	}
	if region := p.region.Load(); region != nil {
		params.Region = region
		if params.Endpoint != nil {
			params.Endpoint = new(regionalEndpoint.ReplaceAllString(*params.Endpoint, "${1}."+*region+".${2}"))
		}
	}
	return p.EndpointResolverV2.ResolveEndpoint(ctx, params)
}

// learn reports whether an error says that the bucket is to be asked for elsewhere.
func (p *place) learn(err error) bool {
	if region := otherRegion(err); regionName.MatchString(region) {
		p.region.Store(&region)
		return true
	}
	switch code(err) {
	case "NoSuchBucket", "InvalidBucketName": // a service without hosts for buckets takes the first part of the key for one
		return p.host != "" && !p.tried.Swap(true) && !p.inPath.Swap(true)
	case "SecondLevelDomainForbidden", "PathStyleDomainForbidden", "InvalidPathAccess": // Alibaba, Tencent, Volcengine
		return p.inPath.Swap(false)
	}
	return p.host != "" && p.nameless(err) && !p.inPath.Swap(true)
}

// nameless reports whether an error says that there is no host with the bucket's name,
// though there is the endpoint's.
func (p *place) nameless(err error) bool {
	var name *net.DNSError
	if certificate, ok := errors.AsType[x509.HostnameError](err); ok {
		return certificate.Certificate.VerifyHostname(p.host) == nil
	}
	if !errors.As(err, &name) || !name.IsNotFound {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	found, err := net.DefaultResolver.LookupHost(ctx, p.host) // else the network is not up
	return err == nil && len(found) > 0
}

const regionHeader = "X-Amz-Bucket-Region"

// otherRegion is the region that a service wants a request for, which refused it for
// another one; "" where that was not why.
func otherRegion(err error) string {
	var answer *smithyhttp.ResponseError
	if !errors.As(err, &answer) || answer.Response == nil || answer.Response.Response == nil {
		return ""
	}
	switch answer.HTTPStatusCode() {
	case http.StatusMovedPermanently, http.StatusBadRequest:
		switch code(err) {
		case "PermanentRedirect", "AuthorizationHeaderMalformed", "InvalidRegion", "IllegalLocationConstraintException",
			"MovedPermanently", "BadRequest": // what the client makes of the status of a HEAD
			return answer.Response.Header.Get(regionHeader)
		}
	}
	return ""
}

// regionElement finds the region in a refusal. Amazon names an opt-in region only in the message.
var regionElement = regexp.MustCompile(`<Region>([^<]+)</Region>|The ([a-z-]+[0-9]+) location constraint is incompatible`)

// regions has refusals tell the region in a header: not all services do, but most name it
// in the text ("AuthorizationHeaderMalformed", Error Responses, Amazon S3 API Reference).
func regions(stack *middleware.Stack) error {
	read := func(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
		out, metadata, err := next.HandleDeserialize(ctx, in)
		answer, ok := out.RawResponse.(*smithyhttp.Response)
		if !ok || answer.Response == nil || answer.StatusCode != http.StatusBadRequest || answer.Header.Get(regionHeader) != "" {
			return out, metadata, err
		}
		text, rerr := io.ReadAll(io.LimitReader(answer.Body, 64<<10))
		answer.Body.Close()
		answer.Body = io.NopCloser(strings.NewReader(string(text)))
		if m := regionElement.FindSubmatch(text); rerr == nil && m != nil {
			answer.Header.Set(regionHeader, string(m[1])+string(m[2]))
		}
		return out, metadata, err
	}
	return stack.Deserialize.Insert(middleware.DeserializeMiddlewareFunc("Regions", read), "OperationDeserializer", middleware.After)
}
