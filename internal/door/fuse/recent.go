//go:build linux

package fuse

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The kernel takes a reply in some time after it was made. An invalidation that arrives in between finds nothing, and the
// outdated reply is cached after it (K1). Two rules cover this window. A name that other doors change just now is not
// cached at all. And an invalidation that finds nothing is repeated if such a reply was made just before.

// contested is for how long a name is not cached after another door changed it or its directory.
const contested = 250 * time.Millisecond

// key stands for an inode, or for a name in a directory. Two may have the same key, which only costs time.
type key uint64

// Sizes of the tables of history.
const (
	stampBits = 13
	knownBits = 20
)

// history remembers, by key and in fixed memory, what the kernel was told and what other doors changed. Safe for
// concurrent use.
type history struct {
	seed  maphash.Seed
	start time.Time

	// These hold the end of a period, as nanoseconds since start.
	changed, cached [1 << stampBits]atomic.Int64

	inodes keySet // that the kernel was ever told of
	names  keySet // that it ever asked for, by nameKey; and the directories whose entries it got from a listing, by listKey
}

func newHistory() *history {
	h := &history{seed: maphash.MakeSeed(), start: time.Now()}
	h.tell(fsapi.RootIno)
	return h
}

// inodeKey stands for an inode under any of its names.
func inodeKey(i fsapi.Ino) key { return key(i) * 0x9E3779B97F4A7C15 }

// listKey stands for the set of names in a directory.
func listKey(dir fsapi.Ino) key { return inodeKey(^dir) }

func (h *history) nameKey(dir fsapi.Ino, name string) key {
	return key(maphash.String(h.seed, name)) ^ inodeKey(dir)
}

func (k key) stamp() key { return k >> (64 - stampBits) }

func (h *history) now() int64 { return int64(time.Since(h.start)) }

// keySet is a Bloom filter with one hash. Safe for concurrent use.
type keySet [1 << knownBits / 64]atomic.Uint64

func (s *keySet) bit(k key) (*atomic.Uint64, uint64) {
	n := k >> (64 - knownBits)
	return &s[n/64], 1 << (n % 64)
}

func (s *keySet) add(k key) {
	if word, bit := s.bit(k); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

func (s *keySet) mayHave(k key) bool {
	word, bit := s.bit(k)
	return word.Load()&bit != 0
}

// tell notes that the kernel gets to know an inode.
func (h *history) tell(i fsapi.Ino) { h.inodes.add(inodeKey(i)) }

// knows reports whether the kernel may know an inode.
func (h *history) knows(i fsapi.Ino) bool { return i != 0 && h.inodes.mayHave(inodeKey(i)) }

// noteName notes that the kernel may cache a name. Call it before asking vfs: then either the answer includes another
// door's change, or the invalidation of that change is sent.
func (h *history) noteName(dir fsapi.Ino, name string) { h.names.add(h.nameKey(dir, name)) }

// noteListing is noteName for all names of a directory.
func (h *history) noteListing(dir fsapi.Ino) { h.names.add(listKey(dir)) }

// filteredKernel answers for the kernel where that cannot know the inode or name. Otherwise each file that one of n mounts
// creates in a shared directory would cost 4n system calls, half of them waiting for the directory's lock.
type filteredKernel struct {
	kernel
	past *history
}

// InodeNotify implements kernel.
func (k filteredKernel) InodeNotify(node uint64, off, length int64) fuse.Status {
	if i := fsapi.Ino(node); cached(i) && !k.past.knows(i) {
		return fuse.ENOENT
	}
	return k.kernel.InodeNotify(node, off, length)
}

// EntryNotify implements kernel.
func (k filteredKernel) EntryNotify(parent uint64, name string) fuse.Status {
	if dir := fsapi.Ino(parent); !k.past.names.mayHave(listKey(dir)) && !k.past.names.mayHave(k.past.nameKey(dir, name)) {
		return fuse.ENOENT
	}
	return k.kernel.EntryNotify(parent, name)
}

// mayCache notes a reply about what, and reports whether it may be cached: not while guard is contested. The note comes
// first, so that either this call or change sees the other.
func (h *history) mayCache(what, guard key) bool {
	now := h.now()
	h.cached[what.stamp()].Store(now + int64(repeatAfter))
	return h.changed[guard.stamp()].Load() <= now
}

// change notes another door's change, and reports whether the kernel may yet take in a reply that it outdates.
func (h *history) change(c *fsapi.Change) (raced bool) {
	now := h.now()
	replied := func(k key) bool { return h.cached[k.stamp()].Load() > now }
	if c.Dir != 0 {
		for _, k := range [...]key{inodeKey(c.Ino), listKey(c.Dir)} {
			h.changed[k.stamp()].Store(now + int64(contested))
		}
		raced = replied(h.nameKey(c.Dir, c.Name))
	}
	return raced || replied(inodeKey(c.Ino))
}
