package message

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/vfs"
)

// retriesTimeout is a sentinel: a call with this RPC timeout has vfs.Caller.Retries set. Unlike a new flag, a
// timeout passes through the relays of every release, and is harmless at an older server.
const retriesTimeout = 40 * 24 * time.Hour

type retriesContext struct{ context.Context }

func (retriesContext) Deadline() (time.Time, bool) { return time.Now().Add(retriesTimeout), true }

// EncodeRetries returns the context for an RPC that passes on vfs.Caller.Retries, unless ctx has a deadline.
func EncodeRetries(ctx context.Context) context.Context {
	if _, bounded := ctx.Deadline(); bounded || !vfs.CallerOf(ctx).Retries {
		return ctx
	}
	return retriesContext{ctx}
}

// DecodeRetries returns vfs.Caller.Retries from the context of a received call.
func DecodeRetries(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return ok && (time.Until(end)-retriesTimeout).Abs() < time.Hour
}
