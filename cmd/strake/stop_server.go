//go:build (linux || darwin) && !clientonly

package main

import (
	"context"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/door/fuse/keeper"
)

// withStop returns ctx for a process whose mounts may outlive it. Only SIGTERM may be part of a restart. An error may be
// followed by one, too.
func (e *signalHandler) withStop(ctx context.Context) context.Context {
	byTerm := sync.OnceValue(keeper.StopByTerm)
	return keeper.WithStop(ctx, func() keeper.Stop {
		switch sig := e.first.Load(); {
		case sig == nil:
			return keeper.StopUnknown
		case *sig == syscall.SIGTERM:
			return byTerm()
		}
		return keeper.StopLasting
	})
}
