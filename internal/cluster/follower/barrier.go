package follower

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Replica is a node's copy of the metadata. Safe for concurrent use.
type Replica interface {
	// Following reports, without blocking, whether the node has a copy and does not lead.
	Following() bool
	// VolumeID looks a volume up in the copy, as it is now.
	VolumeID(ctx context.Context, name string) (fsapi.VolumeID, error)
	// Tail returns the sequence number of the last applied batch, and a tail of the batches that follow it.
	Tail() (kv.Tail, kv.Seq, error)
	// Barrier returns when the copy has every change that was acknowledged before the call, except those of State.Dirty.
	Barrier(ctx context.Context, volumes []fsapi.VolumeID) (*State, error)
}

// State is the result of a barrier: the stores that a request may read, and the inodes that it must not.
type State struct {
	Meta  *meta.Store
	Blob  local.Blob
	Dirty map[fsapi.VolumeID]local.InoRanges // has an entry for each volume that was asked for
	// Before is the leader's last batch before it collected Dirty.
	Before kv.Seq

	later laterChanges
}

const (
	// barrierTimeout is how long requests wait for a node that lags, before they ask the leader.
	barrierTimeout = 500 * time.Millisecond
	// probeInterval is the pause between barriers while they fail. Requests do not wait for these probes.
	probeInterval = 200 * time.Millisecond
	// A barrier costs the leader more than a forwarded request, so it pays only if several requests share it. The
	// next barrier is therefore delayed until as many requests wait as last time. The delay is at most
	// gatherPerRequest for each expected request and maxGather in total, and ends idleGather after the last
	// barrier's requests have all been answered. A single client is never delayed.
	gatherPerRequest = 400 * time.Microsecond
	maxGather        = 10 * time.Millisecond
	idleGather       = 3 * time.Millisecond
	// volumeLinger is how long barriers keep including a volume after its last use, so that an S3 request that
	// uses two volumes needs only one barrier.
	volumeLinger = time.Second
)

// barriers lets concurrent requests share barriers, and sends one at a time. A request only joins a barrier that
// has not been sent yet, which keeps its reads linearizable. Safe for concurrent use.
type barriers struct {
	replica Replica
	log     *slog.Logger

	mu       sync.Mutex
	next     *barrier                     // not sent yet; nil if no request waits; guarded by mu
	last     *barrier                     // the last successful one, or nil; guarded by mu
	running  bool                         // a goroutine is in run; guarded by mu
	expected int                          // requests that waited at the end of the last barrier; guarded by mu
	failedAt time.Time                    // when the last barrier failed; zero if it succeeded; guarded by mu
	volumes  map[fsapi.VolumeID]time.Time // when each was last asked for; guarded by mu
}

type barrier struct {
	waiters int           // guarded by barriers.mu
	full    chan struct{} // closed when waiters reaches barriers.expected
	done    chan struct{}
	state   *State // nil if the barrier failed; set before done is closed

	unanswered atomic.Int64  // reference count: the requests that still use the barrier
	answered   chan struct{} // closed when unanswered reaches 0
}

// release drops one reference. The last one closes the barrier's tail.
func (b *barrier) release() {
	if b.unanswered.Add(-1) == 0 {
		close(b.answered)
		if b.state != nil {
			b.state.later.tail.Close()
		}
	}
}

// await returns the result of a barrier that is sent after the call, or nil if the leader must answer. Call release, once,
// when the request has been answered.
func (bs *barriers) await(ctx context.Context, volume fsapi.VolumeID) (_ *State, release func()) {
	b := bs.join(volume)
	if b == nil {
		return nil, func() {}
	}
	select {
	case <-b.done:
		return b.state, b.release
	case <-ctx.Done():
		return nil, b.release
	}
}

// join returns the next barrier, or nil while barriers fail.
func (bs *barriers) join(volume fsapi.VolumeID) *barrier {
	now := time.Now()
	bs.mu.Lock()
	defer bs.mu.Unlock()
	failing := !bs.failedAt.IsZero()
	if failing && (bs.running || now.Sub(bs.failedAt) < probeInterval) {
		return nil
	}
	bs.volumes[volume] = now
	if bs.next == nil {
		bs.next = &barrier{full: make(chan struct{}), done: make(chan struct{}), answered: make(chan struct{})}
		bs.next.unanswered.Store(1) // finish releases this reference
	}
	if bs.next.waiters++; bs.next.waiters == bs.expected {
		close(bs.next.full)
	}
	if !bs.running {
		bs.running = true
		go bs.run()
	}
	if failing {
		return nil
	}
	bs.next.unanswered.Add(1)
	return bs.next
}

// run sends barriers until no request waits.
func (bs *barriers) run() {
	for more := true; more; {
		b, volumes := bs.gather()
		state, err := bs.send(volumes)
		more = bs.finish(b, state, err)
	}
}

// send performs a barrier. The tail is opened first, so that it misses nothing that follows State.Dirty.
func (bs *barriers) send(volumes []fsapi.VolumeID) (*State, error) {
	tail, seq, err := bs.replica.Tail()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), barrierTimeout)
	defer cancel()
	state, err := bs.replica.Barrier(ctx, volumes)
	if err != nil {
		tail.Close()
		return nil, err
	}
	state.later.tail, state.later.seq = tail, seq
	return state, nil
}

// gather waits briefly for more requests, then detaches the next barrier so that no further request can join it.
func (bs *barriers) gather() (*barrier, []fsapi.VolumeID) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	b := bs.next
	if b.waiters < bs.expected {
		limit, last := min(time.Duration(bs.expected)*gatherPerRequest, maxGather), bs.last
		bs.mu.Unlock()
		b.awaitFull(limit, last.answered)
		bs.mu.Lock()
	}
	bs.next, bs.expected = nil, 0
	now := time.Now()
	maps.DeleteFunc(bs.volumes, func(_ fsapi.VolumeID, at time.Time) bool { return now.Sub(at) > volumeLinger })
	return b, slices.Collect(maps.Keys(bs.volumes))
}

// awaitFull waits for b to fill, for at most limit, and for at most idleGather after idle is closed.
func (b *barrier) awaitFull(limit time.Duration, idle <-chan struct{}) {
	end, timer := time.Now().Add(limit), time.NewTimer(limit)
	defer timer.Stop()
	for {
		select {
		case <-b.full:
			return
		case <-timer.C:
			return
		case <-idle:
			timer.Reset(min(time.Until(end), idleGather))
			idle = nil
		}
	}
}

// finish releases the waiters of b, and reports whether another barrier is wanted.
func (bs *barriers) finish(b *barrier, state *State, err error) (more bool) {
	defer close(b.done)
	defer b.release()
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if err != nil {
		if bs.failedAt.IsZero() {
			bs.log.Debug("this node sends its reads to the leader", "why", err)
		}
		if bs.next != nil { // fail the next barrier too, rather than let its requests wait for another timeout
			close(bs.next.done)
		}
		bs.next, bs.running, bs.failedAt = nil, false, time.Now()
		return false
	}
	b.state, bs.last, bs.failedAt, bs.expected = state, b, time.Time{}, b.waiters
	if bs.running = bs.next != nil; bs.running {
		bs.expected += bs.next.waiters
	}
	return bs.running
}
