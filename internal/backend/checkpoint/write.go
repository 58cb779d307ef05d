package checkpoint

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file writes checkpoints. A verified one becomes the base of the log, and supersedes the groups (blobs of
// batches) before it.

// blockBytes is how much of a checkpoint is sealed at a time.
const blockBytes = 1 << 20

// checkpointDue reports whether a checkpoint is needed. Normally that is once the groups are at least as large as the
// checkpoint would be. REQUIRES logMu.
func (s *Shipper) checkpointDue() bool {
	return s.resumed && (s.base == nil || s.base.last < s.minBase ||
		s.lastBuffered > s.base.last && (s.budget.checkpointPaysOff(s.baseBytes, s.groupBytes) || s.budget.dueForSpace()))
}

// checkpointIfDue writes a due checkpoint and verifies each copy. Only then do the drives delete the blobs that it
// replaces. Groups are written concurrently.
func (s *Shipper) checkpointIfDue(ctx context.Context) error {
	if err := lock(ctx, s.checkpointMu); err != nil {
		return err
	}
	defer unlock(s.checkpointMu)
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	due, epoch, drives := s.checkpointDue(), s.epoch, s.selectedDrives()
	if !due {
		drives = s.drives.refusedDisks()
		due = s.resumed && len(drives) > 0
	}
	unlock(s.logMu)
	if !due {
		return nil
	}
	s.setWritingCheckpoint(true)
	defer s.setWritingCheckpoint(false)
	// Buckets copy it from the other drives afterwards, so that their line delays none of these.
	near := slices.DeleteFunc(slices.Clone(drives), isBucket)
	buckets := slices.DeleteFunc(drives, func(d drive.Drive) bool { return !isBucket(d) })
	if len(near) == 0 {
		return s.checkpointTo(ctx, epoch, buckets)
	}
	err := s.checkpointTo(ctx, epoch, near)
	if err == nil || len(buckets) == 0 || ctx.Err() != nil {
		return err
	}
	return s.checkpointTo(ctx, epoch, buckets)
}

// checkpointTo writes a checkpoint to drives, and installs it. REQUIRES checkpointMu.
func (s *Shipper) checkpointTo(ctx context.Context, epoch uint64, drives []drive.Drive) error {
	m, err := s.writeCheckpoint(ctx, epoch, drives)
	if err != nil && (m == nil || !errors.Is(err, fsapi.NoSpace)) {
		return err
	}
	if err := lock(ctx, s.logMu); err != nil {
		return err
	}
	defer unlock(s.logMu)
	defer s.notifyDrives()
	s.lastErr = nil
	return s.installCheckpoint(m)
}

// selectedDrives returns all selected drives, including lagging ones, since a checkpoint is self-contained. REQUIRES logMu.
func (s *Shipper) selectedDrives() []drive.Drive {
	s.refreshDrives()
	var list []drive.Drive
	for _, p := range s.drives.sorted() {
		list = append(list, p.d)
	}
	return list
}

func (s *Shipper) setWritingCheckpoint(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status.WritingCheckpoint = on
}

// writtenCheckpoint is the result of writeCheckpoint.
type writtenCheckpoint struct {
	blobID
	stamp        clock.Stamp
	size         int64
	journalBytes int64 // Options.JournalBytes
	drives       []drive.Drive
	errs         []error           // by drive; nil if stored and verified
	ended        []<-chan struct{} // by drive; closed when its upload has ended
}

// writeCheckpoint writes and verifies a snapshot of the engine. Drive errors are in m.errs. It returns an error if the
// engine fails, or together with m if every drive fails while streaming.
func (s *Shipper) writeCheckpoint(ctx context.Context, epoch uint64, drives []drive.Drive) (m *writtenCheckpoint, err error) {
	snap, err := s.o.Engine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	// Never ship a batch that an engine crash could still lose.
	if err := s.o.Engine.Sync(ctx); err != nil {
		return nil, err
	}
	m = &writtenCheckpoint{blobID: blobID{kindCheckpoint, epoch, snap.Seq(), snap.Seq()}, stamp: snap.Stamp(), drives: drives}
	if s.o.JournalBytes != nil {
		m.journalBytes = s.o.JournalBytes()
	}
	f := s.newFanoutWriter(ctx, m)
	defer f.cancel()
	h := newHeader(m.blobID, snap.Stamp())
	if err := dumpSnapshot(snap, newSealer(s.o.StoreKey, &h), h.stamp, s.o.IsCounter, func(b []byte) error { return f.write(ctx, b) }); err != nil {
		if len(f.activeUploads()) == 0 {
			return m, err
		}
		return nil, err
	}
	f.finish()
	return m, nil
}

// dumpSnapshot encodes a snapshot as checkpoint blocks, in bounded memory.
func dumpSnapshot(snap kv.Snapshot, seal *sealer, stamp clock.Stamp, isCounter func([]byte) bool, write func([]byte) error) error {
	d := blockBuilder{seal: seal, write: write, batch: kv.Batch{Seq: snap.Seq(), Stamp: stamp}}
	d.arena = make([]byte, 0, blockBytes)
	err := snap.Scan(nil, nil, func(key, value []byte) (bool, error) {
		err := d.add(key, value, isCounter(key))
		return err == nil, err
	})
	if err != nil {
		return err
	}
	return d.flush(true)
}

// blockBuilder buffers keys and values until they fill a block.
type blockBuilder struct {
	seal  *sealer
	write func([]byte) error
	batch kv.Batch
	arena []byte // backs the batch's keys and values
	plain []byte // scratch
	blob  []byte // scratch
}

func (bb *blockBuilder) add(key, value []byte, counter bool) error {
	if need := len(key) + len(value); need > cap(bb.arena)-len(bb.arena) {
		if err := bb.flush(false); err != nil {
			return err
		}
		if need > cap(bb.arena) {
			bb.arena = make([]byte, 0, need)
		}
	}
	op := kv.Op{Kind: kv.OpPut, Key: bb.copyToArena(key)}
	if counter {
		op.Kind, op.Delta = kv.OpAdd, kv.DecodeCounter(value)
	} else {
		op.Value = bb.copyToArena(value)
	}
	bb.batch.Ops = append(bb.batch.Ops, op)
	return nil
}

// copyToArena requires that the arena has capacity for b.
func (bb *blockBuilder) copyToArena(b []byte) []byte {
	n := len(bb.arena)
	bb.arena = append(bb.arena, b...)
	return bb.arena[n:len(bb.arena):len(bb.arena)]
}

func (bb *blockBuilder) flush(final bool) error {
	if len(bb.batch.Ops) == 0 && !final {
		return nil
	}
	bb.plain = kv.AppendBatch(bb.plain[:0], bb.batch)
	bb.blob = bb.seal.appendBlock(bb.blob[:0], bb.plain, final)
	bb.batch.Ops, bb.arena = bb.batch.Ops[:0], bb.arena[:0]
	if cap(bb.arena) > blockBytes { // grown for an oversized value
		bb.arena = make([]byte, 0, blockBytes)
	}
	return bb.write(bb.blob)
}

// installCheckpoint makes a checkpoint the base of the log. REQUIRES logMu.
func (s *Shipper) installCheckpoint(m *writtenCheckpoint) error {
	var errs []error
	good, forSpace := 0, s.budget.dueForSpace()
	for i, d := range m.drives {
		switch p := s.drives[d.Info().ID]; {
		case p == nil || p.d != d: // removed or reopened
		case errors.Is(m.errs[i], errSlow):
			p.suspect, p.upload = m.blobID, m.ended[i]
			errs = append(errs, m.errs[i])
		case m.errs[i] != nil:
			p.suspect = m.blobID
			p.markFailed(m.errs[i])
			if errors.Is(m.errs[i], fsapi.NoSpace) { // retry at once, after dropping its history
				p.retryAt = time.Time{}
			}
			errs = append(errs, m.errs[i])
		default:
			good++
			s.budget.downloads.budget.Forgive(d.Info().ID)
			p.err, p.full, p.suspect, p.triedKept = nil, false, blobID{}, false
		}
	}
	switch {
	case good == 0:
		return noCheckpointError(errs)
	case m.epoch != s.epoch || m.last < s.gapEnd:
		return nil // useless, since later batches were missed meanwhile
	}
	s.setBase(m, good == len(s.drives))
	s.budget.noteCheckpoint(m.size, forSpace)
	for _, p := range s.drives { // drives that lack it copy it from the others
		p.listed = false
	}
	s.o.Log.Info("metadata checkpoint", "batch", uint64(m.last), "bytes", m.size, "drives", good)
	return nil
}

// raiseHistoryFloor ends the history before the first checkpoint that satisfies ReplaceLog. REQUIRES logMu.
func (s *Shipper) raiseHistoryFloor() {
	satisfies := func(c *blobID) bool { return c != nil && c.last >= s.minBase }
	if s.minBase > 0 && satisfies(s.base) && !satisfies(s.historyFloor) {
		s.historyFloor = s.base
	}
}

// setBase sets the base and drops the groups before it. Unless it is on all drives, the batches that are in no group yet
// are still shipped, since they continue the older log of the others. REQUIRES logMu.
func (s *Shipper) setBase(m *writtenCheckpoint, onAll bool) {
	continued := !onAll && s.base != nil && s.base.last >= s.minBase
	s.base, s.baseBytes, s.baseStamp, s.budget.journalBytes = &m.blobID, m.size, m.stamp, m.journalBytes
	s.raiseHistoryFloor()
	s.groups = slices.DeleteFunc(s.groups, func(g storedGroup) bool { return g.last <= m.last })
	s.mergeable = slices.DeleteFunc(s.mergeable, func(p batchRun) bool { return p.last <= m.last })
	s.groupBytes = 0
	for _, g := range s.groups {
		s.groupBytes += g.size
	}
	if continued {
		return
	}
	if s.pending.last <= m.last {
		s.pending = batchRun{}
	}
	s.lastBuffered = max(s.lastBuffered, m.last)
}
