package remote

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file adds directories that exist to the lease. That costs a call and a listing, and makes other clients wait for a recall. So
// the FS asks only during a run of changes without a sync, and less often where it has gained little.

// oldInodes is the part of a dirLease that is about inodes that were there before. Guarded by dirLease.mu.
type oldInodes struct {
	leased map[fsapi.Ino]oldInode
	moves  uint64 // counts the direct renames and links, after which a file may be under other rules

	misses   int           // changes in a row that were not deferred for lack of a lease
	lastMiss time.Duration // by Options.SinceBoot
	attempts map[fsapi.Ino]*leaseAttempt
}

// oldInode is a leased inode that the server has made.
type oldInode struct {
	grant *dirGrant // of its directory
	moves uint64    // oldInodes.moves then
}

// leaseAttempt paces the requests for one directory.
type leaseAttempt struct {
	at      time.Duration // of the last one, by Options.SinceBoot
	backoff int           // grows with each request, until one has been worth it
	skip    int           // changes to make directly before the next
	cost    int           // of the listing, in changes
}

const (
	// missesBeforeLease spares an editor's save and a database's commit the lease.
	missesBeforeLease = 4
	// worthwhileChanges are enough to pay for a lease.
	worthwhileChanges = 8
	// entriesPerChange is how many entries of a listing cost about as much as one direct change.
	entriesPerChange = 64
	maxLeaseBackoff  = 255
	attemptMemory    = time.Minute
	maxAttempts      = 4096
)

// shouldAskLocked counts a change in a directory that is not leased, and reports whether to ask for it. REQUIRES d.mu.
func (d *dirLease) shouldAskLocked(dir fsapi.Ino) bool {
	o, now := &d.old, d.fs.o.SinceBoot()
	if now-o.lastMiss > leaseIdle {
		o.misses = 0
	}
	o.misses, o.lastMiss = o.misses+1, now
	if d.releasePending || len(d.dirs) == 0 && o.misses <= missesBeforeLease {
		return false
	}
	if d.names+len(o.leased) >= maxLeasedNames {
		d.releaseLocked()
		return false
	}
	if o.attempts == nil || len(o.attempts) >= maxAttempts {
		o.attempts = map[fsapi.Ino]*leaseAttempt{}
	}
	a := o.attempts[dir]
	if a == nil || now-a.at > attemptMemory {
		a = &leaseAttempt{}
		o.attempts[dir] = a
	}
	if a.skip > 0 {
		a.skip--
		return false
	}
	a.at, a.backoff = now, min(2*a.backoff+1, maxLeaseBackoff)
	a.skip = a.backoff
	return true
}

// noteChangeLocked counts a deferred change of a name in a leased directory. REQUIRES d.mu.
func (d *dirLease) noteChangeLocked(dir *leasedInode) {
	if dir.changes++; dir.changes == worthwhileChanges {
		if a := d.old.attempts[dir.attr.Ino]; a != nil {
			a.backoff, a.skip = 0, a.cost
		}
	}
}

// extendTo precedes a change in a directory, and asks for its lease if that is likely to pay.
func (d *dirLease) extendTo(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino) {
	fs := d.fs
	if d.disabled() || dir <= fsapi.RootIno || dir >= fsapi.FirstVirtualIno || !skipsPermissionCheck(c) || !fs.has(message.FeatureLeaseTerms) || fs.Unsaved.uncovered() {
		return
	}
	if d.reliesOnLock(ctx) {
		return
	}
	call := &directChange{wantsLease: true}
	d.mu.Lock()
	ask := d.dirs[dir] == nil && !fs.Contended(dir) && d.shouldAskLocked(dir)
	if ask {
		d.registerLocked(call)
	}
	d.mu.Unlock()
	if !ask {
		return
	}
	defer d.endDirect(call)
	if fs.abandoned.count() > 0 || d.flushInode(ctx, dir) != nil {
		return
	}
	startSeq, wantLease := fs.cache.beginFill(dir)
	sentAt := fs.o.SinceBoot()
	var m message.LeasedDir
	err := fs.call(ctx, message.OpLeaseDir, &message.LeaseDir{Cred: *c, Dir: dir}, &m)
	granted := err == nil && m.Attr.Ino == dir && m.Xattrs != nil && len(m.Leased) == len(m.Entries.List)
	if granted && wantLease {
		fs.cache.fillEntries(startSeq, dir, int(vfs.AfterDots), &m.Entries)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	// After an error or a refusal, too, the server may have leased something.
	if d.acceptLocked(call) && granted && d.dirs[dir] == nil && d.backlog.newest[dir] == 0 && !call.overlapsWith(dir, m.Entry) {
		d.clock.sample, d.clock.sentAt, d.clock.receivedAt = m.Now, sentAt, fs.o.SinceBoot()
		d.addOldDirLocked(c, &m)
	}
}

// addOldDirLocked takes a directory into the lease, with its entries. REQUIRES d.mu.
func (d *dirLease) addOldDirLocked(c *fsapi.Cred, m *message.LeasedDir) {
	o, grant := &d.old, &dirGrant{m.Terms, m.Attr.Ino, c.Uid, c.Gid, true}
	dir := d.addDirLocked(&m.Attr, m.Entry, grant)
	if dir.xattrs = m.Xattrs; o.leased == nil {
		o.leased = map[fsapi.Ino]oldInode{}
	}
	o.leased[m.Attr.Ino] = oldInode{grant, o.moves}
	for i := range m.Entries.List {
		e := &m.Entries.List[i]
		if dir.names[e.Name] = (leasedName{e.Ino, e.Type, e.Type != fsapi.TypeDirectory && !m.Leased[i]}); m.Leased[i] {
			o.leased[e.Ino] = oldInode{grant, o.moves}
		}
	}
	d.names += len(dir.names)
	if a := o.attempts[m.Attr.Ino]; a != nil {
		a.cost = len(dir.names) / entriesPerChange
		a.skip += a.cost
	}
}

// extendToInode is extendTo for a change of an inode's attributes.
func (d *dirLease) extendToInode(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) {
	if findInode(d.fs, ino) != nil { // see predictLocked
		return
	}
	cache, dir := &d.fs.cache, fsapi.Ino(0)
	cache.mu.Lock()
	if entry := cache.entries[ino]; entry != nil && entry.attr.Type == fsapi.TypeDirectory {
		dir = ino
	} else if entry != nil {
		dir = entry.walk.dir
	}
	cache.mu.Unlock()
	d.extendTo(ctx, c, dir)
}

// predictLocked returns a leased inode. For an old file it starts from the cache, unless a handle or a call may be changing the
// file. The caller must add that to d.files with a change. REQUIRES d.mu.
func (d *dirLease) predictLocked(ino fsapi.Ino) *leasedInode {
	if n := d.inodeLocked(ino); n != nil {
		return n
	}
	old, leased := d.old.leased[ino]
	if !leased || old.moves != d.old.moves || d.backlog.newest[ino] != 0 || len(d.direct) > 0 || findInode(d.fs, ino) != nil {
		return nil
	}
	cache := &d.fs.cache
	cache.mu.Lock()
	defer cache.mu.Unlock()
	entry := cache.entries[ino]
	if entry == nil || entry.attr.Ino == 0 || entry.attrStale || entry.xattrs == nil || entry.attr.Type == fsapi.TypeDirectory {
		return nil
	}
	return &leasedInode{attr: entry.attr, xattrs: entry.xattrs, grant: old.grant}
}
