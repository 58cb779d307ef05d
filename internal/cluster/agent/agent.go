package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/follower"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/history"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/cluster/voter"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/transport/stream"
)

// Agent is the process of a node that has joined a cluster. It serves its drives to the leader;
// only a voter also has the metadata and the keys, and may lead. Safe for concurrent use.
type Agent struct {
	datadir.Node
	// Doors, if set before Run, serves clients on this node until ctx ends. A leader that is stopping keeps its
	// term until Doors has returned.
	Doors  func(ctx context.Context)
	Mounts *Mounts // of the process; the caller sets it before Run

	started     time.Time
	member      *member.Membership
	driveServer *remote.Server
	dirs        *driveDirs
	replica     *replica // nil: the node is neither voter nor learner
	history     *history.Tracker
	roster      roster
	copies      leaderCopies
	ready       readiness
	keyTrial    keyTrial // guarded by voterMu
	direct      *directIO
	tasks       *tasks // set by run
	proxy       *forward.Proxy
	search      *addressSearch
	part        *Part
	server      *member.Server     // set by run
	socket      *rest.Server       // answers on the administration socket while this node does not lead; set by run
	waiting     *forward.Gate      // passes connections to socket; set by run
	port        string             // on which the leader reaches this machine
	urls        discovery.URLCache // of the REST door, for heartbeats

	// Reads answers requests from this node's copy of the metadata, when it has one.
	Reads *follower.Reads
	// Settings are the shared settings, and the certificates that follow them.
	Settings *Settings

	term    atomic.Uint64        // of the last heartbeat
	leading atomic.Pointer[Term] // nil: this node is not the leader
	voterMu sync.Mutex           // held by becomeVoter and tryKeys

	storeID atomic.Pointer[string] // nil until a leader has named it
	refused atomic.Pointer[error]  // why the leader rejected this node's registration, or nil

	abandoned atomic.Bool // unsaved data was given up: exit without closing anything

	removed    chan struct{} // closed when the node has left its cluster
	restarting chan struct{} // closed when its role has changed
	once       sync.Once

	mounting, notMounting sync.Once // see mountFiles
}

// New returns the agent of a data directory, or nil if that holds, or will hold, a store that
// is not shared with other voters.
func New(cfg config.Config, log *slog.Logger, p *Part) (*Agent, error) {
	l := &Agent{part: p, Node: datadir.New(cfg, log), started: time.Now(), removed: make(chan struct{}), restarting: make(chan struct{})}
	// A new leader makes each voter check the keyring. The key cache avoids running Argon2id then, which would
	// starve Raft of CPU time.
	if l.KeyAgent, l.KeyCache = &p.Host.Keys, &p.Host.Keys.Cache; cfg.Group != 0 && p.Member == nil {
		l.KeyCache = new(keyring.KeyCache)
	}
	state, err := voter.OpenState(l.FS, l.Dir.Voter())
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return nil, err
	}
	if p.Member != nil {
		if err := p.convert(&l.Node, state); err != nil {
			return nil, err
		}
	}
	if state != nil && state.Ended() {
		if err := forgetMetadata(&l.Node, state.Aside()); err != nil {
			return nil, err
		}
		state = nil
	}
	if made, err := l.Dir.Exists(l.FS); (made || p.founds) && state == nil || err != nil || cfg.Engine.Shared() {
		return nil, err
	}
	m := p.Member
	if m == nil {
		m, err = member.OpenMembership(l.FS, l.Dir.Cluster(), l.Clock)
	} else {
		err = fsapi.Wrap(fsapi.IO, osfs.MkdirSynced(l.FS, l.Dir.Cluster(), 0o700), "make "+l.Dir.Cluster())
	}
	switch {
	case errors.Is(err, fsapi.NotExist) && cfg.Group == 0:
		return nil, nil
	case errors.Is(err, fsapi.NotExist):
		return nil, fsapi.Errorf(fsapi.Busy, "this node joins group %d when it gets the cluster map, for which all nodes must be upgraded", cfg.Group)
	case err != nil:
		return nil, err
	case cfg.Group == 0:
		p.Host.SetMembership(m) // this Membership receives the renewed certificates
	}
	l.member = m
	l.search = newAddressSearch(l)
	l.Settings = openSettings(&l.Node, l.leaderLink, l.term.Load)
	l.driveServer = remote.NewServer(remote.ServerOptions{
		FS: l.FS, FallbackTermDir: l.termsDir(), Clock: l.Clock, Buffer: int(l.Config.NodeBuffer(dir.DefaultBuffer, dir.LeastBuffer)),
		CheckNode: func(repair bool) []ditto.Finding { return datadir.CheckFiles(&l.Node, repair) },
	})
	if state != nil {
		l.replica = newReplica(&l.Node, m, state, p.transport(cfg.Group, m, state, l.search.finder), l.restart)
	}
	l.history = l.openHistory()
	m.SetClaim(l.history.Claim)
	l.direct = newDirectIO(l)
	l.Reads = follower.NewReads(l.direct, p.Host.reads, l.Log)
	l.proxy = forward.NewProxy(forward.ProxyOptions{
		Config: l.Settings.Live, Log: log, Member: m, Leader: l.leaderAddress, Fallback: func(c net.Conn) bool { return l.waiting.Pass(c) },
	})
	if l.dirs, err = driveDirsFor(&l.Node, m, l.driveServer, state != nil); err != nil {
		return nil, err
	}
	if cfg.Group == 0 {
		l.dirs.found = p.Host.makeGroupDirs
	}
	return l, nil
}

