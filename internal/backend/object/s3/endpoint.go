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

// endpointResolver chooses the region and the addressing style (path or virtual-hosted) of requests. It starts
// from the configuration, and corrects both from the service's errors. It is safe for concurrent use.
type endpointResolver struct {
	s3.EndpointResolverV2
	host           string // host of a custom endpoint whose addressing style is to be detected; else empty
	pathStyle      atomic.Bool
	triedPathStyle atomic.Bool            // a missing bucket has already caused a switch to path style
	region         atomic.Pointer[string] // nil: the one that was configured
}

func newEndpointResolver(o Options) *endpointResolver {
	p := &endpointResolver{EndpointResolverV2: s3.NewDefaultEndpointResolverV2()}
	if u, err := url.Parse(o.Endpoint); err == nil && !o.PathStyle {
		p.host = u.Hostname()
	}
	p.pathStyle.Store(o.PathStyle || p.host == "localhost") // BUCKET.localhost may resolve although the service ignores the name
	return p
}

// regionalEndpoint matches the endpoints that serve only the region in their name.
var regionalEndpoint = regexp.MustCompile(`^(https?://s3)(?:\.[a-z0-9-]+)?\.((?:wasabisys|amazonaws)\.com/?)$`)

// regionName matches a region that is safe in a host name.
var regionName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,64}$`)

// ResolveEndpoint implements s3.EndpointResolverV2. The SDK calls it before each attempt.
func (p *endpointResolver) ResolveEndpoint(ctx context.Context, params s3.EndpointParameters) (smithyendpoints.Endpoint, error) {
	if p.pathStyle.Load() {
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

// learn corrects the region or the addressing style if err shows it to be wrong, and reports whether to retry.
func (p *endpointResolver) learn(err error) bool {
	if region := otherRegion(err); regionName.MatchString(region) {
		p.region.Store(&region)
		return true
	}
	switch code(err) {
	case "NoSuchBucket", "InvalidBucketName": // a path-style service reads the key's first component as the bucket
		return p.host != "" && !p.triedPathStyle.Swap(true) && !p.pathStyle.Swap(true)
	case "SecondLevelDomainForbidden", "PathStyleDomainForbidden", "InvalidPathAccess": // Alibaba, Tencent, Volcengine
		return p.pathStyle.Swap(false)
	}
	return p.host != "" && p.lacksVirtualHost(err) && !p.pathStyle.Swap(true)
}

// lacksVirtualHost reports whether err shows that DNS or the TLS certificate covers the endpoint's host, but
// not the bucket's subdomain.
func (p *endpointResolver) lacksVirtualHost(err error) bool {
	var name *net.DNSError
	if certificate, ok := errors.AsType[x509.HostnameError](err); ok {
		return certificate.Certificate.VerifyHostname(p.host) == nil
	}
	if !errors.As(err, &name) || !name.IsNotFound {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	found, err := net.DefaultResolver.LookupHost(ctx, p.host) // if this fails too, the network is down
	return err == nil && len(found) > 0
}

const regionHeader = "X-Amz-Bucket-Region"

// otherRegion returns the bucket's region if the request was rejected for using a different one, and otherwise "".
func otherRegion(err error) string {
	var resp *smithyhttp.ResponseError
	if !errors.As(err, &resp) || resp.Response == nil || resp.Response.Response == nil {
		return ""
	}
	switch resp.HTTPStatusCode() {
	case http.StatusMovedPermanently, http.StatusTemporaryRedirect, http.StatusBadRequest:
		switch code(err) {
		case "PermanentRedirect", "AuthorizationHeaderMalformed", "InvalidRegion", "IllegalLocationConstraintException",
			"MovedPermanently", "TemporaryRedirect", "BadRequest": // the SDK derives these from the status of a HEAD
			return resp.Response.Header.Get(regionHeader)
		}
	}
	return ""
}

// regionElement finds the region in a refusal. Amazon names an opt-in region only in the message.
var regionElement = regexp.MustCompile(`<Region>([^<]+)</Region>|The ([a-z-]+[0-9]+) location constraint is incompatible`)

// extractRegion adds middleware that copies the bucket's region from the body of an error response to
// regionHeader. Some services omit the header, but most name the region in the body
// ("AuthorizationHeaderMalformed", Error Responses, Amazon S3 API Reference).
func extractRegion(stack *middleware.Stack) error {
	read := func(
		ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler,
	) (middleware.DeserializeOutput, middleware.Metadata, error) {
		out, metadata, err := next.HandleDeserialize(ctx, in)
		resp, ok := out.RawResponse.(*smithyhttp.Response)
		if !ok || resp.Response == nil || resp.StatusCode != http.StatusBadRequest || resp.Header.Get(regionHeader) != "" {
			return out, metadata, err
		}
		text, rerr := io.ReadAll(io.LimitReader(resp.Body, 64<<10))
		resp.Body.Close()
		resp.Body = io.NopCloser(strings.NewReader(string(text)))
		if m := regionElement.FindSubmatch(text); rerr == nil && m != nil {
			resp.Header.Set(regionHeader, string(m[1])+string(m[2]))
		}
		return out, metadata, err
	}
	return stack.Deserialize.Insert(middleware.DeserializeMiddlewareFunc("Regions", read), "OperationDeserializer", middleware.After)
}
