package nfs

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/vfs"
)

// door is the name of this door in credentials and locks.
const door = "nfs"

// MaxTransfer is the most bytes of a READ or WRITE.
const MaxTransfer = 1 << 20

// Options of New. Volumes, Key and Log must be set.
type Options struct {
	Volumes export.Volumes
	// Exports there are; none: everything, for the superuser of this machine.
	Exports []export.Export
	// Users are the uids whose calls are answered, whatever the exports allow; nil: all.
	Users []uint32
	// Key makes handles that nobody can forge. It must stay the same for as long as clients
	// keep theirs; at least 16 bytes.
	Key []byte
	// Past, where set, is what the door before this one had as Past: clients that call again
	// after a restart then hear of what was done already. The caller closes it after the door.
	Past File
	// Guests is where connections that change volumes are registered; nil: no other node serves them.
	Guests *roam.Table
	// Remote says that the volumes are sessions with the leader of a cluster.
	Remote bool
	// Once is session.Server.Once; nil if Remote, as the sessions do that then.
	Once func(ctx context.Context, id string, change func() (fsapi.Attr, error)) (fsapi.Attr, error)
	Log  *slog.Logger
}

// Door answers calls. Safe for concurrent use.
type Door struct {
	o       Options
	exports atomic.Pointer[export.Rules]
	handles *sealer
	files   *files
	replies *replies
	past    *past
	mounts  mounts
	guests  guests
	verf    atomic.Uint64 // of writes: changes when some were lost

	mu    sync.Mutex
	roots map[fsapi.VolumeID]*root // for making names durable; guarded by mu
}

// New makes a door: fsapi.Invalid for exports that cannot be, fsapi.IO where Past cannot be read. Close ends it.
func New(o Options) (*Door, error) {
	exports, err := export.Check(o.Exports)
	if err != nil {
		return nil, err
	}
	past, err := newPast(o.Past)
	if err != nil {
		return nil, err
	}
	d := &Door{o: o, handles: newSealer(o.Key), replies: newReplies(), past: past, roots: map[fsapi.VolumeID]*root{}}
	d.exports.Store(&exports)
	var b [nfs3.VerfSize]byte
	_, _ = rand.Read(b[:]) // it cannot fail
	d.verf.Store(binary.BigEndian.Uint64(b[:]))
	d.files = newFiles(d.lost)
	return d, nil
}

// SetExports replaces the exports, from the next call on: fsapi.Invalid.
func (d *Door) SetExports(list []export.Export) error {
	rules, _, err := d.exports.Load().Change(list)
	if err == nil {
		d.exports.Store(&rules)
	}
	return err
}

// Close makes what clients wrote durable, and closes all files. No call may be under way.
func (d *Door) Close() error {
	err := d.files.close()
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.roots {
		_ = r.Close()
	}
	return err
}

// lost tells clients to write again what was not durable yet.
func (d *Door) lost(err error) {
	d.verf.Add(1)
	d.o.Log.Warn("nfs: writes were lost; clients are told to send them again", "err", err)
}

// Programs are NFS and MOUNT.
func (d *Door) Programs() []oncrpc.Program {
	return []oncrpc.Program{
		{Number: nfs3.Program, Lowest: nfs3.Version, Highest: nfs3.Version, Serve: d.serve, Weigh: weigh, Ended: d.guests.ended},
		{Number: nfs3.MountProgram, Lowest: 1, Highest: nfs3.MountVersion, Serve: d.serveMount},
	}
}

// Find is the file of a handle, for other programs that clients give it to, with the
// credentials of its superuser. fsapi.Stale for one that stands for nothing, fsapi.Access
// where the client may not use it.
func (d *Door) Find(ctx context.Context, r *oncrpc.Request, filehandle []byte) (fs vfs.FS, volume fsapi.VolumeID, ino fsapi.Ino, err error) {
	h, x, err := d.resolve(ctx, r, filehandle)
	if err != nil {
		return nil, 0, 0, err
	}
	fs, err = x.Open(ctx, d.o.Volumes, h.volume, h.root)
	return fs, h.volume, h.ino, err
}

// resolve reads a handle, and finds the export by which the client has it.
func (d *Door) resolve(ctx context.Context, r *oncrpc.Request, filehandle []byte) (handle, *export.Rule, error) {
	h, ok := d.handles.open(filehandle)
	if !ok {
		return h, nil, errBadHandle
	}
	for _, x := range *d.exports.Load() {
		if x.ID != h.export {
			continue
		}
		if !x.Admits(ctx, r.Client) {
			return h, nil, fsapi.Errorf(fsapi.Access, "%v may not use export %s", r.Client, x.Path)
		}
		return h, x, nil
	}
	return h, nil, fsapi.Errorf(fsapi.Stale, "it is no longer exported")
}

// errBadHandle is for what the server did not make.
var errBadHandle = fsapi.Errorf(fsapi.BadHandle, "not a handle of this server")

// root is the open root directory of a volume.
type root struct {
	vfs.Dir
	in vfs.FS // a volume has another one after it has moved
}

// settle makes durable what was done to names and attributes of a volume (N1).
func (d *Door) settle(ctx context.Context, volume fsapi.VolumeID) error {
	r, err := d.rootOf(ctx, volume)
	if err != nil {
		return err
	}
	if err = r.Sync(ctx); errors.Is(err, fsapi.Closed) { // its session was closed: the next call opens it again
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.roots[volume] == r {
			delete(d.roots, volume)
		}
	}
	return err
}

// rootOf returns the root of a volume, which stays open.
func (d *Door) rootOf(ctx context.Context, volume fsapi.VolumeID) (*root, error) {
	fs, err := d.o.Volumes.Numbered(volume)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	r := d.roots[volume]
	d.mu.Unlock()
	if r != nil && r.in == fs {
		return r, nil
	}
	dir, err := fs.OpenDir(ctx, fsapi.Root, fsapi.RootIno) // it may wait for another group: other volumes must not
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r = d.roots[volume]; r != nil && r.in == fs { // another call was faster
		_ = dir.Close()
		return r, nil
	}
	r = &root{dir, fs}
	d.roots[volume] = r // the one before ends with its FS
	return r, nil
}
