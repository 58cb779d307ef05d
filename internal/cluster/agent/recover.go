package agent

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/cluster/group"
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// Remains describes a surviving voter's Raft log, as 'strake cluster recover' reports it.
type Remains struct {
	Node string `json:"node"`
	// Term and Index are the end of the log. The most complete log has the highest term, and then the highest
	// index.
	Term  uint64    `json:"term"`
	Index uint64    `json:"index"`
	Last  time.Time `json:"last,omitzero"` // the time of the newest change, if the log still has one
	Alone bool      `json:"alone"`         // the node is the only voter from its next start
	// Group is the metadata group described. For group 0, Groups describes the further groups.
	Group  uint32    `json:"group,omitempty"`
	Groups []Remains `json:"groups,omitempty"`
	Quorum
	// Refused is the reason why the group cannot be recovered on this node, or "".
	Refused string `json:"refused,omitempty"`
}

// Quorum lists the surviving and the missing voters of a group.
type Quorum struct {
	Present []string `json:"present,omitempty"`
	Missing []string `json:"missing,omitempty"`
	Healthy bool     `json:"healthy,omitempty"` // Present is a majority, so the group must not be recovered
}

// censusTimeout is how long a recovery waits for a node before treating it as lost.
const censusTimeout = 5 * time.Second

// Survivors records which running nodes still have a log of each group. Every recovery consults it, because
// recovering a group that still has a quorum would create two leaders with diverging histories. Not safe for
// concurrent use.
type Survivors struct {
	census  locate.Census
	voters  map[uint32][]string // each group's voters, as last known on this node
	records []group.Record      // the further groups, from the cluster map or a restored group 0
	self    string              // the name of this stopped node; "" if it is not a member
}

// FindSurvivors takes a census of the members known to the stopped node that cfg describes. The result is empty
// if the data directory does not belong to a cluster node. It returns fsapi.IO if a file that names the members
// cannot be read, since running voters would then count as lost.
func FindSurvivors(ctx context.Context, cfg config.Config) (*Survivors, error) {
	h, s := NewHost(cfg, slog.New(slog.DiscardHandler), nil), &Survivors{census: locate.Census{}, voters: map[uint32][]string{}}
	state, stateErr := voter.OpenState(h.node.FS, h.node.Dir.Voter())
	for _, err := range []error{h.memberErr, h.mapErr, h.recordsErr, stateErr} {
		if errors.Is(err, fsapi.IO) && !osfs.Absent(err) {
			return nil, fsapi.Errorf(fsapi.IO, "cannot find out which nodes still run: %w. Nothing was changed. "+
				"If that file is lost for good, delete it and its %s, and repeat the command", err, ditto.Suffix)
		}
	}
	self := h.member.Load()
	if self == nil {
		return s, nil
	}
	m, _ := h.Map()
	m = cmp.Or(m, new(peer.Map))
	nodes := m.Members
	if stateErr == nil && (nodes == nil || !state.IsAlone()) {
		nodes = state.Members()
	}
	s.self, s.voters[0] = self.Name(), votersOf(nodes)
	for _, g := range m.Groups {
		s.voters[g.Number], s.records = g.Voters, append(s.records, group.Record{Number: g.Number, Ended: g.Removed})
	}
	s.census = locate.TakeCensus(ctx, self.Identity, nodes, censusTimeout)
	own := map[uint32]locate.Holding{} // this node's votes count, since it can be restarted
	for _, number := range append(slices.Collect(maps.Keys(h.records)), 0) {
		at := h.node.Dir
		if number != 0 {
			at = at.Group(number)
		}
		if osfs.MayExist(h.node.FS, at.Voter()) {
			own[number] = storedHolding(at, s.self)
		}
	}
	s.census[s.self] = locate.Holdings{Groups: own}
	return s, nil
}

// Vet returns a recovery.Vet that finds further survivors, and then calls judge.
func (s *Survivors) Vet(judge func() error) func(context.Context, *meta.Store, []byte) error {
	return func(ctx context.Context, m *meta.Store, storeKey []byte) error {
		if err := s.ask(ctx, m, storeKey); err != nil {
			return err
		}
		return judge()
	}
}

// ask extends the census with the members listed in the restored metadata of group 0, authenticating with the
// restored CA. It then also queries members that appear only in those nodes' newer cluster maps.
func (s *Survivors) ask(ctx context.Context, m *meta.Store, storeKey []byte) (err error) {
	if s.records, err = group.ReadRecords(ctx, m); err != nil {
		return err
	}
	t, err := member.OpenTable(ctx, m, storeKey, clock.Real)
	if err != nil || t.Identity() == nil {
		return err
	}
	known := t.Members()
	s.voters[0] = votersOf(known)
	for _, r := range s.records {
		if s.voters[r.Number] = r.Voters; len(r.Voters) == 0 {
			s.voters[r.Number] = s.voters[0]
		}
	}
	maps.Copy(s.census, locate.TakeCensus(ctx, t.Identity(), known, censusTimeout))
	later := slices.DeleteFunc(slices.Clone(s.census.Map().Members), func(m member.Member) bool { return slices.Contains(known, m) })
	maps.Copy(s.census, locate.TakeCensus(ctx, t.Identity(), later, censusTimeout))
	return ctx.Err()
}

// Groups returns the further groups that may have volumes, given those that were found on disks.
func (s *Survivors) Groups(found []uint32) []uint32 {
	for _, h := range s.census {
		found = slices.AppendSeq(found, maps.Keys(h.Groups))
	}
	return slices.DeleteFunc(group.Live(found, s.records), func(number uint32) bool { return number == 0 })
}