// Run serves until ctx ends or the node has left its cluster, and calls lead for each term in which
// the node is the leader. again receives further requests to stop. datadir.ErrRestart means that
// the node's role has changed.
func (l *Agent) Run(ctx context.Context, again <-chan struct{}, out io.Writer, lead Lead) (err error) {
	lock, err := l.Dir.Take(l.FS)
	if err != nil {
		return err
	}
	l.OnClose(lock.Close)
	l.OnClose(l.driveServer.Close)
	datadir.RepairFiles(&l.Node)
	datadir.EraseMovedPassword(&l.Node)
	defer func() {
		if !l.abandoned.Load() {
			err = errors.Join(err, l.CloseLayers())
		}
	}()

	if l.tasks, err = newTasks(l); err != nil {
		return err
	}
	l.OnClose(l.tasks.close)
	host, first, listen := l.part.Host, l.Config.Group == 0, l.Config.Cluster.Listen
	var at net.Listener // nil in a further group, which shares the port of group 0
	if l.part.Member == nil {
		if at, err = forward.ListenTCP("cluster.listen", listen, "give another"); err != nil {
			return err
		}
		defer func() { _ = at.Close() }()
		listen = at.Addr().String()
	}
	_, l.port, _ = net.SplitHostPort(listen) // it was validated
	o := member.ServerOptions{
		Identity: l.member.Identity, Port: &host.Port, Log: l.Log,
		MaxInFlightBytes: int(l.Config.NodeBuffer(member.DefaultMaxInFlightBytes, 16<<20)),
		Services: []member.Service{{
			Name: peer.DriveService, AllowedCallers: member.LeaderOnly,
			Open: func(from member.Caller) (rpc.Handler, error) {
				c := &leaderCalls{Handler: l.driveServer.Handler(), l: l, from: from}
				c.claim.Store(from.Claim)
				return c, nil
			},
		}, l.direct.service(), l.search.finder.Service()},
	}
	o.AcceptForwarded, o.AllowedForwarders = l.proxy.Receive, member.Anybody
	o.Addresses = func(c member.Caller) []string { return callerAddresses(l, c) }
	if l.replica != nil {
		l.OnClose(l.replica.close)
		o.Admit, o.Services = l.replica.state.Admit, append(o.Services, l.replica.links.Service())
	}
	l.OnClose(l.direct.close)
	o.Services = append(o.Services, l.tasks.service(), l.part.Census(l.Config.Group, l.holding))
	defer l.Config.Share.Follow(func() { l.direct.staged.Resize(l.Config.MemorySizes().Dirty) })()
	if err := l.openSocket(); err != nil {
		return err
	}

	if l.replica == nil || !l.replica.onlyCopy() { // a node with the only copy is about to lead again
		client.EndRestart(l.Dir.Path)
	}

	background, stop := context.WithCancel(context.WithoutCancel(ctx))
	var loops sync.WaitGroup
	l.dirs.probeAll()
	loops.Go(func() { l.dirs.run(background) })
	loops.Go(func() { l.proxy.Run(background) })
	loops.Go(func() { // the leader's scrub reaches only nodes with drives
		metascrub.Periodically(background, func(context.Context) error { datadir.RepairFiles(&l.Node); return nil }, l.Clock, l.Log)
	})
	if first {
		host.start(l.dirs)
	}
	host.update(l.Config.Group, func(p *runningPart) { p.agent = l })
	defer host.update(l.Config.Group, func(p *runningPart) { p.agent = nil })
	if l.server = member.NewServer(o); at != nil { // otherwise the cluster map has all addresses
		loops.Go(func() { l.register(background) })
		loops.Go(func() { l.search.finder.Run(background) })
		l.server.Serve(at)
	}
	if err := l.announce(out, listen); err != nil {
		l.Log.Warn("nobody reads what the server prints", "err", err)
	}
	if first {
		sdnotify.FeedWatchdog(ctx, l.Log, client.Dial("", "", l.Dir.Path).Ping)
		sdnotify.Notify("READY=1")
	}
	if err = l.wait(ctx, lead); first && !l.abandoned.Load() { // after the leader, which may use the other groups
		err = cmp.Or(host.Stop(again), err)
	}
	if stop(); l.abandoned.Load() {
		return err
	}
	limited, cancel := context.WithTimeout(context.Background(), stream.ShutdownGrace)
	defer cancel()
	err = errors.Join(err, l.socket.Shutdown(limited), l.server.Shutdown(limited))
	loops.Wait()
	return err
}

