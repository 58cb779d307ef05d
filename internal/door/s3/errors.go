package s3

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strconv"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/transport/wire/sigv4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// apiError is an S3 error code with its message.
type apiError struct {
	Code    string
	Message string
	header  http.Header // additional response headers
}

// Error implements error.
func (e *apiError) Error() string { return e.Message }

func apiErrorf(code, format string, args ...any) error {
	return &apiError{Code: code, Message: fmt.Sprintf(format, args...)}
}

// statusOf returns the HTTP status of an S3 error code.
func statusOf(code string) int {
	switch code {
	case "NotModified":
		return http.StatusNotModified
	case "AccessDenied", "AccessForbidden", "InvalidAccessKeyId", "SignatureDoesNotMatch", "RequestTimeTooSkewed", "AccountProblem":
		return http.StatusForbidden
	case "NoSuchBucket", "NoSuchKey", "NoSuchUpload", "NoSuchVersion", "NoSuchBucketPolicy", "NoSuchCORSConfiguration", "NoSuchTagSet",
		"NoSuchLifecycleConfiguration", "ObjectLockConfigurationNotFoundError", "NoSuchObjectLockConfiguration",
		"ServerSideEncryptionConfigurationNotFoundError",
		"NoSuchPublicAccessBlockConfiguration", "OwnershipControlsNotFoundError", "NoSuchWebsiteConfiguration",
		"ReplicationConfigurationNotFoundError":
		return http.StatusNotFound
	case "MethodNotAllowed":
		return http.StatusMethodNotAllowed
	case "BucketAlreadyExists", "BucketAlreadyOwnedByYou", "BucketNotEmpty", "OperationAborted", "InvalidBucketState",
		"ConditionalRequestConflict":
		return http.StatusConflict
	case "MissingContentLength":
		return http.StatusLengthRequired
	case "PreconditionFailed":
		return http.StatusPreconditionFailed
	case "InvalidRange", "InvalidPartNumber":
		return http.StatusRequestedRangeNotSatisfiable
	case "InternalError":
		return http.StatusInternalServerError
	case "NotImplemented":
		return http.StatusNotImplemented
	case "ServiceUnavailable", "SlowDown":
		return http.StatusServiceUnavailable
	case "InsufficientStorage":
		return http.StatusInsufficientStorage
	}
	return http.StatusBadRequest
}

// toAPIError maps any error to an S3 error.
func toAPIError(err error) *apiError {
	if own, ok := errors.AsType[*apiError](err); ok {
		return own
	}
	if sig, ok := errors.AsType[*sigv4.Error](err); ok {
		return &apiError{Code: sig.Code, Message: sig.Message}
	}
	if key, ok := errors.AsType[*keyspace.Error](err); ok {
		return &apiError{Code: key.Code, Message: key.Message}
	}
	if errors.Is(err, fsapi.CodeOutage) {
		return &apiError{Code: "ServiceUnavailable", Message: err.Error(), header: http.Header{"Retry-After": {httpdoor.RetryAfter}}}
	}
	if errors.Is(err, objectmeta.ErrTooLarge) {
		return &apiError{Code: "MetadataTooLarge", Message: "Your metadata headers exceed the maximum allowed metadata size"}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return &apiError{
			Code: "RequestTimeout", Message: "Your socket connection to the server was not read from or written to within the timeout period.",
		}
	}
	if errors.Is(err, context.Canceled) { // a client sees this only during shutdown
		return &apiError{Code: "SlowDown", Message: "The server is being stopped: try again"}
	}
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return &apiError{Code: "IncompleteBody", Message: "You did not provide the number of bytes specified by the Content-Length HTTP header"}
	}
	if errors.Is(err, vfs.ErrShareDenied) {
		return &apiError{Code: "OperationAborted", Message: err.Error()}
	}
	code := "InternalError"
	switch fsapi.KindOf(err) {
	case fsapi.NotExist, fsapi.NotDir, fsapi.Stale:
		code = "NoSuchKey"
	case fsapi.Access, fsapi.NotPermitted, fsapi.Immutable, fsapi.ReadOnly, fsapi.Unauthorized:
		code = "AccessDenied"
	case fsapi.NameTooLong:
		code = "KeyTooLongError"
	case fsapi.NoSpace, fsapi.Quota:
		code = "InsufficientStorage"
	case fsapi.Precondition:
		code = "PreconditionFailed"
	case fsapi.Conflict, fsapi.Exist, fsapi.WouldBlock:
		code = "OperationAborted"
	case fsapi.Busy, fsapi.TimedOut, fsapi.Archived:
		code = "SlowDown"
	case fsapi.Closed, fsapi.Fenced, fsapi.Lost: // Lost: this node's session with the leader has ended under the request
		code = "ServiceUnavailable"
	case fsapi.FileTooBig, fsapi.TooBig:
		code = "EntityTooLarge"
	case fsapi.Invalid:
		code = "InvalidArgument"
	case fsapi.NotSupported:
		code = "NotImplemented"
	default: // a server fault
	}
	return &apiError{Code: code, Message: err.Error()}
}

// errorBody is the XML of an error response.
type errorBody struct {
	XMLName   xml.Name `xml:"Error"`
	Code      string
	Message   string
	Key       string `xml:",omitempty"`
	Bucket    string `xml:"BucketName,omitempty"`
	Resource  string
	RequestID string `xml:"RequestId"`
	HostID    string `xml:"HostId"`
}

// replyError sends err. If the response has begun it aborts the connection instead, so that the client cannot mistake a
// partial response for a complete one.
func (q *request) replyError(err error) {
	e := toAPIError(err)
	status := statusOf(e.Code)
	late := q.early.sent && !q.responseStarted
	if late {
		audit.Note(q.ctx, func(e *audit.Event) { e.Status = status })
	}
	if late || status == http.StatusInternalServerError || e.Code == "ServiceUnavailable" {
		q.opts.Log.Warn("s3: request failed", "method", q.r.Method, "bucket", q.bucketName, "key", q.key, "request", q.id, "err", err)
	}
	if q.responseStarted || late && q.early.abortOnError {
		panic(http.ErrAbortHandler)
	}
	maps.Copy(q.w.Header(), e.header)
	if e.Code == "NotImplemented" && q.r.Method == http.MethodHead { // which has no body: mc prints these
		q.w.Header().Set("X-Minio-Error-Code", e.Code)
		q.w.Header().Set("X-Minio-Error-Desc", strconv.QuoteToASCII(e.Message))
	}
	if status == http.StatusNotModified || q.r.Method == http.MethodHead {
		q.w.WriteHeader(status)
		return
	}
	_ = q.replyXML(status, errorBody{
		Code: e.Code, Message: e.Message, Key: q.key, Bucket: q.bucketName, Resource: q.r.URL.Path, RequestID: q.id, HostID: hostID,
	})
}

// hostID is the constant value of the extended request id (x-amz-id-2).
const hostID = "strake"
