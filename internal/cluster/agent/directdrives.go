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

// nodeDrives are the drives of all nodes as this one reaches them: those that the leader has named for a read or a flush.
// Safe for concurrent use.
type nodeDrives struct {
	x *directIO

	mu     sync.Mutex
	known  map[fsapi.DriveID]*knownDrive      // guarded by mu
	writes map[fsapi.DriveID]*watch.Latencies // guarded by mu
	links  map[member.NodeID]nodeLink         // guarded by mu
	closed bool                               // guarded by mu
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
	k := &knownDrive{Drive: remote.DirectReader(nil, info), ds: ds, at: at}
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
		return k.ds.x.lender.ReadOnlyDrive(k.at.ID)
	}
	link, err := k.ds.link(node)
	if err != nil {
		return nil, err
	}
	return remote.DirectReader(link, k.Info()), nil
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

// nodeLink leads to the peer.DirectService of a node.
type nodeLink struct {
	*member.Link
	key string
}

var _ blob.Drives = (*nodeDrives)(nil)

func newNodeDrives(x *directIO) *nodeDrives {
	return &nodeDrives{x: x, known: map[fsapi.DriveID]*knownDrive{}, writes: map[fsapi.DriveID]*watch.Latencies{}, links: map[member.NodeID]nodeLink{}}
}

// nodeLabel is drive.Info.Node of the drives that are read.
func nodeLabel(n member.NodeID) string { return strconv.FormatUint(uint64(n), 10) }

// learn notes where drives are.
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

// pending is blob.Options.PendingReadBytes.
func (ds *nodeDrives) pending(id fsapi.DriveID) int64 {
	if k := ds.get(id); k != nil {
		return k.pending.Load()
	}
	return 0
}

// target returns a drive that a flush may write to.
func (ds *nodeDrives) target(d *peer.FlushDrive) (drive.Drive, error) {
	if d.Node == ds.x.member.NodeID {
		return ds.x.lender.DriveForPermit(d.Permit)
	}
	link, err := ds.link(d.Node)
	if err != nil {
		return nil, err
	}
	return remote.DirectWriter(link, d.Info, d.Permit), nil
}

// writeLatencies returns what earlier flushes have learned about a drive.
func (ds *nodeDrives) writeLatencies(id fsapi.DriveID) *watch.Latencies {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if ds.writes[id] == nil {
		ds.writes[id] = &watch.Latencies{}
	}
	return ds.writes[id]
}

// link returns the link to a member: fsapi.NoDevice.
func (ds *nodeDrives) link(n member.NodeID) (*member.Link, error) {
	m := ds.x.roster.member(n)
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if m.NodeID == 0 || ds.closed {
		return nil, fsapi.Errorf(fsapi.NoDevice, "this node does not know where node %d is", n)
	}
	l, ok := ds.links[n]
	if ok && l.key == m.KeyFingerprint {
		return l.Link, nil
	}
	if ok {
		go l.Close()
	}
	l = nodeLink{key: m.KeyFingerprint, Link: member.NewLink(member.LinkOptions{
		Identity: ds.x.member.Identity, Service: peer.DirectService, KeyFingerprint: m.KeyFingerprint,
		Target: func() ([]string, member.NodeID) { return []string{ds.x.roster.member(n).Address}, n },
	})}
	ds.links[n] = l
	return l.Link, nil
}

func (ds *nodeDrives) close() {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	ds.closed = true
	for _, l := range ds.links {
		l.Close()
	}
}
