package agent

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/settings"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Term is one term of this node as the leader of its voters. The store that it serves keeps its
// metadata in the node's Raft log, and uses the node's drives as it uses those of other nodes.
//
// A server without voters has no Term. Term implements leader.Term.
type Term struct {
	// Engine is the metadata, writable until the term ends.
	Engine *raft.Leader
	// Gates receive the clients that the node accepts or that other nodes forward.
	Gates *forward.Gates
	// Settings are the node's, which outlive the term.
	Settings *settings.Node

	v         *replica
	raft      *raft.Node
	server    *member.Server
	finder    *locate.Finder
	successor func() member.NodeID        // nil before the store is open
	stepDown  atomic.Pointer[func() bool] // nil before the store is open
	begun     time.Time
	resigned  atomic.Bool // Leave was called while the node still led
}

// Number is this node's number in the cluster.
func (t *Term) Number() member.NodeID { return t.v.member.NodeID }

// Name is this node's name in the cluster.
func (t *Term) Name() string { return t.v.member.Name() }

// BeginRequest is raft.Leader.BeginRequest, with the number of the term.
func (t *Term) BeginRequest() (term uint64, confirm func(context.Context) error) {
	return t.Engine.Term(), t.Engine.BeginRequest()
}

// RaftNode is this node's Raft state machine.
func (t *Term) RaftNode() *raft.Node { return t.raft }

// Alone reports whether 'strake cluster recover' has made this node the only voter.
func (t *Term) Alone() bool { return t.v.state.IsAlone() }

// Recovery is the history that 'strake cluster recover' has begun. It is valid while Alone.
func (t *Term) Recovery() member.Lineage { return t.v.state.Recovery() }

// Moved returns the new address at which a voter was found before the election; "": it has not moved.
func (t *Term) Moved(n member.NodeID) string { return t.finder.Address(&member.Member{NodeID: n}) }

// NodeClock is this node's clock, with its known skew.
func (t *Term) NodeClock() *leader.Clock { return t.v.clock }

// Server is where this node answers other nodes.
func (t *Term) Server() *member.Server { return t.server }

// SetSuccessor sets how Leave chooses the next leader; 0 means that there is no candidate.
func (t *Term) SetSuccessor(choose func() member.NodeID) { t.successor = choose }

// RaftID is the Raft id of a voter; 0 if the node is not one.
func (t *Term) RaftID(n member.NodeID) raft.NodeID {
	all, m := t.raft.Status().Members.Voters, t.v.state.Member(n)
	if m.NodeID == 0 { // it has joined since the last heartbeat
		return 0
	}
	if i := slices.IndexFunc(all, func(id raft.NodeID) bool { return voter.Is(&m, id) }); i >= 0 {
		return all[i]
	}
	return 0
}

// SetStepDown implements leader.Term.
func (t *Term) SetStepDown(stepDown func() bool) { t.stepDown.Store(&stepDown) }

// handOverTimeout bounds how long a stopping node waits for the end of its term, which first stores all pending writes.
const handOverTimeout = 15 * time.Second

// handOver ends the term gracefully if another voter can lead, and waits for that. t may be nil.
func (t *Term) handOver() {
	if t == nil {
		return
	}
	if stepDown := t.stepDown.Load(); stepDown != nil && (*stepDown)() {
		select {
		case <-t.Engine.Done():
		case <-time.After(handOverTimeout):
		}
	}
}

// transferTimeout bounds how long a leader that steps down waits for its successor.
const transferTimeout = 3 * time.Second

// Leave ends the term, after transferring leadership to the successor if there is one.
func (t *Term) Leave() error {
	if !t.Over() {
		t.resigned.Store(true)
	}
	if !t.Over() && t.successor != nil {
		if to := t.successor(); to != 0 {
			ctx, cancel := context.WithTimeout(context.Background(), transferTimeout)
			defer cancel()
			if err := t.raft.TransferLeadership(ctx, t.RaftID(to)); err != nil {
				t.v.node.Log.Warn("leadership transfer failed: the other voters will hold an election", "err", err)
			}
		}
	}
	return t.Engine.Close()
}

