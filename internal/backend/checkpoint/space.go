package checkpoint

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file keeps the metadata backup from filling a drive. It limits the groups (blobs of the batches after the newest
// checkpoint) and the history (superseded checkpoints and groups).

// Fractions of a drive that the metadata may use, as divisors.
const (
	historyOfTotal = 16 // history, of the drive's size
	historyOfAvail = 2  // and of its free space, so that it shrinks as the drive fills
	groupsOfTotal  = 32 // the groups after the newest checkpoint
	groupsOfAvail  = 4
	minGroupLimit  = 1 << 20 // bytes of groups that are always allowed
)

// spaceEvery is the interval of free space checks while nothing is committed.
const spaceEvery = time.Minute

// spaceBudget limits the metadata copies by the capacity of their drives. Guarded by Shipper.logMu.
type spaceBudget struct {
	o            *Options
	drives       driveStates
	journalBytes int64 // Options.JournalBytes when the newest checkpoint was made; 0: not known

	fullBackoff time.Duration
	fullRetry   time.Time // earliest next checkpoint on behalf of a full drive
}

// capacity returns a drive's last known capacity, without I/O.
func (b *spaceBudget) capacity(p *driveState) (drive.Capacity, bool) {
	if b.o.Capacity == nil {
		return drive.Capacity{}, false
	}
	if c, ok := b.o.Capacity(p.d.Info().ID); ok {
		return c, c.Total > 0
	}
	return p.measured, p.measured.Total > 0
}

// historyLimit returns the bytes of history that a drive may keep; 0 means no limit.
func (b *spaceBudget) historyLimit(p *driveState) int64 {
	if p.unusedByPolicy {
		return 1
	}
	c, _ := b.capacity(p)
	return capHistory(b.o.MaxHistoryBytes, c)
}

// capHistory lowers a history limit (0: none) to fit a drive's capacity.
func capHistory(limit int64, c drive.Capacity) int64 {
	if c.Total <= 0 {
		return limit
	}
	fits := max(min(c.Total/historyOfTotal, c.Avail/historyOfAvail), 1)
	if limit == 0 {
		return fits
	}
	return min(limit, fits)
}

// historyBytes returns the size of the drive's history. REQUIRES logMu.
func (state *driveState) historyBytes() (sum int64) {
	for _, h := range state.history {
		sum += h.size
	}
	return sum
}

// overHistoryLimit reports whether the drive must and can delete history. REQUIRES logMu.
func (state *driveState) overHistoryLimit(keep retention) bool {
	return keep.base != nil && keep.maxBytes > 0 && state.historyBytes() > keep.maxBytes && len(keep.expiredBlobs(state.history)) > 0
}

// groupLimit returns the bytes of groups after which a checkpoint is due, unless the last one is larger. The smallest
// drive decides.
func (b *spaceBudget) groupLimit() int64 {
	limit := b.o.CheckpointBytes
	for _, p := range b.drives {
		if c, ok := b.capacity(p); ok {
			limit = min(limit, max(min(c.Total/groupsOfTotal, c.Avail/groupsOfAvail), minGroupLimit))
		}
	}
	return limit
}

// checkpointPaysOff reports whether a new checkpoint would free at least its own size in groups and in journal data
// that has since been packed.
func (b *spaceBudget) checkpointPaysOff(baseBytes, groupBytes int64) bool {
	limit, gone := b.groupLimit(), int64(0)
	if b.journalBytes > 0 && groupBytes+b.journalBytes >= limit {
		gone = max(b.journalBytes-b.o.JournalBytes(), 0)
	}
	return groupBytes+gone >= max(limit, baseBytes-gone)
}

// dueForSpace reports whether a checkpoint is due because a drive is full. A checkpoint replaces the groups and omits
// deleted keys.
func (b *spaceBudget) dueForSpace() bool {
	return b.anyFull() && !time.Now().Before(b.fullRetry)
}

func (b *spaceBudget) anyFull() bool {
	for _, p := range b.drives {
		if p.full {
			return true
		}
	}
	return false
}

// maxFullBackoff bounds the interval between checkpoints for a drive that stays full. It is long because each
// checkpoint adds to the history on the other drives.
const maxFullBackoff = time.Hour

// noteCheckpoint updates the backoff after a checkpoint was installed.
func (b *spaceBudget) noteCheckpoint() {
	if !b.anyFull() {
		b.fullBackoff, b.fullRetry = 0, time.Time{}
		return
	}
	b.fullBackoff = min(max(2*b.fullBackoff, 10*time.Second), maxFullBackoff)
	b.fullRetry = time.Now().Add(b.fullBackoff)
}

// dropHistory deletes everything before a full drive's newest checkpoint that verifies, and removes it from have.
func (j *catchUpJob) dropHistory(ctx context.Context, have map[blobID]int64) error {
	var checkpoints []blobID
	for o := range have {
		if o.kind == kindCheckpoint && o.epoch <= j.epoch {
			checkpoints = append(checkpoints, o)
		}
	}
	slices.SortFunc(checkpoints, compareByEnd)
	for _, c := range slices.Backward(checkpoints) {
		old := j.blobsOutsideLog(have, func(o blobID) bool { return supersededBy(o, c) })
		if len(old) == 0 {
			return nil
		}
		switch err := verifyBlob(ctx, j.d, c, j.key); {
		case err == nil:
			return deleteBlobs(ctx, j.d, have, old)
		case !errors.Is(err, fsapi.Corrupt):
			return err
		}
	}
	return nil
}

// dropOutdatedLog deletes a full drive's outdated log if that makes the current one fit, and reports whether it did.
// The caller has just verified the current checkpoint on another drive.
func (j *catchUpJob) dropOutdatedLog(ctx context.Context, have map[blobID]int64) bool {
	old := j.blobsOutsideLog(have, func(o blobID) bool { return supersededBy(o, *j.retention.base) })
	c, err := j.d.Capacity(ctx)
	for _, o := range old {
		c.Avail += have[o]
	}
	return err == nil && len(old) > 0 && c.Avail > j.wantBytes && deleteBlobs(ctx, j.d, have, old) == nil
}

func (j *catchUpJob) blobsOutsideLog(have map[blobID]int64, match func(blobID) bool) (list []blobID) {
	for o := range have {
		if match(o) && !slices.Contains(j.want, o) {
			list = append(list, o)
		}
	}
	return list
}

// deleteBlobs deletes blobs from a drive and from have.
func deleteBlobs[V any](ctx context.Context, d drive.Drive, have map[blobID]V, list []blobID) error {
	names := make([]string, len(list))
	for i, o := range list {
		names[i] = o.name()
		delete(have, o)
	}
	return drive.DeleteMany(ctx, d, names)
}