// Quorum reports which voters of a group survive, and whether they are a majority.
func (s *Survivors) Quorum(number uint32) (q Quorum) {
	q.Present, q.Missing = s.census.Voters(number, s.voters[number])
	q.Healthy = len(q.Present) > len(q.Missing)
	return q
}

// HasLog reports whether this node has a Raft log of the group.
func (s *Survivors) HasLog(number uint32) bool {
	return len(s.census[s.self].Groups[number].Voters) > 0
}

// Best returns the running voter with the highest commit index in a group, or "" if none exceeds index.
func (s *Survivors) Best(number uint32, index uint64) (name string) {
	for _, node := range s.Quorum(number).Present {
		if commit := s.census[node].Groups[number].Commit; commit > index {
			name, index = node, commit
		}
	}
	return name
}

// Recover describes this stopped node's log of the group cfg.Group. With alone, it also makes the node the only
// voter in a new history, unless the result is Healthy or Refused. It returns fsapi.Busy if the node's server is
// running. vet may refuse the change; it is called with the data directory locked.
func (s *Survivors) Recover(cfg config.Config, alone bool, vet func(*StoppedVoter) error) (out Remains, err error) {
	out = Remains{Node: s.self, Group: cfg.Group, Quorum: s.Quorum(cfg.Group)}
	log, err := telemetry.NewLogger(os.Stderr, cfg.Log.Level, cfg.Log.Format)
	if err != nil {
		return out, err
	}
	l, err := New(cfg, log, NewHost(cfg, log, nil).Part(cfg.Group))
	if err != nil {
		return out, err
	}
	restoredWithoutVoters := l == nil && s.self != "" && len(storedHolding(datadir.Layout{Path: cfg.Data.Dir}, s.self).Voters) > 0
	isVoter := l != nil && l.replica != nil && !l.replica.isLearner()
	switch {
	case restoredWithoutVoters:
		// It serves its metadata by itself, and needs no majority.
		out.Quorum = Quorum{Present: []string{s.self}, Healthy: true}
		return out, nil
	case !isVoter:
		out.Refused = cfg.Data.Dir + " is not the data directory of a voter"
		return out, nil
	case l.replica.witness:
		out.Refused = "node " + s.self + " is a witness: it has no keys, and cannot continue alone"
		return out, nil
	}

	// The lock keeps the node's server from starting until the end.
	lock, err := l.Dir.Take(l.FS)
	if err != nil {
		return out, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	r, err := raft.SummarizeLog(l.replica.options())
	if err != nil {
		return out, err
	}
	out.Term, out.Index = r.Term, r.Index
	if r.Last.Seq != 0 {
		out.Last = r.Last.Stamp.Time()
	}

	onlySurvivor := slices.Equal(out.Present, []string{s.self})
	onlyGroup := cfg.Group == 0 && len(s.records) == 0
	if onlySurvivor && (l.replica.state.IsAlone() || onlyGroup) {
		// A sole voter may repeat the command, for example after it crashed halfway.
		out.Healthy = false
	}
	if out.Healthy {
		// A majority survives. A second history beside it would split the cluster.
		return out, nil
	}
	if s.Best(cfg.Group, r.Index) != "" {
		// Continuing from here would lose committed changes that still exist.
		out.Refused = "node " + s.self + " lacks changes that another voter has"
		return out, nil
	}
	if !alone {
		return out, nil
	}
	if err := vet(&StoppedVoter{member: l.member, raft: l.replica.options()}); err != nil {
		return out, err
	}
	if err := s.continueAlone(l, cfg.Group); err != nil {
		return out, err
	}
	out.Alone = true
	return out, nil
}

// continueAlone begins a new history of a group, in which the stopped node of l is the only voter.
func (s *Survivors) continueAlone(l *Agent, number uint32) error {
	self := l.member.NodeID
	next := history.Begin(history.NewID(), number, l.replica.state.Term(), s.census)
	next.Founder, next.Origin = self, l.replica.state.Member(self).Address
	next.Consulted = s.census.Nodes()
	next.Isolated = len(next.Consulted) == 0 // this machine may be a clone of the voter

	// The history is recorded first, so that the rewritten log never runs under the old one.
	if err := l.replica.state.Alone(self, next); err != nil {
		return err
	}
	return raft.Recover(l.replica.options())
}

// lastBatch returns the position of an engine, without an epoch.
func lastBatch(e kv.Engine) (checkpoint.Position, error) {
	s, err := e.Snapshot()
	if err != nil {
		return checkpoint.Position{}, err
	}
	end := checkpoint.Position{Seq: s.Seq(), Stamp: s.Stamp()}
	return end, s.Close()
}

// recordForkPoint records where the log ended when this node became the only voter. The lost voters may have
// backed up later batches to drives, and the record makes the store preserve those drives. Later content on any
// other drive goes to lost+found.
func recordForkPoint(ctx context.Context, m *meta.Store, end checkpoint.Position, now time.Time) (err error) {
	if end.Epoch, err = backup.RecordedEpoch(ctx, m); err != nil {
		return err
	}
	// Hold: the lost voters may return with their logs, which still need the segments that this one deletes.
	if err := m.RecordRewind(ctx, meta.Rewind{Hold: true, To: end.Stamp.Time().UTC()}); err != nil {
		return err
	}
	// 'meta restore --undo' would otherwise go back to before an earlier restore, and take this hold for that one's.
	if err := m.DeleteSetting(ctx, "restore.undo"); err != nil {
		return err
	}
	return drives.RecordRecovery(ctx, m, rollback.Recovery{Head: end, Time: now.UTC()})
}
