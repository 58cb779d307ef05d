package checkpoint

import (
	"cmp"
	"context"
	"errors"
	"maps"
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

// spaceEvery is the interval of checks of the history and of free space while nothing is committed.
const spaceEvery = time.Minute

// spaceBudget limits the metadata copies by the capacity of their drives. Guarded by Shipper.logMu.
type spaceBudget struct {
	o            *Options
	drives       driveStates
	journalBytes int64 // Options.JournalBytes when the newest checkpoint was made; 0: not known

	downloads downloadBudget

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

// maxHistoryBytes returns the configured limit of the history; 0 means none.
func (b *spaceBudget) maxHistoryBytes(baseBytes int64) int64 {
	if b.o.MaxHistoryBytes == 0 {
		return 0
	}
	return max(b.o.MaxHistoryBytes, b.o.MinHistoryCheckpoints*baseBytes)
}

// historyLimit returns the bytes of history that a drive may keep; 0 means no limit.
func (b *spaceBudget) historyLimit(p *driveState, baseBytes int64) int64 {
	if p.unusedByPolicy {
		return 1
	}
	limit := b.maxHistoryBytes(baseBytes)
	c, known := b.capacity(p)
	if !known {
		return limit
	}
	fits := max(min(c.Total/historyOfTotal, c.Avail/historyOfAvail), 1)
	return min(cmp.Or(limit, fits), fits)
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
	return b.anyFull() && !time.Now().Before(b.fullRetry) && b.downloads.budget.Check(fullDrives, time.Now()) == nil
}

// fullDrives is the payer of the checkpoints that are due for space, since each bucket reads them back.
const fullDrives fsapi.DriveID = 0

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

// noteCheckpoint updates the backoff after a checkpoint of size bytes was installed. forSpace is dueForSpace before that.
func (b *spaceBudget) noteCheckpoint(size int64, forSpace bool) {
	if forSpace && b.drives.contains(func(p *driveState) bool { return isBucket(p.d) }) {
		b.downloads.budget.Charge(fullDrives, size, b.downloads.perDay(size), time.Now())
	}
	if !b.anyFull() {
		b.fullBackoff, b.fullRetry = 0, time.Time{}
		return
	}
	b.fullBackoff = min(max(2*b.fullBackoff, 10*time.Second), maxFullBackoff)
	b.fullRetry = time.Now().Add(b.fullBackoff)
}

// dropHistory deletes everything before a full drive's newest checkpoint that verifies.
func (j *catchUpPass) dropHistory(ctx context.Context) error {
	for _, c := range slices.Backward(slices.SortedFunc(maps.Keys(j.p.blobs), compareByEnd)) {
		if c.kind != kindCheckpoint || c.epoch > j.s.epoch {
			continue
		}
		if len(j.supersededBlobs(c)) == 0 {
			return nil
		}
		switch err := j.verify(ctx, j.p.holder(c), c); {
		case err == nil:
			return j.deleteBlobs(ctx, j.supersededBlobs(c))
		case !errors.Is(err, fsapi.Corrupt):
			return err
		}
	}
	return nil
}

// dropOutdatedLog deletes a full drive's outdated log if that makes the current one fit and its base verifies on another
// drive, and reports whether it did.
func (j *catchUpPass) dropOutdatedLog(ctx context.Context, base blobID) bool {
	var c drive.Capacity
	err := j.unlocked(func() (err error) {
		c, err = j.p.d.Capacity(ctx)
		return err
	})
	old := j.supersededBlobs(base)
	for _, o := range old {
		c.Avail += j.p.blobs[o].size
	}
	if err != nil || len(old) == 0 || c.Avail <= j.s.baseBytes+j.s.groupBytes ||
		!slices.ContainsFunc(j.sources(base), func(d drive.Drive) bool { return j.verify(ctx, d, base) == nil }) {
		return false
	}
	j.p.epoch = 0
	j.s.publish()
	return j.deleteBlobs(ctx, old) == nil
}

func (j *catchUpPass) verify(ctx context.Context, d drive.Drive, o blobID) error {
	d = j.metered(d)[0]
	return j.unlocked(func() error { return verifyBlob(ctx, d, o, j.s.o.StoreKey) })
}

// supersededBlobs returns the drive's blobs outside the log that checkpoint c supersedes, unless they are pinned or kept.
func (j *catchUpPass) supersededBlobs(c blobID) (list []blobID) {
	if kept := j.s.keptCheckpoint(j.p); kept != nil && supersededBy(*kept, c) {
		c = *kept
	}
	for o := range j.p.blobs {
		if supersededBy(o, c) && !j.s.inLog(o) {
			list = append(list, o)
		}
	}
	return j.withoutPinned(list)
}
