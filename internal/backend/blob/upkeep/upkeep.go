// Package upkeep is the background maintenance of stored data. It writes pending copies, evicts and promotes between
// tiers, packs the journal into segments, defragments files, compacts and deletes segments (deletion fails closed, D4), sweeps orphans,
// scrubs, repairs, and re-encrypts after a key rotation.
//
// It owns when and how fast these run, and the proof required before anything is deleted. It must not know names, paths
// or the key layout; it reaches metadata through Meta. Each component owns its state: see components.go.
//
// Long work runs as a persistent job (package job), which resumes after a restart and can be listed, paused and
// cancelled. Short periodic steps are not recorded. They follow changes (segmentIndex, pendingQueue) and scan nothing,
// so that an idle store costs the same at any size.
//
// Run starts twelve goroutines and waits for them: two pack the journal, and one each runs periodic GC, tiering, catching up, the
// pending queue, merges before uploads, rechecks, urgent orphan sweeps, complete points, the scheduler and the job runner. Each
// job has its own goroutine. Each lane of the queue, moves and rewrites each use up to Copiers more.
//
// Each component serializes its work with its mu; defragmentation uses the compactor's. The lock order is
//
//	reencryptor.mu, rechecker.mu, or collector.dueMu and then collector.sweepMu
//	one other component's mu, catchUp.running, or migrator.moveLocks of a segment
//	pointKeeper.stepMu, or copyManager.filling of a segment's copy, and then of its download
//	one segment lock (see segmentLocks), or copyManager.wantMu
//	segmentIndex.mu or pendingQueue.syncMu
//	leaves: limiters, pendingQueue, driveTracker, tierState, spindownBatcher, gatherSet, commitSet, job.Runner,
//	catchUp.mu, evictionLog, downloadLedger, measurements
package upkeep

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// Meta is the metadata that upkeep works on. *meta.Store implements it.
type Meta interface {
	damage.Meta
	Chunk(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (fsapi.Chunk, error)
	Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error)
	Segments(ctx context.Context, after fsapi.SegmentID, fn func(meta.SegmentUse) bool) error
	Volume(ctx context.Context, id fsapi.VolumeID) (meta.Volume, error)
	Volumes(ctx context.Context) ([]meta.Volume, error)
	AcksRemote(ctx context.Context, vol fsapi.VolumeID) (bool, error)
	VolumePolicy(ctx context.Context, id fsapi.VolumeID) (policy.Policy, error)
	JournalFrames(ctx context.Context, vol fsapi.VolumeID, max int, maxBytes int64) ([]meta.JournalChunk, error)
	SetJournalCopies(ctx context.Context, vol fsapi.VolumeID, want []fsapi.CopySpec) error
	ChangeFrameCopies(ctx context.Context, vol fsapi.VolumeID, loc fsapi.Location, fn func(have []fsapi.CopySpec) []fsapi.CopySpec) (bool, error)
	JournalBytes(ctx context.Context) (int64, error)
	ChangeSegment(ctx context.Context, id fsapi.SegmentID, fn func(seg *fsapi.Segment) error) (fsapi.Segment, error)
	Pending(ctx context.Context, after fsapi.SegmentID, fn func(meta.Pending) bool) error
	PendingOf(ctx context.Context, id fsapi.SegmentID) (meta.Pending, error)
	Trackers() *meta.Trackers
	RecordPendingFailure(ctx context.Context, id fsapi.SegmentID, next time.Time, why error) error
	Relocate(ctx context.Context, vol fsapi.VolumeID, segs []fsapi.Segment, moves []fsapi.ChunkMove) (int, error)
	SweepChunks(ctx context.Context, max int) (swept int, more bool, err error)
	Condemn(ctx context.Context, id fsapi.SegmentID) error
	PutHeats(ctx context.Context, list []fsapi.Heat) error
	Heats(ctx context.Context, fn func(fsapi.Heat) bool) error
	Uncondemn(ctx context.Context, id fsapi.SegmentID) error
	DropSegment(ctx context.Context, id fsapi.SegmentID, chunks []fsapi.ChunkID) error
	ReferencedSegments(ctx context.Context, segments map[fsapi.SegmentID]bool) (map[fsapi.SegmentID]string, error)
	EachJournalFrame(ctx context.Context, vol fsapi.VolumeID, fn func(frame []byte) bool) error
	InlineFrames(ctx context.Context, vol fsapi.VolumeID, after meta.InlinePosition, look int) (list []meta.InlineFrame, next meta.InlinePosition, more bool, err error)
	ReplaceInline(ctx context.Context, vol fsapi.VolumeID, list []meta.InlineFrame) (int, error)
	CheckAllTablesKnown(ctx context.Context) error
	Setting(ctx context.Context, name string) ([]byte, error)
	SettingJSON(ctx context.Context, name, what string, v any) (found bool, err error)
	PutSettingJSON(ctx context.Context, name string, v any) error
	PutSetting(ctx context.Context, name string, value []byte) error
	DeleteSetting(ctx context.Context, name string) error
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
	Drives(ctx context.Context) ([]meta.DriveRecord, error)
	UsesTier(ctx context.Context, tier string) (bool, error)
	UniformCopies(ctx context.Context, vol fsapi.VolumeID) (copies []fsapi.CopySpec, ok bool, err error)
	FilesInSegments(ctx context.Context, segments map[fsapi.SegmentID]bool, fn func(meta.AffectedFile) bool) error
	FilesBelow(ctx context.Context, vol fsapi.VolumeID, top fsapi.Ino, after []byte, fn func(meta.WalkedFile) error) error
	FileChunks(ctx context.Context, vol fsapi.VolumeID, ino fsapi.Ino, fn func(*meta.FileChunks) error) error
	DetachedChunks(ctx context.Context, vol fsapi.VolumeID, top fsapi.Ino, fn func(*meta.FileChunks) error) error
	ChunkReferrers(ctx context.Context, vol fsapi.VolumeID, ids []fsapi.ChunkID) (map[fsapi.ChunkID]*meta.Referrers, error)
	GuardCopies(ctx context.Context, vol fsapi.VolumeID) (*meta.CopyGuard, error)
	QueueRechecks(ctx context.Context, vol fsapi.VolumeID, inos ...fsapi.Ino) error
	RecheckOnce(ctx context.Context) error
	Rechecks(ctx context.Context, from meta.Recheck, limit int) ([]meta.Recheck, error)
	AwaitsRecheck(ctx context.Context, vol fsapi.VolumeID, ino fsapi.Ino) (bool, error)
	ClaimRechecks(ctx context.Context, vol fsapi.VolumeID, list []meta.Recheck, by meta.Claimant) ([]meta.Recheck, error)
	ClearRechecks(ctx context.Context, vol fsapi.VolumeID, list []meta.Recheck, by meta.Claimant) error
	Receiving(ctx context.Context, vol fsapi.VolumeID) (bool, error)
	ChunkRefs(ctx context.Context, vol fsapi.VolumeID, ids []fsapi.ChunkID) ([]meta.ChunkRefs, error)
	FragmentMarks(ctx context.Context, from meta.Region, limit int) ([]meta.FragmentMark, error)
	FinishFragmentMark(ctx context.Context, was meta.FragmentMark, keep bool, next time.Time) error
	SurveyFragments(ctx context.Context, vol fsapi.VolumeID, limit int) (more bool, err error)
	RestartFragmentSurvey(ctx context.Context, vol fsapi.VolumeID) error
	FileRange(ctx context.Context, r meta.Region, off, maxBytes int64, maxExtents int) (*meta.FileRange, error)
	AddLostFile(ctx context.Context, vol fsapi.VolumeID, f meta.LostFile) error
	HasTombstone(ctx context.Context, id fsapi.SegmentID) (bool, error)
	PutTombstone(ctx context.Context, id fsapi.SegmentID) error
	SegmentTombstones(ctx context.Context) ([]fsapi.SegmentID, error)
	DeleteSegmentTombstones(ctx context.Context, ids []fsapi.SegmentID) error
	QuarantineOf(ctx context.Context, id fsapi.SegmentID) (q meta.Quarantine, found bool, err error)
	Quarantined(ctx context.Context, fn func(fsapi.SegmentID, meta.Quarantine)) error
	PutQuarantine(ctx context.Context, id fsapi.SegmentID, q meta.Quarantine) error
	EndQuarantine(ctx context.Context, id fsapi.SegmentID) error
	Timeline(ctx context.Context) (meta.Timeline, error)
	RecordExamined(ctx context.Context, version uint64, ids []fsapi.DriveID) error
	EndUndoHold(ctx context.Context) error
	MarkPoint(ctx context.Context) (meta.Seq, error)
	CompletePoints(ctx context.Context, tier string) ([]meta.CompletePoint, error)
	PutCompletePoints(ctx context.Context, tier string, list []meta.CompletePoint) (meta.Seq, error)
	// Sync makes earlier commits durable. A blob is deleted only after the commit that released it was synced.
	Sync(ctx context.Context) error
}

