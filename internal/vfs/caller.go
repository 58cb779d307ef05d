package vfs

import (
	"context"
	"net/netip"
)

// Caller identifies the origin of a call, as far as its door knows it. It is never used for access checks.
type Caller struct {
	Door    string // Cred.Door.Name; empty: not known
	Address string // of the client, without its port; empty: on this machine
	Uid     uint32
	HasUid  bool
	Pid     uint32 // of the calling thread on this machine; 0: unknown
	// Retries says that the client can be told to try again later. A call then waits only briefly for unavailable
	// storage, and fails with fsapi.CodeOutage.
	Retries bool
	// Relayed says that the leader of group 0 has passed the call on, and shows it in its own trace.
	Relayed bool
}

// CallerKey is the context key of a Caller. It is exported so that a door's own context type can build the value lazily.
type CallerKey struct{}

// WithCaller attaches c to a context.
func WithCaller(ctx context.Context, c Caller) context.Context {
	return context.WithValue(ctx, CallerKey{}, c)
}

// WithRetries sets Caller.Retries.
func WithRetries(ctx context.Context) context.Context {
	c := CallerOf(ctx)
	c.Retries = true
	return WithCaller(ctx, c)
}

// WithoutRetries clears Caller.Retries, for example because a response has begun.
func WithoutRetries(ctx context.Context) context.Context {
	c := CallerOf(ctx)
	if !c.Retries {
		return ctx
	}
	c.Retries = false
	return WithCaller(ctx, c)
}

// CallerOf returns the Caller of a context, or the zero value.
func CallerOf(ctx context.Context) Caller {
	c, _ := ctx.Value(CallerKey{}).(Caller)
	return c
}

// AddressOf formats a client's address for Caller.Address.
func AddressOf(a netip.AddrPort) string {
	if !a.IsValid() { // a socket in the file system
		return ""
	}
	return a.Addr().Unmap().String()
}
