package remote

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// The FS caches an inode in up to three places: in cache, in cachedOpen handles, and in its watchers, such as a
// kernel. This file decides what each event invalidates.

// cacheEvent is a reason to invalidate, other than a notice from the server.
type cacheEvent uint8

const (
	afterRead          cacheEvent = iota // the access time may have changed
	afterCommit                          // the used space may have changed
	beforeUnlink                         // the server must have the cached handles, to keep the file for them
	beforeChange                         // this FS is about to change the content or attributes
	afterChange                          // it has, or may have
	afterMissedChanges                   // notices were lost, or deferred changes were undone; with everyInode
)

// everyInode extends an invalidation to all inodes.
const everyInode fsapi.Ino = 0

// invalidate drops the cached state that an event may outdate. It returns a startSeq for cache.fill. beforeUnlink and
// beforeChange may call the server with ctx, so the caller must hold no lock; the other events do not block.
func (c *cache) invalidate(ctx context.Context, ino fsapi.Ino, event cacheEvent) (startSeq uint64) {
	fs := c.fs
	c.mu.Lock()
	switch entry := c.entries[ino]; {
	case c.leaseDuration == 0 || event == beforeUnlink:
	case event == afterRead || event == afterCommit: // names and data stay
		if entry != nil && (event == afterCommit || entry.attr.Ino != 0 && !atimeIsCurrent(&entry.attr, fs.o.Clock.Now())) {
			c.logInvalidationLocked(ino, leaseNames, 0)
			entry.attrStale = true
		}
	case ino == everyInode:
		c.clearLocked()
	default:
		c.invalidateLocked(ino, 0)
	}
	startSeq = c.seq
	c.mu.Unlock()
	// Handles come after entries: openCached registers its handle first, and then checks the entry.
	if event == beforeUnlink || event == beforeChange {
		promoteAll(ctx, fs.cachedOpens.markStale(ino))
	}
	if event == afterMissedChanges {
		for _, i := range fs.allInodes() {
			i.outdateBase()
		}
		fs.cachedOpens.markStale(ino)
		fs.watch.Notify(fsapi.Change{Kind: fsapi.ChangeUnknown})
	}
	return startSeq
}

// invalidateName applies beforeUnlink to the file with a name, or to all files if the name is not cached.
func (c *cache) invalidateName(ctx context.Context, dir fsapi.Ino, name string) {
	_ = c.fs.dirLease.flushInode(ctx, dir) // after an error the change itself fails
	if ino, known := c.peekName(dir, name); !known {
		c.invalidate(ctx, everyInode, beforeUnlink)
	} else if ino != 0 {
		c.invalidate(ctx, ino, beforeUnlink)
	}
}

// applyNotice applies the changes that the server reports, and acknowledges them in the background if it waits for that.
func (c *cache) applyNotice(m *message.Changes) {
	fs := c.fs
	if m.DropLeases {
		c.invalidate(fs.ctx, everyInode, afterChange)
	}
	var stale []*cachedOpen
	for n := range m.List {
		change := &m.List[n]
		own := n < len(m.Own) && m.Own[n]
		if c.applyChange(change, own); !own && change.Kind == fsapi.ChangeContent && fs.Unsaved.spooled() {
			findInode(fs, change.Ino).noteForeignWrite()
		}
		if change.Kind != fsapi.ChangeCreate && change.Kind != fsapi.ChangeRename { // a replaced file lingers for long enough to be opened
			stale = append(stale, fs.cachedOpens.markStale(change.Ino)...)
		}
	}
	c.fillDirAttrs(m.Dirs)
	fs.watch.Notify(m.List...)
	switch {
	case m.NoticeID != 0:
		fs.running.Go(func() { c.acknowledge(m.NoticeID, stale) })
	case len(stale) > 0:
		fs.running.Go(func() { promoteAll(fs.ctx, stale) })
	}
}

// watcherTimeout is how long the watchers may take before this FS suspects that one of its own mutations blocks them:
// the kernel locks a directory until a mutation in it is answered, and needs that lock to drop one of its names.
const watcherTimeout = 20 * time.Millisecond

// watcherAttempts bounds the whole wait, in units of watcherTimeout, because it delays other clients' mutations.
const watcherAttempts = 25

// acknowledge confirms an invalidation, after promoting stale handles and waiting for the watchers.
func (c *cache) acknowledge(noticeID uint64, stale []*cachedOpen) {
	fs := c.fs
	promoteAll(fs.ctx, stale)
	for n := 0; fs.o.AwaitWatchers != nil && n < watcherAttempts; n++ {
		ctx, cancel := context.WithTimeout(fs.ctx, watcherTimeout)
		err := fs.o.AwaitWatchers(ctx) // after a timeout, the watchers still apply it soon
		cancel()
		if err == nil {
			break
		}
		if fs.slots.busy() {
			fs.notify(message.NoticeInvalidated, &message.Invalidated{NoticeID: noticeID, KernelBlocked: true})
		}
	}
	fs.notify(message.NoticeInvalidated, &message.Invalidated{NoticeID: noticeID}) // else the lease ends
}
