package csi

import (
	"context"
	"errors"
	"log/slog"
	"path"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// kindCodes maps error kinds to gRPC codes. Any other kind becomes Internal.
var kindCodes = map[fsapi.Kind]codes.Code{
	fsapi.NotExist: codes.NotFound, fsapi.Exist: codes.AlreadyExists,
	fsapi.Invalid: codes.InvalidArgument, fsapi.TooBig: codes.InvalidArgument, fsapi.NameTooLong: codes.InvalidArgument,
	fsapi.NotSupported: codes.FailedPrecondition, fsapi.Busy: codes.FailedPrecondition, fsapi.Immutable: codes.FailedPrecondition,
	fsapi.ReadOnly: codes.FailedPrecondition, fsapi.NotEmpty: codes.FailedPrecondition,
	fsapi.NoSpace: codes.ResourceExhausted, fsapi.Quota: codes.ResourceExhausted,
	fsapi.Range:  codes.OutOfRange,
	fsapi.Access: codes.PermissionDenied, fsapi.NotPermitted: codes.PermissionDenied, fsapi.Unauthorized: codes.Unauthenticated,
	fsapi.Interrupted: codes.Aborted, fsapi.WouldBlock: codes.Aborted, fsapi.Conflict: codes.Aborted, fsapi.Precondition: codes.Aborted,
	fsapi.TimedOut: codes.DeadlineExceeded,
	fsapi.IO:       codes.Unavailable, fsapi.NoDevice: codes.Unavailable, fsapi.Closed: codes.Unavailable, fsapi.Stale: codes.Unavailable,
}

func codeOf(err error) codes.Code {
	if c, ok := kindCodes[fsapi.KindOf(err)]; ok {
		return c
	}
	return codes.Internal
}

// isFinal reports whether the CO takes err to mean that the operation has definitely failed. The driver must
// then leave nothing behind, because no later call may come to resume or delete it.
func isFinal(err error) bool {
	switch codeOf(err) {
	case codes.Aborted, codes.Unavailable, codes.DeadlineExceeded, codes.ResourceExhausted:
		return false
	}
	return true
}

// require takes pairs of a field name and its value, and returns fsapi.Invalid for the first empty value.
func require(fields ...string) error {
	for i := 0; i < len(fields); i += 2 {
		if fields[i+1] == "" {
			return fsapi.Errorf(fsapi.Invalid, "the request has no %s", fields[i])
		}
	}
	return nil
}

// errorInterceptor converts errors to gRPC statuses and logs them.
func errorInterceptor(log *slog.Logger) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		resp, err := next(ctx, req)
		if err == nil {
			return resp, nil
		}
		var known interface{ GRPCStatus() *status.Status }
		if !errors.As(err, &known) {
			err = status.Error(codeOf(err), err.Error())
		}
		if status.Code(err) != codes.Unimplemented {
			log.Warn("CSI call failed", "call", path.Base(info.FullMethod),
				"code", status.Code(err).String(), "err", status.Convert(err).Message())
		}
		return nil, err
	}
}
