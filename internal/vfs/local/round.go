package local

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rounds lets concurrent barriers of small files share one flight, its
// transaction and one flush of the log: while a round is served, those who come
// gather for the next, which one of them serves for all.
//
// Those whom a round has served often write on and come back at once. The next round
// waits for them a moment. Otherwise two groups of writers take turns, and each
// waits for the flush of the other, too.
type rounds struct {
	mu     sync.Mutex
	serves bool          // a round is being served, or gathers for whoever will; guarded by mu
	next   *round        // gathers; nil: nobody waits; guarded by mu
	served int           // barriers in the last round; guarded by mu
	pause  time.Duration // for how long those may come back; guarded by mu
	ended  time.Time     // when it was served; guarded by mu
}

// Bounds of how long a round waits for those whom the one before has served: a part
// of the time that one took.
const (
	pausePart = 4
	maxPause  = time.Millisecond
)

// round is the barriers that are served together.
type round struct {
	nodes []*node       // each once; guarded by rounds.mu until the round is served
	calls int           // barriers in it; guarded by rounds.mu
	want  int           // barriers with which it is full; guarded by rounds.mu
	full  chan struct{} // of one: it is full
	pause time.Duration // how long to wait for that; its leader's
	began time.Time     // when it began to be served; its leader's
	lead  chan struct{} // of one: who takes the token serves the round
	done  chan struct{} // closed when served; what follows is valid then
	left  []*node       // whose callers must do it alone
	err   error         // of the flush of the log
}

// join puts n into a round; leads says that the caller must serve it.
func (rs *rounds) join(n *node, now time.Time) (r *round, leads bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.next == nil {
		rs.next = &round{full: make(chan struct{}, 1), lead: make(chan struct{}, 1), done: make(chan struct{})}
	}
	r = rs.next
	r.calls++
	if !slices.Contains(r.nodes, n) {
		r.nodes = append(r.nodes, n)
	}
	if r.calls == r.want {
		r.full <- struct{}{}
	}
	if rs.serves {
		return r, false
	}
	rs.serves = true
	if rs.served > 1 && now.Sub(rs.ended) < rs.pause {
		r.want, r.pause = rs.served, rs.pause
	}
	return r, true
}

// gather waits for those who may come back.
func (r *round) gather(c clock.Clock) {
	if r.pause <= 0 {
		return
	}
	select {
	case <-r.full:
	case <-c.After(r.pause):
	}
}

// begin ends the gathering for r.
func (rs *rounds) begin(r *round, now time.Time) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r.began, rs.next = now, nil
}

// end hands the next round to one of those in it.
func (rs *rounds) end(r *round, now time.Time) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	rs.served, rs.ended = r.calls, now
	rs.pause = min(now.Sub(r.began)/pausePart, maxPause)
	rs.serves = rs.next != nil
	if rs.serves {
		rs.next.want, rs.next.pause = rs.next.calls+r.calls, rs.pause
		rs.next.lead <- struct{}{}
	}
}

// syncTogether makes n durable together with what others ask for. done is false
// where the caller must do it alone: n is large, or being flushed, or the flight
// failed, for which its nodes are then tried one by one, or who served the round
// waits no more. It is called without any lock, as whoever serves the round takes
// those of all its nodes. A caller whose ctx ends leaves what he waits for to others.
func (fs *writeback) syncTogether(ctx context.Context, n *node) (done bool, err error) {
	r, leads := fs.rounds.join(n, fs.now())
	if !leads {
		select {
		case <-r.done:
			return r.result(n)
		case <-r.lead:
		case <-ctx.Done(): // if the token comes now, whoever joins next finds it
			return true, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for others that make files durable")
		}
	}
	r.gather(fs.o.Clock)
	fs.rounds.begin(r, fs.now())
	defer func() {
		close(r.done)
		fs.rounds.end(r, fs.now())
	}()
	fs.serve(ctx, r)
	return r.result(n)
}

func (r *round) result(n *node) (done bool, err error) {
	if r.err == nil && slices.Contains(r.left, n) {
		return false, nil
	}
	return true, r.err
}

// roundFlight bounds the dirty bytes of several nodes in one flight of a round,
// so that their frames are journalled as those of each alone would be.
const roundFlight = 256 << 10

// crossesNetwork reports whether storing n takes the time of a transfer between machines. It joins no round then: the flights of
// a round run one after the other.
func (fs *writeback) crossesNetwork(n *node) bool {
	return fs.o.StoreHeld != nil && (n.lastHeld() != 0 || n.dirtyBytes() > 2*roundFlight)
}

// serve stores the nodes of a round and flushes the log, which may take as long as a
// bucket is away: for as long as ctx allows.
func (fs *writeback) serve(ctx context.Context, r *round) {
	g := gatherer{fs: fs, max: roundFlight, alone: true, failed: func(f *flight) {
		for _, l := range f.legs {
			r.left = append(r.left, l.n)
		}
	}}
	for _, n := range r.nodes {
		if !g.board(n) {
			r.left = append(r.left, n)
		}
	}
	g.flush()
	if len(r.left) == len(r.nodes) {
		return
	}
	if r.err = fs.o.Meta.Sync(ctx); r.err != nil && ctx.Err() != nil {
		r.left, r.err = r.nodes, nil // it was not for the others that it ended
	}
}