var _ Meta = (*meta.Store)(nil)

// Drives is the set of all drives of the store.
type Drives interface {
	blob.Drives
	All() []drive.Drive
	// WithDiskGroup gives drives whose disks overlap the same Disk.
	WithDiskGroup(i drive.Info) drive.Info
	// Reconciled is false for a drive that may lack what is recorded on it.
	Reconciled(id fsapi.DriveID) bool
	// Capacity measures a drive, or returns a cached value if measuring would wake it.
	Capacity(ctx context.Context, id fsapi.DriveID) (drive.Capacity, error)
	// NearlyFull reports whether a copy lacks drives with space for a segment of size bytes.
	NearlyFull(ctx context.Context, c fsapi.CopySpec, size int64) bool
	// IsLocal is blob.DriveSet.IsLocal.
	IsLocal(want []fsapi.CopySpec) bool
	// Withheld reports whether a drive is barred while its removal is decided or its record changes.
	Withheld(id fsapi.DriveID) bool
}

var _ Drives = (*blob.DriveSet)(nil)

// Options configures New. Store, Meta and Drives are required; other zero fields take the defaults shown.
type Options struct {
	Store  *blob.Store
	Meta   Meta
	Drives Drives
	Keys   Keys   // nil disables re-encryption
	Graces Graces // nil: surplus copies are removed at once
	// Damage is where scrubs record what they cannot repair; nil: in memory only.
	Damage *damage.Register
	// FlushVolume writes back a volume's dirty data. May be nil.
	FlushVolume func(ctx context.Context, vol fsapi.VolumeID) error
	// RenameCount counts the renames across directories since a volume was opened. A relayout without a meta.Recheck uses it
	// to detect moved files. May be nil.
	RenameCount func(vol fsapi.VolumeID) uint64
	// ScrubMeta verifies and repairs the metadata and the small objects that open the store, as the first step of a scrub of
	// all drives; nil: nothing does. It returns its findings, which have no segment. A deep one reads the copies that mayRead admits.
	ScrubMeta func(ctx context.Context, deep bool, mayRead func(d drive.Info, bytes int64) bool) ([]BadPart, error)
	// ScrubBudget bounds what scheduled deep scrubs and catching up download; zero: nothing.
	ScrubBudget ScrubBudget

	// MustKeep reports whether a dead segment must not be deleted yet. It must be fast. Nil: none is retained.
	MustKeep func(s *fsapi.Segment) bool
	// Preserved reports whether a drive has another history, and is left as it is. It must be fast. Nil: none is.
	Preserved func(id fsapi.DriveID) bool
	// HadOtherOwner reports whether a drive was taken over from another store. Nil: none was.
	HadOtherOwner func(context.Context, drive.Drive) (bool, error)
	// AddLostFile replaces that of Meta where volumes are open.
	AddLostFile func(context.Context, fsapi.VolumeID, meta.LostFile) error
	// AfterCrash has Run begin with an orphan sweep.
	AfterCrash bool

	// MetadataCopies keeps dead segments on the drives whose copies of the metadata need them. Nil: drives have no copies.
	MetadataCopies MetadataCopies

	// Leaving reports whether a drive is being drained or removed. Drives.State says Offline for such a drive if it is not open.
	// Nil: Drives.State decides.
	Leaving func(id fsapi.DriveID) bool

	// ReplacementOf returns the drive that replaces a drive, or 0. OnReplaced is called when the replacement is
	// complete and no record lists the old drive. Both may be nil.
	ReplacementOf func(id fsapi.DriveID) fsapi.DriveID
	OnReplaced    func(ctx context.Context, id fsapi.DriveID) error

	DeleteDelay     time.Duration // between condemning a segment and deleting it; 10 minutes
	JournalMaxBytes int64         // bytes in the journal from which it is packed, 4 times that while it grows; 32 MiB
	JournalAge      time.Duration // after which a smaller journal is packed too; 5 minutes
	LiveRatio       float64       // live fraction below which a segment is compacted; 0.5; negative: only on nearly full drives
	Copiers         int           // segments copied to a tier concurrently, more in a cluster (width.go); 4

	// Copies to tiers whose drives all spin down are deferred until they total SpindownBatchBytes or the oldest has
	// waited SpindownMaxDelay.
	SpindownBatchBytes int64         // 1 GiB
	SpindownMaxDelay   time.Duration // 1 hour

	// UploadAge is how long a small new segment may wait for others to share its upload to a bucket; 0: not at all.
	UploadAge time.Duration

	BatchBytes int64 // plaintext buffered per rewrite, which bounds memory; 64 MiB

	Tick           time.Duration // between checks of the journal in Run; 2 seconds
	GCEvery        time.Duration // between sweeps, compactions and deletions in Run; 1 minute
	OrphanEvery    time.Duration // between orphan sweeps; 24 hours; negative: never
	SpreadEvery    time.Duration // between spread jobs; 24 hours; negative: never
	ScrubEvery     time.Duration // between shallow scrubs; 24 hours; negative: never
	DeepScrubEvery time.Duration // between deep scrubs; 30 days; negative: never
	RepairAfter    time.Duration // offline time after which a drive's data is rebuilt; 1 hour; negative: never
	BytesPerSecond int64         // limit on the reads of all jobs; 64 MiB; negative: no limit
	MaxJobs        int           // concurrent jobs, not counting repairs, evacuations, verifications and shallow scrubs; 2

	// RebalanceAfter is how long after a drive was added it begins to get its share of old data; 0: never.
	RebalanceAfter time.Duration

	Tiering Tiering
	Defrag  Defrag

	// Rand jitters retries: a number below n. Nil is the runtime's source. It may
	// be called concurrently.
	Rand func(n int64) int64

	Ages  age.Source   // decides what is old enough to delete; nil trusts Clock
	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

func (o *Options) defaults() {
	o.DeleteDelay = cmp.Or(o.DeleteDelay, 10*time.Minute)
	o.JournalAge = cmp.Or(o.JournalAge, 5*time.Minute)
	o.Tick = cmp.Or(o.Tick, 2*time.Second)
	o.SpindownMaxDelay = cmp.Or(o.SpindownMaxDelay, time.Hour)
	o.GCEvery = cmp.Or(o.GCEvery, time.Minute)
	o.OrphanEvery = cmp.Or(o.OrphanEvery, 24*time.Hour)
	o.SpreadEvery = cmp.Or(o.SpreadEvery, 24*time.Hour)
	o.ScrubEvery = cmp.Or(o.ScrubEvery, 24*time.Hour)
	o.DeepScrubEvery = cmp.Or(o.DeepScrubEvery, 30*24*time.Hour)
	o.RepairAfter = cmp.Or(o.RepairAfter, time.Hour)
	o.JournalMaxBytes = cmp.Or(o.JournalMaxBytes, 32<<20)
	o.SpindownBatchBytes = cmp.Or(o.SpindownBatchBytes, 1<<30)
	o.BatchBytes = cmp.Or(o.BatchBytes, 64<<20)
	o.BytesPerSecond = cmp.Or(o.BytesPerSecond, 64<<20)
	o.Copiers = cmp.Or(o.Copiers, 4)
	o.MaxJobs = cmp.Or(o.MaxJobs, 2)
	o.Tiering.defaults()
	o.Defrag.defaults()
	o.LiveRatio = cmp.Or(o.LiveRatio, 0.5)
	if o.Rand == nil {
		o.Rand = rand.Int64N
	}
	if o.MustKeep == nil {
		o.MustKeep = func(*fsapi.Segment) bool { return false }
	}
	if o.Preserved == nil {
		o.Preserved = func(fsapi.DriveID) bool { return false }
	}
	if o.FlushVolume == nil {
		o.FlushVolume = func(context.Context, fsapi.VolumeID) error { return nil }
	}
	if o.ReplacementOf == nil {
		o.ReplacementOf = func(fsapi.DriveID) fsapi.DriveID { return 0 }
	}
	if o.OnReplaced == nil {
		o.OnReplaced = func(context.Context, fsapi.DriveID) error { return nil }
	}
	if o.RenameCount == nil {
		o.RenameCount = func(fsapi.VolumeID) uint64 { return 0 }
	}
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Ages = o.Ages.Or(o.Clock)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Damage == nil {
		o.Damage = damage.New(damage.Options{Meta: o.Meta, MemoryOnly: true, Clock: o.Clock, Log: o.Log})
	}
}

// Upkeep combines the components. Safe for concurrent use.
type Upkeep struct {
	*sharedState
	*copyManager
	*journalPacker
	*compactor
	*pendingCopier
	*tierManager
	*scrubber
	*collector
	*reencryptor
	*migrator
	*scheduler
	rechecker *rechecker
	Grace     *GraceKeeper
	Uploads   *Gatherer
	Space     SpaceFreer
	Points    *PointAdvancer
}

// New returns an Upkeep. Background work starts with Run.
func New(o Options) (*Upkeep, error) {
	if o.Store == nil || o.Meta == nil || o.Drives == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "upkeep: Store, Meta and Drives must be given")
	}
	o.defaults()
	u := newComponents(o)
	o.Store.SetRepairLock(u.locks.lockForWrite)
	var err error
	u.Runner, err = job.New(job.Options{Store: jobRecords{o.Meta}, Kinds: u.jobKinds(), MaxRunning: o.MaxJobs, Clock: o.Clock, Log: o.Log})
	u.rechecker.runner, u.Grace.runner, u.healer.runner, u.idle.runner = u.Runner, u.Runner, u.Runner, u.Runner
	return u, err
}

