package s3

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/aws/smithy-go"
	"github.com/aws/smithy-go/middleware"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// deleteMode is a way to delete several objects. The modes are tried in order until the service accepts one.
type deleteMode int32

const (
	// withMD5 is DeleteObjects with Content-MD5, which the protocol originally required. Almost all services
	// accept it, even those that support the newer checksums.
	withMD5 deleteMode = iota
	// withCRC32 is DeleteObjects with the checksum that Amazon's SDK sends.
	withCRC32
	// oneByOne is for services that have no DeleteObjects.
	oneByOne
)

// deleteState holds the first deleteMode that the service has not rejected. It is safe for concurrent use.
type deleteState struct{ mode atomic.Int32 }

// Delete implements provider.API.
func (b *bucket) Delete(ctx context.Context, keys []string) error {
	if len(keys) == 1 {
		_, err := b.client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &b.name, Key: &keys[0]})
		return classify(err)
	}
	for {
		m := deleteMode(b.deletes.mode.Load())
		if m == oneByOne {
			return provider.ErrOneByOne
		}
		err := b.deleteMany(ctx, keys, m)
		if !isDeleteModeUnsupported(err) {
			return err
		}
		// Fall back to the next mode, for later calls too.
		b.deletes.mode.CompareAndSwap(int32(m), int32(m+1))
	}
}

// deleteMany sends one DeleteObjects request. Even a response with status 200 may report errors for single keys.
func (b *bucket) deleteMany(ctx context.Context, keys []string, m deleteMode) error {
	ids := make([]types.ObjectIdentifier, len(keys))
	for i := range keys {
		ids[i].Key = &keys[i]
	}
	var opts []func(*s3.Options)
	switch m {
	case withMD5:
		opts = append(opts, s3.WithAPIOptions(sumMD5))
	case withCRC32, oneByOne: // the SDK's default
	}
	out, err := b.client.DeleteObjects(ctx, &s3.DeleteObjectsInput{
		Bucket: &b.name, Delete: &types.Delete{Objects: ids, Quiet: aws.Bool(true)},
	}, opts...)
	if err != nil {
		return classify(err)
	}
	for _, e := range out.Errors {
		if kind := kindOfCode(aws.ToString(e.Code), 0); kind != fsapi.NotExist {
			return fsapi.Errorf(kind, "%s: %s: %s", aws.ToString(e.Key), aws.ToString(e.Code), aws.ToString(e.Message))
		}
	}
	return nil
}

// sumMD5 replaces the SDK's checksum by Content-MD5. Sending both would fail on services that reject unknown
// checksums.
func sumMD5(stack *middleware.Stack) error {
	if _, err := stack.Finalize.Remove("AWSChecksum:ComputeInputPayloadChecksum"); err != nil {
		return err
	}
	return smithyhttp.AddContentChecksumMiddleware(stack)
}

// isDeleteModeUnsupported reports whether err may mean that the service does not support this form of
// DeleteObjects. Services use different codes for that. All of them reject the whole request, so nothing was
// deleted.
func isDeleteModeUnsupported(err error) bool {
	var api smithy.APIError
	var resp *smithyhttp.ResponseError
	if !errors.As(err, &api) || !errors.As(err, &resp) {
		return false
	}
	switch resp.HTTPStatusCode() {
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return true
	case http.StatusBadRequest:
	default:
		return false
	}
	switch api.ErrorCode() {
	case "NotImplemented", "MethodNotAllowed", "MissingContentMD5", "MissingArgument", "InvalidRequest", "InvalidArgument", "InvalidDigest":
		return true
	}
	return strings.Contains(strings.ToLower(api.ErrorMessage()), "md5")
}
