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

// once makes each request once, as provider.Store makes the attempts; and once more for
// each thing that was learnt from a refusal: that this machine's clock is off, so that the
// client signs with the server's time from then on, and where the bucket is.
type once struct {
	aws.NopRetryer
	place *place
}

// MaxAttempts implements aws.Retryer.
func (once) MaxAttempts() int { return 4 }

// IsErrorRetryable implements aws.Retryer.
func (o once) IsErrorRetryable(err error) bool { return o.place.learn(err) || clockOff(err) != 0 }

// RetryDelay implements aws.Retryer.
func (once) RetryDelay(int, error) (time.Duration, error) { return 0, nil }

// clockOff is how far the server's clock is ahead, where that may be why it refused a
// request. The answer to a HEAD has no code that would say so.
func clockOff(err error) time.Duration {
	var answer *smithyhttp.ResponseError
	if !errors.As(err, &answer) || answer.Response == nil || answer.Response.Response == nil {
		return 0
	}
	switch answer.HTTPStatusCode() {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
		return provider.ClockOff(answer.Response.Header)
	}
	return 0
}

// signer signs requests without Accept-Encoding, which proxies change on the way;
// Google's own does, so that no signature with it would be right.
type signer struct{ s3.HTTPSignerV4 }

// SignHTTP implements s3.HTTPSignerV4.
func (s signer) SignHTTP(ctx context.Context, c aws.Credentials, r *http.Request, payload, service, region string, at time.Time, how ...func(*v4.SignerOptions)) error {
	const name = "Accept-Encoding"
	accepted, there := r.Header[name]
	delete(r.Header, name)
	err := s.HTTPSignerV4.SignHTTP(ctx, c, r, payload, service, region, at, how...)
	if there {
		r.Header[name] = accepted
	}
	return err
}

// pacedClient paces bodies where they are read for the wire, after they were read for the signature.
type pacedClient struct{ s3.HTTPClient }

// Do implements s3.HTTPClient.
func (c pacedClient) Do(r *http.Request) (*http.Response, error) {
	provider.SendingRequest(r)
	return c.HTTPClient.Do(r)
}

// readableTimes brings Last-Modified into the form that the SDK reads, or removes it:
// an object is no worse for a time that nobody can read.
func readableTimes(stack *middleware.Stack) error {
	read := func(ctx context.Context, in middleware.DeserializeInput, next middleware.DeserializeHandler) (middleware.DeserializeOutput, middleware.Metadata, error) {
		out, metadata, err := next.HandleDeserialize(ctx, in)
		if answer, ok := out.RawResponse.(*smithyhttp.Response); ok && answer.Response != nil {
			const name = "Last-Modified"
			if at := when(answer.Header.Get(name)); at.IsZero() {
				answer.Header.Del(name)
			} else {
				answer.Header.Set(name, at.Format(http.TimeFormat))
			}
		}
		return out, metadata, err
	}
	return stack.Deserialize.Insert(middleware.DeserializeMiddlewareFunc("ReadableTimes", read), "OperationDeserializer", middleware.After)
}

// fileAge is how old what was read of a file with credentials may be.
var fileAge = time.Minute // changed by tests only

// files are credentials in the shared files, read again and again: tools that log in put
// new ones there before the old ones expire, and people who change a key do. The client of
// Amazon's SDK reads them once.
type files struct {
	last aws.Credentials // used where the files cannot be read; the client asks for one at a time
	load func(context.Context) (aws.Credentials, error)
}

// fromFile reports whether credentials stood in a file as they are.
func fromFile(c aws.Credentials) bool {
	return !c.CanExpire && strings.HasPrefix(c.Source, "SharedConfigCredentials")
}

// Retrieve implements aws.CredentialsProvider.
func (f *files) Retrieve(ctx context.Context) (aws.Credentials, error) {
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
