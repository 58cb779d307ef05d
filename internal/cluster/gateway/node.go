package gateway

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync/atomic"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/store/tokens"
)

// Node gives a node's doors the volumes, users and access checks that the store provides on the leader.
// Credentials are checked only while the catalog's lease is valid. Safe for concurrent use.
type Node struct {
	Volumes  *Volumes
	Users    *iam.Table
	Tokens   *tokens.Table
	Access   *access.Checker
	Audit    *audit.Log // nil: off
	StoreKey []byte
	Writers  roam.Table // of the NFS and NBD doors

	o       Options
	process string
	leader  leaderClient
	lease   *lease
	records records
	layout  atomic.Pointer[layout]
	events  *auditQueue
	gates   *forward.Gates
	skewed  atomic.Bool           // the clock is off by more than maxSkew
	open    atomic.Pointer[Doors] // nil before they are open, and when they close

	have     round                    // of the catalog; only renew uses it
	done     atomic.Uint64            // the last round whose requests were checked
	rounds   chan pendingRound        // holds only the newest round
	requests map[string]*atomic.Int64 // by the sections of the HTTP doors
}

var _ forward.Host = (*Node)(nil)

func newNode(o Options, process string) *Node {
	if o.sinceBoot == nil {
		o.sinceBoot = host.Uptime
	}
	return &Node{
		o: o, process: process, leader: newLeaderClient(o.Proxy.Dial), lease: &lease{sinceBoot: o.sinceBoot}, events: newAuditQueue(),
		rounds:   make(chan pendingRound, 1),
		requests: map[string]*atomic.Int64{"rest": {}, "s3": {}, "webdav": {}},
	}
}

// errSettings makes Run close the doors and reopen them with the leader's settings.
var errSettings = errors.New("the new leader has other settings")

// apply installs the parts of the catalog that g contains.
func (n *Node) apply(ctx context.Context, g *grant) error {
	if g.Records != nil {
		n.records.now.Store(&g.Records)
	}
	if n.have == 0 {
		return n.build(ctx, g)
	}
	if g.Layout != nil {
		if g.Layout.Store != n.layout.Load().Store {
			return errSettings
		}
		n.layout.Store(g.Layout)
		n.Volumes.update(g.Layout.Volumes)
	}
	if g.Records == nil {
		return nil
	}
	return errors.Join(n.Tokens.Load(ctx), n.Users.Reload(ctx)) // in this order: see iam.Issuers.UseTokens
}

// build creates the node's tables from its first catalog.
func (n *Node) build(ctx context.Context, g *grant) (err error) {
	if g.Layout == nil || g.Records == nil {
		return fsapi.Errorf(fsapi.Invalid, "the leader sent no catalog")
	}
	store := g.Layout.Store
	umask, err := config.UmaskBits(store.Umask)
	if err != nil {
		return err
	}
	if n.StoreKey, err = n.o.StoreKey(ctx); err != nil {
		return err
	}
	if n.Users, err = iam.Open(ctx, &n.records, n.StoreKey, n.o.Clock); err != nil {
		return err
	}
	n.layout.Store(g.Layout)
	n.Volumes = newVolumes(n, store.Volume)
	n.Volumes.update(g.Layout.Volumes)
	n.Access = access.New(n.Volumes, store.Volume, access.WithUsers(n.Users), access.WithUmask(umask))
	n.Tokens, err = tokens.Open(ctx, tokens.Options{
		Meta: &n.records, Users: n.Users, Access: n.Access, Volumes: n.Volumes, Renumbered: n.Volumes.Original,
		DefaultVolume: store.Volume, Follower: true, Clock: n.o.Clock, Log: n.o.Log,
	})
	if err != nil {
		return err
	}
	n.Users.Require(n.lease.fresh)
	n.Tokens.Require(n.lease.fresh)
	if store.Audit != "off" {
		n.Audit = audit.Forwarding(audit.Options{All: store.Audit == "all", Clock: n.o.Clock}, n.events.add)
	}
	return nil
}

// doors returns the sections of the doors that this node may serve: those that are open and configured like the
// leader's. HTTP doors are omitted while the clock is skewed.
func (n *Node) doors() (list []string) {
	if n.open.Load() == nil {
		return nil
	}
	leader := n.layout.Load().Terms
	for section, terms := range doorDigests(n.o.Config()) {
		_, web := n.requests[section]
		if leader[section] == terms && n.gates.Has(section) && (!web || !n.skewed.Load()) {
			list = append(list, section)
		}
	}
	slices.Sort(list)
	return list
}

// Serves implements forward.Host.
func (n *Node) Serves(section string) bool {
	return n.lease.valid() && n.Opened(section)
}

