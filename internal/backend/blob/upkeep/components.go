package upkeep

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/ratelimit"
)

// Upkeep is made of components. Each owns its state and points only at those declared above it
// here, so that calls go one way.

// sharedState is embedded in every component.
type sharedState struct {
	o         Options
	limiter   *ratelimit.Limiter // shared by all jobs
	counters  counters
	skipped   skippedSet // items that could not be proven dead or could not be read
	started   time.Time
	index     *segmentIndex
	downloads downloadLedger
	// driveEvents counts the changes of drives' states, and the orphan sweeps that have left something on a drive.
	driveEvents atomic.Uint64
}

// copyManager adds, moves and removes the replicas and shards of recorded segments.
type copyManager struct {
	*sharedState
	locks     *segmentLocks
	spindown  spindownBatcher
	gathering *gatherSet
	rewrites  rewriteBudget
	commits   commitSet
	evictions evictionLog
	measured  measurements
	filling   keymutex.Mutex // see fillAlone
	wantMu    stepMutex      // held to change a segment's Want, or to copy it to a successor
}

// journalPacker moves frames from the journal into segments.
type journalPacker struct {
	*sharedState
	copies   *copyManager
	mu       stepMutex   // held by Pack
	lastSize int64       // journal bytes at the last check; owned by packIfLarge
	lastPack time.Time   // owned by packWithBackoff
	stalled  atomic.Bool // frames cannot leave the journal, or are waiting for their remote copies
	full     atomic.Bool // the stalled journal is so large that writers must wait
}

// compactor empties segments that have little live data.
type compactor struct {
	*sharedState
	copies     *copyManager
	mu         stepMutex    // held for each step of compaction, defragmentation and re-encryption
	lastFutile atomic.Int64 // when a compaction last achieved nothing, in Unix nanoseconds

	scratch scratchUse // guarded by mu
}

// defragmenter rewrites fragmented ranges of files.
type defragmenter struct {
	*sharedState
	copies    *copyManager
	compactor *compactor
	surveyMu  stepMutex
	lastJob   time.Time // owned by startDueDefrag
	lastLook  markLook  // likewise
}

// Gatherer merges small new segments before they are uploaded to a bucket. Safe for concurrent use.
type Gatherer struct {
	*sharedState
	compactor *compactor
	copies    *copyManager
	queue     *pendingQueue
	mu        stepMutex      // held by mergeDue
	emptied   []emptiedSpace // recently, so that it still takes space; guarded by mu
}

// pendingCopier writes the copies that segments still lack, and applies back-pressure to writers when the backlog is
// too large.
type pendingCopier struct {
	*sharedState
	copies   *copyManager
	packer   *journalPacker
	gather   *Gatherer
	queue    *pendingQueue
	rechecks *recheckSignals
	drives   *driveTracker // shared with the scheduler, to notify it of free space
}

// tierManager evicts and promotes evictable copies.
type tierManager struct {
	*sharedState
	copies         *copyManager
	catchUp        *catchUp
	mu             stepMutex // held by TierOnce
	state          tierState
	promoteLimiter *ratelimit.Limiter
}

// scrubber verifies stored parts and repairs the bad ones.
type scrubber struct {
	*sharedState
	copies    *copyManager
	compactor *compactor
	mu        stepMutex // held for each page of a deep scrub
}

// pointKeeper knows the complete point of each tier, and what must be kept for it: see completepoint.go.
type pointKeeper struct {
	*sharedState
	copies *copyManager
	stepMu stepMutex // held to change tiers, also during I/O

	mu sync.Mutex
	// tiers is replaced, never changed in place; nil: not loaded yet. Guarded by mu.
	tiers   map[string]tierPoints
	emptied map[fsapi.DriveID]meta.Seq // see emptiedAt; guarded by mu
}

// collector is the garbage collector. It deletes only data that is proven dead (deletion fails closed, D4).
type collector struct {
	*sharedState
	copies     *copyManager
	compactor  *compactor
	defrag     *defragmenter
	mu         stepMutex // held by Sweep and Collect, and to delete an orphan
	successors successorChecker
	lag        lagGuard
	points     *pointKeeper
	queued     []meta.DroppedSegment // see deleteQueued; guarded by mu
	lastSearch compactionSearch      // owned by sweepAndCollect

	dueMu         stepMutex // held by sweepIfDue
	dues          sweepDues
	sweepMu       stepMutex   // held by an orphan sweep
	swept         atomic.Bool // this process has run or requested one
	triedExcess   DriveBytes  // by FreeCrashLeftovers; guarded by sweepMu
	quarantineUse quarantineCache

	// abandoned are this process's segments that a sweep has declared dead for their age alone. They keep their
	// tombstones, which refuse the commit of a writer that has only stalled. Guarded by sweepMu.
	abandoned map[fsapi.SegmentID]bool
}

// reencryptor re-encrypts data after a key rotation.
type reencryptor struct {
	*sharedState
	copies     *copyManager
	packer     *journalPacker
	compactor  *compactor
	collector  *collector
	mu         stepMutex                      // acquired before packer.mu and compactor.mu
	lastCounts map[fsapi.VolumeID]keyUseCount // guarded by mu
	unusedAt   map[keyID]meta.Seq             // a batch in which nothing uses the keys before this one; guarded by mu
}

// migrator implements the jobs that move segments to other drives or layouts.
type migrator struct {
	*sharedState
	copies    *copyManager
	copier    *pendingCopier
	collector *collector
	// moveLocks serializes jobs per segment. Otherwise a rescue and a repair would both copy the same parts.
	moveLocks keymutex.Mutex
}

