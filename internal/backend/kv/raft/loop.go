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

// Batching limits, in bytes.
const (
	messageBytes  = 1 << 20  // entries per message; a single entry may exceed it
	readyBytes    = 16 << 20 // committed entries per Ready
	proposalBytes = 16 << 20 // proposals per log write; a single batch may exceed it
)

// maxReadIndexes is how many ReadIndex rounds run at a time. Further requests wait, and share the next round.
const maxReadIndexes = 2

// loop drives the Raft state machine. It sends votes and acknowledgements only after the state behind them is durable.
// One goroutine owns it and also writes the log, so a hung disk stops heartbeats and another node takes over.
type loop struct {
	node  *Node
	log   *raftLog
	raw   *etcd.RawNode
	state logState // the next save writes it

	term     *leaderTerm // nil unless this node leads and the term's first entry is committed
	backlog  []proposal  // to be proposed
	proposed []proposal  // in the log, and not committed

	waitingReads    []*readIndexRequest            // for the next round
	readIndexes     map[uint64][]*readIndexRequest // by round
	lastReadIndexID uint64

	probed map[uint64]uint64 // by member, the commit index of the last empty append since the last tick

	iterations      atomic.Uint64         // shows progress to the watchdog
	hangErr         atomic.Pointer[error] // set by the watchdog while the loop hangs
	beatsSinceOffer int                   // heartbeats since snapshot offers were last repeated
	stepDownBeats   int                   // heartbeats since stepping down began
	ineligible      bool                  // this node must not serve a term
	laggard         NodeID                // a candidate with a shorter log, since a leader was last heard; 0: none
	inDiskIO        atomic.Bool

	nextTick <-chan time.Time
	idle     idleState

	timeouts       *timeouts
	hint           strainHint // attached to outgoing messages
	beatsSinceTick int        // heartbeats since Raft's last tick
	strained       bool       // the election timeout is stretched
	transferring   bool       // this node has requested a leadership transfer

	backoff     time.Duration // delay before the next recovery attempt
	recoveredAt time.Time     // time of the last successful recovery
}

func newLoop(n *Node) (*loop, error) {
	l := &loop{node: n, log: n.log, probed: map[uint64]uint64{}, timeouts: newTimeouts(&n.opts)}
	if err := l.restart(); err != nil {
		return nil, err
	}
	l.publishStatus(nil)
	return l, nil
}

// restart recreates the Raft node from the durable state, as after a crash. It also forces a leader to step down.
func (l *loop) restart() (err error) {
	defer catchPanic(&err)
	l.state = l.log.durableState()
	l.term, l.backlog, l.proposed, l.readIndexes, l.stepDownBeats = nil, nil, nil, map[uint64][]*readIndexRequest{}, 0
	o := &l.node.opts
	l.raw, err = etcd.NewRawNode(&etcd.Config{
		ID: uint64(o.ID), ElectionTick: o.ElectionTicks, HeartbeatTick: 1, Storage: storage{l.log, l},
		Applied: l.log.restartIndex(), MaxSizePerMsg: messageBytes, MaxCommittedSizePerReady: readyBytes,
		MaxInflightMsgs: 256, MaxInflightBytes: uint64(o.BufferBytes),
		PreVote: true, CheckQuorum: true, ReadOnlyOption: etcd.ReadOnlySafe,
		DisableProposalForwarding: true, StepDownOnRemoval: true, Logger: logger{o.Log.With("node", o.ID)},
	})
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "kv: start Raft")
	}
	if v := l.state.conf.GetVoters(); len(v) == 1 && v[0] == uint64(o.ID) {
		return l.raw.Campaign() // a sole voter need not wait for the election timeout
	}
	return nil
}

// storage implements raft.Storage.
type storage struct {
	*raftLog
	l *loop
}

var _ etcd.Storage = storage{}

// Snapshot implements raft.Storage.
func (s storage) Snapshot() (*pb.Snapshot, error) {
	return s.l.node.compactor.snapshot(s.l.state.confIndex)
}

// Entries implements raft.Storage.
func (s storage) Entries(lo, hi, maxSize uint64) ([]*pb.Entry, error) {
	defer s.l.beginDiskIO()()
	return s.raftLog.Entries(lo, hi, maxSize)
}

