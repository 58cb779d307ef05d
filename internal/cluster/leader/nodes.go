package leader

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/settings"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Term is this node's Raft state during one term as leader, in a cluster with voters.
type Term interface {
	// Number is this node's member number.
	Number() member.NodeID
	// RaftID is a member's ID in Raft; 0 if it is not a voter.
	RaftID(member.NodeID) raft.NodeID
	// BeginRequest is raft.Leader.BeginRequest, with the number of the term.
	BeginRequest() (term uint64, confirm func(context.Context) error)
	// RaftNode is this node's Raft member.
	RaftNode() *raft.Node
	// Alone reports whether all other voters were declared lost for good, and none has been heard of since.
	Alone() bool
	// Recovery is the history that begins with a term that is Alone.
	Recovery() member.Lineage
	// Moved is the new address at which a voter was found before the election; "": it has not moved.
	Moved(member.NodeID) string
	// NodeClock is this node's guarded clock.
	NodeClock() *Clock
	// SetSuccessor sets the function that chooses the next leader when this one steps down; it returns 0 to
	// leave the choice to an election.
	SetSuccessor(func() member.NodeID)
	// SetStepDown sets the function that begins to shut this server down if another voter can lead, and reports whether it did.
	SetStepDown(func() bool)
	// Server is the node's own cluster port, which outlives the term.
	Server() *member.Server
}

// Part is this node's part in the group that it leads.
type Part interface {
	// Census returns the service that reports this node's state in all groups.
	Census(group uint32, own func() locate.Holding) member.Service
	// History returns the tracker of the history that this node follows in the group.
	History(*datadir.Node) *history.Tracker
	// Offline reports whether this process is a tool, and not a server.
	Offline() bool
}

// Options configure Nodes.
type Options struct {
	Node        *datadir.Node
	Meta        *meta.Store
	Space       *space.Budget
	Term        Term // nil: the cluster has no voters, and only this node can lead
	Incarnation identity.Incarnation
	Settings    *settings.Node // of this process

	Part Part
	Port *member.Port // of this node
	// Member is this node in a further group that follows the cluster map; nil in group 0, and before the conversion.
	Member *member.Membership
	// Map returns this node's cluster map, and a channel that is closed when there is a newer one.
	Map func() (*peer.Map, <-chan struct{})

	// These layers open after the nodes.
	Drives func() *drives.Manager
	Blob   func() *blob.Store
	Upkeep func() *upkeep.Upkeep
	Tally  func() *redundancy.Tally

	// DirtyInodes is local.FS.DirtyInodes, or all inodes while a volume cannot be read.
	DirtyInodes func(fsapi.VolumeID) local.InoRanges
	// ContinueEpoch carries the metadata backup epoch of the previous term, was, over into term.
	ContinueEpoch func(ctx context.Context, was, term uint64) error
	// ServersChanged is called when a voter reports a new REST address.
	ServersChanged func()
}

// Nodes tracks the other nodes of the cluster on the leader, and implements drives.Nodes. Safe for concurrent
// use.
type Nodes struct {
	n     *datadir.Node
	o     Options
	Table *member.Table
	Auto  *Autopilot
	term  atomic.Uint64 // fences changes to the drives of other nodes; 0: there is no cluster
	wake  chan struct{} // holds a token when the members may have changed

	stepDown func()                        // see OnStepDown
	server   atomic.Pointer[member.Server] // that other nodes connect to; nil while there is none

	voterErr  atomic.Pointer[string] // why Raft's voters differ from the member table's; nil: they match
	formatErr string                 // the failure that RaiseFormat logged last

	history   *history.Tracker
	others    atomic.Pointer[[]peer.OtherHistory] // the nodes of other histories in the last survey; nil: none
	starting  atomic.Bool                         // see peer.Heartbeat.Starting
	beginning sync.Mutex                          // held during BeginTerm

	adopter  adopter
	beacon   *locate.Beacon
	Serving  Serving
	replacer replacer
	settings *sharedSettings
	readable readableDrives

	mu    sync.Mutex
	peers map[member.NodeID]*Peer // guarded by mu
}

