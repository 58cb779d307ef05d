package checkpoint

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A group is one blob of consecutive metadata batches. The groups continue the newest checkpoint without a gap;
// together they are the log. History is the superseded blobs that are kept for point-in-time restores.

// lastShipped returns the newest batch that is in a group. REQUIRES logMu.
func (s *Shipper) lastShipped() kv.Seq {
	if len(s.pending.data) > 0 {
		return s.pending.first - 1
	}
	return s.lastBuffered
}

// maintainDrives catches up lagging drives, updates the keyring copies and expires history. It writes no group, because
// each new group would leave a drive that is catching up behind again. REQUIRES logMu.
func (s *Shipper) maintainDrives(ctx context.Context) {
	s.refreshDrives()
	s.catchUp(ctx)
	s.syncKeyrings(ctx)
	s.expireHistory(ctx)
}

// shipPending writes the pending batches as one group to every drive that is in sync. If no drive stores it, it fails and the
// batches stay pending. The keyring is written first, because the group may refer to a volume with new keys. REQUIRES logMu.
func (s *Shipper) shipPending(ctx context.Context) error {
	s.maintainDrives(ctx)
	if len(s.pending.data) == 0 {
		return nil
	}
	// Never ship a batch that an engine crash could still lose.
	if err := s.o.Engine.Sync(ctx); err != nil {
		return err
	}
	run, merged := s.mergePending()
	id := blobID{kindGroup, s.epoch, run.first, run.last}
	blob := s.sealGroup(id, run)
	succeeded := s.runOnDrives(ctx, s.inSyncDrives(), func(ctx context.Context, p *driveState) error { return s.putGroup(ctx, p.d, id, run.stamp, blob) })
	if len(succeeded) == 0 {
		return s.noGroupError()
	}
	s.commitGroup(ctx, succeeded, id, run, merged, int64(len(blob)))
	return nil
}

// noGroupError returns the error for a group that no drive stored.
func (s *Shipper) noGroupError() error {
	var errs []error
	for _, p := range s.sortedDrives() {
		errs = append(errs, p.err)
	}
	if err := errors.Join(errs...); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "no drive takes the metadata")
	}
	return fsapi.Errorf(fsapi.NoSpace, "no drive is there to take the metadata")
}

// syncKeyrings replaces outdated copies of the keyring. REQUIRES logMu.
func (s *Shipper) syncKeyrings(ctx context.Context) {
	if s.o.Keyring == nil {
		return
	}
	now := s.o.Keyring()
	old := slices.DeleteFunc(s.inSyncDrives(), func(p *driveState) bool { return p.keyring == string(now) })
	for _, p := range old {
		p.keyring = ""
	}
	for _, p := range s.runOnDrives(ctx, old, func(ctx context.Context, p *driveState) error { return p.d.Replace(ctx, nameKeyring, now) }) {
		p.keyring = string(now)
	}
}

// expiryEvery is the interval at which history expires, in addition to each checkpoint.
const expiryEvery = time.Hour

// expireHistory deletes the history that exceeds its age or size limit. REQUIRES logMu.
func (s *Shipper) expireHistory(ctx context.Context) {
	now := time.Now()
	if s.base == nil || now.Before(s.nextExpiry) && !slices.ContainsFunc(s.inSyncDrives(), func(p *driveState) bool { return p.overHistoryLimit(s.retentionFor(p)) }) {
		return
	}
	s.nextExpiry = now.Add(expiryEvery)
	names := map[*driveState][]string{}
	var list []*driveState
	for _, p := range s.inSyncDrives() {
		keep := s.retentionFor(p)
		for _, id := range keep.expiredBlobs(p.history) {
			names[p] = append(names[p], id.name())
			delete(p.history, id)
		}
		if len(names[p]) > 0 {
			list = append(list, p)
		}
	}
	s.runOnDrives(ctx, list, func(ctx context.Context, p *driveState) error { return drive.DeleteMany(ctx, p.d, names[p]) })
}