// wait returns when the node is to stop. Until then it leads whenever it is elected.
func (l *Agent) wait(ctx context.Context, lead Lead) (err error) {
	terms, end := context.WithCancel(context.WithoutCancel(ctx))
	defer end()
	open, closeDoors := context.WithCancel(terms)
	defer closeDoors()
	var doors sync.WaitGroup
	if l.Doors != nil {
		doors.Go(func() { l.Doors(open) })
	}
	if l.Trusted() { // otherwise onHeartbeat mounts once the node is trusted
		l.mountFiles()
	}
	ended := make(chan error, 1)
	if l.replica != nil {
		go func() { ended <- l.replica.lead(terms, func(t *Term) error { return l.serveTerm(terms, t, lead) }) }()
	}
	select {
	case <-ctx.Done():
	case <-l.removed:
	case <-l.restarting:
		err = datadir.ErrRestart
	case err = <-ended:
		return err
	}
	l.Log.Info("stopping")
	if err == nil && l.Config.Group == 0 {
		sdnotify.Notify("STOPPING=1")
	}
	closeDoors()
	doors.Wait() // their unsaved data needs a leader
	end()
	if l.replica != nil {
		err = errors.Join(err, <-ended)
	}
	return err
}

// Lead serves the store for one term as leader, until ctx or the term ends. closed is false if the operator
// abandoned unsaved data: the store is then still open, and the process must exit.
type Lead func(ctx context.Context, p *Part) (closed bool, err error)

func (l *Agent) serveTerm(ctx context.Context, t *Term, lead Lead) error {
	t.Gates, t.server = l.proxy.Lead(t.Engine.Done()), l.server
	t.Settings, t.finder = l.Settings.Node, l.search.finder
	l.leading.Store(t)
	defer l.leading.Store(nil)
	closed, err := lead(ctx, &Part{Host: l.part.Host, Member: l.part.Member, Term: t, history: l.history})
	l.proxy.StepDown()
	if !closed {
		l.abandoned.Store(true)
	}
	return err
}

// restart schedules a restart in the node's new role, after ReplyGrace so that the current call gets its reply.
func (l *Agent) restart() {
	l.once.Do(func() {
		client.BeginRestart(l.Dir.Path)
		time.AfterFunc(ReplyGrace, func() { close(l.restarting) })
	})
}

func (l *Agent) announce(out io.Writer, listen string) error {
	p := &banner.Printer{Out: out}
	p.Line("data    %s", l.Dir.Path)
	p.Line("cluster this is node %s, and listens at %s for the other nodes", l.member.Name(), listen)
	for _, o := range l.driveServer.Offers() {
		if o.Error != "" {
			p.Line("drive   %s: %s", o.Name, o.Error)
		} else {
			p.Line("drive   %s at %s", o.Name, o.Path)
		}
	}
	p.Line("stop    Ctrl-C here, or kill -TERM %d", os.Getpid())
	p.Line("ready   strake %s", api.Version())
	return p.Err
}

