package s3

import (
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// code returns S3's error code ("Error Responses", Amazon S3 API Reference), or "".
func code(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	}
	return ""
}

// status returns the HTTP status of err, or 0 if there was no response.
func status(err error) int {
	if resp, ok := errors.AsType[*provider.UnverifiedError](err); ok {
		return resp.HTTPStatusCode()
	}
	if resp, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		return resp.HTTPStatusCode()
	}
	return 0
}

// kindOfCode returns the kind of an error code. For an unknown code it goes by the HTTP status, which may be 0.
func kindOfCode(code string, status int) fsapi.Kind {
	switch code {
	case "NoSuchKey", "NoSuchUpload", "NotFound",
		"InvalidPart": // the service has lost a part, so the upload must start over
		return fsapi.NotExist
	case "NoSuchBucket":
		return fsapi.NoDevice
	case "PreconditionFailed":
		return fsapi.Precondition
	case "ConditionalRequestConflict", "OperationAborted":
		return fsapi.Conflict
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "InvalidTokenId",
		"XAdminUserNotFound": // versitygw, with 404: no object is missing
		return fsapi.Unauthorized
	case "AccessDenied", "AllAccessDisabled", "AccountProblem":
		return fsapi.Access
	case "InvalidObjectState":
		return fsapi.Archived
	case "SlowDown", "ServiceUnavailable", "Throttling", "TooManyRequests":
		return fsapi.Busy
	case "RequestTimeout":
		return fsapi.TimedOut
	case "InternalError", "IncompleteBody", "BadDigest", "XAmzContentSHA256Mismatch",
		"ExpiredToken", "TokenRefreshRequired", "RequestTimeTooSkewed": // these end without a change of Strake's settings
		return fsapi.IO
	case "InvalidBucketName", "InvalidStorageClass", "KeyTooLongError":
		return fsapi.Invalid
	case "EntityTooLarge":
		return fsapi.TooBig
	case "NotImplemented", "MethodNotAllowed":
		return fsapi.NotSupported
	}
	if strings.HasSuffix(code, "QuotaExceeded") || strings.HasSuffix(code, "StorageFull") { // the prefix differs by service
		return fsapi.NoSpace
	}
	return provider.KindOfStatus(status)
}

// classify wraps an SDK error with its fsapi.Kind and any advice. It returns nil for nil.
func classify(err error) error {
	if err == nil {
		return nil
	}
	var resp *smithyhttp.ResponseError
	var cancelErr *smithy.CanceledError
	var urlErr *url.Error
	switch {
	case errors.As(err, &cancelErr):
		return fsapi.Wrap(fsapi.Interrupted, err, "cancelled")
	case provider.Classified(err) != nil:
		return provider.Classified(err)
	case errors.As(err, &resp) && resp.HTTPStatusCode() != 0:
		return classifyResponse(err, resp)
	case code(err) != "":
		return fsapi.Wrap(kindOfCode(code(err), 0), err, code(err))
	case errors.As(err, &urlErr):
		return fsapi.Wrap(provider.KindOfFailure(err), provider.Brief(err, urlErr.Err.Error(), ""), "no answer")
	}
	return fsapi.Wrap(provider.KindOfFailure(err), err, "no answer")
}

// classifyResponse classifies an error response.
func classifyResponse(err error, resp *smithyhttp.ResponseError) error {
	kind, header := kindOfCode(code(err), resp.HTTPStatusCode()), resp.Response.Header
	message := http.StatusText(resp.HTTPStatusCode()) // for a HEAD, which has no S3 message
	if api, ok := errors.AsType[smithy.APIError](err); ok && api.ErrorMessage() != "" && api.ErrorMessage() != message {
		message = api.ErrorCode() + ": " + api.ErrorMessage()
	} else if ok && api.ErrorCode() != strings.ReplaceAll(message, " ", "") { // the SDK derives a missing code from the status
		message = api.ErrorCode() + ": " + message
	}
	if kind == fsapi.Access && strings.Contains(message, "storage cap exceeded") { // Backblaze's quota
		kind = fsapi.NoSpace
	}
	help := advice(err, kind, resp)
	if kind == fsapi.IO && isRejection(err, message) {
		err = provider.Rejected(err)
	}
	err = provider.Brief(err, message, header.Get("X-Amz-Request-Id"))
	if help != "" {
		return fsapi.Wrap(kind, err, help)
	}
	return provider.WithRetryAfter(fsapi.Errorf(kind, "%w", err), resp.HTTPStatusCode(), header)
}

// isExpired reports whether an error code asks for new temporary credentials.
func isExpired(code string) bool { return code == "ExpiredToken" || code == "TokenRefreshRequired" }

// isRejection reports whether an error without a kind of its own blames the request, such as its region or its condition.
func isRejection(err error, message string) bool {
	namesCondition := strings.Contains(strings.ToLower(message), "-match")
	return code(err) == "PermanentRedirect" || status(err) == http.StatusBadRequest && (provider.BlamesRequest(code(err)) || namesCondition)
}

// advice returns the next step for the user after an error response, or "" if none is known.
func advice(err error, kind fsapi.Kind, resp *smithyhttp.ResponseError) string {
	if kind == fsapi.Archived {
		return provider.ArchivedText
	}
	if code(err) == "NoSuchBucket" {
		return "there is no such bucket: create it, or see whether its name, region and endpoint are right"
	}
	if resp.HTTPStatusCode() == http.StatusRequestEntityTooLarge && code(err) != "EntityTooLarge" {
		return provider.TooBigText
	}
	if region := otherRegion(err); region != "" && code(err) != "BadRequest" { // a HEAD does not say why it was refused
		return "the bucket is in the region " + region + ": add region=" + region + " to its URL, and give that region's endpoint if it has its own"
	}
	if isExpired(code(err)) {
		return "the temporary credentials have expired, and their source has no newer ones: renew them there"
	}
	if provider.IsRefusal(resp.HTTPStatusCode()) {
		return provider.ClockText(provider.ClockSkew(resp.Response.Header))
	}
	return ""
}

// classifyWrite classifies the error of a write. Under IfVersion, a missing object is a failed condition.
func classifyWrite(err error, c object.Condition) error {
	if c.Version() != "" && (code(err) == "NoSuchKey" || code(err) == "NotFound") {
		return fsapi.Wrap(fsapi.Precondition, err, "there is no object")
	}
	return classify(err)
}