// save calls raftLog.save under the watchdog.
func (l *loop) save(s logState, entries []*pb.Entry) error {
	defer l.beginDiskIO()()
	return l.log.save(s, entries)
}

// run processes the inbox and heartbeat ticks until ctx ends.
func (l *loop) run(ctx context.Context) {
	l.tickSoon()
	for err := l.runOnce(false); ; l.iterations.Add(1) {
		if err != nil && !l.recoverFromFailure(ctx, err) {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-l.node.inbox.wake:
			err = l.runOnce(false)
		case <-l.nextTick:
			err = l.runOnce(true)
		}
	}
}

// recoverFromFailure rotates the log and restarts Raft after a failed write or a panic in the library, retrying with
// backoff. The node sends nothing meanwhile. It returns false if ctx ends.
func (l *loop) recoverFromFailure(ctx context.Context, cause error) bool {
	defer l.beginDiskIO()()
	l.tickSoon()
	l.endTerm(cause)
	l.publishStatus(cause)
	l.node.opts.Log.Error("metadata: this node is out of the Raft group until its log is repaired", "dir", l.node.opts.Dir, "err", cause)
	// A nearly full disk may accept a new log file and then fail again. Keep the backoff across such recoveries, so
	// that the node is not elected over and over.
	if l.node.opts.Clock.Now().Sub(l.recoveredAt) > 2*maxBackoff {
		l.backoff = l.node.opts.Heartbeat
	}
	var calls []func()
	for ; ; l.backoff = min(2*l.backoff, maxBackoff) {
		if clock.Sleep(ctx, l.node.opts.Clock, l.backoff) != nil {
			return false
		}
		// Drop the queued messages and proposals, which are stale.
		calls = append(calls, l.node.inbox.take().calls...)
		err := l.log.rotate()
		if err == nil {
			err = l.restart()
		}
		if err == nil {
			l.recoveredAt, l.backoff = l.node.opts.Clock.Now(), min(2*l.backoff, maxBackoff)
			l.publishStatus(nil)
			l.node.opts.Log.Info("metadata: this node is back in the Raft group", "dir", l.node.opts.Dir)
			for _, f := range calls {
				l.node.inbox.call(f)
			}
			return true
		}
		l.publishStatus(err)
	}
}

// runOnce processes the queued work and every resulting Ready.
func (l *loop) runOnce(tick bool) (err error) {
	defer catchPanic(&err)
	w := l.node.inbox.take()
	if len(w.calls)+len(w.proposals) > 0 {
		l.noteActivity()
	}
	l.idle.announced = false
	for _, m := range w.messages {
		l.receive(m)
	}
	if tick = tick || l.idle.announced; tick { // the leader's heartbeats drive an idle follower
		l.tick()
		l.onHeartbeat()
		l.scheduleTick()
	}
	for _, f := range w.calls {
		f()
	}
	l.backlog = append(l.backlog, w.proposals...)
	if w.readIndex != nil {
		l.waitingReads = append(l.waitingReads, w.readIndex)
	}
	for more := true; more; more = more || l.readIndexDue() {
		l.checkLeadership()
		if tick || l.readIndexDue() { // with each heartbeat, so that no request depends on a lost round
			l.startReadIndex()
		}
		more = l.proposeBacklog()
		for l.raw.HasReady() {
			if err := l.handleReady(); err != nil {
				return err
			}
			l.iterations.Add(1)
		}
	}
	l.publishStatus(nil)
	return nil
}

// tick is called with each heartbeat. The library's election timeout is a fixed number of its ticks, so it gets fewer
// of them while the timeout is stretched.
func (l *loop) tick() {
	clear(l.probed)
	s := l.raw.BasicStatus()
	var strain Strain
	strain, l.hint = l.timeouts.strain(NodeID(s.Lead))
	switch was := l.strained; {
	case strain.Timeout > 0 && !was:
		l.node.opts.Log.Warn("metadata: this voter is under strain", "why", strain.String())
	case strain.Timeout == 0 && was:
		l.node.opts.Log.Info("metadata: the election timeout is back to normal")
	}
	l.strained = strain.Timeout > 0
	if l.beatsSinceTick++; l.beatsSinceTick >= strain.stretch {
		l.beatsSinceTick = 0
		l.raw.Tick()
	} else if s.RaftState == etcd.StateLeader {
		// Keep the heartbeat rate. The library accepts MsgBeat only from a local sender.
		_ = l.raw.Step(&pb.Message{Type: pb.MsgBeat.Enum(), From: new(etcd.LocalAppendThread)})
	}
}

