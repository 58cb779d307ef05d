package keeper

import "context"

// Stop says whether a process that ends will be started again.
type Stop uint8

// The kinds of stop.
const (
	// StopLasting ends all mounts.
	StopLasting Stop = iota
	// StopUnknown parks the mounts that are in use, and ends the others.
	StopUnknown
	// StopRestart parks all mounts.
	StopRestart
)

type stopKey struct{}

// WithStop returns a context for which StopOf calls kind.
func WithStop(ctx context.Context, kind func() Stop) context.Context {
	return context.WithValue(ctx, stopKey{}, kind)
}

// StopOf returns the kind of stop that has ended ctx. Without WithStop it is StopLasting.
func StopOf(ctx context.Context) Stop {
	if kind, ok := ctx.Value(stopKey{}).(func() Stop); ok {
		return kind()
	}
	return StopLasting
}
