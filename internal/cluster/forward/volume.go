package forward

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// VolumeDialer connects a mount on a node to its volume. If the node belongs to the volume's metadata group,
// it dials that group's leader, so that data does not pass through the first group's. Safe for concurrent use.
type VolumeDialer struct {
	dir      datadir.Layout
	first    *client.Client
	name     string
	number   uint32                          // 0: the default volume, which never moves
	location atomic.Pointer[api.VolumePlace] // cached result of the last lookup
	lookups  singleflight.Group
}

// lookupWait is how long Dial waits to learn whether the volume has moved before it uses the cached location. A
// mount must not depend on the first group's leader. A late result is cached for the next connection.
const lookupWait = 200 * time.Millisecond

// lookupTimeout limits the lookup itself, which continues in the background.
const lookupTimeout = 2 * time.Second

// NewVolumeDialer looks up a volume through the server on dataDir, or returns fsapi.NotExist. "" is the default
// volume.
func NewVolumeDialer(ctx context.Context, dataDir, volume string) (*VolumeDialer, error) {
	r := &VolumeDialer{dir: datadir.Layout{Path: dataDir}, first: client.Dial("", "", dataDir), name: volume}
	if volume == "" {
		return r, nil
	}
	v, err := client.Invoke(ctx, r.first, apiv1.ShowVolume, api.Named{Name: volume})
	if err != nil {
		return nil, err
	}
	r.number = v.ID
	r.location.Store(&api.VolumePlace{Group: v.Group, NameInGroup: v.NameInGroup})
	return r, nil
}

// Dial implements mount.Options.Dial.
func (r *VolumeDialer) Dial(ctx context.Context, readOnly bool) (net.Conn, error) {
	if r.number == 0 {
		return Dial(ctx, r.dir.Path, readOnly)
	}
	deleted := false
	select {
	case answer := <-r.lookups.DoChan("", r.lookUp):
		deleted = errors.Is(answer.Err, fsapi.NotExist)
	case <-time.After(lookupWait):
	}
	if at := r.location.Load(); at.Group != 0 {
		if c, err := DialGroup(ctx, r.dir.Group(at.Group), readOnly); err == nil {
			return remote.RoutedConn{Conn: c, Volume: at.NameInGroup, MayBeStale: !deleted}, nil
		} else if !errors.Is(err, ErrNoPart) {
			return nil, err
		}
	}
	c, err := Dial(ctx, r.dir.Path, readOnly)
	if err != nil {
		return nil, err
	}
	return remote.RoutedConn{Conn: c, Volume: r.name, VolumeID: fsapi.VolumeID(r.number)}, nil
}

// StoreID implements mount.Options.StoreID. It asks the first group, whose id does not change when the volume moves.
func (r *VolumeDialer) StoreID(ctx context.Context) (string, error) {
	c, err := Dial(ctx, r.dir.Path, true)
	if err != nil {
		return "", err
	}
	defer func() { _ = c.Close() }()
	return client.StoreOf(c), nil
}

// lookUp asks the first group where the volume is now.
func (r *VolumeDialer) lookUp() (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	at, err := client.Invoke(ctx, r.first, apiv1.LocateVolume, api.VolumeNumber{ID: r.number})
	if err == nil {
		r.location.Store(&at)
	}
	return at, err
}
