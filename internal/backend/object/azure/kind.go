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

// code is Azure's code of an error ("Blob Storage error codes").
func code(err error) string {
	if answer, ok := errors.AsType[*azcore.ResponseError](err); ok {
		return answer.ErrorCode
	}
	return ""
}

// kinded gives an error its kind. nil stays nil.
func kinded(err error) error {
	if err == nil {
		return nil
	}
	var answer *azcore.ResponseError
	var login *azidentity.AuthenticationFailedError
	switch {
	case errors.As(err, &login) && (login.RawResponse == nil || provider.Unavailable(login.RawResponse)): // nil: no answer
		return fsapi.Wrap(fsapi.Busy, provider.Brief(err, err.Error(), ""), "the token service is unavailable")
	case login != nil:
		return fsapi.Wrap(fsapi.Unauthorized, provider.Brief(err, err.Error(), ""), "credentials")
	case errors.As(err, &answer):
		return refused(responseError{answer}, answer)
	}
	if sending, ok := errors.AsType[*url.Error](err); ok { // its URL may hold a shared access signature
		err = sending.Err
	}
	return fsapi.Wrap(provider.KindOfFailure(err), provider.Brief(err, err.Error(), ""), "no answer")
}

// responseError gives the status and the code of a refusal the names that S3's errors use.
type responseError struct{ answer *azcore.ResponseError }

func (e responseError) Error() string       { return e.answer.Error() }
func (e responseError) Unwrap() error       { return e.answer }
func (e responseError) HTTPStatusCode() int { return e.answer.StatusCode }
func (e responseError) ErrorCode() string   { return e.answer.ErrorCode }

// refused is kinded for an answer that is an error. Azure puts the message into the line of
// the status.
func refused(err error, answer *azcore.ResponseError) error {
	kind, header := kindOfCode(answer), http.Header{}
	if raw := answer.RawResponse; raw != nil { // else it is one of a batch
		header = raw.Header
		err = provider.Brief(err, raw.Status, header.Get("X-Ms-Request-Id"))
	}
	help := held(answer)
	switch {
	case kind == fsapi.NotExist && answer.ErrorCode == "" && answer.RawResponse != nil && header.Get("X-Ms-Request-Id") == "":
		kind, help = fsapi.IO, "the answer is not from Azure: check the proxy and the endpoint"
	case kind == fsapi.Archived:
		help = provider.ArchivedText
	case answer.StatusCode == http.StatusForbidden && help == "":
		help = provider.ClockText(provider.ClockOff(header))
	}
	if help != "" {
		return fsapi.Wrap(kind, err, help)
	}
	return provider.Later(fsapi.Wrap(kind, err, answer.ErrorCode), answer.StatusCode, header)
}

// held says what keeps a blob from being replaced or deleted, where somebody else's doing
// does; "" where it is something else.
func held(answer *azcore.ResponseError) string {
	switch bloberror.Code(answer.ErrorCode) {
	case bloberror.SnapshotsPresent:
		return "the blob has snapshots, which keep it: delete them to free its space"
	case bloberror.LeaseIDMissing:
		return "another client has a lease on the blob: break it"
	}
	return ""
}

func kindOfCode(answer *azcore.ResponseError) fsapi.Kind {
	switch bloberror.Code(answer.ErrorCode) {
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
		bloberror.SnapshotsPresent, bloberror.LeaseIDMissing: // 409 and 412, and no attempt will do better
		return fsapi.Access
	case bloberror.RequestBodyTooLarge, bloberror.BlockCountExceedsLimit:
		return fsapi.TooBig
	case bloberror.MD5Mismatch, bloberror.InternalError:
		return fsapi.IO
	}
	return provider.KindOfStatus(answer.StatusCode)
}

// kindedWrite is kinded for a write: a blob that is not there does not have the
// version wanted, and under no condition it is the container that is not there.
func kindedWrite(err error, c object.Condition) error {
	if code(err) != string(bloberror.BlobNotFound) {
		return kinded(err)
	}
	if c.Version() != "" {
		return fsapi.Wrap(fsapi.Precondition, err, "there is no object")
	}
	return fsapi.Wrap(fsapi.NoDevice, err, "there is no such container")
}
