package raft

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	etcd "go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of what Raft does at a time, in bytes.
const (
	messageBytes  = 1 << 20  // of entries in a message; one entry may be more
	readyBytes    = 16 << 20 // of committed entries that are looked at together
	proposalBytes = 16 << 20 // that are written to the log together; one batch may be more
)

// loop drives Raft. All of it belongs to one goroutine, in which also the log is written:
// a disk that hangs ends heartbeats, so another node takes over.
type loop struct {
	n     *Node
	log   *raftLog
	raw   *etcd.RawNode
	state state // as it is to be written next

	term     *term   // in which this node leads; nil: none, or its first entry is not committed
	backlog  []batch // to be proposed
	proposed []batch // in the log, and not committed

	confirms    map[uint64]*confirm
	lastConfirm uint64

	turns   atomic.Uint64         // grows while the loop does not hang
	hangs   atomic.Pointer[error] // that it does; nil: it does not
	ticks   int                   // since this node last looked after its followers
	leaving int                   // heartbeats since it wants to lead no more
	barred  bool                  // Options.MayLead says no
	onDisk  atomic.Bool           // the loop is in a call of the disk

	timeouts *timeouts
	advice   advice // for the other nodes
	beats    int    // heartbeats since Raft's last tick
	strained bool   // the election timeout is stretched
	handing  bool   // this node has asked another to take over its term

	pause     time.Duration // before the next attempt to go on after a failure
	recovered time.Time     // when the last one succeeded
}

func newLoop(n *Node) (*loop, error) {
	l := &loop{n: n, log: n.log, timeouts: newTimeouts(&n.o)}
	if err := l.restart(); err != nil {
		return nil, err
	}
	l.publish(nil)
	return l, nil
}

// restart begins Raft anew from what is on disk, as after a crash of the process. It is
// also how a leader steps down who does not want to lead any more.
func (l *loop) restart() (err error) {
	defer caught(&err)
	l.state = l.log.current()
	l.term, l.backlog, l.proposed, l.confirms, l.leaving = nil, nil, nil, map[uint64]*confirm{}, 0
	o := &l.n.o
	l.raw, err = etcd.NewRawNode(&etcd.Config{
		ID: uint64(o.ID), ElectionTick: o.Election, HeartbeatTick: 1, Storage: storage{l.log, l},
		Applied: l.log.quiet(), MaxSizePerMsg: messageBytes, MaxCommittedSizePerReady: readyBytes,
		MaxInflightMsgs: 256, MaxInflightBytes: uint64(o.BufferBytes),
		PreVote: true, CheckQuorum: true, ReadOnlyOption: etcd.ReadOnlySafe,
		DisableProposalForwarding: true, StepDownOnRemoval: true, Logger: logger{o.Log.With("node", o.ID)},
	})
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "kv: start Raft")
	}
	if v := l.state.conf.GetVoters(); len(v) == 1 && v[0] == uint64(o.ID) {
		return l.raw.Campaign() // there is nobody to wait for
	}
	return nil
}

// storage is raft.Storage.
type storage struct {
	*raftLog
	l *loop
}

var _ etcd.Storage = storage{}

// Snapshot implements raft.Storage.
func (s storage) Snapshot() (*pb.Snapshot, error) { return s.l.n.keeper.snapshot(s.l.state.confAt) }

// Entries implements raft.Storage.
func (s storage) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	defer s.l.disk()()
	return s.raftLog.Entries(lo, hi, maxSize)
}

// save is raftLog.save, under the eyes of the guard.
func (l *loop) save(s state, entries []*pb.Entry) error {
	defer l.disk()()
	return l.log.save(s, entries)
}

// run is the goroutine.
func (l *loop) run(ctx context.Context) {
	tick := l.n.o.Clock.After(l.n.o.Heartbeat)
	for err := l.turn(false); ; l.turns.Add(1) {
		if err != nil && !l.rejoin(ctx, err) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-l.n.inbox.wake:
			err = l.turn(false)
		case <-tick:
			tick = l.n.o.Clock.After(l.n.o.Heartbeat)
			err = l.turn(true)
		}
	}
}