// Opened implements forward.Host.
func (n *Node) Opened(section string) bool { return slices.Contains(n.doors(), section) }

// Number returns this node's number in the cluster.
func (n *Node) Number() member.NodeID { return n.o.Number }

// Admit implements forward.Host.
func (n *Node) Admit(c member.Caller) (trusted bool, err error) {
	for _, p := range n.layout.Load().Nodes {
		if p.Number == c.NodeID && p.Key == c.KeyFingerprint && c.NodeID != 0 {
			return p.Trusted, nil
		}
	}
	return false, fsapi.Errorf(fsapi.Unauthorized, "node %d is not a member, as far as this node knows", c.NodeID)
}

// Dial connects to a gate of the leader whose name begins with forward.NodeGate. It waits for an election, and
// the connection is cut at a failover.
func (n *Node) Dial(ctx context.Context, gate string) (net.Conn, error) {
	return n.o.Proxy.Dial(ctx, gate)
}

// Listen returns the listener of a door, or nil if c disables it. On an HTTP door, requests that only the leader
// can answer are forwarded to it.
func (n *Node) Listen(section string, c *config.Config) (net.Listener, error) {
	l, err := n.gates.Listen(section, c, func() []string { return nil }) // names matter to the leader's routes only
	if web, ok := l.(httpdoor.Listener); ok {
		web.Front = func(own http.Handler, anywhere func(*http.Request) bool) http.Handler {
			return n.front(section, own, anywhere)
		}
		return web, err
	}
	return l, err
}

// front wraps the handler of an HTTP door. It serves a request with own if anywhere allows that and the lease is
// valid, and forwards leader-only requests.
func (n *Node) front(section string, own http.Handler, anywhere func(*http.Request) bool) http.Handler {
	leader := httpdoor.LeaderProxy(func(ctx context.Context) (net.Conn, error) { return n.Dial(ctx, forward.NodeGate+section) }, n.o.Log)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if n.o.Proxy.Leads() && r.Header.Get("Upgrade") == "" {
			w.Header().Set("Connection", "close") // the client's next connection reaches the leader's own door
		}
		if section == "s3" && n.answerProbe(w, r) {
			return
		}
		if section == "rest" && r.URL.Path == apiv1.Readyz.Path { // the leader would answer for its own node
			own.ServeHTTP(w, r)
			return
		}
		// An address that is throttled for guessing secrets goes to the leader, so that one limit covers all
		// nodes.
		if !anywhere(r) && !n.takesMount(section, r) || n.Users.Guard().Throttled(audit.ClientAddress(r)) {
			leader.ServeHTTP(w, r)
			return
		}
		if n.lease.await(r.Context()) != nil {
			panic(http.ErrAbortHandler) // as when the proxy finds no leader: clients try again
		}
		if n.skewed.Load() { // as of the lease
			leader.ServeHTTP(w, r)
			return
		}
		n.requests[section].Add(1)
		if r.Method == http.MethodGet || r.Method == http.MethodHead {
			ctx, end := n.o.Reads.Begin(r.Context())
			defer end()
			r = r.WithContext(ctx)
		}
		own.ServeHTTP(w, r)
	})
}

// Ready implements rest.Options.Ready.
func (n *Node) Ready() error { return n.o.Ready() }

// answerProbe answers a health check. It returns false if r is not one, or if only the leader can answer it. A
// valid lease proves that this node reaches a leader with a majority.
func (n *Node) answerProbe(w http.ResponseWriter, r *http.Request) bool {
	c, served := &n.o.Config().S3, n.lease.valid()
	p := httpdoor.ProbeOf(r, c.Domains, c.WebsiteDomains)
	if p == httpdoor.NoProbe || served && p != httpdoor.ProbeLive && p != httpdoor.ProbeReady {
		return false
	}
	p.Answer(w, served && (p != httpdoor.ProbeReady || n.Ready() == nil))
	return true
}

// Locked implements webdav.Options.Locked.
func (n *Node) Locked(ctx context.Context, volume string, paths []string) (href string, err error) {
	q := lockQuery{Volume: []byte(volume)}
	for _, p := range paths {
		q.Paths = append(q.Paths, []byte(p))
	}
	a, err := forward.AwaitLeader(ctx, func(ctx context.Context) (lockAnswer, error) {
		a, err := call[lockAnswer](ctx, n.leader, lockedPath, q)
		return a, fsapi.Wrap(fsapi.NoDevice, err, "no answer")
	})
	return a.Href, fsapi.Wrap(fsapi.TimedOut, errors.Unwrap(err), "ask the leader for locks")
}
