package vfs

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// DataCall identifies a change of a regular file's data or times that a session may replay. The volume uses the number
// to apply it only once (D12).
type DataCall struct {
	Number     uint64 // increases with the session's changes of the file; 0: it will not be replayed
	AckedBelow uint64 // the session has the replies to all changes with lower numbers
	// At is when the change was first made; zero: it is new.
	At time.Time
	// Offset is set by a write to where it began, which is the end of file of an append.
	Offset int64
}

type dataCallKey struct{}

// WithDataCall numbers the change that a call with the context makes. It counts where the file
// was opened, or the call is made, with credentials of a session.
func WithDataCall(ctx context.Context, d *DataCall) context.Context {
	return context.WithValue(ctx, dataCallKey{}, d)
}

// DataCallOf is the change that a call makes; nil: nobody will ask for it again.
func DataCallOf(ctx context.Context, c *fsapi.Cred) (d *DataCall) {
	if c.Call.Session != 0 {
		d, _ = ctx.Value(dataCallKey{}).(*DataCall)
	}
	return d
}

// WithCall is a context in which a change through an open file is a session's call.
func WithCall(ctx context.Context, c fsapi.Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

type callKey struct{}

// CallOf returns the call set by WithCall, if c belongs to a session.
func CallOf(ctx context.Context, c *fsapi.Cred) (call fsapi.Call) {
	if c.Call.Session != 0 {
		call, _ = ctx.Value(callKey{}).(fsapi.Call)
	}
	return call
}

// Now returns the time stamp for the change: At for a replay, and otherwise now. d may be nil.
func (d *DataCall) Now(now time.Time) time.Time {
	if d == nil || d.At.IsZero() {
		return now
	}
	return d.At
}
