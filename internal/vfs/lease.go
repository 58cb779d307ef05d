package vfs

import (
	"context"
	"time"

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

// WithLeaseHolder returns a context whose calls are h's, and do not recall its lease.
func WithLeaseHolder(ctx context.Context, h *LeaseHolder) context.Context {
	return context.WithValue(ctx, leaseHolderKey{}, h)
}

// LeaseHolderOf returns the holder set by WithLeaseHolder, or nil.
func LeaseHolderOf(ctx context.Context) *LeaseHolder {
	h, _ := ctx.Value(leaseHolderKey{}).(*LeaseHolder)
	return h
}

// Preset has the results of a change of names that a lease holder has already reported to its programs.
type Preset struct {
	Ino fsapi.Ino // of the inode to make; 0: the volume chooses
	At  time.Time // the time stamp of the change; zero: now
}

type presetKey struct{}

// WithPreset returns a context for one change of names. It counts only with the credentials of a session.
func WithPreset(ctx context.Context, p Preset) context.Context {
	return context.WithValue(ctx, presetKey{}, p)
}

// PresetOf returns the value set by WithPreset, if c belongs to a session.
func PresetOf(ctx context.Context, c *fsapi.Cred) (p Preset) {
	if c.Call.Session != 0 {
		p, _ = ctx.Value(presetKey{}).(Preset)
	}
	return p
}

// NewEntry is an inode that the holder of a directory lease has made, to be stored together with others.
type NewEntry struct {
	Preset
	Cred *fsapi.Cred
	Dir  fsapi.Ino
	Name string
	Node NewNode
	// Mode, Uid and Gid, where set, are what the holder has changed these to since.
	Mode, Uid, Gid *uint32
}
