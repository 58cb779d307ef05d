package checkpoint

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A group is one blob of consecutive metadata batches. The groups continue the newest checkpoint without a gap;
// together they are the log. History is the superseded blobs that are kept for point-in-time restores.

// lastShipped returns the newest batch that is in a group. REQUIRES logMu.
func (s *Shipper) lastShipped() kv.Seq {
	if s.pending.size > 0 {
		return s.pending.first - 1
	}
	return s.lastBuffered
}

// shipPending seals the pending batches as one group, which each drive then stores at its own pace. To bound memory it
// first waits until some drive has the previous group; if all fail, the batches stay pending. REQUIRES logMu, which it
// releases while it waits.
func (s *Shipper) shipPending(ctx context.Context) error {
	s.refreshDrives()
	for s.onlyInMemory() {
		if !s.drives.contains(func(p *driveState) bool { return p.err == nil || !p.busySince.IsZero() || s.passDue(p) }) {
			return s.drives.noGroupError()
		}
		if err := s.awaitChange(ctx); err != nil {
			return err
		}
	}
	if s.pending.size == 0 || s.awaitsBase() {
		return nil
	}
	// Never ship a batch that an engine crash could still lose.
	if err := s.o.Engine.Sync(ctx); err != nil {
		return err
	}
	s.pending.thin(&s.o)
	run, merged := s.mergePending()
	id := blobID{kindGroup, s.epoch, run.first, run.last}
	s.appendGroup(id, run, merged, s.sealGroup(id, run))
	s.notifyDrives()
	return nil
}

// awaitsBase reports whether the pending batches stay in memory until the log has a checkpoint. A drive that got them first
// would look as if it had lost it, and a recovery from its older log would report a gap. REQUIRES logMu.
func (s *Shipper) awaitsBase() bool {
	return s.base == nil && s.checkpointBackoff == 0 && !s.pendingFull()
}

// Sizes of groups, as parts of Options.GroupBytes.
const (
	tinyGroupDivisor  = 32 // up to this, a group costs less to rewrite than to keep
	largeGroupDivisor = 4  // from this, it is never merged
)

// isLarge reports whether a run is not worth merging.
func (s *Shipper) isLarge(run batchRun) bool {
	return run.size >= s.o.GroupBytes/largeGroupDivisor
}

// mergePending joins the pending batches with the newest groups: with tiny ones that are no larger, and with all once
// they make a full group. However slowly batches arrive, groups stay few and the write amplification logarithmic. A
// batch that is not shipped in a tiny group is written at most twice. A tiny routine group is always joined with the next batches,
// and routine batches only with that, so an idle store has one such group, which needs no second copy. REQUIRES logMu.
func (s *Shipper) mergePending() (run batchRun, merged int) {
	if s.isLarge(s.pending) {
		return s.pending, 0
	}
	total, all := s.pending.size, s.pending.size
	for _, g := range s.mergeable {
		all += g.size
	}
	for ; merged < len(s.mergeable); merged++ {
		g := &s.mergeable[len(s.mergeable)-1-merged]
		worthIt := g.routine || g.size <= total && !s.pending.routine
		if all < s.o.GroupBytes && (!worthIt || total+g.size > s.o.GroupBytes/tinyGroupDivisor) {
			break
		}
		total += g.size
	}
	if merged == 0 {
		return s.pending, 0
	}
	parts := append(s.mergeable[len(s.mergeable)-merged:len(s.mergeable):len(s.mergeable)], s.pending)
	run = batchRun{
		first: parts[0].first, since: parts[0].since, oldest: parts[0].oldest,
		last: s.pending.last, stamp: s.pending.stamp, size: total, routine: true,
	}
	for _, p := range parts {
		run.batches, run.routine = append(run.batches, p.batches...), run.routine && p.routine
	}
	return run, merged
}

// appendGroup adds a sealed group to the log, in place of the groups merged into it. REQUIRES logMu.
func (s *Shipper) appendGroup(id blobID, run batchRun, merged int, blob []byte) {
	for _, p := range s.drives {
		if p.hasUpTo(s.epoch, s.lastShipped()) { // it lacks only the last part of a merged group, whose age is not kept
			p.lagSince, p.lacks = s.pending.since, s.pending.oldest
		}
	}
	n, size := len(s.groups)-merged, int64(len(blob))
	for _, g := range s.groups[n:] {
		s.groupBytes -= g.size
	}
	s.groups = append(s.groups[:n], storedGroup{id, size, run.stamp, run.since, run.oldest, run.routine})
	s.cache[id] = blob
	s.mergeable = append(s.mergeable[:len(s.mergeable)-merged], run)
	s.groupBytes += size
	if s.isLarge(run) {
		s.mergeable = nil
	}
	s.pending = batchRun{}
}

// sealGroup compresses and encrypts a group.
func (s *Shipper) sealGroup(id blobID, p batchRun) []byte {
	h := newHeader(id, p.stamp)
	return newSealer(s.o.StoreKey, &h).appendBlock(nil, bytes.Join(p.batches, nil), true)
}

func newHeader(id blobID, stamp clock.Stamp) header {
	h := header{blobID: id, stamp: stamp}
	rand.Read(h.salt[:])
	return h
}

// putGroup writes a group to a drive. It accepts an intact blob from an earlier attempt.
func putGroup(ctx context.Context, d drive.Drive, id blobID, stamp clock.Stamp, blob, key []byte) error {
	err := putBlob(ctx, d, id, blob, false)
	if !errors.Is(err, fsapi.Exist) {
		return err
	}
	state, err := examineBlob(ctx, d, id, stamp, key)
	if err != nil || state == blobIntact {
		return err
	}
	return putBlob(ctx, d, id, blob, state == blobUnusable)
}

// blobState is what a drive has under the name of a blob.
type blobState int

const (
	blobMissing blobState = iota
	blobIntact
	blobUnusable // it is damaged, or a clone of the store wrote it
)

// examineBlob reads a blob, whose last batch should have this stamp. It fails if the blob cannot be read now.
func examineBlob(ctx context.Context, d drive.Drive, id blobID, stamp clock.Stamp, key []byte) (blobState, error) {
	r, err := openBlob(ctx, d, id, key)
	if err == nil && r.stamp != stamp {
		return blobUnusable, nil
	}
	if err == nil {
		err = r.forEachBatch(ctx, func(kv.Batch) error { return nil })
	}
	switch {
	case errors.Is(err, fsapi.NotExist):
		return blobMissing, nil
	case errors.Is(err, fsapi.Corrupt):
		return blobUnusable, nil
	}
	return blobIntact, err
}

// createBlob starts a blob. With rewrite, its commit atomically replaces an unusable one.
func createBlob(ctx context.Context, d drive.Drive, id blobID, size int64, rewrite bool) (drive.Writer, error) {
	if rewrite {
		return drive.Rewrite(ctx, d, id.name(), size)
	}
	return d.Create(ctx, id.name(), size)
}

func putBlob(ctx context.Context, d drive.Drive, id blobID, blob []byte, rewrite bool) error {
	w, err := createBlob(ctx, d, id, int64(len(blob)), rewrite)
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(blob); err != nil {
		return err
	}
	return w.Commit(ctx)
}
