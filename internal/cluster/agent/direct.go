package agent

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/relay"
)

// directIO is the direct I/O path of the sessions on this node: it reads from drives and writes to them. The
// leader locates and places the data, which does not pass through it. Safe for concurrent use.
type directIO struct {
	node        *datadir.Node
	member      *member.Membership
	roster      *roster
	driveServer *remote.Server
	replica     *replica // nil: the node is neither voter nor learner
	pool        *rpc.Pool
	staged      *relay.StagingBuffer // session writes that are not on drives yet
	speeds      nodeSpeeds
	read        atomic.Int64 // bytes
	written     atomic.Int64 // bytes

	mu      sync.Mutex
	current *termStore // nil: there is no leader yet, or the node is not trusted; guarded by mu
	closed  bool       // guarded by mu
}

// relayPoolBytes bounds the memory for data in transit between sessions and the relay.
const relayPoolBytes = 64 << 20

// maxDirectAhead bounds the read-ahead of one file, in bytes.
const maxDirectAhead = 16 << 20

func newDirectIO(l *Agent) *directIO {
	return &directIO{
		node: &l.Node, member: l.member, roster: &l.roster, driveServer: l.driveServer, replica: l.replica,
		pool: rpc.NewPool(int(l.Config.Buffer(relayPoolBytes, 8<<20))), staged: relay.NewStagingBuffer(l.Config.MemorySizes().Dirty),
	}
}

// relayOptions returns the relay's options for one session connection.
func (x *directIO) relayOptions(dial func(context.Context) (net.Conn, error)) relay.Options {
	return relay.Options{
		Pool: x.pool, Dial: dial, IdleTimeout: mount.FailoverTimeout, Open: x.reader, Ahead: min(x.node.Config.MemorySizes().Ahead, maxDirectAhead),
		Staging: x.staged, Node: uint32(x.member.NodeID), MinStagedWrite: relay.MinStagedWrite,
	}
}

// onHeartbeat updates the roster, and replaces the termStore when the term or this node's trust changes. No
// cached state may outlive a term: after a restore or a lost quorum, the same volume ID may have different keys.
func (x *directIO) onHeartbeat(hb *peer.Heartbeat) {
	if !x.roster.acceptHeartbeat(hb) {
		return
	}
	x.staged.SetTerm(hb.Term) // drops expired writes, and those of earlier terms
	self := x.roster.member(x.member.NodeID)
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.current != nil && (x.current.term != hb.Term || !self.Trusted()) {
		x.dropLocked()
	}
	if x.current == nil && self.Trusted() && !x.closed {
		x.current = newTermStore(x, hb.Term)
	}
}

// onRemoved drops the in-memory keys and cached data after this node was removed from its cluster.
func (x *directIO) onRemoved() {
	x.roster.clear()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.dropLocked()
}

// dropLocked forgets the current term. REQUIRES x.mu.
func (x *directIO) dropLocked() {
	if old := x.current; old != nil {
		x.current = nil
		go old.close() // readers may be busy in it
	}
}

// store returns the current term's store, with keys of at least the given generation. It returns fsapi.NoDevice
// if no heartbeat with members has arrived, and fsapi.Unauthorized if this node is not trusted.
func (x *directIO) store(ctx context.Context, generation uint64) (*termStore, error) {
	x.mu.Lock()
	s := x.current
	x.mu.Unlock()
	if s != nil {
		return s, s.open(ctx, generation)
	}
	if self := x.roster.member(x.member.NodeID); self.NodeID != 0 && !self.Trusted() {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "node %s is not trusted with the keys of the store", self.Name)
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "this node has had no heartbeat from a leader with voters")
}

// admit returns fsapi.Access unless a recent heartbeat lists the caller as a trusted member. When heartbeats
// stop, all callers are refused.
func (x *directIO) admit(c member.Caller) error {
	if m := x.roster.member(c.NodeID); m.NodeID == 0 || m.KeyFingerprint != c.KeyFingerprint || !m.Trusted() || x.roster.freshTerm() == 0 {
		return fsapi.Errorf(fsapi.Access, "node %d may not use the drives of this node, as far as the last heartbeat says", c.NodeID)
	}
	return nil
}

// service returns the RPC service through which trusted nodes read and write this node's drives.
func (x *directIO) service() member.Service {
	return member.Service{Name: peer.DirectService, AllowedCallers: member.Anybody, Open: func(c member.Caller) (rpc.Handler, error) {
		return x.driveServer.DirectHandler(func() error { return x.admit(c) }), x.admit(c)
	}}
}

func (x *directIO) close() error {
	x.mu.Lock()
	old := x.current
	x.current, x.closed = nil, true
	x.mu.Unlock()
	if old != nil {
		old.close()
	}
	return nil
}
