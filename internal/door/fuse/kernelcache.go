//go:build linux

package fuse

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
)

// kernelCache lets the next process invalidate all that the kernel has cached (K6), without a list of what has changed in
// between. Names and attributes expire, so a log of the recent replies names them all. Pages do not, and are dropped at
// the first open of each file.
//
// FUSE_NOTIFY_INC_EPOCH is no substitute: it also detaches the mounts below a directory, such as a container's nested
// volumes. The type is safe for concurrent use.
type kernelCache struct {
	r        *raw
	start    time.Time
	startsAt time.Duration // CLOCK_MONOTONIC at start, which the kernel's timeouts follow

	mu        sync.Mutex           // also guards mountstate.State.Entries
	inherited *keySet              // the inodes that earlier processes have given the kernel; nil: none
	dropped   map[fsapi.Ino]uint64 // a bitmap of those whose pages have been dropped, by ino/64; guarded by mu
}

// cachedEntry is a record of mountstate.State.Entries, before its name.
type cachedEntry struct {
	Dir fsapi.Ino // 0: only the attributes of Ino are cached
	Ino fsapi.Ino // 0: the name does not exist
}

const (
	// anyIno is the cachedEntry.Ino of a name that the kernel has renamed.
	anyIno = ^fsapi.Ino(0)
	// maxDroppedWords bounds kernelCache.dropped. Forgetting a file only makes the kernel read its pages again.
	maxDroppedWords = 1 << 18
)

func (k *kernelCache) init(r *raw) {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &now) // every Linux has it
	k.r, k.start, k.startsAt = r, time.Now(), time.Duration(now.Nano())
}

func (k *kernelCache) now() mountstate.Stamp {
	return mountstate.Stamp((k.startsAt + time.Since(k.start)) / time.Second)
}

// note logs a reply that the kernel may cache for ttl.
func (k *kernelCache) note(e cachedEntry, name string, ttl time.Duration) {
	if !k.r.restartable || ttl <= 0 {
		return
	}
	const slack = 2 // seconds: for rounding, and until the kernel has the reply
	now := k.now()
	k.mu.Lock()
	defer k.mu.Unlock()
	ring := &k.r.state.Entries
	ring.DropBelow(now)
	ring.Append(now+mountstate.Stamp(ttl/time.Second)+slack, bytesOf(&e), stringBytes(name))
}

// inherit schedules the invalidation of what earlier processes have told the kernel. No request may be running.
func (k *kernelCache) inherit() {
	r := k.r
	k.inherited, k.dropped = new(keySet), map[fsapi.Ino]uint64{}
	for i := range k.inherited {
		k.inherited[i].Store(r.state.Inodes[i].Load())
	}
	now, inodes, names := k.now(), map[fsapi.Ino]bool{fsapi.RootIno: true}, map[entry]fsapi.Ino{}
	for rec := range r.state.Entries.All() {
		var e cachedEntry
		name := rec.Bytes[copy(bytesOf(&e), rec.Bytes):]
		if rec.Stamp < now {
			continue
		}
		if inodes[e.Ino] = true; e.Dir != 0 {
			names[entry{e.Dir, string(name)}] = e.Ino
			r.inval.history.noteName(e.Dir, string(name))
		}
	}
	delete(inodes, 0)
	delete(inodes, anyIno)
	overrun := r.state.Entries.Overrun() >= now
	r.inval.schedule(func() { k.invalidate(inodes, names, overrun) })
}

// invalidate runs on the invalidator's goroutine.
func (k *kernelCache) invalidate(inodes map[fsapi.Ino]bool, names map[entry]fsapi.Ino, overrun bool) {
	r, v := k.r, k.r.inval
	open := r.openInodes()
	r.dirs.each(func(_ uint64, d *dirHandle) { open = append(open, d.ino) })
	for _, i := range open {
		v.sendInode(i, span{0, toEnd})
	}
	for i := range inodes {
		v.sendInode(i, span{})
	}
	for e, was := range names {
		if v.expireName(e) == fuse.ENOSYS && k.mayDiffer(r.uninterruptible(nil), e, was) {
			v.sendName(e, 0)
		}
	}
	if overrun && (k.hasNestedMounts() || !v.k.EpochNotify().Ok()) {
		r.log.Warn("the kernel has cached too many names to check after the restart: some may be outdated until they expire", "dir", r.o.Dir, "within", r.o.EntryTimeout)
	}
}

// mayDiffer reports whether a name must be dropped on a kernel that cannot expire it. Dropping a valid directory would
// break getcwd(3) below it.
func (k *kernelCache) mayDiffer(ctx context.Context, e entry, was fsapi.Ino) bool {
	a, _ := k.r.fs.Lookup(ctx, k.r.creds.of(&fuse.InHeader{}), e.dir, e.name) // after an error the name counts as missing
	return a.Ino != was && (was != anyIno || a.Type != fsapi.TypeDirectory)
}

// hasNestedMounts reports whether anything is mounted on a directory or file of the mount.
func (k *kernelCache) hasNestedMounts() bool {
	dev := formatDevice(k.r.state.Dev)
	return slices.ContainsFunc(append(mountinfo.Others(), mountinfo.Namespace{Table: mountinfo.Table("self")}), func(ns mountinfo.Namespace) bool {
		own := map[string]bool{}
		for _, m := range ns.Table {
			own[m.ID] = m.Dev == dev
		}
		return slices.ContainsFunc(ns.Table, func(m mountinfo.Mount) bool { return own[m.Parent] })
	})
}

// dropInheritedPages must precede the reply to an OPEN or OPENDIR that lets the kernel keep an inode's pages.
func (k *kernelCache) dropInheritedPages(ino fsapi.Ino) {
	if k.inherited == nil || !cacheable(ino) || !k.inherited.mayHave(inodeKey(ino)) {
		return
	}
	word, bit := ino/64, uint64(1)<<(ino%64)
	k.mu.Lock()
	done := k.dropped[word]&bit != 0
	k.mu.Unlock()
	if done {
		return
	}
	v := k.r.inval
	if v.k.InodeNotify(uint64(ino), 0, 0).Ok() && k.r.writeback { // the kernel would keep its size forever
		v.restoreWritten(ino, toEnd)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.dropped) >= maxDroppedWords {
		clear(k.dropped)
	}
	k.dropped[word] |= bit
}
