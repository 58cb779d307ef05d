package meta

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Inode numbers and cookies come from one counter per volume. Blocks of it are
// reserved durably, so that a crash never makes a number come twice.
const (
	firstNumber = 16
	numberBlock = 1 << 16
	numbersLow  = 1 << 10 // reserved numbers with which a transaction may start
)

// errStarved ends an attempt that ran out of reserved numbers.
var errStarved = errors.New("out of reserved numbers")

// numbers are the reserved ones of a volume.
type numbers struct {
	refill sync.Mutex    // held while a block is reserved; before mu
	first  atomic.Uint64 // of the last CountAnew; 0: there was none

	mu          sync.Mutex
	next, limit uint64 // guarded by mu
}

// take is the first of count adjoining numbers, or ok false where too few reserved ones are left.
func (n *numbers) take(count uint64) (uint64, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next+count > n.limit {
		return 0, false
	}
	n.next += count
	return n.next - count, true
}

// peek is the number that will be given out next, which is above all that were.
func (n *numbers) peek() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.next
}

func (n *numbers) left() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return int(n.limit - n.next)
}

// extend adds a reserved block.
func (n *numbers) extend(from, to uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.limit != from {
		n.next = from
	}
	n.limit = to
}

// reserve makes sure that a volume has some numbers. One caller reserves
// ahead while others go on with what is left.
func (s *Store) reserve(ctx context.Context, v *volumeState, need int) error {
	n := &v.numbers
	left := n.left()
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
	if n.left() >= need {
		return nil
	}
	var from, to uint64
	err := s.update(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx) error {
		key := volKey(nil, tabNumber, v.id)
		val, ok, err := w.Get(key)
		if err != nil {
			return err
		}
		from = firstNumber
		if ok {
			d := dec{b: val}
			if from = d.uint(); !d.done() || from < firstNumber {
				return corrupt(key, "bad number")
			}
		}
		to = from + uint64(max(numberBlock, need))
		if to > uint64(fsapi.MaxIno) {
			return fsapi.Errorf(fsapi.NoSpace, "volume %d has used up its inode numbers", v.id)
		}
		return putReserved(w, v.id, to)
	})
	if err == nil {
		n.extend(from, to)
	}
	return err
}

// NewIno reserves an inode number, never given out again.
func (s *Store) NewIno(ctx context.Context, vol fsapi.VolumeID) (fsapi.Ino, error) {
	return s.NewInos(ctx, vol, 1)
}

// NewInos is NewIno for count adjoining numbers, at least one. It returns the first.
func (s *Store) NewInos(ctx context.Context, vol fsapi.VolumeID, count int) (fsapi.Ino, error) {
	v, err := s.state(ctx, vol)
	if err != nil {
		return 0, err
	}
	for {
		if n, ok := v.numbers.take(uint64(count)); ok {
			return fsapi.Ino(n), nil
		}
		if err := s.reserve(ctx, v, numbersLow+count-1); err != nil {
			return 0, err
		}
	}
}

// CountAnew takes a number above all that a volume gave out or skipped, and returns when that is
// durable. From then on, changes of names and attributes count on from LeastChange of it.
func (s *Store) CountAnew(ctx context.Context, vol fsapi.VolumeID) (first fsapi.Ino, err error) {
	v, err := s.state(ctx, vol)
	if err != nil {
		return 0, err
	}
	if first, err = s.NewIno(ctx, vol); err != nil {
		return 0, err
	}
	v.numbers.first.Store(uint64(first))
	return first, s.Sync(ctx) // else the start after a power cut would begin at the same number
}

// LeastChange is what the change counter of an inode is above after its next change, where first is
// from CountAnew. An inode that was made since has no past.
func LeastChange(first, ino fsapi.Ino) uint64 {
	if ino >= first {
		return 0
	}
	const room = 24 // bits; each start takes at least 1<<16 inode numbers, which never come again
	return min(uint64(first), 1<<(63-room)) << room
}

// number takes one for this transaction.
func (tx *Tx) number() (uint64, error) {
	n, ok := tx.numbers.take(1)
	if !ok {
		tx.starved = true
		return 0, errStarved
	}
	return n, nil
}
