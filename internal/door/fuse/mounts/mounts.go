// Package mounts is the table of a server's own mounts: it mounts and unmounts volumes on
// request, and notices mounts that were taken down from outside.
//
// It must not know how volumes are stored or found.
package mounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/vfs"
)

// Options of New. All but FollowTimeout, Failover and SkipConfigured are required.
type Options struct {
	Config  *config.Config
	DataDir string
	Log     *slog.Logger
	// Volume opens a volume by name, "" being the default one, and returns its real name.
	Volume func(name string) (vfs.FS, string, error)
	// Losses returns the record of a volume that Volume has opened.
	Losses func(name string) (fuse.LossRecord, error)
	// Watched is fuse.Options.Watched.
	Watched func() bool
	// Restarting reports whether the server stops only to start again.
	Restarting func() bool
	// FollowTimeout, if not 0, makes mounts read-only and bounds the kernel's caches: another
	// server writes the store.
	FollowTimeout time.Duration
	// Failover means that the leader can change. All mounts are then refused, because they would end with that
	// change.
	Failover bool
	// SkipConfigured leaves the mount of the configuration to the caller.
	SkipConfigured bool
}

// Request describes a mount to make.
type Request struct {
	Volume     string // "" is the default one
	Dir        string // created if missing
	AllowOther bool
	Options    string // in the syntax of mount(8)
}

// Mount is one mount of this process.
type Mount struct {
	Dir    string // absolute
	Volume string
	server localmount.Server
	req    Request
	losses *mountLosses
}

// mountLosses is a volume's record as one mount sees it. The losses of other clients must not fail the sync and the
// unmount of a mount that has had none.
type mountLosses struct {
	volume   fuse.LossRecord
	affected atomic.Bool
}

// RecordLoss implements fuse.LossRecord.
func (l *mountLosses) RecordLoss(ino fsapi.Ino, off, n int64, cause error) {
	l.affected.Store(true)
	l.volume.RecordLoss(ino, off, n, cause)
}

// CheckIntact implements fuse.LossRecord.
func (l *mountLosses) CheckIntact(ctx context.Context) error {
	if !l.affected.Load() {
		return nil
	}
	return l.volume.CheckIntact(ctx)
}

// Table holds the mounts. Safe for concurrent use.
type Table struct {
	o    Options
	mu   sync.Mutex
	open map[string]Mount // by directory; guarded by mu
	// detached holds the mounts that were unmounted lazily and may still serve open files; guarded by mu.
	detached    []Mount
	made        int // number of mounts ever made; guarded by mu
	interrupted []Request
	stopping    atomic.Bool // Shutdown was called; a stop waits for storage without limit (D33)
}

// New makes an empty table.
func New(o Options) *Table { return &Table{o: o, open: map[string]Mount{}} }

// Open makes the configured mount, and those that a restart interrupted.
func (m *Table) Open(interrupted []Request) error {
	if m.o.Failover { // the node mounts it, as a client
		return nil
	}
	c := &m.o.Config.Fuse
	configured := Request{c.Volume, c.Mount, c.AllowOther, c.Options}
	if c.Mount != "" && !m.o.SkipConfigured {
		if _, err := m.Mount(configured); err != nil {
			return err
		}
	}
	for _, req := range interrupted {
		if req == configured {
			continue
		}
		if _, err := m.Mount(req); err != nil {
			m.o.Log.Error("a mount did not come back after the restart: run 'strake mount' again", "dir", req.Dir, "err", err)
		}
	}
	return nil
}

// Interrupted returns the mounts that Shutdown took down for a restart. Programs would write to
// the bare directories if they did not come back. Call it only after Shutdown has returned.
func (m *Table) Interrupted() []Request { return m.interrupted }

// Announce prints where the mounts are.
func (m *Table) Announce(p *banner.Printer) {
	for _, o := range m.List() {
		p.Line("mount   %s (volume %s)", o.Dir, o.Volume)
		if o.server.Hides() {
			p.Line("        the files that were in %s are hidden until it is unmounted", o.Dir)
		}
	}
}

