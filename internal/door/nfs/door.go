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

// MaxTransfer is the maximum size of a READ or WRITE, in bytes.
const MaxTransfer = fsal.MaxTransfer

// Options configures a Door. Volumes, Key and Log are required.
type Options struct {
	Volumes export.Volumes
	// Exports lists the exports. If it is empty, everything is exported to this machine's superuser only.
	Exports []export.Export
	// Groups resolves group memberships for exports that manage GIDs. If nil, no memberships are known.
	Groups *export.Groups
	// Users, if not nil, restricts access to these uids, in addition to the exports.
	Users []uint32
	// Key authenticates filehandles. It must have at least 16 bytes, and must not change while clients are
	// mounted.
	Key []byte
	// Writers tracks the connections that write, for failover (N5). It is nil if no other node serves the
	// volumes.
	Writers *roam.Table
	// Remote means that the volumes are accessed through sessions with a cluster's leader.
	Remote bool
	// Spool is set if the only volume is the session of a mount. NFSv4 does not use it.
	Spool Spool
	// V4, if set, enables NFSv4.1 and NFSv4.2. New fills in its Layer, Key and Log.
	V4  *compound.Options
	Log *slog.Logger
}

// Spool is the type of Options.Spool.
type Spool = fsal.Spool

// Door is the NFS server. It is safe for concurrent use.
type Door struct {
	o       Options
	layer   *fsal.Layer
	replies *replyCache
	mounts  mountList
	v4      *compound.Server // nil if NFSv4 is disabled
}

// New returns a Door, which the caller must close. It returns fsapi.Invalid for invalid exports.
func New(o Options) (*Door, error) {
	layer, err := fsal.New(fsal.Options{
		Volumes: o.Volumes, Exports: o.Exports, Groups: o.Groups, Users: o.Users, Key: o.Key,
		Writers: o.Writers, Remote: o.Remote, Spool: o.Spool, Log: o.Log,
	})
	if err != nil {
		return nil, err
	}
	d := &Door{o: o, layer: layer, replies: newReplyCache()}
	if o.V4 != nil {
		v4 := *o.V4
		v4.Layer, v4.Key, v4.Log = layer, o.Key, o.Log
		d.v4 = compound.New(v4)
	}
	return d, nil
}

// SetExports replaces the exports for all subsequent calls. It returns fsapi.Invalid for invalid exports.
func (d *Door) SetExports(list []export.Export) error { return d.layer.SetExports(list) }

// Close syncs and closes all open files. No call may be in flight.
func (d *Door) Close() error {
	if d.v4 != nil {
		d.v4.Close()
	}
	return d.layer.Close()
}

// Programs returns the RPC programs NFS and MOUNT.
func (d *Door) Programs() []oncrpc.Program {
	highest := uint32(nfs3.Version)
	if d.v4 != nil {
		highest = nfs4.Version
	}
	return []oncrpc.Program{
		{Number: nfs3.Program, Lowest: nfs3.Version, Highest: highest, Serve: d.serve, MaxResultSize: maxResultSize, Ended: d.layer.Ended},
		{Number: nfs3.MountProgram, Lowest: 1, Highest: nfs3.MountVersion, Serve: d.serveMount},
	}
}

// Find resolves a filehandle for another RPC program, such as NLM. It checks the client's address, but not
// the user. It returns fsapi.Stale if the export is gone, and fsapi.Access if it does not admit the client.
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
