package s3

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// retryer leaves ordinary retries to provider.Store. It lets the SDK repeat a request only if the rejection
// shows how to correct it: by signing with the server's time or new credentials, or by using another region or
// addressing style.
type retryer struct {
	aws.NopRetryer
	resolver    *endpointResolver
	credentials aws.CredentialsProvider
}

// MaxAttempts implements aws.Retryer.
func (retryer) MaxAttempts() int { return 4 }

// IsErrorRetryable implements aws.Retryer.
func (o retryer) IsErrorRetryable(err error) bool {
	kind := fsapi.KindOf(classify(err))
	if c, ok := o.credentials.(*renewingCredentials); ok && (isExpired(code(err)) || kind == fsapi.Unauthorized) { // MinIO forgets an expired key
		c.Expire()
		return true
	}
	return o.resolver.learn(err) || isMisdated(err) && kind != fsapi.NoSpace // the date of a slow upload is old, too
}

// RetryDelay implements aws.Retryer.
func (retryer) RetryDelay(int, error) (time.Duration, error) { return 0, nil }

// isMisdated reports whether the request may have been refused for its date. It also goes by the status, because services
// use different codes, and the response to a HEAD has none.
func isMisdated(err error) bool {
	resp, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if !ok || resp.Response == nil || resp.Response.Response == nil || resp.Response.Request == nil {
		return false
	}
	signed, _ := time.Parse("20060102T150405Z", resp.Response.Request.Header.Get("X-Amz-Date")) // the SDK has written it
	return code(err) == "RequestTimeTooSkewed" || provider.Misdated(resp.Response.Response, signed)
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
