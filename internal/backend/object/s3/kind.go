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

// code is S3's code of an error ("Error Responses", Amazon S3 API Reference).
func code(err error) string {
	if api, ok := errors.AsType[smithy.APIError](err); ok {
		return api.ErrorCode()
	}
	return ""
}

// status is the HTTP status of an error, 0 where there was no answer.
func status(err error) int {
	if answer, ok := errors.AsType[*smithyhttp.ResponseError](err); ok {
		return answer.HTTPStatusCode()
	}
	return 0
}

// kindOfCode is the kind of a code and of the HTTP status beside it, 0 where
// there is none.
func kindOfCode(code string, status int) fsapi.Kind {
	switch code {
	case "NoSuchKey", "NoSuchUpload", "NotFound",
		"InvalidPart": // the service has lost some of the upload, which has to begin anew
		return fsapi.NotExist
	case "NoSuchBucket":
		return fsapi.NoDevice
	case "PreconditionFailed":
		return fsapi.Precondition
	case "ConditionalRequestConflict", "OperationAborted":
		return fsapi.Conflict
	case "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", "TokenRefreshRequired", "RequestTimeTooSkewed",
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
	case "InternalError", "IncompleteBody", "BadDigest", "XAmzContentSHA256Mismatch":
		return fsapi.IO
	case "EntityTooLarge":
		return fsapi.TooBig
	case "NotImplemented", "MethodNotAllowed":
		return fsapi.NotSupported
	}
	if strings.HasSuffix(code, "QuotaExceeded") || strings.HasSuffix(code, "StorageFull") { // each service has a word before it
		return fsapi.NoSpace
	}
	return provider.KindOfStatus(status)
}

// kinded gives an error its kind, and says what can be done where that is known. nil
// stays nil.
func kinded(err error) error {
	if err == nil {
		return nil
	}
	var answer *smithyhttp.ResponseError
	var signing *smithy.CanceledError
	var sending *url.Error
	switch {
	case errors.As(err, &signing):
		return fsapi.Wrap(fsapi.Interrupted, err, "cancelled")
	case errors.As(err, &answer) && answer.HTTPStatusCode() != 0:
		return refused(err, answer)
	case code(err) != "":
		return fsapi.Wrap(kindOfCode(code(err), 0), err, code(err))
	case errors.As(err, &sending):
		return fsapi.Wrap(provider.KindOfFailure(err), provider.Brief(err, sending.Err.Error(), ""), "no answer")
	}
	return fsapi.Wrap(provider.KindOfFailure(err), err, "no answer")
}

// refused is kinded for an answer that is an error.
func refused(err error, answer *smithyhttp.ResponseError) error {
	kind, header := kindOfCode(code(err), answer.HTTPStatusCode()), answer.Response.Header
	said := http.StatusText(answer.HTTPStatusCode()) // of a HEAD, and of a page that is not S3's
	if api, ok := errors.AsType[smithy.APIError](err); ok && api.ErrorMessage() != "" && api.ErrorMessage() != said {
		said = api.ErrorCode() + ": " + api.ErrorMessage()
	}
	if kind == fsapi.Access && strings.Contains(said, "storage cap exceeded") { // Backblaze's quota
		kind = fsapi.NoSpace
	}
	help := advice(err, kind, answer)
	if code(err) == "NotFound" && fromProxy(answer.Response.Response) { // the SDK has made the code up
		kind, help = fsapi.IO, "the answer is not from an S3 service: check the proxy and the endpoint"
	}
	err = provider.Brief(err, said, header.Get("X-Amz-Request-Id"))
	if help != "" {
		return fsapi.Wrap(kind, err, help)
	}
	return provider.Later(fsapi.Errorf(kind, "%w", err), answer.HTTPStatusCode(), header)
}

// fromProxy reports whether a 404 lacks every sign of an S3 service, so that it says nothing about the object (D28).
func fromProxy(r *http.Response) bool {
	bodyless := r.Request == nil || r.Request.Method == http.MethodHead || r.Request.Method == http.MethodDelete
	return !bodyless && r.Header.Get("X-Amz-Request-Id") == "" && !strings.Contains(r.Header.Get("Content-Type"), "xml")
}

// advice is what somebody can do about a refusal; "" where nothing is known.
func advice(err error, kind fsapi.Kind, answer *smithyhttp.ResponseError) string {
	if kind == fsapi.Archived {
		return provider.ArchivedText
	}
	if code(err) == "NoSuchBucket" {
		return "there is no such bucket: create it, or see whether its name, region and endpoint are right"
	}
	if answer.HTTPStatusCode() == http.StatusRequestEntityTooLarge && code(err) != "EntityTooLarge" {
		return provider.TooBigText
	}
	if region := otherRegion(err); region != "" && code(err) != "BadRequest" { // a HEAD does not say why it was refused
		return "the bucket is in the region " + region + ": add region=" + region + " to its URL, and give that region's endpoint if it has its own"
	}
	return provider.ClockText(clockOff(err))
}

// kindedWrite is kinded for a write under a condition: an object that is not
// there does not have the version wanted.
func kindedWrite(err error, c object.Condition) error {
	if c.Version() != "" && (code(err) == "NoSuchKey" || code(err) == "NotFound") {
		return fsapi.Wrap(fsapi.Precondition, err, "there is no object")
	}
	return kinded(err)
}
