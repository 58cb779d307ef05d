package agent

import (
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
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
// leader says where the bytes are and go, but they do not pass through it. Safe for concurrent use.
type directIO struct {
	node    *datadir.Node
	member  *member.Membership
	roster  *roster
	lender  *remote.Server
	replica *replica // nil: the node is not a voter
	pool    *rpc.Pool
	staged  *relay.StagingBuffer // what sessions wrote that is not stored yet
	targets writeTargets
	read    atomic.Int64 // bytes
	written atomic.Int64 // bytes

	mu      sync.Mutex
	current *termStore // nil: there is no leader yet, or the node is not trusted; guarded by mu
	closed  bool       // guarded by mu
}

// Memory of directIO, in bytes.
const (
	directCache   = 32 << 20  // of decoded chunks
	directAnswers = 64 << 20  // on their way
	directStaged  = 128 << 20 // that was written, and is not stored yet
)

func newDirectIO(l *Agent) *directIO {
	return &directIO{
		node: &l.Node, member: l.member, roster: &l.roster, lender: l.lender, replica: l.replica,
		pool: rpc.NewPool(directAnswers), staged: relay.NewStagingBuffer(directStaged), targets: writeTargets{member: l.member, lender: l.lender},
	}
}

// relayOptions are those of one connection of a session.
func (x *directIO) relayOptions(dial func(context.Context) (net.Conn, error)) relay.Options {
	o := relay.Options{Pool: x.pool, Dial: dial, Drives: func() []fsapi.DriveID { return nil }, Open: x.reader, Silence: mount.FailoverTimeout}
	if x.replica != nil {
		o.Drives, o.Staging, o.Node, o.HoldFrom, o.HoldLeast = x.lender.Readable, x.staged, uint32(x.member.Number), relay.HoldFrom, relay.HoldLeast
	}
	return o
}

// onHeartbeat follows the leader. Nothing outlasts a term: after a restore or a lost quorum, the number of a
// volume may stand for other keys.
func (x *directIO) onHeartbeat(g *peer.Heartbeat) {
	if !x.roster.note(g) {
		return
	}
	x.staged.Lead(g.Term)
	self := x.roster.member(x.member.Number)
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.current != nil && (x.current.term != g.Term || !self.Trusted()) {
		x.dropLocked()
	}
	if x.current == nil && self.Trusted() && !x.closed {
		x.current = newTermStore(x, g.Term)
	}
}

// expel drops the keys and all data of a node that was removed from its cluster.
func (x *directIO) expel() {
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

// store returns the store of the current term, with keys of a generation or newer ones. fsapi.NoDevice while
// there is no leader.
func (x *directIO) store(ctx context.Context, generation uint64) (*termStore, error) {
	x.mu.Lock()
	s := x.current
	x.mu.Unlock()
	if s != nil {
		return s, s.open(ctx, generation)
	}
	if self := x.roster.member(x.member.Number); self.Number != 0 && !self.Trusted() {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "node %s is not trusted with the keys of the store", self.Name)
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "this node has had no heartbeat from a leader with voters")
}

// reader is relay.Options.Open.
func (x *directIO) reader(ctx context.Context) (relay.Reader, error) {
	s, err := x.store(ctx, x.replica.generation())
	if err != nil {
		return nil, err
	}
	return s, nil
}

func (x *directIO) close() error {
	x.mu.Lock()
	old := x.current
	x.current, x.closed = nil, true
	x.mu.Unlock()
	x.targets.close()
	if old != nil {
		old.close()
	}
	return nil
}

// ownDrives are the drives that a node serves, to be read only: the leader alone changes them, or says who may (flushDrives).
type ownDrives struct{ l *remote.Server }

var _ blob.Drives = ownDrives{}

// Drive implements blob.Drives.
func (o ownDrives) Drive(id fsapi.DriveID) (drive.Drive, error) { return o.l.Reading(id) }

// Place implements blob.Drives.
func (o ownDrives) Place(ctx context.Context, w blob.Wish) ([]drive.Drive, error) {
	e, _ := ctx.Value(flushKey{}).(*flushDrives)
	return e.place(w)
}

// State implements blob.Drives.
func (o ownDrives) State(id fsapi.DriveID) drive.State {
	if slices.Contains(o.l.Readable(), id) {
		return drive.ReadOnly
	}
	return drive.Offline
}
