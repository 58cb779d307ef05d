//go:build linux

package fuse

import (
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The kernel processes a reply some time after the server has built it. An invalidation that arrives in between
// finds nothing to drop, and the stale reply is then cached (K1). Two rules close this window. First, a name
// that another door has just changed is not cached at all. Second, an invalidation that finds nothing is
// repeated if a reply about its target was built shortly before.

// noCachePeriod is how long a name is not cached after another door has changed it or its directory.
const noCachePeriod = 250 * time.Millisecond

// key is the hash of an inode, or of a name in a directory. A collision costs only a needless lookup or
// invalidation.
type key uint64

// Sizes of the tables of history.
const (
	stampBits = 13
	knownBits = 20
)

// history records, in hash tables of fixed size, which inodes and names the kernel may have cached, and which
// of them other doors have changed recently. It is safe for concurrent use.
type history struct {
	seed  maphash.Seed
	start time.Time

	// These hold deadlines in nanoseconds since start. Until changed, a key must not be cached. Until cached, a
	// reply about the key may still be in flight.
	changed, cached [1 << stampBits]atomic.Int64

	inodes *keySet // all inodes ever sent to the kernel, also by earlier processes
	names  keySet  // the nameKey of all names that it has requested, and the listKey of all directories read by READDIRPLUS
}

func newHistory() *history {
	h := &history{seed: maphash.MakeSeed(), start: time.Now(), inodes: new(keySet)}
	h.noteInode(fsapi.RootIno)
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

// noteInode records that a reply gives an inode to the kernel.
func (h *history) noteInode(i fsapi.Ino) { h.inodes.add(inodeKey(i)) }

// knows reports whether the kernel may know an inode.
func (h *history) knows(i fsapi.Ino) bool { return i != 0 && h.inodes.mayHave(inodeKey(i)) }

// noteName notes that the kernel may cache a name. Call it before asking vfs: then either the answer includes another
// door's change, or the invalidation of that change is sent.
func (h *history) noteName(dir fsapi.Ino, name string) { h.names.add(h.nameKey(dir, name)) }

// noteListing is noteName for all names of a directory.
func (h *history) noteListing(dir fsapi.Ino) { h.names.add(listKey(dir)) }

// filteredKernel skips the invalidation of inodes and names that the kernel cannot have cached. Otherwise each
// file that one of n mounts creates in a shared directory would cost 4n system calls, half of which wait for
// the directory's lock.
type filteredKernel struct {
	kernel
	history *history
}

// InodeNotify implements kernel.
func (k filteredKernel) InodeNotify(node uint64, off, length int64) fuse.Status {
	if i := fsapi.Ino(node); cacheable(i) && !k.history.knows(i) {
		return fuse.ENOENT
	}
	return k.kernel.InodeNotify(node, off, length)
}

// EntryNotify implements kernel.
func (k filteredKernel) EntryNotify(parent uint64, name string) fuse.Status {
	if dir := fsapi.Ino(parent); !k.history.names.mayHave(listKey(dir)) && !k.history.names.mayHave(k.history.nameKey(dir, name)) {
		return fuse.ENOENT
	}
	return k.kernel.EntryNotify(parent, name)
}

// mayCache records a reply about target, and reports whether it may be cached, which is not so while guard is
// in its noCachePeriod. Both mayCache and change store before they load, so in a race at least one sees the
// other.
func (h *history) mayCache(target, guard key) bool {
	now := h.now()
	h.cached[target.stamp()].Store(now + int64(repeatAfter))
	return h.changed[guard.stamp()].Load() <= now
}

// change records another door's change, and reports whether a reply that it makes stale may still be in flight.
func (h *history) change(c *fsapi.Change) (raced bool) {
	now := h.now()
	replied := func(k key) bool { return h.cached[k.stamp()].Load() > now }
	if c.Dir != 0 {
		for _, k := range [...]key{inodeKey(c.Ino), listKey(c.Dir)} {
			h.changed[k.stamp()].Store(now + int64(noCachePeriod))
		}
		raced = replied(h.nameKey(c.Dir, c.Name))
	}
	return raced || replied(inodeKey(c.Ino))
}