// Peer is the leader's connection to a node, and the result of its last heartbeat. With voters, the leader's
// own node is a peer too. Safe for concurrent use.
type Peer struct {
	Number  member.NodeID
	Link    *member.Link
	revoked bool // as member.Member.Revoked when Link was made

	restarted atomic.Pointer[time.Time] // when it was told to restart as a voter; nil: never

	mu      sync.Mutex
	since   time.Time       // when it became reachable or unreachable; zero: no heartbeat yet; guarded by mu
	changed bool            // its drives were not probed since then; guarded by mu
	err     error           // why it is unreachable; nil: it is reachable; guarded by mu
	lost    bool            // unreachable for lostTimeout; guarded by mu
	status  peer.NodeStatus // its last reply; guarded by mu
	offers  []remote.Offer  // guarded by mu

	keysSent time.Time // when it was last sent the keys; zero: not since it started; guarded by mu
	keysErr  error     // why it could not open them; guarded by mu

	clone   string    // address of the clone that was refused last; guarded by mu
	cloneAt time.Time // when; guarded by mu

	copyingAudit sync.Mutex // held during AuditLog.copyTo
	stateFiles   stateCopy

	reach    reachReport // guarded by mu
	reaching sync.Mutex  // held during the periodic askReach

	reconciling sync.Mutex // held during Nodes.reconcile; taken before all other locks
}

// Open reads the member table and begins a term, which fences every older process of this store off the
// drives of other nodes (D7). After an election it also sends the first heartbeats, and fails if this
// node's clock is too skewed to lead. It registers its close with o.Node.
func Open(ctx context.Context, o Options) (_ *Nodes, err error) {
	n := o.Node
	ns := &Nodes{n: n, o: o, wake: make(chan struct{}, 1), peers: map[member.NodeID]*Peer{}}
	ns.beacon, ns.history = newBeacon(n), o.Part.History(n)
	ns.starting.Store(true)
	ns.adopter = adopter{ns: ns, refused: map[fsapi.DriveID]refusedOffer{}}
	ns.Auto, ns.replacer = newAutopilot(ns), replacer{ns}
	if ns.Table, err = member.OpenTable(ctx, o.Meta, n.Keys.StoreKey(), n.Clock); err != nil {
		return nil, err
	}
	n.OnClose(ns.close)
	if o.Member != nil {
		m, _ := o.Map()
		// Without voters the metadata may have been restored, and may record a map version that no longer exists.
		var v member.MapVersion
		if o.Term != nil {
			v = m.Version
		}
		if err := ns.Table.Follow(ctx, o.Member.Identity, v, m.Members, m.OneCopy); err != nil && !errors.Is(err, fsapi.Stale) {
			return nil, err
		}
	}
	if o.Term != nil {
		err := ns.Table.SetLeader(ctx, o.Term.Number())
		if err == nil {
			err = recordMoves(ctx, ns)
		}
		if err == nil && o.Term.Alone() {
			err = ns.Table.SetVoters(ctx, []member.NodeID{o.Term.Number()})
		}
		if err == nil && o.Term.Alone() {
			err = ns.Table.SetLearners(ctx, nil) // a learner may have entries that this node lacks
		}
		if err != nil {
			return nil, err
		}
	}
	self, inCluster := ns.Table.Leader()
	if inCluster && o.Member == nil { // the machine or its configuration may have changed
		c := &n.Config.Cluster
		if !slices.Contains(ns.addresses(), self.Address) && len(ns.Table.Members()) > 1 {
			ns.beacon.Announce(self.Address) // for mounts
		}
		err := ns.Table.Update(ctx, self.NodeID, func(m *member.Member) {
			m.Address, m.Site, m.Rack = ns.addresses()[0], c.Site, c.Rack
		})
		if err != nil {
			return nil, err
		}
	}
	if err := ns.beginFirstTerm(ctx, self); err != nil {
		return nil, err
	}
	if ns.settings, err = openSettings(ctx, ns); err != nil {
		return nil, err
	}
	fenced := make(chan error, 1) // run in parallel with the heartbeats, which wait for the same dead nodes
	go func() { fenced <- ns.yieldToRecovery(ctx) }()
	if o.Term != nil {
		o.Term.SetSuccessor(ns.successor)
		ns.sendFirstHeartbeats(ctx)
		preferSuccessors(ns)
		err = ns.clocks().compare()
	}
	if err := cmp.Or(<-fenced, err); err != nil {
		return nil, err
	}
	ns.starting.Store(false)
	return ns, nil
}