// leaderCalls handles the leader's calls to this node. It passes drive I/O on to the embedded Handler.
type leaderCalls struct {
	rpc.Handler // of drives
	l           *Agent
	from        member.Caller
	claim       atomic.Pointer[member.Claim] // the caller's latest; nil: it has stated none
}

var _ io.Closer = (*leaderCalls)(nil)

// Close implements io.Closer.
func (c *leaderCalls) Close() error { return c.Handler.(io.Closer).Close() }

// Call implements rpc.Handler.
func (c *leaderCalls) Call(ctx context.Context, q *rpc.Call) (rpc.Reply, error) {
	if q.Op != peer.OpHeartbeat {
		if err := c.admit(ctx, q); err != nil {
			return rpc.Reply{}, err
		}
	}
	switch q.Op {
	case peer.OpHeartbeat:
		g, err := peer.DecodeRequest[peer.Heartbeat](q)
		if err != nil {
			return rpc.Reply{}, err
		}
		report, err := c.admitHeartbeat(ctx, &g)
		if err != nil {
			return rpc.Reply{}, err
		}
		c.l.onHeartbeat(&g)
		conf := &c.l.Config.Cluster
		status := peer.NodeStatus{
			Version: api.Version(), Site: conf.Site, Rack: conf.Rack, Now: c.l.Clock.Now().UnixMilli(),
			Level: member.NewestLevel, Started: c.l.started.UnixMilli(), History: report,
		}
		if status.Features = peer.AllFeatures; c.l.Config.Group == 0 {
			m, _ := c.l.part.Host.Map()
			status.Groups, status.Map = c.l.part.Host.States(), cmp.Or(m, new(peer.Map)).Version
			status.MountTrouble, status.DeadBinds = c.l.Mounts.trouble(), c.l.Mounts.ended.DeadBinds()
		}
		status.Settings, status.Delayed = new(c.l.Settings.State()), c.l.direct.speeds.exchange(g.Slow)
		if c.l.replica != nil {
			status.Votes = true
			status.Keys = c.l.replica.generation()
			status.HTTP = forward.HTTPAddress(c.l.Settings.Live.Now())
			status.Incarnation = c.l.replica.state.Incarnation()
			if status.Witness = c.l.replica.witness; status.Witness || c.l.replica.isLearner() {
				status.HTTP = "" // clients must not take it for a server that can lead
			}
			status.URLs = c.l.urls.Get(status.HTTP, c.l.Clock.Now())
			status.Full = c.l.replica.disk.Full() != nil
			strain := c.l.replica.status().Strain
			status.Strain, status.Starved = strain.String(), strain.Starved
			why, lost := c.l.replica.failureState()
			if status.Lost = lost; why != nil {
				status.Trouble = problem.OneLine(why)
			}
		}
		return peer.EncodeReply(status, nil)
	case peer.OpMakeVoter:
		return peer.Acknowledge(q, func(k *peer.VoterKeys) error { return c.l.becomeVoter(ctx, k) })
	case peer.OpGroupKeys:
		q, err := peer.DecodeRequest[peer.GroupKeys](q)
		if m, _ := c.l.part.Host.Map(); err == nil && m != nil && q.Term < m.Version.Term {
			err = fsapi.Errorf(fsapi.Fenced, "this node knows a newer leader")
		} else if err == nil && c.l.Config.Group == 0 {
			err = c.l.KeyAgent.Receive(ctx, &c.l.Node, q.SharedKeys)
		}
		return peer.EncodeReply(struct{}{}, err)
	case peer.OpMap:
		m, err := peer.DecodeRequest[peer.Map](q)
		if err == nil && c.l.Config.Group == 0 {
			err = c.l.part.Host.SetMap(&m, false)
		}
		return peer.EncodeReply(struct{}{}, err)
	case peer.OpSettings, peer.OpCheckSettings:
		return peer.Answer(q, func(s *peer.Settings) (peer.SettingsState, error) { return c.l.Settings.answer(ctx, q.Op, *s) })
	case peer.OpStagedRead, peer.OpStagedRelease, peer.OpStagedFlush:
		return c.l.direct.answer(ctx, q)
	case peer.OpAuditAppend, peer.OpAuditSearch, peer.OpStateFile:
		return c.l.copies.answer(c.l, q)
	case peer.OpReach:
		return peer.Answer(q, func(r *peer.ReachRequest) (peer.Reach, error) { return answerReach(ctx, c.l, r) })
	case peer.OpTask:
		return peer.Answer(q, func(t *peer.TaskRequest) (blob.TaskReport, error) { return c.l.tasks.answer(ctx, t) })
	case peer.OpCertificate:
		return peer.Acknowledge(q, func(leaf *[]byte) error { return c.l.member.Renew(*leaf) })
	}
	return c.Handler.Call(ctx, q)
}

