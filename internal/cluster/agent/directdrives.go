package agent

import (
	"context"
	"strconv"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/hedge"
	"github.com/strakefs/strake/internal/backend/drive/remote"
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
	known  map[fsapi.DriveID]knownDrive // guarded by mu
	links  map[member.NodeID]nodeLink   // guarded by mu
	closed bool                         // guarded by mu
}

// knownDrive is a drive that may be read.
type knownDrive struct {
	vfs.DriveLocation
	pace *hedge.Pace
}

// nodeLink leads to the peer.DirectService of a node.
type nodeLink struct {
	*member.Link
	key string
}

var _ blob.Drives = (*nodeDrives)(nil)

func newNodeDrives(x *directIO) *nodeDrives {
	return &nodeDrives{x: x, known: map[fsapi.DriveID]knownDrive{}, links: map[member.NodeID]nodeLink{}}
}

// nodeLabel is drive.Info.Node of the drives that are read.
func nodeLabel(n member.NodeID) string { return strconv.FormatUint(uint64(n), 10) }

// learn notes where drives are.
func (ds *nodeDrives) learn(places []vfs.DriveLocation) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	for _, p := range places {
		if ds.known[p.ID].DriveLocation != p {
			ds.known[p.ID] = knownDrive{p, hedge.NewPace(p.Spindown)}
		}
	}
}

// get returns a drive; its pace is nil if the leader has not named it.
func (ds *nodeDrives) get(id fsapi.DriveID) knownDrive {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	return ds.known[id]
}

// Drive implements blob.Drives. The drive can only be read.
func (ds *nodeDrives) Drive(id fsapi.DriveID) (d drive.Drive, err error) {
	k := ds.get(id)
	if k.pace == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "the leader has not said where drive %v is", id)
	}
	node := member.NodeID(k.Node)
	info := drive.Info{ID: id, Node: nodeLabel(node), Spindown: k.Spindown}
	if node == ds.x.member.NodeID {
		d, err = ds.x.lender.ReadOnlyDrive(id)
	} else if link, lerr := ds.link(node); lerr == nil {
		d = remote.DirectReader(link, info)
	} else {
		err = lerr
	}
	if err != nil {
		return nil, err
	}
	return hedge.New(d, info, k.pace), nil
}

// Place implements blob.Drives.
func (ds *nodeDrives) Place(context.Context, blob.PlacementRequest) ([]drive.Drive, error) {
	return nil, fsapi.Errorf(fsapi.ReadOnly, "only the leader chooses drives")
}

// State implements blob.Drives.
func (ds *nodeDrives) State(id fsapi.DriveID) drive.State {
	switch k := ds.get(id); {
	case k.pace == nil:
		return drive.Offline
	case k.pace.Stalled():
		return drive.Suspect
	}
	return drive.ReadOnly
}

// pending is blob.Options.PendingReadBytes.
func (ds *nodeDrives) pending(id fsapi.DriveID) int64 {
	if k := ds.get(id); k.pace != nil {
		return k.pace.Pending()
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
