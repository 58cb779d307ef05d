package checkpoint

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
)

// This file keeps file data out of the groups. A small write puts a frame into the metadata, and packing deletes it
// again. If one group has both changes, it need not carry the frame to every drive. So the Shipper has the frames packed
// just before it ends a group, and then thins the group: see FORMAT.md.

// Bounds of the frames in the pending batches, in terms of Options.GroupBytes.
const (
	fewFramesDivisor = 8 // fewer are shipped as they are: they would make a tiny segment
	packFactor       = 1 // so many are packed before the group ends, while most are still in a memtable
	maxFramesFactor  = 4 // so many are shipped without waiting for that
)

// packLeadDivisor is the part of Options.GroupAge that is left for packing.
const packLeadDivisor = 5

// packCall is one call of Options.PackFrames.
type packCall struct {
	done chan struct{}
	seq  kv.Seq // the engine's last batch at its end; valid once done is closed
}

// frameBytes returns the size of the frames that ops put.
func (o *Options) frameBytes(ops ...kv.Op) (n int64) {
	for i := range ops {
		if o.IsFrame != nil && ops[i].Kind == kv.OpPut && o.IsFrame(ops[i].Key) {
			n += int64(len(ops[i].Value))
		}
	}
	return n
}

// pendingFull reports whether the pending batches fill a group. While frames are being packed, it has space for the
// changes that this makes. REQUIRES logMu.
func (s *Shipper) pendingFull() bool {
	limit := s.o.GroupBytes
	if s.packing != nil {
		limit *= 2
	}
	return s.pending.size-s.pending.frames >= limit || s.pending.frames >= maxFramesFactor*s.o.GroupBytes
}

// groupDue reports whether to ship the pending batches now. It may start packing in wg instead. Packing never delays a
// batch beyond GroupAge, however long it takes. REQUIRES logMu.
func (s *Shipper) groupDue(ctx context.Context, wg *sync.WaitGroup, now time.Time) bool {
	p := &s.pending
	if p.size == 0 || s.awaitsBase() {
		return false
	}
	if now.Sub(p.since) >= s.o.GroupAge {
		return true
	}
	ending := p.size-p.frames >= s.o.GroupBytes || !now.Before(s.packTime())
	switch c := s.packing; {
	case c != nil && chans.IsClosed(c.done) && s.lastBuffered >= c.seq:
		s.packing = nil
		s.pending.thin(&s.o)
		return ending || p.frames >= maxFramesFactor/2*s.o.GroupBytes // packing does not keep up
	case s.mayPack() && (ending || p.frames >= packFactor*s.o.GroupBytes):
		c = &packCall{done: make(chan struct{})}
		s.packing = c
		wg.Go(func() {
			defer close(c.done)
			s.o.PackFrames(ctx)
			c.seq = s.o.Engine.LastSeq()
		})
	}
	if s.pendingFull() {
		s.pending.thin(&s.o)
	}
	return s.pendingFull()
}

// mayPack reports whether the pending frames are worth a call of PackFrames, and none is running. REQUIRES logMu.
func (s *Shipper) mayPack() bool {
	return s.o.PackFrames != nil && s.packing == nil && s.pending.frames > s.o.GroupBytes/fewFramesDivisor
}

// packTime returns when the frames of the pending batches are packed at the latest. REQUIRES logMu.
func (s *Shipper) packTime() time.Time {
	return s.pending.since.Add(s.o.GroupAge - s.o.GroupAge/packLeadDivisor)
}

// groupWakeup returns when to call groupDue again, if batches are pending. REQUIRES logMu.
func (s *Shipper) groupWakeup() time.Time {
	switch {
	case s.packing != nil: // poll for its end
		return time.Now().Add(pollInterval)
	case s.mayPack():
		return s.packTime()
	}
	return s.pending.since.Add(s.o.GroupAge)
}

// thin omits the puts that later batches of the run overwrite or delete, if they include many frames. The states
// between the batches are then incomplete. All get the last one's stamp, so that RestoreAt stops at none of them: a
// restored extent must not point at a missing frame (D1). A batch with a mark (Options.IsMark) counts as the end of a run.
func (p *batchRun) thin(o *Options) {
	few := o.GroupBytes / fewFramesDivisor
	if p.frames <= few {
		return
	}
	thinned := batchRun{batches: make([][]byte, 0, len(p.batches))}
	var omitted int64
	replaced, stamp := map[string]bool{}, p.stamp
	for _, enc := range slices.Backward(p.batches) {
		b, _, err := kv.DecodeBatch(enc)
		if err != nil { // a scrub of the copies finds that
			return
		}
		if p.stamp.Time().Sub(b.Stamp.Time()) > 2*o.GroupAge { // a backlog: too much history would be lost
			return
		}
		if o.IsMark != nil && slices.ContainsFunc(b.Ops, func(op kv.Op) bool { return o.IsMark(op.Key) }) {
			clear(replaced)
			stamp = b.Stamp
		}
		ops := b.Ops
		kept := len(ops)
		for _, op := range slices.Backward(ops) {
			switch {
			case op.Kind == kv.OpAdd:
			case !replaced[string(op.Key)]:
				replaced[string(op.Key)] = true
			case op.Kind == kv.OpPut:
				omitted += o.frameBytes(op)
				continue
			}
			kept--
			ops[kept] = op
		}
		b.Ops, b.Stamp = ops[kept:], stamp
		thinned.add(b)
	}
	if omitted <= few {
		return
	}
	slices.Reverse(thinned.batches)
	p.batches, p.size, p.frames = thinned.batches, thinned.size, p.frames-omitted
}