func (l *loop) receive(m *pb.Message) {
	l.timeouts.recordHint(NodeID(m.GetFrom()), strainHint(m.GetVote()&^idleFlag))
	l.noteMessage(m)
	m.Vote = nil
	l.noteLaggard(m)
	if m.GetReject() { // the member has not taken the commit index
		delete(l.probed, m.GetFrom())
	}
	if m.GetType() == pb.MsgSnap {
		l.node.fetcher.queueOffer(m)
		return
	}
	_ = l.raw.Step(m) // an error only means that Raft ignored the message
}

// noteLaggard remembers a candidate that this node's longer log keeps from being elected. If no eligible voter has that
// log, an ineligible one must win a term to replicate it. It hands that term over without serving it.
func (l *loop) noteLaggard(m *pb.Message) {
	switch m.GetType() {
	case pb.MsgApp, pb.MsgHeartbeat, pb.MsgSnap:
		l.laggard = 0
	case pb.MsgPreVote, pb.MsgVote:
		index, _ := l.log.LastIndex() // neither fails for the last entry
		term, _ := l.log.Term(index)
		if m.GetLogTerm() < term || m.GetLogTerm() == term && m.GetIndex() < index {
			l.laggard = NodeID(m.GetFrom())
		}
	}
}

// checkLeadership ends the term if this node no longer leads it. It must run before anything from a later term is processed.
func (l *loop) checkLeadership() {
	s := l.raw.BasicStatus()
	switch {
	case l.term == nil || s.RaftState == etcd.StateLeader && s.GetTerm() == l.term.number:
	case l.transferring || l.term.failure() != nil:
		l.endTerm(fsapi.Errorf(fsapi.Fenced, "kv: term %d has begun, node %d led in term %d", s.GetTerm(), l.node.opts.ID, l.term.number))
	default:
		why := "it lost contact with a majority of the voters"
		if stall := l.timeouts.recordDeposal(); stall > 0 {
			why = fmt.Sprintf("the server did not run for %v: the processor is overloaded, or the machine was paused", stall.Round(10*time.Millisecond))
		}
		l.node.opts.Log.Warn("metadata: this node has lost the leadership", "term", l.term.number, "why", why)
		l.endTerm(fsapi.Errorf(fsapi.Fenced, "kv: node %d lost term %d: %s", l.node.opts.ID, l.term.number, why))
	}
}

func (l *loop) endTerm(why error) {
	if l.term != nil {
		l.term.end(why)
	}
	l.term, l.backlog, l.proposed, l.stepDownBeats = nil, nil, nil, 0
	clear(l.readIndexes)
	l.node.replica.updateAndWake(func(*replica) {}) // wake the replica to roll back uncommitted batches
	l.node.changed.Notify()
}

// proposeBacklog proposes about proposalBytes of the backlog and reports whether more can follow. It drops batches that
// were evaluated in another term (a batch counts only in its own term, D10).
func (l *loop) proposeBacklog() (more bool) {
	size, n := 0, 0
	var entries []*pb.Entry
	for ; n < len(l.backlog) && (n == 0 || size < proposalBytes); n++ {
		if b := &l.backlog[n]; b.term == l.term {
			entries = append(entries, &pb.Entry{Data: b.data})
			size += len(b.data)
		}
	}
	if len(entries) > 0 {
		err := l.raw.Step(&pb.Message{Type: pb.MsgProp.Enum(), From: new(uint64(l.node.opts.ID)), Entries: entries})
		if err != nil {
			return false // a leadership transfer is in progress; retry if it fails
		}
	}
	for _, b := range l.backlog[:n] {
		if b.term == l.term {
			b.data = nil
			l.proposed = append(l.proposed, b)
		}
	}
	clear(l.backlog[:n])
	l.backlog = l.backlog[n:]
	return len(l.backlog) > 0
}

