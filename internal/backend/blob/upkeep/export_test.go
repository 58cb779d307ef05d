package upkeep

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Scan is one look at the queue, with everything it started.
func (u *Upkeep) Scan(ctx context.Context) error {
	var wg sync.WaitGroup
	err := u.scanQueue(ctx, 1000, &wg)
	wg.Wait()
	return err
}

// CatchUp is one pass of catching up.
func (u *Upkeep) CatchUp(ctx context.Context) error { return u.catchUp.pass(ctx, 0) }

// HoldQueue keeps the queue from reading changes, as a long read of the table does.
func (u *Upkeep) HoldQueue(ctx context.Context) (release func(), err error) {
	return u.queue.syncMu.lock(ctx)
}

// SetMaxFresh lowers the number of pending new segments at which writers block.
func (u *Upkeep) SetMaxFresh(n int) { u.queue.maxFresh = n }

// StartDue starts at most n pending copies, as when a worker has become free, and waits for them.
func (u *Upkeep) StartDue(ctx context.Context, n int) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	return u.startDue(ctx, n, &wg)
}

// GCDue is the periodic step of garbage collection.
func (u *Upkeep) GCDue(ctx context.Context) error { return u.periodicGC(ctx) }

// Rekey is the step that starts jobs and drops keys.
func (u *Upkeep) Rekey(ctx context.Context) error { return u.startDueReencryption(ctx) }

// ReencryptStep sets Options.BatchBytes and runs one step of a re-encryption job.
func (u *Upkeep) ReencryptStep(ctx context.Context, vol fsapi.VolumeID, batchBytes int64) error {
	u.o.BatchBytes = batchBytes
	_, _, err := u.reencryptStep(ctx, job.Unrecorded(JobReencrypt), vol, false)
	return err
}

// Attend is one look of the scheduler, from the stored timetable.
func (u *Upkeep) Attend(ctx context.Context) error {
	if err := u.loadSchedule(ctx); err != nil {
		return err
	}
	return u.scheduleOnce(ctx)
}

// DefragDue is the step that starts defragmentation.
func (u *Upkeep) DefragDue(ctx context.Context) error { return u.startDueDefrag(ctx) }

// StartGathering lets segments be held, as Run does.
func (u *Upkeep) StartGathering() { u.gathering.setRunning(true) }

// MergeDue is one look at the held segments.
func (u *Upkeep) MergeDue(ctx context.Context) error { return u.Uploads.mergeDue(ctx, false) }

// QueueWoken receives when somebody asks for a scan of the queue.
func (u *Upkeep) QueueWoken() <-chan struct{} { return u.queue.kick }

// SetMetadataCopies sets Options.MetadataCopies.
func (u *Upkeep) SetMetadataCopies(c MetadataCopies) { u.o.MetadataCopies = c }

// SetMustKeep sets Options.MustKeep.
func (u *Upkeep) SetMustKeep(fn func(*fsapi.Segment) bool) { u.o.MustKeep = fn }

// SweepIfDue is one look for drives that need an orphan sweep at once.
func (u *Upkeep) SweepIfDue(ctx context.Context) (done bool, err error) { return u.sweepIfDue(ctx) }

// SetTakenOver makes Options.HadOtherOwner true of all drives.
func (u *Upkeep) SetTakenOver() {
	u.o.HadOtherOwner = func(context.Context, drive.Drive) (bool, error) { return true, nil }
}

// AwaitScheduler waits for a pass of the scheduler that begins after the call.
func (u *Upkeep) AwaitScheduler(ctx context.Context) error { return NewBarrier(u).awaitScheduler(ctx) }

// CollectorIsLocked reports whether anybody holds the collector's mutex.
func (u *Upkeep) CollectorIsLocked() bool { return len(u.collector.mu) > 0 }