// Mount mounts a volume. It replaces the table's entry for the directory if that mount was unmounted
// externally, by umount(8) or fusermount(1). It returns fsapi.Busy if the mount is still attached.
func (m *Table) Mount(req Request) (Mount, error) {
	if m.o.Failover {
		return Mount{}, fsapi.Errorf(fsapi.NotSupported,
			"the leader of this cluster can change, and a mount must follow it: 'strake mount DIR' of this version makes one that does")
	}
	dir, err := filepath.Abs(req.Dir)
	if err != nil {
		return Mount{}, fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+req.Dir)
	}
	fs, name, err := m.o.Volume(req.Volume)
	if err != nil {
		return Mount{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if o, ok := m.open[dir]; ok {
		if o.server.Attached() {
			if slices.Contains(strings.Split(req.Options, ","), "remount") {
				return Mount{}, fsapi.Errorf(fsapi.NotSupported, "a mount that is there is changed without the helper: mount -i -o remount,ro %s (or rw)", dir)
			}
			return Mount{}, fsapi.Errorf(fsapi.Busy, "%s is mounted already", dir)
		}
		delete(m.open, dir)
		m.detached = append(m.detached, o)
	}
	m.sweepLocked()
	if rel, err := filepath.Rel(m.o.DataDir, dir); err == nil && !strings.HasPrefix(rel, "..") {
		return Mount{}, fsapi.Errorf(fsapi.Invalid, "mount directory %s lies inside the data directory: choose another", dir)
	}
	losses := &mountLosses{}
	if losses.volume, err = m.o.Losses(name); err != nil {
		return Mount{}, err
	}
	c := &m.o.Config.Fuse
	o := fuse.Options{
		FS: fs, Dir: dir, Door: m.doorLocked(dir), AllowOther: req.AllowOther, Writeback: c.Writeback, AsyncDirect: c.AsyncDirect,
		EntryTimeout: cmp.Or(c.EntryTimeout, -1), AttrTimeout: cmp.Or(c.AttrTimeout, -1), ReadAhead: int64(c.ReadAhead), Log: m.o.Log,
		Watched: m.o.Watched, PlainDir: m.o.DataDir, Scale: m.o.Config.Scale(), AwaitPages: m.stopping.Load, Losses: losses,
	}
	if name != m.o.Config.Volume.Name {
		// Programs distinguish file systems by their source, as Samba does for its file IDs.
		o.Name = "strake/" + name
	}
	if err := o.Set(req.Options); err != nil {
		return Mount{}, err
	}
	if m.o.FollowTimeout != 0 {
		o.ReadOnly, o.NegativeTimeout = true, m.o.FollowTimeout
		o.EntryTimeout, o.AttrTimeout = min(o.EntryTimeout, m.o.FollowTimeout), min(o.AttrTimeout, m.o.FollowTimeout)
	}
	srv, err := localmount.Mount(localmount.Options{Options: o, Volume: name})
	if err != nil {
		return Mount{}, err
	}
	m.made++
	m.open[dir] = Mount{dir, name, srv, req, losses}
	return m.open[dir], nil
}

// doorLocked returns the door name for a new mount at dir. It adds a number if a detached mount of that
// directory is still in use, because door names must be unique. REQUIRES m.mu.
func (m *Table) doorLocked(dir string) string {
	for _, o := range m.detached {
		if o.Dir == dir {
			return fmt.Sprintf("fuse:%s#%d", dir, m.made)
		}
	}
	return "fuse:" + dir
}

// sweepLocked releases the detached mounts that have ended. REQUIRES m.mu.
func (m *Table) sweepLocked() {
	m.detached = slices.DeleteFunc(m.detached, func(o Mount) bool {
		if chans.IsClosed(o.server.Done()) {
			return o.server.Unmount(context.Background()) == nil
		}
		return false
	})
}

// umount ends the mount at dir, and returns it. Its data need not be durable yet.
func (m *Table) umount(ctx context.Context, dir string, force bool) (Mount, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.open[dir]
	if !ok {
		return o, fsapi.Errorf(fsapi.NotExist, "this server has no mount at %s", dir)
	}
	if !force {
		if err := o.server.Free(); err != nil {
			return o, err
		}
	}
	err := o.server.Unmount(ctx)
	if err == nil || errors.Is(err, fsapi.Lost) && chans.IsClosed(o.server.Done()) {
		delete(m.open, dir)
	}
	return o, err
}

// Request returns the request that made the mount, with an absolute directory.
func (o *Mount) Request() Request {
	req := o.req
	req.Dir = o.Dir
	return req
}

// Expire unmounts dir if it is idle, as fuse.Server.Expire does, and reports whether it did. It returns
// fsapi.NotExist if dir is no longer mounted.
func (m *Table) Expire(dir string) (bool, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.open[dir]
	attached := ok && o.server.Attached()
	if attached && !o.server.Expire() {
		return false, nil
	}
	if ok {
		delete(m.open, dir)
		m.detached = append(m.detached, o) // containers may still have it
	}
	if !attached {
		return false, fsapi.Errorf(fsapi.NotExist, "this server has no mount at %s", dir)
	}
	return true, nil
}

// Serving returns the directories of all mounts that Shutdown would end, those that are detached but in use
// included.
func (m *Table) Serving() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sweepLocked()
	dirs := slices.Sorted(maps.Keys(m.open))
	for _, o := range m.detached {
		dirs = append(dirs, o.Dir)
	}
	return dirs
}