func (l *loop) readIndexDue() bool {
	return len(l.waitingReads) > 0 && (len(l.readIndexes) < maxReadIndexes || len(l.backlog) > 0)
}

// startReadIndex asks a majority to confirm that this node leads, for the requests that wait.
func (l *loop) startReadIndex() {
	reads := slices.DeleteFunc(l.waitingReads, func(c *readIndexRequest) bool { return c.term != l.term })
	if l.waitingReads = nil; len(reads) == 0 {
		return
	}
	if len(l.backlog) > 0 && l.backlog[0].term == l.term { // it is yet to be sent, so its commit proves as much as a round
		l.backlog[0].reads = append(l.backlog[0].reads, reads...)
		return
	}
	l.lastReadIndexID++
	l.readIndexes[l.lastReadIndexID] = reads
	l.raw.ReadIndex(binary.LittleEndian.AppendUint64(nil, l.lastReadIndexID))
}

// handleReady persists, sends and commits the content of one Ready.
func (l *loop) handleReady() error {
	rd := l.raw.Ready()
	l.checkLeadership()
	durableTerm := l.state.hard.term
	if !etcd.IsEmptyHardState(rd.HardState) {
		l.state.hard = hardState{term: rd.GetTerm(), vote: rd.GetVote(), commit: rd.GetCommit()}
	}
	// 1. A leader replicates entries in parallel with its own write (Ongaro, "Consensus: Bridging Theory and Practice",
	// 10.2.1).
	deferred := l.send(l.withoutRedundantAppends(&rd), func(m *pb.Message) bool {
		return m.GetTerm() == durableTerm && (m.GetType() == pb.MsgApp || m.GetType() == pb.MsgHeartbeat)
	})
	if !etcd.IsEmptySnap(rd.Snapshot) {
		if err := l.acceptSnapshot(rd.Snapshot); err != nil {
			return err
		}
	}
	// 2. All other messages must wait until the state is durable.
	if rd.MustSync || !etcd.IsEmptySnap(rd.Snapshot) {
		if err := l.save(l.state, rd.Entries); err != nil {
			return err
		}
	}
	if !etcd.IsEmptySnap(rd.Snapshot) {
		l.node.replica.updateAndWake(func(r *replica) { r.wantTablesID = l.state.tablesID })
	}
	l.send(deferred, func(*pb.Message) bool { return true })
	// 3. Process committed entries and confirmed reads.
	if err := l.handleCommitted(rd.CommittedEntries); err != nil {
		return err
	}
	for _, s := range rd.ReadStates {
		id := binary.LittleEndian.Uint64(s.RequestCtx)
		for _, c := range l.readIndexes[id] {
			close(c.done)
		}
		delete(l.readIndexes, id)
	}
	l.raw.Advance(rd)
	return nil
}

// withoutRedundantAppends returns the messages of rd that are worth sending. The library sends an empty append after each
// commit, and after each answer to a ReadIndex round from a member that is still writing; each gets an answer. It is
// redundant if it repeats the commit index, or if a later commit will follow. The first after each tick is always sent,
// since it reveals lost entries.
func (l *loop) withoutRedundantAppends(rd *etcd.Ready) []*pb.Message {
	last, _ := l.log.LastIndex() // cannot fail
	return slices.DeleteFunc(slices.Clone(rd.Messages), func(m *pb.Message) bool {
		if m.GetType() != pb.MsgApp || len(m.GetEntries()) > 0 {
			return false
		}
		if sent, ok := l.probed[m.GetTo()]; ok && (sent == m.GetCommit() || m.GetCommit() < last || len(rd.Entries) > 0) {
			return true
		}
		l.probed[m.GetTo()] = m.GetCommit()
		return false
	})
}