// stepMutex is a mutex whose wait can be cancelled.
type stepMutex chan struct{}

func newStepMutex() stepMutex { return make(stepMutex, 1) }

func (m stepMutex) lock(ctx context.Context) (unlock func(), err error) {
	select {
	case m <- struct{}{}:
		return func() { <-m }, nil
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for another upkeep step")
	}
}

// Run runs the periodic steps and the jobs until ctx ends. A failed step is logged and retried when it is next due.
func (u *Upkeep) Run(ctx context.Context) {
	ctx = drive.Background(ctx)
	u.rechecks.starting.Store(true)
	var wg sync.WaitGroup
	for _, steps := range u.periodicSteps() {
		wg.Go(func() { u.runSteps(ctx, steps) })
	}
	wg.Go(func() { u.trimWhileGrowing(ctx) })
	if u.o.UploadAge > 0 {
		u.gathering.setRunning(true)
		wg.Go(func() { u.Uploads.runGathering(ctx) })
	}
	wg.Go(func() { u.runQueue(ctx) })
	wg.Go(func() { u.rechecker.runRechecks(ctx) })
	wg.Go(func() { u.runDueSweeps(ctx) })
	wg.Go(func() { u.Points.run(ctx) })
	wg.Go(func() { u.runTiering(ctx) })
	wg.Go(func() { u.catchUp.run(ctx) })
	wg.Go(func() { u.runScheduler(ctx) })
	wg.Go(func() { u.Runner.Run(ctx) })
	wg.Wait()
}

