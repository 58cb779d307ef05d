//go:build linux

package fuse

import (
	"hash/maphash"
	"sync/atomic"
	"time"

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
	known           [1 << knownBits / 64]atomic.Uint64 // a bit for each inode that the kernel was ever told of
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

func (h *history) bit(i fsapi.Ino) (*atomic.Uint64, uint64) {
	n := inodeKey(i) >> (64 - knownBits)
	return &h.known[n/64], 1 << (n % 64)
}

// tell notes that the kernel gets to know an inode.
func (h *history) tell(i fsapi.Ino) {
	if word, bit := h.bit(i); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

// knows reports whether the kernel may know an inode.
func (h *history) knows(i fsapi.Ino) bool {
	word, bit := h.bit(i)
	return i != 0 && word.Load()&bit != 0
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
