//go:build linux

package fuse

import (
	"context"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A change returns only after the other mounts of this process have invalidated their kernel caches (K4). Two
// mounts could deadlock on this: the kernel keeps a directory locked until a change in it is answered, and
// needs the same lock to invalidate one of its entries. A request therefore stops waiting if it blocks its own
// mount's invalidator while other doors are waiting for that invalidator.

// cacheHost is a file system that lets doors wait for each other's caches.
type cacheHost interface{ Caches() *vfs.Caches }

// hold is a request that waits for other mounts while the kernel has inodes locked for it.
type hold struct {
	locked [2]fsapi.Ino
	giveUp context.CancelFunc
}

// joinCaches makes the changes of other doors wait for this mount, until leave is called.
func (r *raw) joinCaches() (leave func()) {
	host, ok := r.fs.(cacheHost)
	if !ok {
		return func() {}
	}
	r.caches = host.Caches()
	return r.caches.Add(vfs.Cache{Door: r.o.Door, Await: r.inval.awaitDoor})
}

// publish waits until the other mounts reflect this mount's changes. During the wait the kernel holds the lock
// of the request's inode, and that of alsoLocked unless it is 0.
func (r *raw) publish(h *fuse.InHeader, alsoLocked fsapi.Ino) {
	r.changes.Add(1)
	if r.caches == nil || r.caches.Len() < 2 {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer r.inval.hold(&hold{[2]fsapi.Ino{ino(h), alsoLocked}, cancel})()
	r.caches.Await(ctx, r.o.Door)
}

// publishStatus returns the status of a mutation, and first calls publish if the mutation succeeded.
func (r *raw) publishStatus(op string, h *fuse.InHeader, alsoLocked fsapi.Ino, err error) fuse.Status {
	if err == nil {
		r.publish(h, alsoLocked)
	}
	return r.status(op, h, err)
}

// hold registers a request that waits, until release is called.
func (v *invalidator) hold(h *hold) (release func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.holds = append(v.holds, h)
	v.breakCycleLocked()
	return func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.holds = slices.DeleteFunc(v.holds, func(o *hold) bool { return o == h })
	}
}

// breakCycleLocked ends the wait of requests that block the invalidator while other doors wait for it. REQUIRES v.mu.
func (v *invalidator) breakCycleLocked() {
	if v.waiters == 0 || v.locking == 0 {
		return
	}
	for _, h := range v.holds {
		if slices.Contains(h.locked[:], v.locking) {
			h.giveUp()
		}
	}
}

// awaitDoor implements vfs.Cache.Await.
func (v *invalidator) awaitDoor(ctx context.Context, door string) {
	if !v.waiting.Load() {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.waiters++
	defer func() { v.waiters-- }()
	if batch := v.batchLocked(func(d *invalidations) bool { return slices.Contains(d.doors, door) }); batch != 0 {
		v.breakCycleLocked()
		v.awaitLocked(ctx, batch, stuckAfter)
	}
}
