package azure

import (
	"errors"
	"net/http"
	"net/url"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"
	"github.com/Azure/azure-sdk-for-go/sdk/storage/azblob/bloberror"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// code returns Azure's error code ("Blob Storage error codes"), or "".
func code(err error) string {
	if resp, ok := errors.AsType[*azcore.ResponseError](err); ok {
		return resp.ErrorCode
	}
	return ""
}

// classify wraps an SDK error with its fsapi.Kind. It returns nil for nil.
func classify(err error) error {
	if err == nil {
		return nil
	}
	var resp *azcore.ResponseError
	var login *azidentity.AuthenticationFailedError
	switch {
	case provider.Classified(err) != nil:
		return provider.Classified(err)
	case errors.As(err, &login):
		return provider.LoginError(err, login.RawResponse)
	case errors.As(err, &resp):
		return classifyResponse(responseError{resp}, resp)
	}
	if urlErr, ok := errors.AsType[*url.Error](err); ok { // its URL may hold a shared access signature
		err = urlErr.Err
	}
	return fsapi.Wrap(provider.KindOfFailure(err), provider.Brief(err, err.Error(), ""), "no answer")
}

// responseError exposes the status and code of an error response through the same methods as S3's errors.
type responseError struct{ resp *azcore.ResponseError }

func (e responseError) Error() string       { return e.resp.Error() }
func (e responseError) Unwrap() error       { return e.resp }
func (e responseError) HTTPStatusCode() int { return e.resp.StatusCode }
func (e responseError) ErrorCode() string   { return e.resp.ErrorCode }

// classifyResponse classifies an error response. Azure puts the message into the status line.
func classifyResponse(err error, resp *azcore.ResponseError) error {
	kind, header := kindOfCode(resp), http.Header{}
	if raw := resp.RawResponse; raw != nil { // nil for a subrequest of a batch
		header = raw.Header
		err = provider.Brief(err, raw.Status, header.Get("X-Ms-Request-Id"))
	}
	help := blockedAdvice(resp)
	switch {
	case kind == fsapi.IO && resp.StatusCode == http.StatusBadRequest && provider.BlamesRequest(resp.ErrorCode):
		err = provider.Rejected(err)
	case kind == fsapi.Archived:
		help = provider.ArchivedText
	case resp.StatusCode == http.StatusForbidden && help == "":
		help = provider.ClockText(provider.ClockSkew(header))
	}
	if help != "" {
		return fsapi.Wrap(kind, err, help)
	}
	return provider.WithRetryAfter(fsapi.Wrap(kind, err, resp.ErrorCode), resp.StatusCode, header)
}

// blockedAdvice returns advice if another client's snapshot or lease prevents replacing or deleting the blob,
// and otherwise "".
func blockedAdvice(resp *azcore.ResponseError) string {
	switch bloberror.Code(resp.ErrorCode) {
	case bloberror.SnapshotsPresent:
		return "the blob has snapshots, which keep it: delete them to free its space"
	case bloberror.LeaseIDMissing:
		return "another client has a lease on the blob: break it"
	}
	return ""
}

func kindOfCode(resp *azcore.ResponseError) fsapi.Kind {
	switch bloberror.Code(resp.ErrorCode) {
	case bloberror.ContainerNotFound, bloberror.ContainerBeingDeleted, bloberror.ContainerDisabled:
		return fsapi.NoDevice
	case bloberror.BlobNotFound, bloberror.InvalidBlockList: // the list's blocks are gone, or were never sent
		return fsapi.NotExist
	case bloberror.BlobAlreadyExists, bloberror.ConditionNotMet, bloberror.TargetConditionNotMet:
		return fsapi.Precondition
	case bloberror.AuthenticationFailed, bloberror.NoAuthenticationInformation, bloberror.InvalidAuthenticationInfo:
		return fsapi.Unauthorized
	case bloberror.ServerBusy:
		return fsapi.Busy
	case bloberror.OperationTimedOut:
		return fsapi.TimedOut
	case bloberror.BlobArchived, bloberror.BlobBeingRehydrated:
		return fsapi.Archived
	case bloberror.BlobImmutableDueToPolicy, bloberror.AccountIsDisabled,
		bloberror.SnapshotsPresent, bloberror.LeaseIDMissing: // 409 and 412, but a retry cannot help
		return fsapi.Access
	case bloberror.RequestBodyTooLarge, bloberror.BlockCountExceedsLimit:
		return fsapi.TooBig
	case bloberror.MD5Mismatch, bloberror.InternalError:
		return fsapi.IO
	case bloberror.InvalidResourceName, bloberror.OutOfRangeInput, bloberror.InvalidBlobTier: // the second: a name's length
		return fsapi.Invalid
	}
	if resp.StatusCode == http.StatusNotFound && (resp.ErrorCode == "" || resp.ErrorCode == "PathNotFound") { // the latter with a hierarchical namespace
		return fsapi.NotExist
	}
	return provider.KindOfStatus(resp.StatusCode)
}

// classifyWrite classifies the error of a write. BlobNotFound means a failed condition under IfVersion, and
// otherwise a missing container.
func classifyWrite(err error, c object.Condition) error {
	if code(err) != string(bloberror.BlobNotFound) {
		return classify(err)
	}
	if c.Version() != "" {
		return fsapi.Wrap(fsapi.Precondition, err, "there is no object")
	}
	return fsapi.Wrap(fsapi.NoDevice, err, "there is no such container")
}