// rejoin begins anew after the log could not be written, or Raft found out that it is
// wrong. The node is silent meanwhile: others go on without it. False: ctx has ended.
func (l *loop) rejoin(ctx context.Context, cause error) bool {
	defer l.disk()()
	l.end(cause)
	l.publish(cause)
	l.n.o.Log.Error("metadata: this node is out of the Raft group until its log is repaired", "dir", l.n.o.Dir, "err", cause)
	// A full disk may have room for the beginning of a log and no more: not to be elected
	// again and again, the node waits longer each time.
	if l.n.o.Clock.Now().Sub(l.recovered) > 2*maxPause {
		l.pause = l.n.o.Heartbeat
	}
	var calls []func()
	for ; ; l.pause = min(2*l.pause, maxPause) {
		if clock.Sleep(ctx, l.n.o.Clock, l.pause) != nil {
			return false
		}
		// Messages are old by now, and batches of a term that is over.
		calls = append(calls, l.n.inbox.take().calls...)
		err := l.log.begin()
		if err == nil {
			err = l.restart()
		}
		if err == nil {
			l.recovered, l.pause = l.n.o.Clock.Now(), min(2*l.pause, maxPause)
			l.publish(nil)
			l.n.o.Log.Info("metadata: this node is back in the Raft group", "dir", l.n.o.Dir)
			for _, f := range calls {
				l.n.inbox.call(f)
			}
			return true
		}
		l.publish(err)
	}
}

// turn does what has come, until Raft wants nothing any more.
func (l *loop) turn(tick bool) (err error) {
	defer caught(&err)
	w := l.n.inbox.take()
	for _, m := range w.messages {
		l.receive(m)
	}
	if tick {
		l.tick()
		l.lookAfter()
	}
	for _, f := range w.calls {
		f()
	}
	l.backlog = append(l.backlog, w.batches...)
	l.confirm(w.confirms)
	for more := true; more; {
		l.watch()
		more = l.propose()
		for l.raw.HasReady() {
			if err := l.ready(); err != nil {
				return err
			}
			l.turns.Add(1)
		}
	}
	l.publish(nil)
	return nil
}

// tick is called with each heartbeat. The library's election timeout is a fixed number of its ticks, so it gets fewer
// of them while the timeout is stretched.
func (l *loop) tick() {
	s := l.raw.BasicStatus()
	var strain Strain
	strain, l.advice = l.timeouts.strain(NodeID(s.Lead))
	switch was := l.strained; {
	case strain.Timeout > 0 && !was:
		l.n.o.Log.Warn("metadata: this voter is under strain", "why", strain.String())
	case strain.Timeout == 0 && was:
		l.n.o.Log.Info("metadata: the election timeout is as usual again")
	}
	l.strained = strain.Timeout > 0
	if l.beats++; l.beats >= strain.stretch {
		l.beats = 0
		l.raw.Tick()
	} else if s.RaftState == etcd.StateLeader {
		// Heartbeats keep their rate. The library takes this order only from a sender within the node.
		_ = l.raw.Step(&pb.Message{Type: pb.MsgBeat.Enum(), From: new(etcd.LocalAppendThread)})
	}
}

func (l *loop) receive(m *pb.Message) {
	l.timeouts.heard(NodeID(m.GetFrom()), advice(m.GetVote()))
	m.Vote = nil
	if m.GetType() == pb.MsgSnap {
		l.n.copier.offer(m)
		return
	}
	_ = l.raw.Step(m) // an error says that it is of no use
}

// watch ends the term when this node leads no more, before anything of a later term counts.
func (l *loop) watch() {
	s := l.raw.BasicStatus()
	switch {
	case l.term == nil || s.RaftState == etcd.StateLeader && s.GetTerm() == l.term.number:
	case l.handing || l.term.failure() != nil:
		l.end(fsapi.Errorf(fsapi.Fenced, "kv: term %d has begun, node %d led in term %d", s.GetTerm(), l.n.o.ID, l.term.number))
	default:
		why := "it lost contact with a majority of the voters"
		if stall := l.timeouts.deposed(); stall > 0 {
			why = fmt.Sprintf("the server did not run for %v: the processor is overloaded, or the machine was paused", stall.Round(10*time.Millisecond))
		}
		l.n.o.Log.Warn("metadata: this node has lost the leadership", "term", l.term.number, "why", why)
		l.end(fsapi.Errorf(fsapi.Fenced, "kv: node %d lost term %d: %s", l.n.o.ID, l.term.number, why))
	}
}

