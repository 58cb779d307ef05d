package s3

import (
	"errors"
	"io"
	"strings"
	"sync/atomic"

	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"

	"github.com/strakefs/strake/internal/backend/object/provider"
)

// checksums protects request bodies against corruption in transit, and adapts to the service. Each body is sent
// with its CRC32C in a signed header. A service that verifies the checksum echoes it in the response. A service
// that rejects the header gets no further checksums.
//
// Without TLS the SDK also signs the body's SHA-256, which costs both sides more than the rest of the transfer.
// Once the service has verified a checksum, bodies are therefore sent as UNSIGNED-PAYLOAD, as they are with
// TLS.
//
// See "Checking object integrity" and "Authenticating requests: header based
// auth" of Amazon's S3 manual.
type checksums struct {
	signed   bool        // Options.SignedPayload
	verified atomic.Bool // the latest response echoed the checksum
	refused  atomic.Bool // the service rejects checksums
}

// sum returns the checksum of body, or nil if the service rejects checksums.
func (c *checksums) sum(body *io.SectionReader) (*string, error) {
	if c.refused.Load() {
		return nil, nil
	}
	sum, err := provider.CRC32C(body)
	return &sum, err
}

// learn records whether the service echoed the checksum that was sent.
func (c *checksums) learn(sent, answered *string) {
	if sent != nil {
		c.verified.Store(answered != nil && *answered == *sent)
	}
}

// algorithm returns the checksum algorithm for a multipart upload, or "" if the service rejects checksums.
func (c *checksums) algorithm() types.ChecksumAlgorithm {
	if c.refused.Load() {
		return ""
	}
	return types.ChecksumAlgorithmCrc32c
}

// retryWithout calls request, which must omit the checksum, if err may mean that the service rejects checksums.
// If that succeeds, checksums are turned off. Any other err is returned unchanged.
func (c *checksums) retryWithout(err error, request func() error) error {
	if !isChecksumUnsupported(err) {
		return err
	}
	err = request()
	if err == nil {
		c.refused.Store(true)
	}
	return err
}

// isChecksumUnsupported reports whether err may mean that the service rejects checksums. Backblaze returns
// InvalidArgument and names the header; Cloudflare returns NotImplemented.
func isChecksumUnsupported(err error) bool {
	var api smithy.APIError
	if !errors.As(err, &api) {
		return false
	}
	switch api.ErrorCode() {
	case "InvalidArgument", "InvalidRequest":
		return strings.Contains(strings.ToLower(api.ErrorMessage()), "checksum")
	case "NotImplemented":
		return true
	}
	return false
}

// options returns the SDK options for a request with the checksum sum, which may be nil.
func (c *checksums) options(sum *string) []func(*s3.Options) {
	if sum == nil || c.signed || !c.verified.Load() {
		return nil
	}
	return []func(*s3.Options){s3.WithAPIOptions(v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware)}
}
