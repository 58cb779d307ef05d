package agent

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/datadir"
)

// replica is a voter's copy of the metadata, kept by Raft. While it leads, the node serves the
// store. Safe for concurrent use.
type replica struct {
	node    *datadir.Node
	member  *member.Membership
	restart func() // restarts the server in its new role
	state   *voter.State
	links   *voter.Transport
	clock   *leader.Clock
	disk    *datadir.Gauge
	witness bool // it has no keys, and so cannot serve a term
	// backedOff is when the node last failed to lead, or stepped aside; nil: never. It is compared by its
	// monotonic reading: a wall clock that is set back must not keep the node from leading.
	backedOff atomic.Pointer[time.Time]

	locked       atomic.Bool // the node cannot lead until it gets the store's password
	recordFailed atomic.Bool // the last heartbeat's members could not be stored

	mu      sync.Mutex
	raft    *raft.Node // nil: the metadata could not be opened yet; guarded by mu
	failure error      // why raft is nil; guarded by mu
	damaged time.Time  // since when raft has reported corruption, or zero; guarded by mu
}

func newReplica(n *datadir.Node, m *member.Membership, b *voter.State, links *voter.Transport, restart func()) *replica {
	return &replica{
		node: n, member: m, restart: restart, witness: m.Role() == member.RoleWitness,
		state: b, links: links, clock: leader.NewClock(n.Clock), disk: datadir.NewGauge(n.FS, n.Dir.Path),
	}
}

// minTailBytes is the minimum size of a group's in-memory buffer of recent batches. A reader of the tail that
// falls further behind must start over.
const minTailBytes = 16 << 20

func (v *replica) options() raft.Options {
	m := datadir.EngineMemoryOf(&v.node.Config)
	return raft.Options{
		ID:        voter.ID(&member.Member{NodeID: v.member.NodeID, Replica: v.state.Member(v.member.NodeID).Replica, Incarnation: v.state.Incarnation()}),
		MustExist: v.state.Begun(),
		FS:        v.node.FS, Dir: v.node.Dir.Raft(), Transport: v.links, Clock: v.clock, Log: v.node.Log,
		CacheBytes: m.Cache, MaxMemTableBytes: m.MemTable, TailBytes: max(m.Tail, minTailBytes),
		PendingBytes: v.node.Config.NodeBuffer(raft.DefaultPendingBytes, 16<<20), BufferBytes: v.node.Config.NodeBuffer(raft.DefaultBufferBytes, 16<<20),
		MayLead: v.mayLead,
	}
}

// isLearner reports whether this node follows the log without a vote. A learner has no keys on its disk.
func (v *replica) isLearner() bool { return v.state.Member(v.member.NodeID).Learner }

func (v *replica) mayLead() bool {
	at := v.backedOff.Load()
	return !v.witness && !v.locked.Load() && (at == nil || time.Since(*at) >= leadBackoff) && v.clock.Skew() == 0
}

// leadBackoff is how long a node avoids leading after it failed to.
const leadBackoff = 15 * time.Second

// lead waits for elections, and calls serve for each term that this node wins: this is the
// failover loop. It returns when ctx ends, or with an error that must end the process.
func (v *replica) lead(ctx context.Context, serve func(*Term) error) error {
	r, err := v.open(ctx)
	if r == nil {
		return err
	}
	scrubbing, stop := context.WithCancel(ctx)
	var scrubs sync.WaitGroup
	scrubs.Go(func() { metascrub.Periodically(scrubbing, r.Scrub, v.node.Clock, v.node.Log) })
	defer scrubs.Wait()
	defer stop()
	for {
		e, err := r.AwaitLeadership(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		if v.witness { // Raft lets the only voter lead
			_ = e.Close() // which ends its term
			continue
		}
		v.node.Log.Info("this node is the leader now", "term", e.Term())
		term := &Term{v: v, raft: r, begun: time.Now(), Engine: e}
		if err := serve(term); ctx.Err() != nil {
			return err
		} else if errors.Is(err, datadir.ErrLocked) {
			v.node.Log.Warn("this node cannot lead until it, or another voter, is unlocked", "err", problem.OneLine(err))
			v.locked.Store(true)
		} else if err != nil && !errors.Is(err, datadir.ErrRestart) {
			if term.deposed() { // clients still have the writes that were not stored, and replay them
				v.node.Log.Info("this node is no longer the leader", "err", problem.OneLine(err))
			} else {
				v.node.Log.Error("this node cannot serve as leader: another voter may", "err", problem.OneLine(err))
				v.backedOff.Store(new(time.Now()))
			}
		}
		_ = e.Close() // its term has ended, or does now
		if v.locked.Load() {
			_ = datadir.AwaitPassword(ctx, v.node) // the next round notices that ctx has ended
			v.locked.Store(false)
		}
	}
}

// generation returns the generation of the local keyring file, or 0 if there is none.
func (v *replica) generation() uint64 {
	data, _ := osfs.ReadFile(v.node.FS, v.node.Dir.Keyring())
	g, _ := keyring.Generation(data) // 0 if it is missing or damaged
	return g
}

// onHeartbeat records the cluster's members, and retires this replica if the node is no longer a voter.
func (v *replica) onHeartbeat(g *peer.Heartbeat) {
	if g.Term >= v.state.Term() && len(g.Clock) == 2 {
		v.clock.Compare(leader.Span{From: time.UnixMilli(g.Clock[0]), To: time.UnixMilli(g.Clock[1])})
	}
	err := v.state.RecordMembers(g.Term, g.Level, g.Members)
	if failedBefore := v.recordFailed.Swap(err != nil); err != nil {
		if !failedBefore {
			v.node.Log.Warn("cannot record the members of the cluster; trying again", "err", err)
		}
		return
	}
	switch m := v.state.Member(v.member.NodeID); {
	case m.NodeID == 0 || v.state.Ended():
	case !m.Voter && !m.Learner:
		v.retire("this node is no longer a voter or learner")
	case m.Incarnation > v.state.Incarnation():
		v.reincarnate(m.Incarnation)
	}
}

// retire durably marks the replica for removal and restarts the server. The group has all that is in its log.
func (v *replica) retire(why string) {
	v.node.Log.Info(why)
	if err := v.state.End(false); err != nil {
		v.node.Log.Error("cannot remove this node's metadata and keys; trying again", "err", err)
		return
	}
	v.restart()
}

// forgetMetadata deletes a former voter's metadata and keys. With aside, it moves them into the subdirectory
// "before" instead. The voter state is removed last, so that an interrupted call is repeated at the next start.
func forgetMetadata(n *datadir.Node, aside bool) error {
	before := filepath.Join(n.Dir.Path, "before")
	paths := []string{n.Dir.Raft(), n.Dir.Meta(), n.Dir.Keyring(), n.Dir.TLS(), n.Dir.Token(), n.Dir.Credentials(), n.Dir.Voter()}
	if aside {
		if err := keepEarlierRetirement(n, before, paths); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "put "+before+" aside")
		}
		if err := osfs.MkdirSynced(n.FS, before, 0o700); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "make "+before)
		}
		if err := datadir.CopyPassword(n, before); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "make "+before)
		}
	}
	for _, path := range paths {
		var err error
		if aside && path != n.Dir.Voter() {
			err = moveInto(n.FS, path, before)
		} else {
			err = n.FS.RemoveAll(path)
		}
		if err == nil {
			err = n.FS.SyncDir(filepath.Dir(path))
		}
		if err == nil { // a keyring that a crash brings back needs its password
			err = n.KeyAgent.ForgetPassword(n.Dir)
		}
		if err != nil {
			return fsapi.Wrap(fsapi.IO, err, "put "+path+" aside")
		}
	}
	return nil
}

