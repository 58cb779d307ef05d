package raft

import (
	"slices"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/strakefs/strake/internal/core/clock"
)

// The leader of an idle group sends only one heartbeat in idleBeats, at the same moments as all other idle groups. Each
// announces the pause, and a follower does not count that towards its election timeout. So the leader may be as late as
// ever, and its death is noticed less than idleBeats heartbeats later. ReadIndex asks a majority as usual (R6).
//
// A group is idle when it has exchanged only heartbeats for calmBeats, and every member has answered the last one and
// agrees. A member that has stalled lately does not, so that its stalls are measured exactly. Earlier releases never do.
const (
	idleBeats = 5
	calmBeats = 10

	// idleFlag travels beside the strainHint. In a heartbeat it announces the pause, and in an answer it agrees to one.
	idleFlag = 1 << 24
)

// idleState belongs to the loop. Others read its atomic fields.
type idleState struct {
	on        atomic.Bool   // the next tick has been put off
	period    atomic.Uint64 // grows whenever on becomes true
	announced bool          // this iteration sends or has received a heartbeat that announces a pause
	calm      int           // ticks without activity, up to calmBeats
	agreed    []uint64      // the members that have agreed since the last tick
}

// IdlePeriod returns 0 unless the group is idle. While a leader gets the same number, nothing has been proposed, and no
// member has restarted or missed a heartbeat.
func (n *Node) IdlePeriod() uint64 {
	if !n.loop.idle.on.Load() {
		return 0
	}
	return n.loop.idle.period.Load()
}

// tickSoon has the loop tick after one heartbeat.
func (l *loop) tickSoon() {
	l.idle.on.Store(false)
	l.nextTick = l.node.opts.Clock.After(l.node.opts.Heartbeat)
}

// noteActivity ends a pause.
func (l *loop) noteActivity() {
	if l.idle.calm, l.idle.announced = 0, false; l.idle.on.Load() {
		l.tickSoon()
	}
}

// noteMessage must see a received message before Raft does.
func (l *loop) noteMessage(m *pb.Message) {
	switch typ := m.GetType(); {
	case typ != pb.MsgHeartbeat && typ != pb.MsgHeartbeatResp:
		l.noteActivity()
	case m.GetVote()&idleFlag == 0:
	case typ == pb.MsgHeartbeat:
		s := l.raw.BasicStatus()
		l.idle.announced = m.GetFrom() == s.Lead && m.GetTerm() == s.GetTerm()
	case !slices.Contains(l.idle.agreed, m.GetFrom()):
		l.idle.agreed = append(l.idle.agreed, m.GetFrom())
	}
}

// scheduleTick is called with each tick, and sets the time of the next.
func (l *loop) scheduleTick() {
	o := &l.node.opts
	pause := o.Heartbeat
	switch {
	case l.idle.announced:
		// Followers that ticked in step would split the vote whenever they drew the same election timeout.
		pause = idleBeats*o.Heartbeat + o.Heartbeat/2 + time.Duration(o.Rand(int64(o.Heartbeat)))
	case l.leadsIdleGroup():
		l.idle.announced, pause = true, clock.Align(o.Clock.Now(), idleBeats*o.Heartbeat)
	}
	if l.idle.announced && !l.idle.on.Load() {
		l.idle.period.Add(1)
	}
	l.idle.on.Store(l.idle.announced)
	l.idle.calm, l.idle.agreed = min(l.idle.calm+1, calmBeats), l.idle.agreed[:0]
	l.nextTick = o.Clock.After(pause)
}

func (l *loop) leadsIdleGroup() bool {
	if l.term == nil || l.term.failure() != nil || !l.mayIdle() {
		return false
	}
	last, _ := l.log.LastIndex() // cannot fail
	idle := true
	l.raw.WithProgress(func(id uint64, _ etcd.ProgressType, pr tracker.Progress) {
		idle = idle && pr.Match == last && (NodeID(id) == l.node.opts.ID || slices.Contains(l.idle.agreed, id))
	})
	return idle
}

func (l *loop) mayIdle() bool {
	return l.idle.calm == calmBeats && !l.strained && !l.timeouts.stalled()
}

// idleFlagFor returns idleFlag if an outgoing message is to carry it, or else 0.
func (l *loop) idleFlagFor(m *pb.Message) uint64 {
	if m.GetType() == pb.MsgHeartbeat && l.idle.announced || m.GetType() == pb.MsgHeartbeatResp && l.mayIdle() {
		return idleFlag
	}
	return 0
}