// rechecker updates the layout of files whose storage policy has changed.
type rechecker struct {
	*sharedState
	copier     *pendingCopier
	migrator   *migrator
	runner     *job.Runner
	mu         stepMutex                    // held by runPass
	failed     map[recheckID]recheckFailure // guarded by mu
	largeTrees map[recheckID]bool           // trees that wait for a job; guarded by mu
}

// PointAdvancer begins the rounds that move the complete points. Safe for concurrent use.
type PointAdvancer struct {
	*sharedState
	points    *pointKeeper
	collector *collector
	gather    *Gatherer
	rechecker *rechecker
}

// healer repairs the parts in the damage register.
type healer struct {
	*sharedState
	copies   *copyManager
	migrator *migrator
	runner   *job.Runner
	tried    map[blob.PartRef]bool // repairable parts for which a job was started; owned by startHeal
}

// idleSkipper starts those periodic jobs that have nothing to do in an idle store. It belongs to runScheduler.
type idleSkipper struct {
	*sharedState
	runner       *job.Runner
	lastActivity uint64
	lastActive   time.Time // when activity was last seen to grow, or of the first look
	releases     map[fsapi.VolumeID]releaseRun
}

// scheduler starts jobs on a schedule, on drive state changes and on request.
type scheduler struct {
	*sharedState
	copier      *pendingCopier
	collector   *collector
	reencryptor *reencryptor
	defrag      *defragmenter
	drives      *driveTracker
	grace       *GraceKeeper
	idle        *idleSkipper
	healer      *healer
	Runner      *job.Runner // runs the started jobs
}

func newComponents(o Options) *Upkeep {
	m := &sharedState{o: o, limiter: ratelimit.New(o.Clock, o.BytesPerSecond), started: o.Clock.Now()}
	m.index, m.downloads.o = newSegmentIndex(&m.o), &m.o
	u := &Upkeep{sharedState: m}
	u.copyManager = &copyManager{sharedState: m, locks: newSegmentLocks(), wantMu: newStepMutex(), spindown: spindownBatcher{
		minBytes: o.SpindownBatchBytes, maxDelay: o.SpindownMaxDelay, awakeFor: 2 * o.GCEvery, began: m.started, tiers: make(map[string]*tierBatch),
	}}
	u.gathering = newGatherSet(&m.o)
	u.rewrites.copies, u.rewrites.byVolume.MaxWait = u.copyManager, blob.MaxRetryWait
	u.journalPacker = &journalPacker{sharedState: m, copies: u.copyManager, mu: newStepMutex()}
	u.compactor = &compactor{sharedState: m, copies: u.copyManager, mu: newStepMutex()}
	w := newDriveTracker()
	u.pendingCopier = &pendingCopier{sharedState: m, copies: u.copyManager, packer: u.journalPacker, queue: newQueue(u.copyManager), rechecks: &recheckSignals{kick: make(chan struct{}, 1)}, drives: w}
	u.Uploads = &Gatherer{compactor: u.compactor, sharedState: m, copies: u.copyManager, mu: newStepMutex(), queue: u.queue}
	u.gather = u.Uploads
	u.tierManager = &tierManager{sharedState: m, copies: u.copyManager, mu: newStepMutex(), state: newTierState(), promoteLimiter: ratelimit.New(o.Clock, o.Tiering.PromoteRate)}
	u.evictions.sharedState = m
	u.evictions.last.Store(m.started.UnixNano())
	u.catchUp = &catchUp{sharedState: m, copies: u.copyManager, kick: make(chan struct{}, 1), running: newStepMutex()}
	u.scrubber = &scrubber{sharedState: m, copies: u.copyManager, compactor: u.compactor, mu: newStepMutex()}
	defrag := &defragmenter{sharedState: m, copies: u.copyManager, compactor: u.compactor, surveyMu: newStepMutex()}
	u.collector = &collector{sharedState: m, copies: u.copyManager, successors: successorChecker{copies: u.copyManager}, lag: lagGuard{o: &m.o, deadAt: map[fsapi.SegmentID]uint64{}}, compactor: u.compactor, defrag: defrag, mu: newStepMutex(), abandoned: map[fsapi.SegmentID]bool{}}
	u.points = &pointKeeper{sharedState: m, copies: u.copyManager, stepMu: newStepMutex(), emptied: map[fsapi.DriveID]meta.Seq{}}
	u.lag.points = u.points
	u.dueMu, u.sweepMu = newStepMutex(), newStepMutex()
	u.reencryptor = &reencryptor{sharedState: m, copies: u.copyManager, packer: u.journalPacker, compactor: u.compactor, collector: u.collector, mu: newStepMutex(), lastCounts: map[fsapi.VolumeID]keyUseCount{}, unusedAt: map[keyID]meta.Seq{}}
	u.migrator = &migrator{sharedState: m, copies: u.copyManager, copier: u.pendingCopier, collector: u.collector}
	u.rechecker = &rechecker{
		sharedState: m, copier: u.pendingCopier, migrator: u.migrator, mu: newStepMutex(), failed: map[recheckID]recheckFailure{}, largeTrees: map[recheckID]bool{},
	}
	u.Points = &PointAdvancer{sharedState: m, points: u.points, collector: u.collector, gather: u.Uploads, rechecker: u.rechecker}
	u.scheduler = &scheduler{sharedState: m, copier: u.pendingCopier, collector: u.collector, reencryptor: u.reencryptor, defrag: defrag, drives: w}
	u.idle = &idleSkipper{sharedState: m, releases: map[fsapi.VolumeID]releaseRun{}}
	u.healer = &healer{sharedState: m, copies: u.copyManager, migrator: u.migrator}
	u.Grace = &GraceKeeper{sharedState: m, relayout: u.Relayout}
	u.grace, u.Space = u.Grace, SpaceFreer{u.collector, u.Grace}
	return u
}