// keepEarlierRetirement renames dir to dir-TIME if moving paths into it would replace a file. The files that an
// interrupted forgetMetadata has moved are gone from paths, so its repetition continues in the same directory.
func keepEarlierRetirement(n *datadir.Node, dir string, paths []string) error {
	for _, path := range paths {
		if osfs.MayExist(n.FS, path) && osfs.MayExist(n.FS, filepath.Join(dir, filepath.Base(path))) {
			if err := n.FS.Rename(dir, dir+"-"+datadir.Timestamp(n.Clock.Now())); err != nil {
				return err
			}
			return n.FS.SyncDir(n.Dir.Path)
		}
	}
	return nil
}

// moveInto moves path into dir. It does nothing if path does not exist.
func moveInto(fsys osfs.FS, path, dir string) error {
	if _, err := fsys.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := fsys.Rename(path, filepath.Join(dir, filepath.Base(path))); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}

// becomeVoter stores the keys and certificates that a leader needs, if this node can open the keyring.
func (l *Agent) becomeVoter(ctx context.Context, q *peer.VoterKeys) error {
	l.voterMu.Lock() // the files that it writes have fixed names
	defer l.voterMu.Unlock()
	if l.keyTrial.err != nil { // this call may remove the cause
		l.keyTrial = keyTrial{}
	}
	if l.member.Role() == member.RoleWitness || len(q.Keyring) == 0 {
		return l.joinWithoutKeys(q.Members)
	}
	for name, data := range q.TLS {
		if name != filepath.Base(name) {
			return fsapi.Errorf(fsapi.Invalid, "%q is no name of a file", name)
		}
		if err := member.WriteFile(l.FS, filepath.Join(l.Dir.TLS(), name), data); err != nil {
			return err
		}
	}
	if err := l.Dir.WritePassword(l.FS, datadir.StoredPassword{Disk: q.Password, Memory: q.MemoryPassword}); err != nil {
		return err
	}
	if err := datadir.CheckKeyring(ctx, &l.Node, q.Keyring); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "node %s cannot open the keys of the store: %w", l.member.Name(), err)
	}
	tried := filepath.Join(l.Dir.Cluster(), "keyring")
	if err := member.WriteFile(l.FS, tried, q.Keyring); err != nil {
		return err
	}
	if l.replica == nil {
		if err := voter.CreateState(l.FS, l.Dir.Voter(), l.member.NodeID, false, q.Members); err != nil {
			return err
		}
		defer l.restart()
	}
	err := l.FS.Rename(tried, l.Dir.Keyring())
	if err == nil {
		err = l.FS.SyncDir(l.Dir.Path)
	}
	if err == nil && len(q.MemoryPassword) > 0 {
		err = l.Dir.EraseDiskPassword(ctx, l.FS)
	}
	return errors.Join(fsapi.Wrap(fsapi.IO, err, "write "+l.Dir.Keyring()), l.KeyAgent.StorePassword(ctx, &l.Node))
}

// joinWithoutKeys is becomeVoter for a learner, and for a witness, which stores no keys whatever it is sent. REQUIRES l.voterMu.
func (l *Agent) joinWithoutKeys(members []member.Member) error {
	if l.replica != nil {
		return nil
	}
	if err := voter.CreateState(l.FS, l.Dir.Voter(), l.member.NodeID, false, members); err != nil {
		return err
	}
	l.restart()
	return nil
}
