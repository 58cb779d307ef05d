package remote

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// When several mounts keep creating files in one directory, none has a lease on its names. A create then costs a lookup and
// the create itself. This file saves the other calls.
//
// A kernel asks for the directory's attributes twice for each file, only to check permissions, and FUSE cannot tell that from
// stat(2). So they are served under the lease on the permissions, with times that may lack the other mounts' latest changes.

// busyDir follows this FS's creations in a contended directory. Times are by Options.SinceBoot.
type busyDir struct {
	creates    int // without a longer pause than busyPause
	lastCreate time.Duration
	attr       fsapi.Attr // Ino is 0 where it is not known
	fetchedAt  time.Duration
}

const (
	busyCreates = 8
	busyPause   = 100 * time.Millisecond
	// busyAttrAge bounds how late the other mounts' changes show in the times.
	busyAttrAge = contentionWindow / 2
	// lateCloseDelay is for how long the closes of such files gather.
	lateCloseDelay = 100 * time.Millisecond
)

// noteCreate follows the creation of a file at a time, and reports whether its directory is busy.
func (c *cache) noteCreate(dir fsapi.Ino, at time.Time) (busy bool) {
	startSeq, _ := c.beginFill()
	if !c.fs.has(message.FeatureListings) || !c.fs.Contended(dir) {
		return false
	}
	c.fillPart(startSeq, leasePermissions, dir, func(entry *cacheEntry) {
		if entry.busy == nil {
			entry.busy = &busyDir{}
		}
		b := entry.busy
		b.creates, b.lastCreate = b.creates+1, c.fs.o.SinceBoot()
		if at.After(b.attr.Mtime) {
			b.attr.Mtime, b.attr.Ctime = at, at
		}
		b.attr.Change++
		busy = b.creates >= busyCreates
	})
	return busy
}

// busyAttr returns the attributes of a busy directory. If they are too old, wantLease says that the call should ask for the lease on
// the permissions, and pass the reply to fillBusy.
func (c *cache) busyAttr(ctx context.Context, dir fsapi.Ino) (a fsapi.Attr, ok, wantLease bool) {
	ok = c.underLease(ctx, func() bool {
		entry, now := c.entries[dir], c.fs.o.SinceBoot()
		if entry == nil || entry.busy == nil {
			return false
		}
		if now-entry.busy.lastCreate > busyPause {
			entry.busy = nil
			return false
		}
		a, wantLease = entry.busy.attr, entry.busy.creates >= busyCreates && !c.contendedLocked(contentionWindow, leasePermissions, dir)
		return a.Ino != 0 && now-entry.busy.fetchedAt < busyAttrAge
	})
	return a, ok, wantLease
}

func (c *cache) fillBusy(startSeq uint64, sentAt time.Duration, a *fsapi.Attr) {
	c.fillPart(startSeq, leasePermissions, a.Ino, func(entry *cacheEntry) {
		if b := entry.busy; b != nil && b.lastCreate <= sentAt {
			b.attr, b.fetchedAt = *a, sentAt
		}
	})
}

// lateCloses are handles that will be closed at the server by one call.
type lateCloses struct {
	handles []uint64      // guarded by FS.mu
	wanted  chan struct{} // capacity 1; send them now
}

// closeLate is closeHandle that waits for further handles.
func (fs *FS) closeLate(handle uint64) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.lateCloses != nil {
		fs.lateCloses.handles = append(fs.lateCloses.handles, handle)
		return
	}
	late := &lateCloses{wanted: make(chan struct{}, 1)}
	fs.lateCloses = late
	fs.closeLocked(handle, func() []uint64 {
		select {
		case <-late.wanted:
		case <-fs.o.Clock.After(lateCloseDelay):
		case <-fs.ctx.Done():
		}
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.lateCloses = nil
		return slices.Clip(late.handles)
	})
}

// hurryLateClosesLocked REQUIRES fs.mu.
func (fs *FS) hurryLateClosesLocked() {
	if fs.lateCloses != nil {
		chans.Wake(fs.lateCloses.wanted)
	}
}
