package agent

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/remote"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// nodeDrives implements blob.Drives for direct I/O. It knows only the drives, local or remote, that the leader
// has named for a read or a flush. Safe for concurrent use.
type nodeDrives struct {
	x     *directIO
	links nodeLinks

	mu     sync.Mutex
	known  map[fsapi.DriveID]*knownDrive      // guarded by mu
	writes map[fsapi.DriveID]*watch.Latencies // guarded by mu
}

// knownDrive is a drive that may be read. It looks up its node's link for each read, since links are replaced.
type knownDrive struct {
	drive.Drive // only for Info
	ds          *nodeDrives
	at          vfs.DriveLocation
	watched     *watch.Drive // wraps this drive
	pending     atomic.Int64 // bytes that are being read
}

// A read that fails here is repeated through the leader, so it gives up early, and the drive is then avoided for a while.
const (
	directReadTimeout = 4 * time.Second
	directCoolDown    = 10 * time.Second
)

func newKnownDrive(ds *nodeDrives, at vfs.DriveLocation) *knownDrive {
	info := drive.Info{ID: at.ID, Node: nodeLabel(member.NodeID(at.Node)), Spindown: at.Spindown}
	k := &knownDrive{Drive: remote.Direct(nil, info, drive.Grant{}), ds: ds, at: at}
	o := watch.Options{MaxFailures: 1, CoolDown: directCoolDown, MaxCoolDown: directCoolDown, ReadWhileSuspect: true}
	if !at.Spindown {
		o.ReadTimeout = directReadTimeout
	}
	k.watched = watch.New(k, o)
	return k
}

// open returns the drive as it can be reached now.
func (k *knownDrive) open() (drive.Drive, error) {
	node := member.NodeID(k.at.Node)
	if node == k.ds.x.member.NodeID {
		return k.ds.x.driveServer.ReadOnlyDrive(k.at.ID)
	}
	return k.ds.remote(node, k.Info(), drive.Grant{})
}

// ReadAt implements drive.Drive.
func (k *knownDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	d, err := k.open()
	if err != nil {
		return 0, err
	}
	k.pending.Add(int64(len(p)))
	defer k.pending.Add(-int64(len(p)))
	return d.ReadAt(ctx, name, off, p)
}

var _ blob.Drives = (*nodeDrives)(nil)

func newNodeDrives(x *directIO) *nodeDrives {
	return &nodeDrives{
		x: x, links: nodeLinks{self: x.member, service: peer.DirectService},
		known: map[fsapi.DriveID]*knownDrive{}, writes: map[fsapi.DriveID]*watch.Latencies{},
	}
}

// nodeLabel is drive.Info.Node of the drives that are read.
func nodeLabel(n member.NodeID) string { return strconv.FormatUint(uint64(n), 10) }

// learn records which nodes serve the given drives.
func (ds *nodeDrives) learn(places []vfs.DriveLocation) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, p := range places {
		if k := ds.known[p.ID]; k == nil || k.at != p {
			ds.known[p.ID] = newKnownDrive(ds, p)
		}
	}
}

// get returns a drive, or nil if the leader has not named it.
func (ds *nodeDrives) get(id fsapi.DriveID) *knownDrive {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.known[id]
}

// Drive implements blob.Drives. The drive can only be read.
func (ds *nodeDrives) Drive(id fsapi.DriveID) (drive.Drive, error) {
	k := ds.get(id)
	if k == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "the leader has not said where drive %v is", id)
	}
	if _, err := k.open(); err != nil {
		return nil, err
	}
	return k.watched, nil
}

// Place implements blob.Drives.
func (ds *nodeDrives) Place(context.Context, blob.PlacementRequest) ([]drive.Drive, error) {
	return nil, fsapi.Errorf(fsapi.ReadOnly, "only the leader chooses drives")
}

// State implements blob.Drives.
func (ds *nodeDrives) State(id fsapi.DriveID) drive.State {
	k := ds.get(id)
	if k == nil {
		return drive.Offline
	}
	// After the cool-down a read probes it. A bad sector must still be reported to the leader.
	if s := k.watched.Status(); time.Now().Before(s.RetryAt) && !fsapi.IsMediaError(s.LastErr) {
		return drive.Suspect
	}
	return drive.ReadOnly
}

// leaderHandicap, in pending bytes, steers small reads to other replicas: the leader's processor limits the whole group.
// Large reads outweigh it, and use the leader's link like any other.
const leaderHandicap = 128 << 10

// pending implements blob.Options.PendingReadBytes.
func (ds *nodeDrives) pending(id fsapi.DriveID) (bytes int64) {
	if k := ds.get(id); k != nil {
		if bytes = k.pending.Load(); member.NodeID(k.at.Node) == ds.x.roster.leader().NodeID {
			bytes += leaderHandicap
		}
	}
	return bytes
}

// target returns a drive that a flush may write to.
func (ds *nodeDrives) target(d *peer.FlushDrive) (drive.Drive, error) {
	if d.Node == ds.x.member.NodeID {
		return ds.x.driveServer.GrantedDrive(d.Info, d.Grant), nil
	}
	return ds.remote(d.Node, d.Info, d.Grant)
}

// writeLatencies returns a drive's write latency history, which all flushes share.
func (ds *nodeDrives) writeLatencies(id fsapi.DriveID) *watch.Latencies {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.writes[id] == nil {
		ds.writes[id] = &watch.Latencies{}
	}
	return ds.writes[id]
}

// remote returns a drive of another member, or fsapi.NoDevice if the member is unknown.
func (ds *nodeDrives) remote(n member.NodeID, info drive.Info, g drive.Grant) (drive.Drive, error) {
	m := ds.x.roster.member(n)
	if m.NodeID == 0 {
		return nil, fsapi.Errorf(fsapi.NoDevice, "this node does not know where node %d is", n)
	}
	return remote.Direct(ds.links.get(peer.TaskNode{Number: n, Address: m.Address, Key: m.KeyFingerprint}), info, g), nil
}

// nodeLinks are the links to one service of other nodes. Safe for concurrent use.
type nodeLinks struct {
	self    *member.Membership
	service string

	mu     sync.Mutex
	all    map[member.NodeID]nodeLink // guarded by mu
	closed bool                       // guarded by mu
}

type nodeLink struct {
	*member.Link
	to peer.TaskNode
}

// get returns the link to a node. It replaces a link to another address or key.
func (ls *nodeLinks) get(to peer.TaskNode) *member.Link {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	switch old, ok := ls.all[to.Number]; {
	case ok && old.to == to:
		return old.Link
	case ok:
		go old.Close()
	case ls.all == nil:
		ls.all = map[member.NodeID]nodeLink{}
	}
	l := member.NewLink(member.LinkOptions{
		Identity: ls.self.Identity, Service: ls.service, KeyFingerprint: to.Key,
		Target: func() ([]string, member.NodeID) { return []string{to.Address}, to.Number },
	})
	if ls.all[to.Number] = (nodeLink{l, to}); ls.closed {
		l.Close()
	}
	return l
}

func (ls *nodeLinks) close() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.closed = true
	for _, l := range ls.all {
		l.Close()
	}
}