func (l *loop) end(why error) {
	if l.term != nil {
		l.term.end(why)
	}
	l.term, l.backlog, l.proposed, l.leaving = nil, nil, nil, 0
	clear(l.confirms)
	l.n.replica.want(func(*replica) {}) // to go back to what is committed
	l.n.changed.send()
}

// propose appends what the leader has applied, some of it at a time, if the term is the
// one in which it was evaluated (D10).
func (l *loop) propose() (more bool) {
	size, n := 0, 0
	var entries []*pb.Entry
	for ; n < len(l.backlog) && (n == 0 || size < proposalBytes); n++ {
		if b := &l.backlog[n]; b.t == l.term {
			entries = append(entries, &pb.Entry{Data: b.data})
			size += len(b.data)
		}
	}
	if len(entries) > 0 {
		err := l.raw.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: new(uint64(l.n.o.ID)), Entries: entries})
		if err != nil {
			return false // the lead is being transferred: again later, or never
		}
	}
	for _, b := range l.backlog[:n] {
		if b.t == l.term {
			b.data = nil
			l.proposed = append(l.proposed, b)
		}
	}
	clear(l.backlog[:n])
	l.backlog = l.backlog[n:]
	return len(l.backlog) > 0
}

// confirm asks a majority whether this node leads.
func (l *loop) confirm(c *confirm) {
	if c == nil || c.t != l.term {
		return
	}
	l.lastConfirm++
	l.confirms[l.lastConfirm] = c
	l.raw.ReadIndex(binary.LittleEndian.AppendUint64(nil, l.lastConfirm))
}

// ready does what Raft wants: write, send, apply.
func (l *loop) ready() error {
	rd := l.raw.Ready()
	l.watch()
	written := l.state.hard.term
	if !etcd.IsEmptyHardState(rd.HardState) {
		l.state.hard = hardState{term: rd.GetTerm(), vote: rd.GetVote(), commit: rd.GetCommit()}
	}
	// 1. A leader's entries are on their way while it writes them itself (Ongaro,
	// "Consensus: Bridging Theory and Practice", 10.2.1).
	late := l.send(rd.Messages, func(m *pb.Message) bool {
		return m.GetTerm() == written && (m.GetType() == pb.MsgApp || m.GetType() == pb.MsgHeartbeat)
	})
	if !etcd.IsEmptySnap(rd.Snapshot) {
		if err := l.accept(rd.Snapshot); err != nil {
			return err
		}
	}
	// 2. What is said after this must hold after a crash.
	if rd.MustSync || !etcd.IsEmptySnap(rd.Snapshot) {
		if err := l.save(l.state, rd.Entries); err != nil {
			return err
		}
	}
	if !etcd.IsEmptySnap(rd.Snapshot) {
		l.n.replica.want(func(r *replica) { r.dir = l.state.tables })
	}
	l.send(late, func(*pb.Message) bool { return true })
	// 3. What is committed.
	if err := l.commit(rd.CommittedEntries); err != nil {
		return err
	}
	for _, s := range rd.ReadStates {
		id := binary.LittleEndian.Uint64(s.RequestCtx)
		if c := l.confirms[id]; c != nil {
			close(c.done)
			delete(l.confirms, id)
		}
	}
	l.raw.Advance(rd)
	return nil
}

// send sends the messages that may go now, and returns the others.
func (l *loop) send(messages []*pb.Message, now func(m *pb.Message) bool) (later []*pb.Message) {
	for _, m := range messages {
		if !now(m) {
			later = append(later, m)
			continue
		}
		if l.barred && (m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgVote) {
			continue
		}
		if l.advice != 0 {
			m.Vote = new(uint64(l.advice))
		}
		if out, err := encodeMessage(m); err == nil { // always: it was made here
			l.n.o.Transport.Send(out)
		}
	}
	return later
}

