package gateway

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/follower"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Options of Run. All are required.
type Options struct {
	Number member.NodeID
	Name   string
	Config func() *config.Config // returns the current configuration
	Dir    datadir.Layout
	Proxy  Proxy
	Reads  *follower.Reads
	Ready  func() error // why this node cannot serve
	// Trusted reports whether the node may have the keys now.
	Trusted  func() bool
	StoreKey func(context.Context) ([]byte, error)
	// DialSession connects a session to the leader, with an administrator's rights.
	DialSession func(ctx context.Context, readOnly bool) (net.Conn, error)
	// NoTimeout reports whether a call must wait for a leader until its context ends, because its client would treat
	// an error as final. Other calls wait for forward.LeaderWait.
	NoTimeout func(context.Context) bool
	// Open opens the doors.
	Open  func(context.Context, *Node) Doors
	Clock clock.Clock
	Log   *slog.Logger

	sinceBoot func() time.Duration // times leases; host.Uptime, except in simulated time
}

// Doors are the open doors of a node.
type Doors struct {
	Shut   func() error
	States func() []api.Door // of those that clients mount
}

// Proxy is the node's forward.Proxy.
type Proxy interface {
	Dial(ctx context.Context, gate string) (net.Conn, error)
	Host(forward.Host) (gates *forward.Gates, end func())
	Leads() bool
}

// refusedPause is how long a node forwards its clients before it asks a leader again that refused it.
const refusedPause = 2 * time.Second

// Run serves clients on this node whenever it may, until ctx ends. Then it closes the doors and saves what their
// clients wrote, which needs a leader.
func Run(ctx context.Context, o Options) {
	process := "process " + rand.Text()[:8]
	for logged := ""; ctx.Err() == nil; {
		pause := forward.LeaderPoll
		if o.wanted() {
			err := newNode(o, process).run(ctx)
			if err != nil && ctx.Err() == nil && err.Error() != logged {
				logged = err.Error()
				o.Log.Info("this node forwards its clients to the leader", "why", problem.OneLine(err))
			}
			if errors.Is(err, errRefused) {
				pause = refusedPause
			}
		}
		_ = clock.Sleep(ctx, clock.Real, pause)
	}
}

func (o *Options) wanted() bool { return o.Trusted() && !o.Config().Cluster.Forward }

// run gets the catalog, opens the doors, and closes them when the lease will not be renewed.
func (n *Node) run(ctx context.Context) error {
	defer n.leader.transport.CloseIdleConnections()
	if err := n.first(ctx); err != nil {
		return err
	}
	background, stop := context.WithCancel(context.WithoutCancel(ctx)) // doors that close still need the leader
	var loops sync.WaitGroup
	refused := make(chan error, 1)
	loops.Go(func() { n.recheck(background) })
	loops.Go(func() { n.events.run(background, n.leader, n.o.Log) })
	loops.Go(func() { n.Volumes.closeIdle(background) })

	var end func()
	n.gates, end = n.o.Proxy.Host(n)
	doors := n.o.Open(background, n)
	n.open.Store(&doors)
	loops.Go(func() { refused <- n.keepLease(background) })
	var err error
	select {
	case err = <-refused:
	case <-ctx.Done():
	}
	n.open.Store(nil)
	end()
	if !n.lease.valid() {
		n.lease.end(errStopping)
	}
	if err := doors.Shut(); err != nil {
		n.o.Log.Warn("a door of this node did not close cleanly", "err", err)
	}
	n.lease.end(errStopping)
	n.Volumes.close()
	stop()
	loops.Wait()
	n.Volumes.closing.Wait()
	n.leave()
	return err
}

var errStopping = fsapi.Errorf(fsapi.TimedOut, "this node closes its doors: try again")

// first waits for the first catalog.
func (n *Node) first(ctx context.Context) error {
	for {
		err := n.renew(ctx)
		if err == nil || errors.Is(err, errRefused) || !n.o.wanted() {
			return err
		}
		if clock.Sleep(ctx, clock.Real, forward.LeaderPoll) != nil {
			return err
		}
	}
}