// OpenNode opens the data directory and the keyring. The keyring is taken from the
// Raft log, since a node that was not the leader may have an older one.
func (t *Term) OpenNode(ctx context.Context, n *datadir.Node, mode datadir.Mode) error {
	onlyVoter := ""
	if len(t.raft.Status().Members.Voters) == 1 {
		onlyVoter = t.Name()
	}
	end, err := lastBatch(t.Engine) // before this term writes anything
	if err != nil {
		return err
	}
	n.KeyCache = t.v.node.KeyCache
	keys, err := openLoggedKeyring(ctx, n, t.Engine, onlyVoter)
	if err == nil && t.Alone() { // afterwards: no keyring is taken from a drive with a fork point
		err = recordForkPoint(ctx, keys.records, end, n.Clock.Now())
	}
	if err != nil {
		return err
	}
	n.KeyFS, n.Held = keys, true
	return n.Open(ctx, mode)
}

// After returns meta.Options.MinTime, so that file times do not go backwards after a failover from a leader whose
// clock was ahead. It returns the zero time if that clock was ahead by more than leader.MaxClockRegress.
func (t *Term) After() time.Time {
	end, err := lastBatch(t.Engine)
	if err != nil {
		return time.Time{} // opening the metadata will report the error
	}
	newest := end.Stamp.Time().Add(time.Millisecond) // a stamp is rounded down
	ahead := newest.Sub(t.v.clock.Now())
	switch {
	case ahead > leader.MaxClockRegress:
		t.v.node.Log.Warn("the previous leader's clock was far ahead: new files are now older than those that it wrote last", "ahead", ahead.Round(time.Second))
		return time.Time{}
	case ahead > leader.MaxClockSkew:
		t.v.node.Log.Warn("the previous leader's clock was ahead: file times stand still until this clock catches up", "ahead", ahead.Round(time.Second))
	}
	return newest
}

// Apart returns blob.Options.MinNodes: with n voters, an acknowledged write must survive the loss of (n-1)/2
// nodes. The result is capped by storing (leader.Storing), the number of nodes that have drives in the tier.
func (t *Term) Apart(storing func(tier string) int) func(tier string) int {
	return func(tier string) int {
		voters := len(t.raft.Status().Members.Voters)
		return min((voters-1)/2+1, storing(tier))
	}
}

// Times of a leader whose disk is nearly full.
const (
	handoverTime   = 3 * time.Second  // how long it still accepts writes while stepping down
	stepAsideEvery = 10 * time.Minute // minimum interval while it stays full, since all voters may be full
)

// StepAside has a leader whose disk is nearly full give way to another voter, and reports
// whether that is under way: clients then see a failover instead of an error. If the
// others are full too, one of them stays the leader, so that files can be deleted.
// hadRoom says that the disk was not full when the term began.
func (t *Term) StepAside(why error, hadRoom bool) bool {
	if len(t.raft.Status().Members.Voters) < 2 {
		return false
	}
	return t.v.stepAside(why, t.begun, hadRoom)
}

// stepAside is StepAside for the term that began at begun.
func (v *replica) stepAside(why error, begun time.Time, hadRoom bool) bool {
	at := v.backedOff.Load()
	filledAgain := at != nil && hadRoom && at.Before(begun)
	if at != nil && !filledAgain && time.Since(*at) < stepAsideEvery {
		return time.Since(*at) < handoverTime
	}
	if v.backedOff.CompareAndSwap(at, new(time.Now())) {
		v.node.Log.Warn("stepping down as leader", "why", why)
	}
	return true
}

// deposed reports whether the term was taken from this node. A server that fails to start also ends its term, when it
// closes the store, but was not deposed.
func (t *Term) deposed() bool { return t.Over() && !t.resigned.Load() }

// Over reports whether the node has lost the leadership.
func (t *Term) Over() bool { return chans.IsClosed(t.Engine.Done()) }
