// Package redundancy knows at every moment how many bytes have how many copies less
// than they should, and what the loss of a drive would cost.
//
// It owns: the counters and what keeps them true. They are counted once, from a
// snapshot, and change with each committed change of a segment's record; only when a
// drive comes or goes is everything counted anew. It must not know how copies are
// made, nor who is told.
//
// Run counts in the goroutine of its caller. Tally.counting is taken before Tally.mu,
// and that is a leaf.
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
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Meta is where segments are on record; *meta.Store is one.
type Meta interface {
	WatchPlaced(fn func(meta.PlacedChange))
	EachPlaced(ctx context.Context, begin func(kv.Seq), fn func(p *meta.Placed) error) error
}

var _ Meta = (*meta.Store)(nil)

// Options of New. Meta and Places must be set.
type Options struct {
	Meta Meta
	// Places are all drives on record as they are now. It is called often and must
	// not block.
	Places func() map[fsapi.DriveID]Place
	// BadParts tells what drives are known to lack; nil: nothing is known.
	BadParts BadParts
	// Newest is the newest batch of metadata that another process writes: changes
	// are not told then, and are counted anew now and then. nil: this one writes.
	Newest func() kv.Seq
	Clock  clock.Clock  // clock.Real
	Log    *slog.Logger // discards
}

const (
	lookEvery  = 5 * time.Second        // between looks at the drives that nobody asked for
	recountGap = 10 * time.Second       // between counts of what another process writes
	patience   = 500 * time.Millisecond // for which Summary waits for a count under way
)

// Summary is what there is. The caller owns it.
type Summary struct {
	// Ready says that everything was counted once; the rest is zero before.
	Ready bool
	// Behind says that a drive came or went and that is being counted: the rest is
	// as it was before.
	Behind bool
	// Seq is the newest batch that the counts depend on. Metadata without it may not know
	// of a copy that is counted here.
	Seq     kv.Seq
	Classes map[Class]Sum
	Absent  Sum // the part of Lost that is due to missing drives alone, not to damage
	Drives  map[fsapi.DriveID]Held
	Domains map[string]Sum         // by failure domain, what could not be read any more without it
	Units   [Units]map[string]Loss // by name, what the loss of a unit would cost; those that cost nothing are left out
}

// Tally keeps the counters. Safe for concurrent use.
type Tally struct {
	o    Options
	kick chan struct{} // holds a token when somebody wants the newest

	counting sync.Mutex // held by who counts; before mu

	mu      sync.Mutex
	running bool          // Run does; guarded by mu
	now     *count        // nil before the first; guarded by mu
	next    *count        // under way, or nil; guarded by mu
	counted chan struct{} // closed when now is another; guarded by mu
}

// count is everything counted with the drives as they were when it began.
type count struct {
	at    map[fsapi.DriveID]Place
	begun time.Time
	// seq is the newest batch of the snapshot that was counted. Changes that are
	// told meanwhile wait in since.
	seq   kv.Seq
	since []meta.PlacedChange
	last  kv.Seq // of the newest change that was counted after the snapshot
	sums  *sums
	// places are at, and the drives that segments name besides.
	places map[fsapi.DriveID]Place
}

// New makes a tally that counts when Run does, and hears of changes from now on.
func New(o Options) *Tally {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	t := &Tally{o: o, kick: make(chan struct{}, 1), counted: make(chan struct{})}
	o.Meta.WatchPlaced(t.changed)
	return t
}

func (t *Tally) changed(c meta.PlacedChange) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.now != nil {
		t.now.take(c)
	}
	if t.next != nil { // what c points to is the caller's
		t.next.since = append(t.next.since, meta.PlacedChange{Seq: c.Seq, Was: clonePlaced(c.Was), Is: clonePlaced(c.Is)})
	}
}

func clonePlaced(p *meta.Placed) *meta.Placed {
	if p == nil {
		return nil
	}
	c := *p
	c.Want, c.Copies = slices.Clone(p.Want), fsapi.CloneCopies(p.Copies)
	return &c
}

// take counts a change unless the snapshot had it. A drive that is not known was
// added since.
func (n *count) take(c meta.PlacedChange) {
	if c.Seq <= n.seq {
		return
	}
	n.last = max(n.last, c.Seq)
	n.add(-1, c.Was, true)
	n.add(1, c.Is, true)
}