// onHeartbeat records a heartbeat of the leader.
func (l *Agent) onHeartbeat(g *peer.Heartbeat) {
	l.refused.Store(nil)
	l.term.Store(g.Term)
	l.direct.onHeartbeat(g)
	l.proxy.Spread(g.Hosts)
	if err := l.search.heartbeat(l.member.NodeID, g); err != nil {
		l.Log.Warn("cannot record which network interface this node has", "err", err)
	}
	l.mountFiles()
	if err := l.member.SetLeaderAddresses(g.Leader); err != nil {
		l.Log.Warn("cannot record the leader's address", "err", err)
	}
	if l.replica != nil {
		l.replica.onHeartbeat(g)
	}
}

// leaderLink returns a link to the leader, which the caller closes.
func (l *Agent) leaderLink() *member.Link {
	return member.NewLink(member.LinkOptions{Identity: l.member.Identity, Service: peer.MemberService, Target: func() ([]string, member.NodeID) {
		at, _ := l.leaderAddress()
		if len(at) == 0 {
			at = l.member.LeaderAddresses()
		}
		if found := l.search.finder.Leader(); found != "" && !slices.Contains(at, found) {
			at = append([]string{found}, at...)
		}
		return at, 0
	}})
}

// callOnce makes one call over link and then closes the link.
func callOnce[Reply any](ctx context.Context, link *member.Link, op uint16, q any) (Reply, error) {
	defer link.Close()
	return peer.Call[Reply](ctx, link, op, q)
}

// sendRegistration sends this node's address to the leader. If the leader no longer knows the node, it drops the
// in-memory keys of all groups, and retires a learner's replica.
func (l *Agent) sendRegistration(ctx context.Context) error {
	at := cmp.Or(l.Config.Cluster.Address, ":"+l.port)
	_, err := callOnce[api.Empty](ctx, l.leaderLink(), peer.OpRegister, peer.Registration{Address: at, Started: l.started.UnixMilli()})
	if !errors.Is(err, fsapi.Unauthorized) {
		l.refused.Store(nil)
		return err
	}
	l.refused.Store(&err)
	l.direct.onRemoved()
	l.part.Host.each(func(_ uint32, p *runningPart) {
		if p.agent != nil && l.Config.Group == 0 {
			p.agent.direct.onRemoved()
		}
	})
	if l.replica != nil && l.replica.isLearner() && !l.replica.state.Ended() {
		l.replica.retire("this learner was removed from its cluster")
	}
	return err
}

// door returns the REST handler of the administration socket. It refuses leader-only requests and names the
// leader.
func (l *Agent) door() *rest.Door {
	return rest.New(rest.Options{
		Volumes: noStore{l}, Tokens: noStore{l}, Feed: noStore{l}, Endpoints: l.endpoints(),
		Metrics: l.metrics(), Ready: l.Ready, Log: l.Log, Version: api.Version(),
	})
}

// leaderAddress returns the leader's addresses, and an id that changes with the leader. There are
// none if there is no leader, or if it is this node.
func (l *Agent) leaderAddress() (at []string, id string) {
	if l.replica == nil || l.replica.isLearner() {
		at = l.roster.leaderFirst(l.member.LeaderAddresses())
		if leader := l.roster.leader(); slices.Contains(at, leader.Address) { // a change of the other voters must not cut its connections
			return at, fmt.Sprint(l.term.Load(), " ", leader.Address)
		}
		return at, fmt.Sprint(l.term.Load(), at)
	}
	leader := l.replica.leader()
	if leader == 0 || leader == l.member.NodeID {
		return nil, ""
	}
	if m := l.replica.state.Member(leader); m.Address != "" {
		address := l.search.finder.Address(&m)
		return []string{address}, address
	}
	return nil, ""
}
