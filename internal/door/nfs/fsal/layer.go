package fsal

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/vfs"
)

// Door is the name of the NFS door in credentials and locks.
const Door = "nfs"

// MaxTransfer is the most bytes of a READ or WRITE.
const MaxTransfer = 1 << 20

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
	Log    *slog.Logger
}

// Layer is the volumes as one door exports them. Safe for concurrent use.
type Layer struct {
	o       Options
	exports atomic.Pointer[export.Rules]
	checker *export.Checker
	handles *sealer
	files   *files
	guests  guests
	verf    atomic.Uint64 // of writes: changes when some were lost

	mu    sync.Mutex
	roots map[fsapi.VolumeID]*root // for making names durable; guarded by mu
}

// New makes a Layer: fsapi.Invalid for exports that cannot be. Close ends it.
func New(o Options) (*Layer, error) {
	exports, err := export.Check(o.Exports)
	if err != nil {
		return nil, err
	}
	l := &Layer{o: o, checker: export.NewChecker(o.Volumes, o.Groups), handles: newSealer(o.Key), roots: map[fsapi.VolumeID]*root{}}
	l.exports.Store(&exports)
	var b [8]byte
	rand.Read(b[:])
	l.verf.Store(binary.BigEndian.Uint64(b[:]))
	l.files = newFiles(l.lost)
	return l, nil
}

// Volumes are Options.Volumes.
func (l *Layer) Volumes() export.Volumes { return l.o.Volumes }

// Exports are those in force.
func (l *Layer) Exports() export.Rules { return *l.exports.Load() }

// SetExports replaces the exports, from the next call on: fsapi.Invalid.
func (l *Layer) SetExports(list []export.Export) error {
	rules, _, err := l.exports.Load().Change(list)
	if err == nil {
		l.exports.Store(&rules)
	}
	return err
}

// Close makes what clients wrote durable, and closes all files. No call may be under way.
func (l *Layer) Close() error {
	err := l.files.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.roots {
		_ = r.Close()
	}
	return err
}

// CloseIdle closes the files that no call uses, without waiting for their time.
func (l *Layer) CloseIdle() { l.files.sweep(0) }

// Ended is oncrpc.Program.Ended.
func (l *Layer) Ended(conn uint64) { l.guests.ended(conn) }

// Verifier is the write verifier (N2).
func (l *Layer) Verifier() uint64 { return l.verf.Load() }

// lost tells clients to write again what was not durable yet.
func (l *Layer) lost(err error) {
	l.verf.Add(1)
	l.o.Log.Warn("nfs: writes were lost; clients are told to send them again", "err", err)
}

// Seal makes a filehandle.
func (l *Layer) Seal(h Handle) []byte { return l.handles.seal(h) }

// ErrBadHandle is for a filehandle that the server did not make.
var ErrBadHandle = fsapi.Errorf(fsapi.BadHandle, "not a handle of this server")

// Resolve reads a filehandle, and finds the export by which the client has it: ErrBadHandle, fsapi.Access, fsapi.Stale.
func (l *Layer) Resolve(ctx context.Context, client netip.AddrPort, filehandle []byte) (Handle, *export.Rule, error) {
	h, ok := l.handles.open(filehandle)
	if !ok {
		return h, nil, ErrBadHandle
	}
	for _, x := range l.Exports() {
		if x.ID != h.Export {
			continue
		}
		if !x.Admits(ctx, client) {
			return h, nil, fsapi.Errorf(fsapi.Access, "%v may not use export %s", client, x.Path)
		}
		return h, x, nil
	}
	return h, nil, fsapi.Errorf(fsapi.Stale, "it is no longer exported")
}

// root is the open root directory of a volume.
type root struct {
	vfs.Dir
	in vfs.FS // a volume has another one after it has moved
}

// Settle makes durable what was done to names and attributes of a volume (N1).
func (l *Layer) Settle(ctx context.Context, volume fsapi.VolumeID) error {
	r, err := l.rootOf(ctx, volume)
	if err != nil {
		return err
	}
	if err = r.Sync(ctx); errors.Is(err, fsapi.Closed) { // its session was closed: the next call opens it again
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.roots[volume] == r {
			delete(l.roots, volume)
		}
	}
	return err
}

// rootOf returns the root of a volume, which stays open.
func (l *Layer) rootOf(ctx context.Context, volume fsapi.VolumeID) (*root, error) {
	fs, err := l.o.Volumes.Numbered(volume)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	r := l.roots[volume]
	l.mu.Unlock()
	if r != nil && r.in == fs {
		return r, nil
	}
	dir, err := fs.OpenDir(ctx, fsapi.Root, fsapi.RootIno) // it may wait for another group: other volumes must not
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r = l.roots[volume]; r != nil && r.in == fs { // another call was faster
		_ = dir.Close()
		return r, nil
	}
	r = &root{dir, fs}
	l.roots[volume] = r // the one before ends with its FS
	return r, nil
}