// OnStepDown sets the function that shuts this server down gracefully, after which the process determines its
// role again. It must be called before any loop or door starts.
func (ns *Nodes) OnStepDown(stop func()) {
	if ns.stepDown = stop; ns.o.Term == nil {
		return
	}
	ns.o.Term.SetStepDown(func() bool {
		hasSuccessor := ns.handoverTarget().NodeID != 0
		if hasSuccessor {
			stop()
		}
		return hasSuccessor
	})
}

// Fence is the number of the current term; 0: there is no cluster.
func (ns *Nodes) Fence() uint64 { return ns.term.Load() }

// Peer returns a node; nil if it is not a member.
func (ns *Nodes) Peer(n member.NodeID) *Peer {
	ns.mu.Lock()
	defer ns.mu.Unlock()
	return ns.peers[n]
}

// disconnect closes the connections from a node that was removed or is lost.
func (ns *Nodes) disconnect(n member.NodeID) {
	if s := ns.server.Load(); s != nil {
		s.Disconnect(n)
	}
}

// BeginTerm implements drives.Nodes. It begins a fencing term that is higher than both the last term and above.
func (ns *Nodes) BeginTerm(ctx context.Context, above fsapi.Fence) error {
	ns.beginning.Lock()
	defer ns.beginning.Unlock()
	was := ns.Table.Term()
	term, err := ns.Table.RaiseTerm(ctx, uint64(above))
	if err != nil || term == 0 {
		return err
	}
	ns.term.Store(term)
	if ns.o.Term != nil && !ns.o.Term.Alone() { // otherwise the drives of lost voters may have batches that this node lacks
		if err := ns.o.ContinueEpoch(ctx, was, term); err != nil {
			return err
		}
	}
	// The features of this cluster version are used unconditionally, so a release that would misread them must
	// never lead again.
	if err := requireStoredVersion(ctx, ns); err != nil {
		return err
	}
	ns.syncPeers()
	return nil
}

// Term implements drives.Nodes.
func (ns *Nodes) Term() remote.Term {
	return remote.Term{Number: fsapi.Fence(ns.term.Load()), Leader: ns.o.Incarnation.String()}
}

// syncPeers creates a peer for each new member, and closes those of removed members.
func (ns *Nodes) syncPeers() {
	members := ns.Table.Members()
	ns.mu.Lock()
	defer ns.mu.Unlock()
	for number, p := range ns.peers {
		if m := member.Find(members, number); m.NodeID == 0 || m.Revoked() != p.revoked {
			delete(ns.peers, number)
			go p.Link.Close()
		}
	}
	for _, m := range members {
		if m.Leader && ns.o.Term == nil || ns.peers[m.NodeID] != nil {
			continue
		}
		number := m.NodeID
		ns.peers[number] = &Peer{Number: number, revoked: m.Revoked(), Link: member.NewLink(member.LinkOptions{
			Identity: ns.Table.Identity(), Service: peer.DriveService, KeyFingerprint: m.KeyFingerprint,
			Target: func() ([]string, member.NodeID) { return []string{ns.Member(number).Address}, number },
		})}
	}
}

// Member returns a node's entry in the member table. Only NodeID is set if the node was removed.
func (ns *Nodes) Member(n member.NodeID) member.Member {
	m := member.Find(ns.Table.Members(), n)
	m.NodeID = n
	return m
}

// Peers returns all peers, by member number.
func (ns *Nodes) Peers() []*Peer {
	ns.mu.Lock()
	defer ns.mu.Unlock()
	return slices.SortedFunc(maps.Values(ns.peers), func(a, b *Peer) int { return cmp.Compare(a.Number, b.Number) })
}

func (ns *Nodes) close() error {
	for _, p := range ns.Peers() {
		p.Link.Close()
	}
	return nil
}

// membersChanged is called after a node has joined, left or moved. It triggers a heartbeat.
func (ns *Nodes) membersChanged(member.NodeID) {
	ns.syncPeers()
	if ns.o.Term == nil { // a voter learns of removed nodes from its own heartbeats
		_ = ns.history.Lead(ns.Table) // only a leader that is stopping has left its history
	}
	chans.Wake(ns.wake)
}

