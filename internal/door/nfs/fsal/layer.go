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

// MaxTransfer is the maximum size of a READ or WRITE, in bytes.
const MaxTransfer = 1 << 20

// Options configures a Layer. Volumes, Key and Log are required.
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
	Log   *slog.Logger
}

// Layer gives one NFS server access to the exported volumes. It is safe for concurrent use.
type Layer struct {
	o       Options
	exports atomic.Pointer[export.Rules]
	checker *export.Checker
	handles *handleCodec
	files   *fileCache
	writers writerConns
	verf    atomic.Uint64 // the write verifier: random at start, incremented when writes are lost

	mu    sync.Mutex
	roots map[fsapi.VolumeID]*root // kept open for SyncMetadata; guarded by mu
}

// New returns a Layer, which the caller must close. It returns fsapi.Invalid for invalid exports.
func New(o Options) (*Layer, error) {
	exports, err := export.Check(o.Exports)
	if err != nil {
		return nil, err
	}
	l := &Layer{o: o, checker: export.NewChecker(o.Volumes, o.Groups), handles: newHandleCodec(o.Key), roots: map[fsapi.VolumeID]*root{}}
	l.exports.Store(&exports)
	var b [8]byte
	rand.Read(b[:])
	l.verf.Store(binary.BigEndian.Uint64(b[:]))
	l.files = newFileCache(l.onLostWrites)
	return l, nil
}

// Volumes returns Options.Volumes.
func (l *Layer) Volumes() export.Volumes { return l.o.Volumes }

// Exports returns the current exports.
func (l *Layer) Exports() export.Rules { return *l.exports.Load() }

// SetExports replaces the exports for all subsequent calls. It returns fsapi.Invalid for invalid exports.
func (l *Layer) SetExports(list []export.Export) error {
	rules, _, err := l.exports.Load().Change(list)
	if err == nil {
		l.exports.Store(&rules)
	}
	return err
}

// Close syncs and closes all open files. No call may be in flight.
func (l *Layer) Close() error {
	err := l.files.close()
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.roots {
		_ = r.Close()
	}
	return err
}

// CloseIdle closes all unused files immediately.
func (l *Layer) CloseIdle() { l.files.sweep(0) }

// Ended implements oncrpc.Program.Ended: it unregisters a closed connection.
func (l *Layer) Ended(conn uint64) { l.writers.remove(conn) }

// Verifier returns the current write verifier (N2).
func (l *Layer) Verifier() uint64 { return l.verf.Load() }

// onLostWrites changes the write verifier, which makes all clients resend their uncommitted writes.
func (l *Layer) onLostWrites(err error) {
	l.verf.Add(1)
	l.o.Log.Warn("nfs: uncommitted writes were lost; changed the write verifier so that clients resend them", "err", err)
}

// EncodeHandle returns the authenticated filehandle for h.
func (l *Layer) EncodeHandle(h Handle) []byte {
	if l.o.Spool != nil {
		h.Generation = l.o.Spool.Generation(h.Ino)
	}
	return l.handles.encode(h)
}

// ErrBadHandle reports a filehandle that this server did not issue.
var ErrBadHandle = fsapi.Errorf(fsapi.BadHandle, "not a handle of this server")

// Resolve decodes a filehandle and returns its export. It returns ErrBadHandle for an invalid filehandle,
// fsapi.Access if the export does not admit the client, and fsapi.Stale if the export is gone.
func (l *Layer) Resolve(ctx context.Context, client netip.AddrPort, filehandle []byte) (Handle, *export.Rule, error) {
	h, ok := l.handles.decode(filehandle)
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
	return h, nil, fsapi.Errorf(fsapi.Stale, "the filehandle's export no longer exists")
}

// root is the open root directory of a volume.
type root struct {
	vfs.Dir
	fs vfs.FS // the FS that opened it; a volume gets a new one when it moves
}

// SyncMetadata makes all earlier changes to a volume's names and attributes durable (N1).
func (l *Layer) SyncMetadata(ctx context.Context, volume fsapi.VolumeID) error {
	r, err := l.rootOf(ctx, volume)
	if err != nil {
		return err
	}
	if err = r.Sync(ctx); errors.Is(err, fsapi.Closed) { // the session has ended: the next call reopens the root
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
	if r != nil && r.fs == fs {
		return r, nil
	}
	dir, err := fs.OpenDir(ctx, fsapi.Root, fsapi.RootIno) // without l.mu: one slow metadata group must not block other volumes
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r = l.roots[volume]; r != nil && r.fs == fs { // opened by a concurrent call
		_ = dir.Close()
		return r, nil
	}
	r = &root{dir, fs}
	l.roots[volume] = r // any previous root is closed with its FS
	return r, nil
}
