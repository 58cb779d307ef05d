package kv

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Follower is a read-only Engine that replicates another engine. The caller reads that engine's log and passes each
// durable batch to Publish, in order. Update returns fsapi.ReadOnly.
type Follower struct{ e *engine }

var _ Engine = (*Follower)(nil)

// Follow returns a Follower over s. Closing the follower closes s.
func Follow(s Store, c Config) (*Follower, error) {
	e := newEngine(s, &c)
	e.isFollower = true
	if err := e.loadHistory(c); err != nil {
		return nil, err
	}
	return &Follower{e: e}, nil
}

// Lead returns a writable engine that continues from the follower's position, for one term in which no other engine
// commits. s must have the same content as the follower's store, and belongs to the engine until it closes. The engine
// inherits the follower's history for tails. c.Last and c.Recovered are ignored.
func (f *Follower) Lead(s Store, c Config) Engine {
	f.e.commitMu.Lock()
	defer f.e.commitMu.Unlock()
	c.Last = f.e.history.head.Load().Position
	e := newEngine(s, &c)
	e.history = f.e.history.fork(c.TailBytes, e.recovers)
	return e
}

// Publish applies c and makes it visible. It returns fsapi.Invalid unless c is the next batch in sequence. Concurrent
// calls are serialized.
func (f *Follower) Publish(c Commit) error {
	f.e.commitMu.Lock()
	defer f.e.commitMu.Unlock()
	if want := f.e.LastSeq() + 1; c.Seq != want {
		return fsapi.Errorf(fsapi.Invalid, "kv: batch %d published where %d should be", c.Seq, want)
	}
	if err := f.e.store.Apply(c); err != nil {
		return err
	}
	n := len(c.Ops) - stateOpSize
	f.e.hlc.Observe(c.Stamp)
	entry := newEntry(Position{Seq: c.Seq, Stamp: c.Stamp}, c.Ops[:n:n])
	f.e.history.publish(entry)
	f.e.history.markDurable(entry)
	f.e.commits.Add(1)
	return nil
}

// SkipTo advances the follower to p after the store received those batches by other means than Publish, such as a
// snapshot. Open tails then fail with fsapi.NotExist. It does nothing unless p is ahead of the follower.
func (f *Follower) SkipTo(p Position) {
	f.e.commitMu.Lock()
	defer f.e.commitMu.Unlock()
	if p.Seq <= f.e.LastSeq() {
		return
	}
	f.e.hlc.Observe(p.Stamp)
	f.e.history.skipTo(p)
}

// View implements Engine.
func (f *Follower) View(ctx context.Context, fn func(r Reader) error) error { return f.e.View(ctx, fn) }

// Update implements Engine.
func (f *Follower) Update(context.Context, UpdateOptions, func(tx Tx) error) (Seq, error) {
	return 0, fsapi.Errorf(fsapi.ReadOnly, "kv: this engine follows another one: write there")
}

// Sync implements Engine. Published batches are already durable at their source.
func (f *Follower) Sync(ctx context.Context) error {
	if ctx.Err() != nil {
		return errInterrupted(ctx)
	}
	if err := f.e.enter(); err != nil {
		return err
	}
	f.e.leave()
	return nil
}

// LastSeq implements Engine.
func (f *Follower) LastSeq() Seq { return f.e.LastSeq() }

// DurableSeq implements Engine.
func (f *Follower) DurableSeq() Seq { return f.e.DurableSeq() }

// Tail implements Engine.
func (f *Follower) Tail(from Seq) (Tail, error) { return f.e.Tail(from) }

// Abridge implements Engine. It does nothing, since the next leader needs whole batches.
func (f *Follower) Abridge(Seq, func([]byte) bool) {}

// AbridgedTail implements Engine.
func (f *Follower) AbridgedTail(from Seq) (Tail, error) { return f.e.AbridgedTail(from) }

// Snapshot implements Engine.
func (f *Follower) Snapshot() (Snapshot, error) { return f.e.Snapshot() }

// Scrub implements Engine.
func (f *Follower) Scrub(ctx context.Context) error { return f.e.Scrub(ctx) }

// Repair implements Engine.
func (f *Follower) Repair(ctx context.Context, from Source) error { return f.e.Repair(ctx, from) }

// Stats implements Engine.
func (f *Follower) Stats() Stats { return f.e.Stats() }

// Close implements Engine. It must not run concurrently with Publish.
func (f *Follower) Close() error { return f.e.Close() }