// Shutdown unmounts everything. The caller must then flush the volumes.
func (m *Table) Shutdown(ctx context.Context) error {
	m.stopping.Store(true)
	var errs []error
	for _, o := range m.List() {
		if m.o.Restarting() && o.server.Attached() {
			m.interrupted = append(m.interrupted, o.req)
		}
		_, err := m.umount(ctx, o.Dir, true)
		errs = append(errs, err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, o := range m.detached {
		errs = append(errs, o.server.Unmount(ctx))
	}
	m.detached = nil
	return errors.Join(errs...)
}

// List returns the mounts, ordered by directory.
func (m *Table) List() []Mount {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.open), func(a, b Mount) int { return strings.Compare(a.Dir, b.Dir) })
}

// Check returns an error if a mount was unmounted externally. It reads the kernel's mount table, because
// accessing the mount itself could block.
func (m *Table) Check() error {
	table := mountinfo.Table("self")
	if len(table) == 0 {
		return nil // the mount table is not available
	}
	for _, o := range m.List() {
		// The table has the directory without symlinks, such as /tmp on macOS.
		if _, ok := mountinfo.At(table, o.Dir); !ok && !o.server.Attached() {
			return fsapi.Errorf(fsapi.NoDevice, "%s is not mounted any more: mount it again, or run strake umount %s", o.Dir, shell.Quote(o.Dir))
		}
	}
	return nil
}

// RefuseMounted returns fsapi.Busy if a volume is mounted.
func (m *Table) RefuseMounted(volume string) error {
	for _, o := range m.List() {
		if o.Volume == volume {
			return fsapi.Errorf(fsapi.Busy, "volume %s is mounted at %s: first run %s", volume, o.Dir, shell.Inline("strake umount %s", o.Dir))
		}
	}
	return nil
}

// State describes the door for status.
func (m *Table) State() api.Door {
	d := api.Door{Name: "fuse"}
	for _, o := range m.List() {
		d.Mounts = append(d.Mounts, api.DoorMount{Path: o.Volume, Dir: o.Dir})
	}
	return d
}

// HandleMount answers POST /v1/admin/mount.
func (m *Table) HandleMount(_ context.Context, req api.MountReq) (api.Mounted, error) {
	if !filepath.IsAbs(req.Dir) {
		return api.Mounted{}, fsapi.Errorf(fsapi.Invalid, "dir %q is not an absolute path", req.Dir)
	}
	o, err := m.Mount(Request{req.Volume, req.Dir, req.AllowOther, req.Options})
	if err != nil {
		return api.Mounted{}, err
	}
	return api.Mounted{HidesFiles: o.server.Hides()}, nil
}

// HandleUnmount answers POST /v1/admin/umount. Unless it is forced, it returns when the mount's data is durable (D33).
func (m *Table) HandleUnmount(ctx context.Context, req api.MountReq) (api.Empty, error) {
	o, err := m.umount(ctx, req.Dir, req.Force)
	if err != nil {
		return api.Empty{}, err
	}
	if req.Force { // it must not wait out an outage, and the server keeps the data
		err = o.losses.CheckIntact(ctx)
	} else {
		err = o.server.Sync(ctx)
	}
	if errors.Is(err, fsapi.Lost) {
		return api.Empty{}, fmt.Errorf("%s is unmounted, but %w", o.Dir, err)
	}
	if err != nil {
		return api.Empty{}, fmt.Errorf("%s is unmounted, but not everything is durable yet ('strake flush' tries again): %w", o.Dir, err)
	}
	return api.Empty{}, nil
}
