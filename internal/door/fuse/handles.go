//go:build linux

package fuse

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/door/fuse/plain"
	"github.com/strakefs/strake/internal/transport/fuseconn"
	"github.com/strakefs/strake/internal/vfs"
)

// fileHandle is an open regular file: what the kernel knows as a file handle.
type fileHandle struct {
	file vfs.File // never with vfs.OpenAppend: pages of a mapping are written at their offset
	ino  fsapi.Ino
	cred *fsapi.Cred
	// flags are those file was opened with.
	flags vfs.OpenFlags
	// appends is set if the file was opened with O_WRONLY|O_APPEND.
	appends bool
	use     *plain.Use // nil unless the file is eligible for passthrough

	number     uint64 // the kernel's
	generation uint32 // mountstate.Header.Generation at the open
	slot       *handleSlot

	setID atomic.Bool // the kernel may have cached a mode of the file with set-ID bits
	// pageErrno is the error of a write-back that the next close(2) must report, or 0: see pageWriter.fsyncFailed.
	pageErrno atomic.Int32

	locked      atomic.Bool // a lock was set through it
	owners      []uint64    // lock owners that took byte-range locks through it and have not flushed it; guarded by raw.locks
	flockers    []uint64    // those that took an flock through it; guarded by raw.locks
	writeLocked bool        // it counts in raw.writeLocked; guarded by raw.locks

	opening sync.Mutex // held while appender is being opened, which may take long
	// appender is file opened again with vfs.OpenAppend, at the first write
	// with O_APPEND. nil: there was none.
	appender atomic.Pointer[vfs.File]
}

// dirHandle is an open directory.
type dirHandle struct {
	mu      sync.Mutex // one reader at a time
	opening sync.Mutex
	dir     vfs.Dir // nil until it is used, if an earlier process has opened it; guarded by opening
	ino     fsapi.Ino
	cred    *fsapi.Cred

	number uint64 // the kernel's
	slot   *handleSlot
}

type handleSlot = mountstate.Slot[mountstate.Handle]

// The kernel's number of a handle has its place in the table in the low bits, and above them a tag from the request that
// opened it. The tag keeps a resent RELEASE from closing a later handle in the same place.
const (
	handleIndexBits = 25
	handleIndexMask = 1<<handleIndexBits - 1
)

func handleTag(h *fuse.InHeader) uint64 {
	return uint64(fuseconn.IDOf(h)) / 2 << handleIndexBits &^ helperHandle
}

// recordHandle adds a handle to the mount's state. It fails with fsapi.Busy if that is full.
func (r *raw) recordHandle(h *fuse.InHeader, number uint64, ino fsapi.Ino, flags vfs.OpenFlags, btime time.Time, traits uint32) (*handleSlot, error) {
	slot := r.state.Handles.Add(func(s *mountstate.Handle) {
		s.Number, s.Ino, s.Uid, s.Gid, s.Pid, s.Flags, s.Generation = number, ino, h.Uid, h.Gid, h.Pid, uint32(flags), r.state.Generation
		if s.Traits.Store(traits); !btime.IsZero() {
			s.Btime = btime.UnixNano()
		}
	})
	if slot == nil {
		return nil, fsapi.Errorf(fsapi.Busy, "too many files are open through this mount; close some")
	}
	return slot, nil
}

// The table grows by blocks of this many handles, up to maxBlocks of them:
// 16 Mi handles.
const (
	blockBits = 10
	blockSize = 1 << blockBits
	maxBlocks = 1 << 14
)

type block[T any] [blockSize]atomic.Pointer[T]

// table assigns numbers to handles, starting at 1. get is lock-free. A number is reused only after drop. The
// type is safe for concurrent use.
type table[T any] struct {
	blocks [maxBlocks]atomic.Pointer[block[T]]

	mu   sync.Mutex
	free []uint64 // numbers dropped; guarded by mu
	next uint64   // numbers below it have been given out once; guarded by mu
}

// put gives h a number, or fails with fsapi.Busy where the table is full. prepare, if not nil, gets the number before h can be
// found, and may fail too.
func (t *table[T]) put(h *T, prepare func(fh uint64) error) (uint64, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var i uint64
	if n := len(t.free); n > 0 {
		i = t.free[n-1]
		t.free = t.free[:n-1]
	} else {
		i = t.next
		if i>>blockBits >= maxBlocks {
			return 0, fsapi.Errorf(fsapi.Busy, "%d files are open through this mount; close some", i)
		}
		if i&(blockSize-1) == 0 {
			t.blocks[i>>blockBits].Store(new(block[T]))
		}
		t.next++
	}
	if prepare != nil {
		if err := prepare(i + 1); err != nil {
			t.free = append(t.free, i)
			return 0, err
		}
	}
	t.slot(i).Store(h)
	return i + 1, nil
}

// restore puts a handle of an earlier process at its number. findFree must follow before put.
func (t *table[T]) restore(fh uint64, h *T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := fh&handleIndexMask - 1; t.next <= i; t.next++ {
		if t.next&(blockSize-1) == 0 {
			t.blocks[t.next>>blockBits].Store(new(block[T]))
		}
	}
	t.slot(fh&handleIndexMask - 1).Store(h)
}

func (t *table[T]) findFree() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.next {
		if t.slot(i).Load() == nil {
			t.free = append(t.free, i)
		}
	}
}

// get returns the handle with the number fh, or nil.
func (t *table[T]) get(fh uint64) *T {
	if s := t.slot(fh&handleIndexMask - 1); s != nil {
		return s.Load()
	}
	return nil
}

// drop removes a handle and returns it, or returns nil if the number is unused.
func (t *table[T]) drop(fh uint64) *T {
	fh &= handleIndexMask
	s := t.slot(fh - 1)
	if s == nil {
		return nil
	}
	h := s.Swap(nil)
	if h != nil {
		t.mu.Lock()
		t.free = append(t.free, fh-1)
		t.mu.Unlock()
	}
	return h
}

// each calls fn for every handle.
func (t *table[T]) each(fn func(fh uint64, h *T)) {
	t.mu.Lock()
	n := t.next
	t.mu.Unlock()
	for i := range n {
		if h := t.slot(i).Load(); h != nil {
			fn(i+1, h)
		}
	}
}

func (t *table[T]) slot(i uint64) *atomic.Pointer[T] {
	if i>>blockBits >= maxBlocks {
		return nil
	}
	b := t.blocks[i>>blockBits].Load()
	if b == nil {
		return nil
	}
	return &b[i&(blockSize-1)]
}
