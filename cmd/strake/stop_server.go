//go:build (linux || darwin) && !clientonly

package main

import (
	"context"
	"os/signal"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/door/fuse/keeper"
)

// withStop returns ctx for a process whose mounts may outlive it. SIGUSR2 announces a restart. SIGTERM or an error may be
// part of one.
func (e *signalHandler) withStop(ctx context.Context) context.Context {
	signal.Notify(e.signals, syscall.SIGUSR2)
	byTerm := sync.OnceValue(keeper.StopByTerm)
	return keeper.WithStop(ctx, func() keeper.Stop {
		switch sig := e.first.Load(); {
		case sig == nil:
			return keeper.StopUnknown
		case *sig == syscall.SIGTERM:
			return byTerm()
		case *sig == syscall.SIGUSR2:
			return keeper.StopRestart
		}
		return keeper.StopLasting
	})
}
