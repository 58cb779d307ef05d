package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// offloads are the flights whose bytes other machines store. Files of one machine and class that are flushed at
// the same time share one, and so its segments. No machine waits for another. Safe for concurrent use.
type offloads struct {
	parts atomic.Uint64 // number of the newest heldPart

	mu    sync.Mutex
	open  map[offloadKey]*offload  // those that take more files; guarded by mu
	turns map[uint32]chan struct{} // by machine: one token for each that is under way; guarded by mu
}

type offloadKey struct {
	node  uint32
	class string
}

// offload is a flight of held bytes. Until it is closed, offloads.mu guards it.
type offload struct {
	flight
	key    offloadKey
	pieces []vfs.HeldPiece // of all legs
	turns  chan struct{}   // of its machine
}

const (
	offloadsAtOnce = 4                // of one machine: further files gather meanwhile
	offloadLinger  = time.Millisecond // for which an offload waits for other files in any case
	offloadPieces  = 4096             // beyond which it takes no more files
	// offloadTimeout is how long another machine may take to store bytes: a drive of it may hang, and this one has others.
	// It is far below the age at which a segment without a record counts as an orphan (D4).
	offloadTimeout = 2 * time.Minute
)

// lastHeld is the number of the newest part that is held; 0: there is none.
func (n *node) lastHeld() uint64 {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if len(n.held) == 0 {
		return 0
	}
	return n.held[len(n.held)-1].number
}

// holdsUpTo reports whether a part is held that is not newer than the one with a number.
func (n *node) holdsUpTo(number uint64) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return len(n.held) > 0 && n.held[0].number <= number
}

// storeHeld stores what is held of n up to the part with the number last: from where it is, or by way of this machine.
// REQUIRES n.fl, and that all that was dirty before that part was stored.
func (fs *writeback) storeHeld(n *node, last uint64) error {
	there := fs.o.StoreHeld != nil
	for n.holdsUpTo(last) {
		if there = there && fs.storeThere(n, last); there {
			continue
		}
		if err := fs.fetchHeld(n, last, fs.flushDirty); err != nil {
			return err
		}
	}
	return nil
}

// clearHeld makes way for a write: what is held of n is stored, or else brought here. A write must not fail because
// drives are away, as long as there is room for dirty bytes.
func (fs *writeback) clearHeld(n *node) error {
	n.fl.Lock()
	defer n.fl.Unlock()
	last := n.lastHeld()
	_ = fs.flushNodeLocked(n) // the next fsync hears of it
	for n.holdsUpTo(last) {
		if err := fs.fetchHeld(n, last, fs.storeIfFull); err != nil {
			return err
		}
	}
	return nil
}

// storeIfFull stores what is dirty of n if the budget is exceeded. REQUIRES n.fl.
func (fs *writeback) storeIfFull(n *node) error {
	if fs.budget.Used() <= fs.budget.max.Load() {
		return nil
	}
	return fs.flushDirty(n)
}

// flushHeld stores nodes with held bytes, many at a time so that they share offloads.
func (fs *writeback) flushHeld(nodes []*node) {
	const atOnce = 64
	var all errgroup.Group
	all.SetLimit(atOnce)
	for _, n := range nodes {
		all.Go(func() error { return fs.flushNode(n) })
	}
	_ = all.Wait() // each node has its error on record
}

// storeThere has the oldest parts stored from where they are, and reports whether they were. REQUIRES n.fl.
func (fs *writeback) storeThere(n *node, last uint64) bool {
	class, err := fs.inherited.effective(fs.ctx, n)
	if err != nil {
		return false
	}
	o, first := fs.joinOffload(n, class, last)
	if o == nil {
		return false
	}
	if first {
		fs.runOffload(o)
	}
	<-o.done
	return o.err == nil
}

// joinOffload puts the oldest parts of n into an offload, which the caller must run if it is the first in it. nil: there are
// none, or the file was cut since its last flight, which must be stored before what was written after it.
// Parts after the one with the number last go along only while nothing is dirty: the stored size would cover it.
func (fs *writeback) joinOffload(n *node, class *effective, last uint64) (o *offload, first bool) {
	all := &fs.offloads
	all.mu.Lock()
	defer all.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	held, dirty := n.held, n.dirtyHere()
	if i := slices.IndexFunc(held, func(h heldPart) bool { return h.number > last }); dirty && i >= 0 {
		held = held[:i]
	}
	if len(held) == 0 || n.mask() != noCut {
		return nil, false
	}
	room := fs.o.Segment * 15 / 16 // the frames' headers must fit into the segment, too
	parts, bytes := oldestParts(held, room)
	key := offloadKey{parts[0].Node, class.key}
	if o = all.open[key]; o == nil || o.bytes+bytes > room || len(o.pieces) >= offloadPieces {
		o, first = all.beginLocked(key), true
		o.flight = flight{fs: fs, class: class, begun: fs.now(), done: make(chan struct{}), quiet: true}
	}
	l := o.boardLocked(n)
	for i := range parts {
		parts[i].leg = l
		l.held = append(l.held, parts[i].HeldPart)
	}
	for _, p := range newestOf(n.ino, parts, 0, fsapi.MaxFileSize) {
		l.pieces = append(l.pieces, piece{off: p.Off, held: p.N})
		o.pieces = append(o.pieces, p)
		o.bytes += p.N
	}
	if !dirty {
		l.size = n.sizeBeforeHeld()
	}
	l.sealLocked()
	return o, first
}

// oldestParts returns the first of some parts that fit into room bytes, at least one, and their bytes.
func oldestParts(held []heldPart, room int64) (parts []heldPart, bytes int64) {
	n := 0
	for ; n < len(held) && (n == 0 || bytes+held[n].N <= room); n++ {
		bytes += held[n].N
	}
	return held[:n], bytes
}

// beginLocked opens another offload. REQUIRES all.mu.
func (all *offloads) beginLocked(key offloadKey) *offload {
	if all.open == nil {
		all.open, all.turns = map[offloadKey]*offload{}, map[uint32]chan struct{}{}
	}
	if all.turns[key.node] == nil {
		all.turns[key.node] = make(chan struct{}, offloadsAtOnce)
	}
	o := &offload{key: key, turns: all.turns[key.node]}
	all.open[key] = o
	return o
}

// close lets no more files join o.
func (all *offloads) close(o *offload) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.open[o.key] == o {
		delete(all.open, o.key)
	}
}

// runOffload has the bytes stored, records them and settles all legs.
func (fs *writeback) runOffload(o *offload) {
	time.Sleep(offloadLinger)
	o.turns <- struct{}{}
	fs.offloads.close(o)
	ctx, cancel := context.WithTimeout(fs.ctx, offloadTimeout)
	defer cancel()
	stored, err := fs.o.StoreHeld(ctx, fs.vol, o.class.class, o.pieces)
	<-o.turns
	var seq kv.Seq
	if err == nil {
		seq, err = fs.commit(o.legs, stored)
	}
	if o.err = err; err == nil {
		fs.stats.ended(&o.flight)
	} else {
		fs.o.Log.Debug("fetching staged data from another node, because it is not stored from there", "files", len(o.legs), "bytes", o.bytes, "err", err)
	}
	for _, l := range o.legs {
		fs.settle(l, seq, err)
	}
	close(o.done)
}