// add counts a segment once more, or once less. there is what holds for drives that
// are not known.
func (n *count) add(sign int64, p *meta.Placed, there bool) {
	if p == nil {
		return
	}
	for i := range p.Copies {
		for _, id := range p.Copies[i].Drives {
			if _, ok := n.places[id]; !ok {
				n.places[id] = Place{There: there, Domain: id.String()}
			}
		}
	}
	n.sums.count(sign, p, n.places)
}

// Run counts, and counts anew when drives come or go, until ctx ends.
func (t *Tally) Run(ctx context.Context) error {
	t.setRunning(true)
	defer t.setRunning(false)
	said := false
	for ctx.Err() == nil {
		if t.stale() {
			err := t.recount(ctx)
			if err != nil && ctx.Err() == nil && !said {
				t.o.Log.Error("the copies that segments have cannot be counted; trying again", "err", err)
			}
			said = err != nil
			if err == nil {
				continue // a drive may have gone meanwhile
			}
		}
		select {
		case <-ctx.Done():
		case <-t.kick:
		case <-t.o.Clock.After(lookEvery):
		}
	}
	return nil
}

func (t *Tally) setRunning(yes bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = yes
}

// stale reports whether what was counted last is not how things are.
func (t *Tally) stale() bool {
	at := t.o.Places()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.now == nil || !maps.Equal(at, t.now.at) {
		return true
	}
	return t.o.Newest != nil && t.o.Newest() != t.now.seq && t.o.Clock.Now().Sub(t.now.begun) >= recountGap
}

func (t *Tally) recount(ctx context.Context) error {
	t.counting.Lock()
	defer t.counting.Unlock()
	at := t.o.Places()
	n := &count{at: at, places: maps.Clone(at), begun: t.o.Clock.Now(), sums: newSums()}
	t.mu.Lock()
	t.next = n
	t.mu.Unlock()
	err := t.o.Meta.EachPlaced(ctx, func(seq kv.Seq) { n.seq = seq }, func(p *meta.Placed) error {
		n.add(1, p, false)
		return nil
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.next = nil
	if err != nil {
		return err
	}
	for _, c := range n.since {
		n.take(c)
	}
	n.since, t.now = nil, n
	close(t.counted)
	t.counted = make(chan struct{})
	return nil
}

// Look makes Run look at the drives now: one came or went.
func (t *Tally) Look() {
	select {
	case t.kick <- struct{}{}:
	default:
	}
}

// Summary is what there is now. Where a drive has just come or gone it waits a
// moment for the new count, or counts itself while nobody runs the tally.
// fsapi.Interrupted or TimedOut where ctx ends; errors of the metadata.
func (t *Tally) Summary(ctx context.Context) (Summary, error) {
	late := t.o.Clock.After(patience)
	for t.stale() {
		t.mu.Lock()
		counted, running := t.counted, t.running
		t.mu.Unlock()
		if !running {
			if err := t.recount(ctx); err != nil {
				return Summary{}, err
			}
			continue
		}
		t.Look()
		select {
		case <-counted:
			continue
		case <-late:
			return t.withoutDamaged(ctx, t.summary(true)), nil
		case <-ctx.Done():
			return Summary{}, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "count the copies of segments")
		}
	}
	return t.withoutDamaged(ctx, t.summary(false)), nil
}

// Wait returns when everything has been counted once. fsapi.Interrupted or TimedOut
// where ctx ends; errors of the metadata.
func (t *Tally) Wait(ctx context.Context) error {
	for {
		if s, err := t.Summary(ctx); err != nil || s.Ready {
			return err
		}
	}
}

func (t *Tally) summary(behind bool) Summary {
	out := Summary{Behind: behind, Classes: map[Class]Sum{}, Drives: map[fsapi.DriveID]Held{}, Domains: map[string]Sum{}}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.now == nil {
		return out
	}
	out.Ready, out.Seq = true, max(t.now.seq, t.now.last)
	for c, s := range t.now.sums.classes {
		out.Classes[Class(c)] = s
	}
	for u, losses := range t.now.sums.units {
		out.Units[u] = make(map[string]Loss, len(losses))
		for name, l := range losses {
			if l.Unreadable.Segments > 0 || l.Bare.Segments > 0 {
				out.Units[u][name] = *l
			}
		}
	}
	for id, h := range t.now.sums.drives {
		out.Drives[id] = *h
	}
	for d, s := range t.now.sums.domains {
		if s.Segments > 0 {
			out.Domains[d] = *s
		}
	}
	return out
}
