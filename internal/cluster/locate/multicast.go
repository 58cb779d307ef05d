package locate

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/transport/discovery"
)

const (
	searchTime = time.Second
	// linger is how long an announcement outlasts its cause, for mounts and nodes that come back later.
	linger     = 15 * time.Minute
	beaconPoll = 5 * time.Second // between checks whether to end or restart the announcement
)

// tag shortens a CA fingerprint to the form that identifies a cluster in announcements.
func tag(authority string) string { return authority[:min(len(authority), 16)] }

// search returns the addresses announced for the cluster with this CA fingerprint. They are not authenticated.
func search(ctx context.Context, authority string) ([]string, error) {
	found, err := discovery.FindNodes(ctx, tag(authority), searchTime)
	return found[:min(len(found), maxAddresses)], err
}

// Hosts searches the local network for the nodes of the cluster whose CA has the fingerprint authority, as in
// api.Cluster. It returns a host only if the node there authenticates and lists that host among its own, so that
// a third party cannot pose as a node by relaying the connection.
func Hosts(ctx context.Context, authority string) ([]string, error) {
	found, err := search(ctx, authority)
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	proven := peer.Gather(found, func(at string) string {
		var own []string
		c, err := member.DialPinned(ctx, at, service, authority)
		if err == nil && call(ctx, c, callHosts, struct{}{}, &own) == nil && slices.Contains(own, hostsOf([]string{at})[0]) {
			return at
		}
		return ""
	})
	return hostsOf(proven), err
}

// Beacon announces a node by multicast DNS while nodes look for each other. Safe for concurrent use.
type Beacon struct {
	config *config.Cluster
	clock  clock.Clock
	log    *slog.Logger
	wake   chan struct{}
	until  atomic.Pointer[time.Time]
}

// NewBeacon returns a Beacon that stays silent until Announce is called.
func NewBeacon(c *config.Cluster, clk clock.Clock, log *slog.Logger) *Beacon {
	return &Beacon{config: c, clock: clk, log: log, wake: make(chan struct{}, 1)}
}

// Announce makes Run announce this node for the duration of linger, because the nodes at the missing addresses do
// not answer. It does nothing and returns false if multicast is disabled, or if this node's listener or all
// missing addresses are confined to this machine.
func (b *Beacon) Announce(missing ...string) bool {
	if !b.config.Multicast || !discovery.IsNonLoopback(b.config.Listen) || !slices.ContainsFunc(missing, discovery.IsNonLoopback) {
		return false
	}
	b.until.Store(new(b.clock.Now().Add(linger)))
	chans.Wake(b.wake)
	return true
}

func (b *Beacon) wanted() bool { return b.clock.Now().Before(*b.until.Load()) }

// Run makes the announcements until ctx ends. id is not called before Announce.
func (b *Beacon) Run(ctx context.Context, id func() *member.Identity) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-b.wake:
		}
		for ctx.Err() == nil && b.wanted() {
			b.announce(ctx, id())
		}
	}
}

// announce runs one announcement. It returns when that has expired, or when the machine's addresses have changed,
// because its interfaces may have changed with them.
func (b *Beacon) announce(ctx context.Context, id *member.Identity) {
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	interfaces := &config.Cluster{Listen: b.config.Listen}
	addresses := forward.NodeAddresses(interfaces)
	running.Go(func() {
		name := fmt.Sprintf("strake-%d-%s", id.NodeID, rand.Text()[:8]) // unique, also among clones
		if err := discovery.AnnounceNode(ctx, discovery.Node{Name: name, Address: b.config.Listen, Cluster: tag(id.CAFingerprint())}); err != nil {
			b.log.Warn("cannot announce this node in the local network: if addresses have changed, use 'strake cluster find'", "err", err)
		}
	})
	for clock.Sleep(ctx, b.clock, beaconPoll) == nil {
		if !b.wanted() || !slices.Equal(addresses, forward.NodeAddresses(interfaces)) {
			return
		}
	}
}