// accept makes the tables of a snapshot, which were copied before, those that count. They
// do when the state is written.
func (l *loop) accept(s *pb.Snapshot) error {
	defer l.disk()()
	o, err := decodeOffer(s.GetData())
	if err == nil {
		err = l.n.copier.accept(o.id)
	}
	if err != nil {
		return err
	}
	m := s.GetMetadata()
	l.state.first = place{index: m.GetIndex(), term: m.GetTerm()}
	l.state.conf, l.state.confAt, l.state.tables = m.GetConfState(), m.GetIndex(), o.id
	l.state.hard.commit = max(l.state.hard.commit, m.GetIndex())
	return nil
}

// commit takes note of committed entries, and has them applied.
func (l *loop) commit(entries []*pb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	seq, size := kv.Seq(0), int64(0)
	for _, e := range entries {
		switch {
		case e.GetType() != pb.EntryNormal:
			if err := l.configure(e); err != nil {
				return err
			}
		case len(e.GetData()) == 0:
			l.begin(e)
		case l.term != nil && e.GetTerm() == l.term.number:
			seq, size = l.proposed[0].seq, size+l.proposed[0].size
			l.proposed = l.proposed[1:]
		}
	}
	if seq > 0 {
		l.n.replica.committed.advance(seq)
		l.term.settle(seq, size)
	}
	l.n.replica.want(func(r *replica) { r.commit = entries[len(entries)-1].GetIndex() })
	return nil
}

// configure applies a change of the members.
func (l *loop) configure(e *pb.Entry) error {
	if e.GetIndex() <= l.state.confAt {
		return nil
	}
	var c pb.ConfChangeI
	var err error
	if e.GetType() == pb.EntryConfChange {
		v1 := &pb.ConfChange{}
		c, err = v1, proto.Unmarshal(e.GetData(), v1)
	} else {
		v2 := &pb.ConfChangeV2{}
		c, err = v2, proto.Unmarshal(e.GetData(), v2)
	}
	if err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "kv: entry %d changes the members in an unknown way: %v", e.GetIndex(), err)
	}
	l.state.conf, l.state.confAt = l.raw.ApplyConfChange(c), e.GetIndex()
	return l.save(l.state, nil) // for those who Examine a node that does not run
}

// begin takes note of the entry with which a leader begins its term.
func (l *loop) begin(e *pb.Entry) {
	s := l.raw.BasicStatus()
	if l.term != nil || s.RaftState != etcd.StateLeader || s.GetTerm() != e.GetTerm() {
		return
	}
	t := newTerm(s.GetTerm(), e.GetIndex())
	l.term, l.handing = t, false
	l.n.replica.want(func(r *replica) { r.term = t })
}

// lookAfter is called with each heartbeat.
func (l *loop) lookAfter() {
	// With tables that do not follow, a leader would have no engine, and keep others from leading.
	may := l.n.replica.failure.Load() == nil && (l.n.o.MayLead == nil || l.n.o.MayLead())
	l.barred = !may && len(l.state.conf.GetVoters()) > 1
	if l.barred && l.term != nil {
		l.term.end(fsapi.Errorf(fsapi.Fenced, "kv: node %d must not lead", l.n.o.ID))
	}
	if l.term != nil && l.term.failure() != nil {
		l.stepDown()
	}
	if l.ticks++; l.ticks < l.n.o.Election {
		return
	}
	l.ticks = 0
	// A follower that should copy a checkpoint is told again and again: the message may be
	// lost, and the follower may have started anew.
	var copying []uint64
	l.raw.WithProgress(func(id uint64, _ etcd.ProgressType, pr tracker.Progress) {
		if pr.State == tracker.StateSnapshot {
			copying = append(copying, id)
		}
	})
	for _, id := range copying {
		l.raw.ReportSnapshot(id, etcd.SnapshotFailure)
	}
}

// compact forgets the entries up to index, which the tables hold.
func (l *loop) compact(index uint64) error {
	if index <= l.state.first.index {
		return nil
	}
	defer l.disk()()
	term, err := l.log.Term(index)
	if err != nil {
		return err
	}
	s := l.state
	s.first = place{index: index, term: term}
	if err := l.log.save(s, nil); err != nil {
		return err
	}
	l.state = s
	return l.log.clean()
}

