package vfs

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// LeaseHolder is a session that may hold a directory lease: exclusive use of new inodes, whose changes its client
// acknowledges before the server has them. The pointer is its identity.
type LeaseHolder struct {
	// Recall asks for the lease back, and returns at once. The lease then ends in a bounded time, unless Stopped is closed.
	// It may be called concurrently and repeatedly.
	Recall func()
	// Stopped is closed when the server stops. The client then sends its changes to the next one.
	Stopped <-chan struct{}
}

type leaseHolderKey struct{}

// WithLeaseHolder returns a context whose calls do not recall h's lease. It makes the lease re-entrant, and so must also
// cover the calls without credentials and those that a decorator makes for its own checks.
func WithLeaseHolder(ctx context.Context, h *LeaseHolder) context.Context {
	return context.WithValue(ctx, leaseHolderKey{}, h)
}

// LeaseHolderOf returns the holder set by WithLeaseHolder, or nil.
func LeaseHolderOf(ctx context.Context) *LeaseHolder {
	h, _ := ctx.Value(leaseHolderKey{}).(*LeaseHolder)
	return h
}

// NewEntry is an inode that the holder of a directory lease has made, to be stored together with others.
type NewEntry struct {
	fsapi.Preset
	Cred *fsapi.Cred
	Dir  fsapi.Ino
	Name string
	Node NewNode
	// Mode, Uid and Gid are set if the holder has changed them since the creation.
	Mode, Uid, Gid *uint32
}