// send sends the messages for which now returns true, and returns the others.
func (l *loop) send(messages []*pb.Message, now func(m *pb.Message) bool) (later []*pb.Message) {
	for _, m := range messages {
		if !now(m) {
			later = append(later, m)
			continue
		}
		if l.ineligible && l.laggard == 0 && (m.GetType() == pb.MsgPreVote || m.GetType() == pb.MsgVote) {
			continue
		}
		if hint := uint64(l.hint) | l.idleFlagFor(m); hint != 0 {
			m.Vote = &hint
		}
		if out, err := encodeMessage(m); err == nil { // cannot fail for a locally built message
			out.Idle = l.idle.announced && len(m.GetContext()) == 0
			l.node.opts.Transport.Send(out)
		}
	}
	return later
}

// acceptSnapshot points the state at a snapshot's downloaded tables. The switch takes effect with the next save.
func (l *loop) acceptSnapshot(s *pb.Snapshot) error {
	defer l.beginDiskIO()()
	o, err := decodeOffer(s.GetData())
	if err == nil {
		err = l.node.fetcher.promoteDownload(o.id)
	}
	if err != nil {
		return err
	}
	m := s.GetMetadata()
	l.state.compacted = logPosition{index: m.GetIndex(), term: m.GetTerm()}
	l.state.conf, l.state.confIndex, l.state.tablesID = m.GetConfState(), m.GetIndex(), o.id
	l.state.hard.commit = max(l.state.hard.commit, m.GetIndex())
	return nil
}

// handleCommitted applies configuration changes, wakes waiters of committed batches and passes the commit index to the
// replica.
func (l *loop) handleCommitted(entries []*pb.Entry) error {
	if len(entries) == 0 {
		return nil
	}
	seq, size := kv.Seq(0), int64(0)
	for _, e := range entries {
		switch {
		case e.GetType() != pb.EntryNormal:
			if err := l.applyConfChange(e); err != nil {
				return err
			}
		case len(e.GetData()) == 0:
			l.beginTerm(e)
		case l.term != nil && e.GetTerm() == l.term.number:
			seq, size = l.proposed[0].seq, size+l.proposed[0].size
			for _, c := range l.proposed[0].reads {
				close(c.done)
			}
			l.proposed = l.proposed[1:]
		}
	}
	if seq > 0 {
		l.node.replica.committed.advance(seq)
		l.term.markCommitted(seq, size)
	}
	l.node.replica.updateAndWake(func(r *replica) { r.commit = entries[len(entries)-1].GetIndex() })
	return nil
}

func (l *loop) applyConfChange(e *pb.Entry) error {
	if e.GetIndex() <= l.state.confIndex {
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
		return fsapi.Errorf(fsapi.Corrupt, "kv: entry %d has an invalid membership change: %v", e.GetIndex(), err)
	}
	l.state.conf, l.state.confIndex = l.raw.ApplyConfChange(c), e.GetIndex()
	return l.save(l.state, nil) // save now, so that SummarizeLog sees the current members
}

// beginTerm starts this node's leadership if e is the empty entry that opens its term.
func (l *loop) beginTerm(e *pb.Entry) {
	s := l.raw.BasicStatus()
	if l.term != nil || s.RaftState != etcd.StateLeader || s.GetTerm() != e.GetTerm() {
		return
	}
	t := newTerm(s.GetTerm(), e.GetIndex())
	if l.ineligible { // before the replica sees the term, so that nobody serves it
		l.node.opts.Log.Info("metadata: this voter may not lead: it replicates its log, and hands the leadership on", "term", t.number)
		t.preferredSuccessors.Store(&[]NodeID{l.laggard})
		t.end(fsapi.Errorf(fsapi.Fenced, "kv: node %d must not lead", l.node.opts.ID))
	}
	l.term, l.transferring, l.laggard = t, false, 0
	l.node.replica.updateAndWake(func(r *replica) { r.term = t })
}