// retryPause is between attempts to renew a lease.
const retryPause = 50 * time.Millisecond

// keepLease renews the lease until ctx ends, or the doors must close.
func (n *Node) keepLease(ctx context.Context) error {
	defer n.lease.end(errStopping)
	for ctx.Err() == nil {
		if !n.o.wanted() {
			return errors.New("it is no longer trusted with the keys, or cluster.forward is set")
		}
		err := n.renew(ctx)
		if errors.Is(err, errRefused) || errors.Is(err, errSettings) {
			return err
		}
		if err != nil {
			n.lease.set(0) // the next leader may be of a version that does not wait for leases
			_ = clock.Sleep(ctx, clock.Real, retryPause)
		}
	}
	return nil
}

// renewTimeout bounds a renewal, which may bring the records of many users over a busy network.
const renewTimeout = 20 * time.Second

// maxSkew is how far the node's clock may be from the leader's. HTTP doors judge by it whether a key has expired,
// and how long an object is retained. The other doors stay open, since closing them would take disks from their clients.
const maxSkew = 5 * time.Second

// renew makes one renewal and applies the catalog changes in the reply. The lease counts from before the request
// was sent, so it expires here before it does on the leader.
func (n *Node) renew(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	q := n.report()
	asked, before := n.o.sinceBoot(), n.o.Clock.Now()
	g, err := call[grant](ctx, n.leader, renewPath, q)
	if err != nil {
		return err
	}
	off := g.Now.Before(before.Add(-maxSkew)) || g.Now.After(n.o.Clock.Now().Add(maxSkew))
	if was := n.skewed.Swap(off); off && !was {
		n.o.Log.Info("this node forwards its HTTP clients to the leader", "why", fmt.Sprintf("its clock is more than %v off", maxSkew))
	}
	if err := n.apply(ctx, &g); err != nil {
		return err
	}
	n.lease.set(asked + leaseTerm)
	if n.have == 0 { // there is no request yet
		n.done.Store(uint64(g.Round))
	} else if g.Round != n.have {
		n.beginRound(ctx, g.Round)
	}
	n.have = g.Round
	return nil
}

func (n *Node) report() renewal {
	q := renewal{Node: n.o.Number, Process: n.process, Have: n.have, Done: round(n.done.Load()), Requests: map[string]int64{}}
	if open := n.open.Load(); open != nil {
		q.Doors, q.States = n.doors(), open.States()
	}
	q.Wait = n.lease.left() > renewEvery+renewEvery/2
	for door, count := range n.requests {
		q.Requests[door] = count.Load()
	}
	return q
}

// recheckWait is how long the next renewal waits for requests to end, so that it can report their round as done.
const recheckWait = renewEvery / 2

// beginRound starts rechecking the running requests against the catalog of round r, and waits up to recheckWait
// for that.
func (n *Node) beginRound(ctx context.Context, r round) {
	next := pendingRound{r, make(chan struct{})}
	select {
	case <-n.rounds: // the new round supersedes one that has not started
	default:
	}
	n.rounds <- next
	select {
	case <-next.done:
	case <-time.After(recheckWait):
	case <-ctx.Done():
	}
}

// pendingRound is a round whose requests have not been checked yet.
type pendingRound struct {
	round round
	done  chan struct{}
}

// recheck ends the requests that have lost their rights, round by round, until ctx ends.
func (n *Node) recheck(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-n.rounds:
			n.o.Reads.Expire()
			_ = n.Access.Revoke(ctx, func() error { return nil }) // the leader times out first, and reports that
			n.done.Store(uint64(r.round))
			close(r.done)
		}
	}
}

// leaveTimeout is how long a node that stops tries to reach the leader.
const leaveTimeout = time.Second

// leave sends the last audit events and gives the lease back, so that no change waits for it.
func (n *Node) leave() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	n.events.finish(ctx, n.leader, n.o.Log)
	_, _ = call[grant](ctx, n.leader, renewPath, renewal{Node: n.o.Number, Process: n.process, End: true}) // else it runs out
}
