package meta

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Inode numbers and readdir cookies come from one counter per volume. Blocks are reserved durably before use, so that
// no number is reused after a crash.
const (
	firstNumber = 16
	numberBlock = 1 << 16
	numbersLow  = 1 << 10 // a transaction reserves more before it starts if fewer are left
)

// errOutOfNumbers aborts an attempt so that Update can reserve more and retry.
var errOutOfNumbers = errors.New("out of reserved numbers")

// inoAllocator hands out a volume's reserved numbers.
type inoAllocator struct {
	refill           sync.Mutex    // held while a block is reserved; before mu
	changeEpochStart atomic.Uint64 // result of the last BeginChangeEpoch, or 0

	mu          sync.Mutex
	next, limit uint64 // guarded by mu
}

// take allocates count consecutive numbers and returns the first, or false if too few are reserved.
func (a *inoAllocator) take(count uint64) (uint64, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.next+count > a.limit {
		return 0, false
	}
	a.next += count
	return a.next - count, true
}

// peek returns the next number, which is greater than all allocated ones.
func (a *inoAllocator) peek() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.next
}

func (a *inoAllocator) remaining() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return int(a.limit - a.next)
}

// extend adds a reserved block.
func (a *inoAllocator) extend(from, to uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.limit != from {
		a.next = from
	}
	a.limit = to
}

// reservedNumbers returns the limit of a volume's reserved inode numbers, or 0 if none were reserved.
func reservedNumbers(r kv.Reader, vol fsapi.VolumeID) (uint64, error) {
	n, _, err := getRecord(r, volKey(nil, tabNumber, vol), decodeNumber[uint64])
	return n, err
}

// reserveBlock durably reserves count numbers at or above floor, and returns the first.
// REQUIRES v.numbers.refill.
func (s *Store) reserveBlock(ctx context.Context, v *volumeState, floor, count uint64) (from uint64, err error) {
	err = s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		key := volKey(nil, tabNumber, v.id)
		reserved, ok, err := getRecord(w, key, decodeNumber[uint64])
		if err != nil || ok && reserved < firstNumber {
			return cmp.Or(err, corrupt(key, "bad number"))
		}
		if from = max(reserved, floor, firstNumber); from+count > uint64(fsapi.MaxIno) {
			return fsapi.Errorf(fsapi.NoSpace, "volume %d has used up its inode numbers", v.id)
		}
		return putReserved(w, v.id, from+count)
	})
	return from, IgnoreQueued(err) // deletions need numbers too, and no file is created while the bucket is full
}

// reserveNumbers reserves a block if fewer than need numbers remain. While some are left, one caller refills and the
// others do not wait.
func (s *Store) reserveNumbers(ctx context.Context, v *volumeState, need int) error {
	n := &v.numbers
	left := n.remaining()
	if left >= need {
		return nil
	}
	if left > numbersLow/4 && need == numbersLow {
		if !n.refill.TryLock() {
			return nil
		}
	} else {
		n.refill.Lock()
	}
	defer n.refill.Unlock()
	if n.remaining() >= need {
		return nil
	}
	count := uint64(max(numberBlock, need))
	from, err := s.reserveBlock(ctx, v, 0, count)
	if err == nil {
		n.extend(from, from+count)
	}
	return err
}

// NewIno allocates an inode number that is never reused.
func (s *Store) NewIno(ctx context.Context, vol fsapi.VolumeID) (fsapi.Ino, error) {
	return s.NewInos(ctx, vol, 1)
}

// NewInos allocates count (at least one) consecutive inode numbers and returns the first.
func (s *Store) NewInos(ctx context.Context, vol fsapi.VolumeID, count int) (fsapi.Ino, error) {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return 0, err
	}
	for {
		if n, ok := v.numbers.take(uint64(count)); ok {
			return fsapi.Ino(n), nil
		}
		if err := s.reserveNumbers(ctx, v, numbersLow+count-1); err != nil {
			return 0, err
		}
	}
}

// BeginChangeEpoch durably allocates a number above all that the volume has used or skipped. Later namespace and attribute changes
// raise an inode's change counter above MinChange of that number, so that values lost in a crash are not repeated.
func (s *Store) BeginChangeEpoch(ctx context.Context, vol fsapi.VolumeID) (first fsapi.Ino, err error) {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return 0, err
	}
	if first, err = s.NewIno(ctx, vol); err != nil {
		return 0, err
	}
	v.numbers.changeEpochStart.Store(uint64(first))
	return first, IgnoreQueued(s.Sync(ctx)) // otherwise a restart after a power cut could reuse the number
}

// MinChange returns the value that an inode's change counter exceeds after its next change. first is the result of
// BeginChangeEpoch; inodes created since need no minimum.
func MinChange(first, ino fsapi.Ino) uint64 {
	if ino >= first {
		return 0
	}
	const shift = 24 // each start consumes at least 1<<16 inode numbers
	return min(uint64(first), 1<<(63-shift)) << shift
}

func (tx *Tx) allocNumber() (uint64, error) {
	n, ok := tx.numbers.take(1)
	if !ok {
		tx.outOfNumbers = true
		return 0, errOutOfNumbers
	}
	return n, nil
}

// SkipInodeNumbers durably ensures that no number below next is allocated from now on.
func (s *Store) SkipInodeNumbers(ctx context.Context, vol fsapi.VolumeID, next fsapi.Ino) error {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return err
	}
	n := &v.numbers
	n.refill.Lock()
	defer n.refill.Unlock()
	if uint64(next) <= n.peek() {
		return nil
	}
	at, err := s.reserveBlock(ctx, v, uint64(next), 0)
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.next, n.limit = at, at
	return nil
}

// InoLimit returns a number above all that the volume has allocated. It is valid after BeginChangeEpoch, and writes nothing.
func (s *Store) InoLimit(ctx context.Context, vol fsapi.VolumeID) (fsapi.Ino, error) {
	v, err := s.loadVolumeState(ctx, vol)
	if err != nil {
		return 0, err
	}
	return fsapi.Ino(v.numbers.peek()), nil
}
