package upkeep

import (
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/core/keymutex"
)

// Upkeep is made of components. Each owns its state and points only at those declared above it
// here, so that calls go one way.

// means is the state that all components share.
type means struct {
	o       Options
	pace    *pacer // of jobs
	count   counters
	doubts  troubles // what is kept because of one
	started time.Time
}

// copies changes where segments lie: every replica and shard is made and removed here.
type copies struct {
	*means
	claims *claims
	gather gatherer
	wants  turn // changing a segment's Want, or handing it on to its successor
}

// packing moves what is in the journal into segments.
type packing struct {
	*means
	copies  *copies
	turn    turn        // Pack
	journal int64       // bytes in the journal when packLarge looked; its own
	kept    time.Time   // when packAgain packed last; its own
	keeping atomic.Bool // frames stay in the journal, or are about to be made sure
	full    atomic.Bool // so many that writers wait
}

// compaction empties segments in which little lives.
type compaction struct {
	*means
	copies *copies
	turn   turn         // Compact
	futile atomic.Int64 // when a compaction last achieved nothing, in Unix nanoseconds

	scratch scratchUse // guarded by turn
}

// defragmenter rewrites fragmented ranges of files.
type defragmenter struct {
	*means
	copies     *copies
	compaction *compaction
	surveying  turn
	started    time.Time // when defragDue last started a job; its own
	// unshipped is the time of the last swap, unless the copies of the metadata are known to have it.
	unshipped atomic.Pointer[time.Time]
}

// copying writes the copies that segments are owed, and holds up writers who are too far
// ahead of it.
type copying struct {
	*means
	copies  *copies
	packing *packing
	queue   *queue
	news    *recheckNews
	watch   *watch // the scheduler's, which is told of new room
}

// tiers keeps evictable copies where they are wanted.
type tiers struct {
	*means
	copies    *copies
	turn      turn // TierOnce
	state     tierState
	promoting *pacer
}

// scrubber checks what is stored and has it repaired.
type scrubber struct {
	*means
	copies *copies
	turn   turn // Scrub
}

// collector deletes what is proven dead.
type collector struct {
	*means
	copies     *copies
	compaction *compaction
	defrag     *defragmenter
	turn       turn // Sweep, Collect, SweepOrphans
	successors successors
}

// rekeying encrypts data anew whose key was rotated.
type rekeying struct {
	*means
	copies     *copies
	packing    *packing
	compaction *compaction
	collector  *collector
	turn       turn // Reencrypt; before those of packing and compaction
}

// moves are the jobs that bring segments to other drives or copies.
type moves struct {
	*means
	copies    *copies
	copying   *copying
	collector *collector
	// moving has jobs take turns with a segment. A rescue and a repair want the same parts at the same time, and
	// would each copy them.
	moving keymutex.Mutex
}

// rechecker lays out files that came under another policy.
type rechecker struct {
	*means
	copying *copying
	moves   *moves
	runner  *job.Runner
	turn    turn                         // round
	failed  map[recheckID]recheckFailure // guarded by turn
	large   map[recheckID]bool           // trees that wait for a job; guarded by turn
}

// scheduler starts jobs: when they are due, when a drive calls for them, and when asked.
type scheduler struct {
	*means
	copying   *copying
	collector *collector
	rekeying  *rekeying
	defrag    *defragmenter
	watch     *watch
	Runner    *job.Runner // of the jobs that were started
}

func newComponents(o Options) *Upkeep {
	m := &means{o: o, pace: newPacer(o.Clock, o.Rate), started: o.Clock.Now()}
	u := &Upkeep{means: m}
	u.copies = &copies{means: m, claims: newClaims(), wants: newTurn(), gather: gatherer{
		bytes: o.GatherBytes, longest: o.GatherTime, lull: 2 * o.GCEvery, began: m.started, tiers: make(map[string]*gathered),
	}}
	u.packing = &packing{means: m, copies: u.copies, turn: newTurn()}
	u.compaction = &compaction{means: m, copies: u.copies, turn: newTurn()}
	w := newWatch()
	u.copying = &copying{means: m, copies: u.copies, packing: u.packing, queue: newQueue(), news: &recheckNews{kick: make(chan struct{}, 1)}, watch: w}
	u.tiers = &tiers{means: m, copies: u.copies, turn: newTurn(), state: newTierState(), promoting: newPacer(o.Clock, o.Tiering.PromoteRate)}
	u.scrubber = &scrubber{means: m, copies: u.copies, turn: newTurn()}
	defrag := &defragmenter{means: m, copies: u.copies, compaction: u.compaction, surveying: newTurn()}
	u.collector = &collector{means: m, copies: u.copies, successors: successors{copies: u.copies}, compaction: u.compaction, defrag: defrag, turn: newTurn()}
	u.rekeying = &rekeying{means: m, copies: u.copies, packing: u.packing, compaction: u.compaction, collector: u.collector, turn: newTurn()}
	u.moves = &moves{means: m, copies: u.copies, copying: u.copying, collector: u.collector}
	u.rechecker = &rechecker{
		means: m, copying: u.copying, moves: u.moves, turn: newTurn(), failed: map[recheckID]recheckFailure{}, large: map[recheckID]bool{},
	}
	u.scheduler = &scheduler{means: m, copying: u.copying, collector: u.collector, rekeying: u.rekeying, defrag: defrag, watch: w}
	return u
}