// onHeartbeat updates the node's eligibility, continues stepping down and repeats snapshot offers.
func (l *loop) onHeartbeat() {
	// A leader whose tables have failed could not serve, and would keep other nodes from leading.
	eligible := l.node.replica.failure.Load() == nil && (l.node.opts.MayLead == nil || l.node.opts.MayLead())
	l.ineligible = !eligible && len(l.state.conf.GetVoters()) > 1
	if l.ineligible && l.term != nil {
		l.term.end(fsapi.Errorf(fsapi.Fenced, "kv: node %d must not lead", l.node.opts.ID))
	}
	if l.term != nil && l.term.failure() != nil {
		l.stepDown()
	}
	if l.beatsSinceOffer++; l.beatsSinceOffer < l.node.opts.ElectionTicks {
		return
	}
	l.beatsSinceOffer = 0
	// Report pending snapshots as failed, so that Raft offers them again: the message may have been lost, or the
	// follower may have restarted.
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

// truncateLog drops the entries up to index, which must be flushed to the tables.
func (l *loop) truncateLog(index uint64) error {
	if index <= l.state.compacted.index && !l.log.hasDamage() { // a damaged file may hold only the state
		return nil
	}
	index = max(index, l.state.compacted.index)
	defer l.beginDiskIO()()
	term, err := l.log.Term(index)
	if err != nil {
		return err
	}
	s := l.state
	s.compacted = logPosition{index: index, term: term}
	if err := l.log.save(s, nil); err != nil {
		return err
	}
	l.state = s
	return l.log.removeObsoleteFiles()
}

// stepDown gives up a term that this node has resigned. It tries a leadership transfer for one election timeout, then
// restarts Raft to force an election.
func (l *loop) stepDown() {
	to := l.pickSuccessor()
	strain, _ := l.timeouts.strain(l.node.opts.ID)
	if l.stepDownBeats++; to != 0 && l.stepDownBeats <= strain.stretch*l.node.opts.ElectionTicks {
		l.raw.TransferLeader(uint64(to))
		return
	}
	if err := l.restart(); err != nil {
		panic(err) // catchPanic turns it into an error
	}
}

// pickSuccessor ranks the other voters by preference, then recent activity, then log length. It returns 0 if none is
// preferred or active. A preferred voter qualifies even if it seems inactive, because the library resets RecentActive
// at every election timeout.
func (l *loop) pickSuccessor() (to NodeID) {
	var preferred []NodeID
	if l.term != nil {
		if p := l.term.preferredSuccessors.Load(); p != nil {
			preferred = *p
		}
	}
	var bestRank int
	var bestMatch uint64
	l.raw.WithProgress(func(id uint64, typ etcd.ProgressType, pr tracker.Progress) {
		if id == uint64(l.node.opts.ID) || typ != etcd.ProgressTypePeer {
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

// publishStatus updates the node's Status and wakes waiters, if it has changed.
func (l *loop) publishStatus(failure error) {
	b := l.raw.BasicStatus()
	s := Status{Node: l.node.opts.ID, Term: b.GetTerm(), Leader: NodeID(b.Lead), Members: membersOf(l.state.conf), Failure: failure, confIndex: l.state.confIndex}
	if old := l.node.status.Load(); old != nil && old.Term == s.Term && old.Leader == s.Leader && old.confIndex == s.confIndex && (old.Failure == nil) == (failure == nil) {
		return
	}
	l.node.status.Store(&s)
	l.node.changed.Notify()
}

// raftPanic is the panic value for the library's Fatal and Panic messages.
type raftPanic string

// catchPanic, when deferred, converts a panic of the Raft library into an error. The library panics if the log is
// unreadable or has lost acknowledged entries, which must not crash the process.
func catchPanic(err *error) {
	switch p := recover().(type) {
	case nil:
	case raftPanic:
		*err = fsapi.Errorf(fsapi.Corrupt, "kv: Raft cannot continue: %s", string(p))
	case runtime.Error:
		panic(p)
	case error:
		*err = fsapi.Wrap(errKind(p), p, "kv: Raft cannot continue")
	default:
		panic(p)
	}
}

// logger adapts slog to the Raft library.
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
func (logger) Fatal(v ...any)                { panic(raftPanic(fmt.Sprint(v...))) }
func (logger) Fatalf(f string, v ...any)     { panic(raftPanic(fmt.Sprintf(f, v...))) }
func (logger) Panic(v ...any)                { panic(raftPanic(fmt.Sprint(v...))) }
func (logger) Panicf(f string, v ...any)     { panic(raftPanic(fmt.Sprintf(f, v...))) }