// periodicStep is short work that Run repeats at an interval.
type periodicStep struct {
	name    string
	every   time.Duration
	last    time.Time
	do      func(context.Context) error
	lastErr string // "" after a success
}

// periodicSteps returns the steps, grouped by goroutine.
func (u *Upkeep) periodicSteps() [][]periodicStep {
	return [][]periodicStep{{
		{name: "pack a large journal", every: u.o.Tick, do: u.packIfLarge},
		{name: "pack an old journal", every: u.o.JournalAge, do: u.packWithBackoff},
		{name: "release overdue uploads", every: u.o.UploadAge, do: u.Uploads.releaseOverdue},
	}, {
		{name: "gc", every: u.o.GCEvery, do: u.periodicGC},
		{name: "defragmentation", every: u.o.GCEvery, do: u.startDueDefrag},
		{name: "re-encryption", every: u.o.GCEvery, do: u.startDueReencryption},
	}}
}

func (u *Upkeep) runSteps(ctx context.Context, steps []periodicStep) {
	for i := range steps {
		steps[i].last = u.o.Clock.Now()
	}
	for clock.Sleep(ctx, clock.Aligned(u.o.Clock), u.o.Tick) == nil {
		for i := range steps {
			u.runIfDue(ctx, &steps[i])
		}
	}
}

func (u *Upkeep) runIfDue(ctx context.Context, s *periodicStep) {
	now := u.o.Clock.Now()
	if s.every > u.o.Tick && isRecent(now, s.last, s.every) || ctx.Err() != nil { // aligned ticks may be less than Tick apart
		return
	}
	s.last = now
	err := s.do(ctx)
	if ctx.Err() == nil {
		s.lastErr = u.logIfChanged(s.lastErr, err, "an upkeep step failed; it will be retried on schedule", "step", s.name)
	}
}

// isRecent reports whether t is less than d before now. A future t is not recent, so that setting the clock back cannot
// suspend work.
func isRecent(now, t time.Time, d time.Duration) bool { return !t.After(now) && now.Sub(t) < d }

// logIfChanged logs an error that differs from lastErr, or the recovery from lastErr. It returns the next lastErr.
func (ss *sharedState) logIfChanged(lastErr string, err error, msg string, args ...any) string {
	text := ""
	if err != nil {
		text = err.Error()
	}
	switch {
	case text == lastErr:
	case err != nil:
		ss.o.Log.Error(msg, append(args, "err", err)...)
	default:
		ss.o.Log.Info("a failing upkeep task works again", append(args, "failed", lastErr)...)
	}
	return text
}