// mergePending joins the pending batches with the newest groups that are no larger. However slowly batches arrive, both
// the number of groups and the write amplification stay logarithmic. REQUIRES logMu.
func (s *Shipper) mergePending() (run batchRun, merged int) {
	total := len(s.pending.data)
	for merged < len(s.mergeable) && len(s.mergeable[len(s.mergeable)-1-merged].data) <= total {
		merged++
		total += len(s.mergeable[len(s.mergeable)-merged].data)
	}
	if merged == 0 {
		return s.pending, 0
	}
	parts := append(s.mergeable[len(s.mergeable)-merged:len(s.mergeable):len(s.mergeable)], s.pending)
	run = batchRun{first: parts[0].first, last: s.pending.last, stamp: s.pending.stamp, data: make([]byte, 0, total)}
	for _, p := range parts {
		run.data = append(run.data, p.data...)
	}
	return run, merged
}

// commitGroup adds a written group to the log and deletes the groups merged into it. REQUIRES logMu.
func (s *Shipper) commitGroup(ctx context.Context, succeeded []*driveState, id blobID, run batchRun, merged int, size int64) {
	n := len(s.groups) - merged
	var names []string
	for _, g := range s.groups[n:] {
		names = append(names, g.name())
		s.groupBytes -= g.size
	}
	s.groups = append(s.groups[:n], storedGroup{id, size, run.stamp})
	s.mergeable = append(s.mergeable[:len(s.mergeable)-merged], run)
	s.groupBytes += size
	if int64(len(run.data)) >= s.o.GroupBytes {
		s.mergeable = nil
		if cap(s.pending.data) <= 4*int(s.o.GroupBytes) {
			s.spare = s.pending.data[:0]
		}
	}
	s.pending = batchRun{}
	for _, p := range s.runOnDrives(ctx, succeeded, func(ctx context.Context, p *driveState) error { return drive.DeleteMany(ctx, p.d, names) }) {
		p.seq = s.lastBuffered
		p.markInSync()
	}
}

// sealGroup compresses and encrypts a group.
func (s *Shipper) sealGroup(id blobID, p batchRun) []byte {
	h := newHeader(id, p.stamp)
	w := newSealer(s.o.StoreKey, &h)
	w.compressed = s.compressed
	blob := w.appendBlock(make([]byte, 0, headerLen+blockHeader+len(p.data)+len(p.data)/16+1024), p.data, true)
	if s.compressed = w.compressed; cap(s.compressed) > 8*int(s.o.GroupBytes) {
		s.compressed = nil
	}
	return blob
}

func newHeader(id blobID, stamp clock.Stamp) header {
	h := header{blobID: id, stamp: stamp}
	rand.Read(h.salt[:])
	return h
}

// putGroup writes a group to a drive. It accepts an existing blob from an earlier attempt if that verifies and has the
// same stamp. The name determines the content, unless a clone of the store wrote it.
func (s *Shipper) putGroup(ctx context.Context, d drive.Drive, id blobID, stamp clock.Stamp, blob []byte) error {
	err := createBlob(ctx, d, id, blob)
	if !errors.Is(err, fsapi.Exist) {
		return err
	}
	if r, err := openBlob(ctx, d, id, s.o.StoreKey); err == nil && r.stamp == stamp && r.forEachBatch(ctx, func(kv.Batch) error { return nil }) == nil {
		return nil
	}
	if err := drive.DeleteMany(ctx, d, []string{id.name()}); err != nil {
		return err
	}
	return createBlob(ctx, d, id, blob)
}

func createBlob(ctx context.Context, d drive.Drive, id blobID, blob []byte) error {
	w, err := d.Create(ctx, id.name(), int64(len(blob)))
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(blob); err != nil {
		return err
	}
	return w.Commit(ctx)
}
