// Package redundancy tracks how many bytes have fewer copies than their policy wants, and what the loss of a drive,
// machine, rack or site would cost.
//
// It owns: the counters. It computes them from a metadata snapshot, applies each later change of a segment record
// exactly once, and recounts only when a drive's status changes. It must not know how copies are made or who is
// notified.
//
// Run counts in its caller's goroutine. Tally.counting is taken before Tally.mu, which is a leaf.
package redundancy

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Meta supplies segment records; *meta.Store implements it.
type Meta interface {
	WatchSegments(fn func(meta.SegmentChange))
	EachSegmentState(ctx context.Context, begin func(kv.Seq), fn func(p *meta.SegmentState) error) error
	SegmentState(ctx context.Context, id fsapi.SegmentID) (p *meta.SegmentState, liveBytes int64, err error)
}

var _ Meta = (*meta.Store)(nil)

// Options of New. Meta and Drives must be set.
type Options struct {
	Meta Meta
	// Drives returns the status of all recorded drives. It is called often and must not block.
	Drives func() map[fsapi.DriveID]DriveStatus
	// BadParts, if set, lists the parts that are known to be damaged.
	BadParts BadParts
	// LatestSeq is set if another process writes the metadata, and returns its newest batch. There are no change
	// notifications then, so the tally recounts periodically.
	LatestSeq func() kv.Seq
	Clock     clock.Clock  // clock.Real
	Log       *slog.Logger // discards
}

const (
	pollInterval   = 5 * time.Second        // between checks of the drives' status
	recountGap     = 10 * time.Second       // minimum time between recounts of another process's metadata
	summaryTimeout = 500 * time.Millisecond // how long Summary waits for a recount
)

// Summary is a copy of the counters.
type Summary struct {
	// Ready is set once the first count is complete. Until then the other fields are zero.
	Ready bool
	// Stale is set if a drive's status has changed and the counters predate that, or if the record of a damaged
	// segment cannot be read. What the counters show as lost or reduced must still be reported.
	Stale bool
	// PendingBytes is, by fsapi.TierRank, the size of the segments that want a pinned copy on a tier and have nothing there.
	PendingBytes [3]int64
	// Seq is the newest batch that the counts depend on. Metadata without it may not know
	// of a copy that is counted here.
	Seq                 kv.Seq
	Classes             map[Class]Sum
	LostToMissingDrives Sum // the part of Lost that is due to missing drives alone, not to damage
	Drives              map[fsapi.DriveID]DriveUsage
	Layouts             map[Layout]int64           // bytes of the readable segments
	Domains             map[string]Sum             // by failure domain, the segments that its loss would make unreadable
	WritingInDomains    map[string]Sum             // those of Domains that are of class Writing
	Units               [UnitCount]map[string]Loss // by name, what the loss of a unit would cost; those that cost nothing are left out
}

// Tally keeps the counters. Safe for concurrent use.
type Tally struct {
	o    Options
	kick chan struct{} // wakes Run

	counting sync.Mutex // held during a recount; taken before mu

	mu      sync.Mutex
	running bool            // Run is active; guarded by mu
	current *generation     // nil before the first; guarded by mu
	next    *generation     // the recount in progress, or nil; guarded by mu
	counted chans.Broadcast // notified when current is replaced
}

// generation is the counters for one fixed status of the drives.
type generation struct {
	drives map[fsapi.DriveID]DriveStatus
	begun  time.Time
	// seq is the newest batch in the counted snapshot. Changes that arrive during the scan wait in queued.
	seq    kv.Seq
	queued []meta.SegmentChange
	last   kv.Seq // of the newest change that was counted after the snapshot
	sums   *sums
	// allDrives is drives plus the unknown drives that segments refer to.
	allDrives map[fsapi.DriveID]DriveStatus
}

// New returns a tally that is subscribed to changes. Run does the first count.
func New(o Options) *Tally {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	t := &Tally{o: o, kick: make(chan struct{}, 1)}
	o.Meta.WatchSegments(t.onChange)
	return t
}

func (t *Tally) onChange(c meta.SegmentChange) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current != nil {
		t.current.applyChange(c)
	}
	if t.next != nil { // the caller owns the records in c
		t.next.queued = append(t.next.queued, meta.SegmentChange{Seq: c.Seq, Old: clonePlaced(c.Old), New: clonePlaced(c.New)})
	}
}

func clonePlaced(p *meta.SegmentState) *meta.SegmentState {
	if p == nil {
		return nil
	}
	c := *p
	c.Want, c.Copies = slices.Clone(p.Want), fsapi.CloneCopies(p.Copies)
	return &c
}

// applyChange counts a change unless the snapshot included it. An unknown drive is assumed to be newly added.
func (g *generation) applyChange(c meta.SegmentChange) {
	if c.Seq <= g.seq {
		return
	}
	g.last = max(g.last, c.Seq)
	g.add(-1, c.Old, true)
	g.add(1, c.New, true)
}

