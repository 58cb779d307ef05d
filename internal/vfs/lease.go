package vfs

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// LeaseHolder is a session that may hold a directory lease: exclusive use of some inodes, whose changes its client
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

// RecallMode says how a call treats directory leases, besides that of its holder.
type RecallMode uint8

// The modes.
const (
	// RecallAsNeeded waits for the leases that are in the way. It is the default.
	RecallAsNeeded RecallMode = iota
	// RecallNothing is for a prefetch, which fails with fsapi.Busy instead.
	RecallNothing
	// RecallExempt is for the work that a recall waits for, so that two recalls cannot wait for each other. Such a call reads
	// leased inodes as they are stored, which is enough to check rights. It may use the space that is reserved for leases.
	RecallExempt
)

type recallModeKey struct{}

// WithRecallMode returns a context whose calls have a mode.
func WithRecallMode(ctx context.Context, m RecallMode) context.Context {
	return context.WithValue(ctx, recallModeKey{}, m)
}

// RecallModeOf returns the mode set by WithRecallMode.
func RecallModeOf(ctx context.Context) RecallMode {
	m, _ := ctx.Value(recallModeKey{}).(RecallMode)
	return m
}

// LeaseTerms say which changes the quotas may refuse below a leased directory, so that they cannot be deferred. The zero
// value means that there is no quota.
type LeaseTerms struct {
	// Quota is the nearest directory with a quota, or 0. A file may not move between directories that differ in it.
	Quota fsapi.Ino
	// OwnerQuotas says that space is reserved only for the user and group that asked for the lease.
	OwnerQuotas bool
}

// LeasedDir is the state of an existing directory at the start of its lease.
type LeasedDir struct {
	Attr    fsapi.Attr
	Entry   HardLink       // its name
	Entries []fsapi.Dirent // all but "." and ".."
	Leased  []bool         // parallel to Entries: the inode is under the lease, too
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
