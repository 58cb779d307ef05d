package s3

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// retryer leaves ordinary retries to provider.Store. It lets the SDK repeat a request only if the rejection
// shows how to correct it: by signing with the server's time, or by using another region or addressing style.
type retryer struct {
	aws.NopRetryer
	resolver *endpointResolver
}

// MaxAttempts implements aws.Retryer.
func (retryer) MaxAttempts() int { return 4 }

// IsErrorRetryable implements aws.Retryer.
func (o retryer) IsErrorRetryable(err error) bool {
	return o.resolver.learn(err) || clockSkew(err) != 0
}

// RetryDelay implements aws.Retryer.
func (retryer) RetryDelay(int, error) (time.Duration, error) { return 0, nil }

// clockSkew returns how far the server's clock is ahead if that may have caused err, and otherwise 0. It goes
// by the status, because the response to a HEAD has no error code.
func clockSkew(err error) time.Duration {
	var resp *smithyhttp.ResponseError
	if !errors.As(err, &resp) || resp.Response == nil || resp.Response.Response == nil {
		return 0
	}
	switch resp.HTTPStatusCode() {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
		return provider.ClockSkew(resp.Response.Header)
	}
	return 0
}

// signer excludes Accept-Encoding from the signature. Proxies, including Google's, rewrite that header, which
// would invalidate the signature.
type signer struct{ s3.HTTPSignerV4 }

// SignHTTP implements s3.HTTPSignerV4.
func (s signer) SignHTTP(
	ctx context.Context, c aws.Credentials, r *http.Request, payload, service, region string, at time.Time, opts ...func(*v4.SignerOptions),
) error {
	const name = "Accept-Encoding"
	accepted, there := r.Header[name]
	delete(r.Header, name)
	err := s.HTTPSignerV4.SignHTTP(ctx, c, r, payload, service, region, at, opts...)
	if there {
		r.Header[name] = accepted
	}
	return err
}

// pacedClient paces bodies where they are read for the wire, after they were read for the signature.
type pacedClient struct{ s3.HTTPClient }

// Do implements s3.HTTPClient.
func (c pacedClient) Do(r *http.Request) (*http.Response, error) {
	provider.PaceRequest(r)
	return c.HTTPClient.Do(r)
}

// normalizeLastModified adds middleware that rewrites Last-Modified in the format that the SDK parses, or
// removes it. An unparsable time must not make an object unreadable.
func normalizeLastModified(stack *middleware.Stack) error {
	read := func(
		ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler,
	) (middleware.DeserializeOutput, middleware.Metadata, error) {
		out, metadata, err := next.HandleDeserialize(ctx, in)
		if resp, ok := out.RawResponse.(*smithyhttp.Response); ok && resp.Response != nil {
			const name = "Last-Modified"
			if at := parseTime(resp.Header.Get(name)); at.IsZero() {
				resp.Header.Del(name)
			} else {
				resp.Header.Set(name, at.Format(http.TimeFormat))
			}
		}
		return out, metadata, err
	}
	return stack.Deserialize.Insert(middleware.DeserializeMiddlewareFunc("ReadableTimes", read), "OperationDeserializer", middleware.After)
}

// fileAge is how long credentials from a file are cached.
var fileAge = time.Minute // changed by tests only

// fileCredentials reloads the shared credentials files periodically, whereas the SDK reads them only once.
// Login tools and administrators rotate the keys in them.
type fileCredentials struct {
	last aws.Credentials // fallback if the files cannot be read; the SDK serializes calls of Retrieve
	load func(context.Context) (aws.Credentials, error)
}

// fromFile reports whether c is a static key from the shared files.
func fromFile(c aws.Credentials) bool {
	return !c.CanExpire && strings.HasPrefix(c.Source, "SharedConfigCredentials")
}

// Retrieve implements aws.CredentialsProvider.
func (f *fileCredentials) Retrieve(ctx context.Context) (aws.Credentials, error) {
	c, err := f.load(ctx)
	if err != nil {
		c = f.last
	}
	f.last = c
	if !c.CanExpire {
		c.CanExpire, c.Expires = true, time.Now().Add(fileAge)
	}
	return c, nil
}