// stepDown gives up a term that is over for this node's own reasons: to its successor, or,
// if that does not take it within an election timeout, to whoever is elected.
func (l *loop) stepDown() {
	to := l.successor()
	strain, _ := l.timeouts.strain(l.n.o.ID)
	if l.leaving++; to != 0 && l.leaving <= strain.stretch*l.n.o.Election {
		l.raw.TransferLeader(uint64(to))
		return
	}
	if err := l.restart(); err != nil {
		panic(err) // as Raft does
	}
}

// successor is the voter that has most of the log, of the preferred ones if there are any;
// 0: none answers. A preferred voter counts even if it seems silent: the library forgets
// who has answered at every election timeout.
func (l *loop) successor() (to NodeID) {
	var preferred []NodeID
	if l.term != nil {
		if p := l.term.preferred.Load(); p != nil {
			preferred = *p
		}
	}
	var bestRank int
	var bestMatch uint64
	l.raw.WithProgress(func(id uint64, typ etcd.ProgressType, pr tracker.Progress) {
		if id == uint64(l.n.o.ID) || typ != etcd.ProgressTypePeer {
			return
		}
		rank := 0
		if slices.Contains(preferred, NodeID(id)) {
			rank = 2
		}
		if pr.RecentActive && pr.Match > 0 {
			rank++
		}
		if rank > bestRank || rank > 0 && rank == bestRank && pr.Match > bestMatch {
			to, bestRank, bestMatch = NodeID(id), rank, pr.Match
		}
	})
	return to
}

// publish says how things are, if that has changed.
func (l *loop) publish(failure error) {
	b := l.raw.BasicStatus()
	s := Status{Node: l.n.o.ID, Term: b.GetTerm(), Leader: NodeID(b.Lead), Members: membersOf(l.state.conf), Failure: failure, confAt: l.state.confAt}
	if old := l.n.status.Load(); old != nil && old.Term == s.Term && old.Leader == s.Leader && old.confAt == s.confAt && (old.Failure == nil) == (failure == nil) {
		return
	}
	l.n.status.Store(&s)
	l.n.changed.send()
}

// invariant is what the library says where it cannot go on.
type invariant string

// caught makes an error of a panic of the library: it panics where a log has lost what
// was promised, or does not read. Other nodes and this process must not end with it.
func caught(err *error) {
	switch p := recover().(type) {
	case nil:
	case invariant:
		*err = fsapi.Errorf(fsapi.Corrupt, "kv: Raft cannot continue: %s", string(p))
	case runtime.Error:
		panic(p)
	case error:
		*err = fsapi.Wrap(errKind(p), p, "kv: Raft cannot continue")
	default:
		panic(p)
	}
}

// logger passes on what the library says.
type logger struct{ *slog.Logger }

var _ etcd.Logger = logger{}

func (l logger) Debug(v ...any)              { l.Logger.Debug(fmt.Sprint(v...)) }
func (l logger) Debugf(f string, v ...any)   { l.Logger.Debug(fmt.Sprintf(f, v...)) }
func (l logger) Info(v ...any)               { l.Logger.Debug(fmt.Sprint(v...)) }
func (l logger) Infof(f string, v ...any)    { l.Logger.Debug(fmt.Sprintf(f, v...)) }
func (l logger) Warning(v ...any)            { l.Warn(fmt.Sprint(v...)) }
func (l logger) Warningf(f string, v ...any) { l.Warn(fmt.Sprintf(f, v...)) }
func (l logger) Error(v ...any)              { l.Logger.Error(fmt.Sprint(v...)) }
func (l logger) Errorf(f string, v ...any)   { l.Logger.Error(fmt.Sprintf(f, v...)) }
func (logger) Fatal(v ...any)                { panic(invariant(fmt.Sprint(v...))) }
func (logger) Fatalf(f string, v ...any)     { panic(invariant(fmt.Sprintf(f, v...))) }
func (logger) Panic(v ...any)                { panic(invariant(fmt.Sprint(v...))) }
func (logger) Panicf(f string, v ...any)     { panic(invariant(fmt.Sprintf(f, v...))) }