// RequireVersion raises the cluster version to l. Call it before using a feature that came with l:
// fsapi.NotSupported while a node does not support it.
func (ns *Nodes) RequireVersion(ctx context.Context, l member.Level) error {
	if l >= member.OneClusterLevel && ns.Table.Level() < l && !datadir.AllowsFormat(ns.n, keyring.Format16) {
		return fsapi.Errorf(fsapi.NotSupported, "this needs format 16: remove data.max_format from the configuration of the voters, and restart them")
	}
	self, _ := ns.Table.Leader()
	known := map[member.NodeID]member.Level{self.NodeID: member.NewestLevel}
	for _, p := range ns.Peers() {
		if _, status, _, err := p.Status(); err == nil {
			known[p.Number] = status.Level
		}
	}
	return ns.Table.RaiseLevel(ctx, l, known, api.Version())
}

// peerByName looks a node up: fsapi.NotExist, or fsapi.Invalid for a leader that is not its own peer.
func (ns *Nodes) peerByName(name string) (*Peer, member.Member, error) {
	m, err := ns.Table.ByName(name)
	if err != nil {
		return nil, m, err
	}
	if p := ns.Peer(m.NodeID); p != nil {
		return p, m, nil
	}
	return nil, m, fsapi.Errorf(fsapi.Invalid, "%s is this machine: give the path alone", name)
}

// Unreachable returns why the last heartbeat failed; nil if it succeeded, or none was sent yet.
func (p *Peer) Unreachable() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

// peerConn is the connection to a node's drives. Calls fail at once while the node is unreachable.
type peerConn struct{ p *Peer }

var _ remote.Node = peerConn{}

// Drive calls wait for a node that is restarting to become a voter. The restart is automatic, and the node may
// have the only copy of some data, so failing the calls would show clients errors in a healthy cluster.
const (
	restartTimeout = 10 * time.Second
	restartPoll    = 100 * time.Millisecond
)

// restarting reports whether the node was told to restart a moment ago, and has not answered as a voter yet.
func (p *Peer) restarting() bool {
	at := p.restarted.Load()
	if at == nil || time.Since(*at) > restartTimeout {
		return false
	}
	if _, status, _, err := p.Status(); err == nil && status.Votes {
		p.restarted.CompareAndSwap(at, nil)
		return false
	}
	return true
}

func (r peerConn) connect(ctx context.Context, lane func(context.Context) (*rpc.Client, error)) (*rpc.Client, error) {
	for r.p.restarting() {
		if c, err := lane(ctx); !errors.Is(err, fsapi.NoDevice) || clock.Sleep(ctx, clock.Real, restartPoll) != nil {
			return c, err
		}
	}
	if err := r.p.Unreachable(); err != nil {
		return nil, fsapi.Wrap(fsapi.NoDevice, err, "the node is unreachable")
	}
	return lane(ctx)
}

// Control implements remote.Node.
func (r peerConn) Control(ctx context.Context) (*rpc.Client, error) {
	return r.connect(ctx, r.p.Link.Control)
}

// Bulk implements remote.Node.
func (r peerConn) Bulk(ctx context.Context) (*rpc.Client, error) {
	return r.connect(ctx, r.p.Link.Bulk)
}

// Status returns the node's last reply, and since when it has been reachable or not. err is set if it is
// unreachable, no heartbeat was sent yet, or p is nil.
func (p *Peer) Status() (offers []remote.Offer, status peer.NodeStatus, since time.Time, err error) {
	if p == nil {
		return nil, status, since, errors.New("it is not a member")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err = p.err; p.since.IsZero() {
		err = errors.New("no heartbeat has been sent to it yet")
	}
	return p.offers, p.status, p.since, err
}

// Answers reports whether Status returns no error.
func (p *Peer) Answers() bool {
	_, _, _, err := p.Status()
	return err == nil
}

// addresses returns where other nodes reach this machine.
func (ns *Nodes) addresses() []string { return forward.NodeAddresses(&ns.n.Config.Cluster) }

// Hosts returns the names and addresses of all nodes: clients may connect to any of them.
func (ns *Nodes) Hosts() (list []string) {
	for _, m := range ns.Table.Members() {
		list = append(list, m.Name)
		if host, _, err := net.SplitHostPort(m.Address); err == nil && host != "" {
			list = append(list, host)
		}
	}
	return list
}