// add adds or subtracts a segment. available is the status assumed for unknown drives.
func (g *generation) add(sign int64, p *meta.SegmentState, available bool) {
	if p == nil {
		return
	}
	for i := range p.Copies {
		for _, id := range p.Copies[i].Drives {
			if _, ok := g.allDrives[id]; !ok {
				g.allDrives[id] = DriveStatus{Available: available, Domain: id.String()}
			}
		}
	}
	g.sums.count(sign, p, g.allDrives)
}

// Run counts, and recounts whenever a drive's status changes, until ctx ends.
func (t *Tally) Run(ctx context.Context) error {
	t.setRunning(true)
	defer t.setRunning(false)
	logged := false
	for ctx.Err() == nil {
		if t.needsRecount() {
			err := t.recount(ctx)
			if err != nil && ctx.Err() == nil && !logged {
				t.o.Log.Error("cannot count the copies of segments; retrying", "err", err)
			}
			logged = err != nil
			if err == nil {
				continue // a drive may have gone meanwhile
			}
		}
		select {
		case <-ctx.Done():
		case <-t.kick:
		case <-clock.Aligned(t.o.Clock).After(pollInterval):
		}
	}
	return nil
}

func (t *Tally) setRunning(yes bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = yes
}

func (t *Tally) needsRecount() bool {
	status := t.o.Drives()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil || !maps.Equal(status, t.current.drives) {
		return true
	}
	return t.o.LatestSeq != nil && t.o.LatestSeq() != t.current.seq && t.o.Clock.Now().Sub(t.current.begun) >= recountGap
}

func (t *Tally) recount(ctx context.Context) error {
	t.counting.Lock()
	defer t.counting.Unlock()
	status := t.o.Drives()
	n := &generation{drives: status, allDrives: maps.Clone(status), begun: t.o.Clock.Now(), sums: newSums()}
	t.mu.Lock()
	t.next = n
	t.mu.Unlock()
	err := t.o.Meta.EachSegmentState(ctx, func(seq kv.Seq) { n.seq = seq }, func(p *meta.SegmentState) error {
		n.add(1, p, false)
		return nil
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.next = nil
	if err != nil {
		return err
	}
	for _, c := range n.queued {
		n.applyChange(c)
	}
	n.queued, t.current = nil, n
	t.counted.Notify()
	return nil
}

// Refresh makes Run check the drives' status now.
func (t *Tally) Refresh() { chans.Wake(t.kick) }

// Summary returns the counters. If a drive's status has just changed, it waits briefly for the recount, or recounts
// itself if Run is not active. It returns errors of ctx and of the metadata.
func (t *Tally) Summary(ctx context.Context) (Summary, error) {
	timeout := t.o.Clock.After(summaryTimeout)
	for t.needsRecount() {
		t.mu.Lock()
		counted, running := t.counted.Next(), t.running
		t.mu.Unlock()
		if !running {
			if err := t.recount(ctx); err != nil {
				return Summary{}, err
			}
			continue
		}
		t.Refresh()
		select {
		case <-counted:
			continue
		case <-timeout:
			return t.withoutDamaged(ctx, t.withoutDeleted(ctx, true)), nil
		case <-ctx.Done():
			return Summary{}, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "count the copies of segments")
		}
	}
	return t.withoutDamaged(ctx, t.withoutDeleted(ctx, false)), nil
}

// Wait blocks until the first count is complete. It returns errors of ctx and of the metadata.
func (t *Tally) Wait(ctx context.Context) error {
	for {
		if s, err := t.Summary(ctx); err != nil || s.Ready {
			return err
		}
	}
}

// summary returns a copy of the counters, and of sums.lost.
func (t *Tally) summary(behind bool) (Summary, map[fsapi.SegmentID]Sum) {
	out := Summary{Stale: behind, Classes: map[Class]Sum{}, Drives: map[fsapi.DriveID]DriveUsage{}, Domains: map[string]Sum{}, WritingInDomains: map[string]Sum{}}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current == nil {
		return out, nil
	}
	out.PendingBytes = t.current.sums.pending
	out.Ready, out.Seq = true, max(t.current.seq, t.current.last)
	out.Layouts = maps.Clone(t.current.sums.layouts)
	for c, s := range t.current.sums.classes {
		out.Classes[Class(c)] = s
	}
	for u, losses := range t.current.sums.units {
		out.Units[u] = make(map[string]Loss, len(losses))
		for name, l := range losses {
			if l.Unreadable.Segments > 0 || l.Unprotected.Segments > 0 {
				out.Units[u][name] = *l
			}
		}
	}
	for id, h := range t.current.sums.drives {
		out.Drives[id] = *h
	}
	for d, s := range t.current.sums.domains {
		if s.Unreadable.Segments > 0 {
			out.Domains[d], out.WritingInDomains[d] = s.Unreadable, s.Writing
		}
	}
	return out, maps.Clone(t.current.sums.lost)
}
