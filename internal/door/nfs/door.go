package nfs

import (
	"context"
	"log/slog"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/compound"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// MaxTransfer is the most bytes of a READ or WRITE.
const MaxTransfer = fsal.MaxTransfer

// Options of New. Volumes, Key and Log must be set.
type Options struct {
	Volumes export.Volumes
	// Exports there are; none: everything, for the superuser of this machine.
	Exports []export.Export
	// Groups is for exports that look groups up; nil: the server knows nobody's.
	Groups *export.Groups
	// Users are the uids whose calls are answered, whatever the exports allow; nil: all.
	Users []uint32
	// Key makes handles that nobody can forge. It must stay the same for as long as clients
	// keep theirs; at least 16 bytes.
	Key []byte
	// Guests is where connections that change volumes are registered; nil: no other node serves them.
	Guests *roam.Table
	// Remote says that the volumes are sessions with the leader of a cluster.
	Remote bool
	// V4, where set, has the door serve versions 4.1 and 4.2, too. Its Layer, Key and Log are the door's.
	V4  *compound.Options
	Log *slog.Logger
}

// Door answers calls. Safe for concurrent use.
type Door struct {
	o       Options
	layer   *fsal.Layer
	replies *replies
	mounts  mounts
	v4      *compound.Server // nil: there is only version 3
}

// New makes a door: fsapi.Invalid for exports that cannot be. Close ends it.
func New(o Options) (*Door, error) {
	layer, err := fsal.New(fsal.Options{
		Volumes: o.Volumes, Exports: o.Exports, Groups: o.Groups, Users: o.Users, Key: o.Key,
		Guests: o.Guests, Remote: o.Remote, Log: o.Log,
	})
	if err != nil {
		return nil, err
	}
	d := &Door{o: o, layer: layer, replies: newReplies()}
	if o.V4 != nil {
		v4 := *o.V4
		v4.Layer, v4.Key, v4.Log = layer, o.Key, o.Log
		d.v4 = compound.New(v4)
	}
	return d, nil
}

// SetExports replaces the exports, from the next call on: fsapi.Invalid.
func (d *Door) SetExports(list []export.Export) error { return d.layer.SetExports(list) }

// Close makes what clients wrote durable, and closes all files. No call may be under way.
func (d *Door) Close() error {
	if d.v4 != nil {
		d.v4.Close()
	}
	return d.layer.Close()
}

// Programs are NFS and MOUNT.
func (d *Door) Programs() []oncrpc.Program {
	highest := uint32(nfs3.Version)
	if d.v4 != nil {
		highest = nfs4.Version
	}
	return []oncrpc.Program{
		{Number: nfs3.Program, Lowest: nfs3.Version, Highest: highest, Serve: d.serve, Weigh: weigh, Ended: d.layer.Ended},
		{Number: nfs3.MountProgram, Lowest: 1, Highest: nfs3.MountVersion, Serve: d.serveMount},
	}
}

// Find is the file of a handle, for other programs that clients give it to, with the
// credentials of its superuser. fsapi.Stale for one that stands for nothing, fsapi.Access
// where the client may not use it.
func (d *Door) Find(
	ctx context.Context, r *oncrpc.Request, filehandle []byte,
) (fs vfs.FS, volume fsapi.VolumeID, ino fsapi.Ino, err error) {
	h, x, err := d.layer.Resolve(ctx, r.Client, filehandle)
	if err != nil {
		return nil, 0, 0, err
	}
	fs, err = x.Open(ctx, d.o.Volumes, h.Volume, h.Root)
	return fs, h.Volume, h.Ino, err
}
