// Package mounts is the table of a server's own mounts: it mounts and unmounts volumes on
// request, continues those of the last process, and notices mounts that were taken down from outside.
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
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/vfs"
)

// Options of New. All but FollowTimeout and Failover are required.
type Options struct {
	Config  *config.Config
	DataDir string
	Records mounttab.Records
	Log     *slog.Logger
	// Volume opens a volume by name, "" being the default one. It does not wait for anything.
	Volume func(name string) (Volume, error)
	// AwaitVolume returns when programs may use a volume.
	AwaitVolume func(name string) error
	// Store is the store's id, and Start the meta.Start.Number of this server.
	Store string
	Start uint64
	// Watched is fuse.Options.Watched.
	Watched func() bool
	// Stop returns the kind of stop that is under way.
	Stop func() keeper.Stop
	// FollowTimeout, if not 0, makes mounts read-only and bounds the kernel's caches: another
	// server writes the store.
	FollowTimeout time.Duration
	// Failover means that the leader can change. All mounts are then refused, because they would end with that
	// change.
	Failover bool
	// SkipConfigured reports whether the mount of the configuration is left to the caller.
	SkipConfigured func() bool
}

// Volume is a volume as its mounts need it.
type Volume struct {
	Name    string
	FS      vfs.FS
	Backend Backend
}

// Backend is a volume below any decorators. local.FS implements and documents it.
type Backend interface {
	fuse.LossRecord
	fuse.Backend
	YieldLocks(isDoor func(string) bool, grace time.Duration) (release func())
}

// Mount is one mount of this process.
type Mount struct {
	Dir      string // absolute
	Volume   string
	server   localmount.Server
	backend  Backend
	door     string
	timeout  time.Duration // fuse.Restart.Timeout
	losses   *mountLosses
	record   mounttab.Record
	restored bool // the start has brought it back, and nobody has asked for it since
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
	detached []Mount
	made     int                      // number of mounts ever made; guarded by mu
	missing  map[string]*missingMount // by directory; guarded by mu
	ended    mounttab.Ended
	stopping atomic.Bool // Shutdown was called; a stop waits for storage without limit (D33)
}

// New makes an empty table.
func New(o Options) *Table {
	return &Table{o: o, open: map[string]Mount{}, missing: map[string]*missingMount{}}
}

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
// externally, by umount(8) or fusermount(1). It returns fsapi.Busy if the mount is still attached, unless the start has
// brought it back: scripts mount again after a restart.
func (m *Table) Mount(req mounttab.Request) (Mount, error) { return m.mount(req, mounttab.Record{}) }

// mount is Mount, and completes the record r.
func (m *Table) mount(req mounttab.Request, r mounttab.Record) (o Mount, err error) {
	if m.o.Failover {
		return o, fsapi.Errorf(fsapi.NotSupported,
			"the leader of this cluster can change, and a mount must follow it: 'strake mount DIR' of this version makes one that does")
	}
	dir, err := filepath.Abs(req.Dir)
	if err != nil {
		return o, fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+req.Dir)
	}
	req.Dir = dir
	if err := m.o.AwaitVolume(req.Volume); err != nil {
		return o, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if o, done, err := m.vacateLocked(req); done || err != nil {
		return o, err
	}
	m.sweepLocked()
	o, options, err := m.prepareLocked(req)
	if err == nil {
		o.server, err = localmount.Mount(options)
	}
	if err != nil {
		return Mount{}, err
	}
	r.Request, r.ID = req, o.server.ID()
	o.door, o.record = options.Door, r
	m.save(&o)
	m.made++
	m.open[dir] = o
	m.forgetMissingLocked(dir)
	return o, nil
}

// vacateLocked makes way for a mount. done means that the mount o is there already. REQUIRES m.mu.
func (m *Table) vacateLocked(req mounttab.Request) (o Mount, done bool, err error) {
	o, ok := m.open[req.Dir]
	switch {
	case !ok:
		return o, false, nil
	case !o.server.Attached():
	case slices.Contains(strings.Split(req.Options, ","), "remount"):
		return o, false, fsapi.Errorf(fsapi.NotSupported, "a mount that is there is changed without the helper: mount -i -o remount,ro %s (or rw)", req.Dir)
	case o.restored && o.record.Request == req:
		o.restored = false
		m.open[req.Dir] = o
		return o, true, nil
	case !o.restored || o.server.Free() != nil:
		return o, false, fsapi.Errorf(fsapi.Busy, "%s is mounted already", req.Dir)
	}
	delete(m.open, req.Dir)
	m.detached = append(m.detached, o)
	return o, false, nil
}

// prepareLocked returns a mount without its server, and the options for that. req.Dir is absolute. REQUIRES m.mu.
func (m *Table) prepareLocked(req mounttab.Request) (Mount, localmount.Options, error) {
	var none localmount.Options
	v, err := m.o.Volume(req.Volume)
	if err != nil {
		return Mount{}, none, err
	}
	if rel, err := filepath.Rel(m.o.DataDir, req.Dir); err == nil && !strings.HasPrefix(rel, "..") {
		return Mount{}, none, fsapi.Errorf(fsapi.Invalid, "mount directory %s lies inside the data directory: choose another", req.Dir)
	}
	root, _ := v.Backend.Getattr(context.Background(), fsapi.RootIno) // without it a restart does not recognize the volume
	c, losses := &m.o.Config.Fuse, &mountLosses{volume: v.Backend}
	o := fuse.Options{
		FS: v.FS, Dir: req.Dir, Door: m.doorLocked(req.Dir), AllowOther: req.AllowOther, Writeback: c.Writeback, AsyncDirect: c.AsyncDirect,
		EntryTimeout: cmp.Or(c.EntryTimeout, -1), AttrTimeout: cmp.Or(c.AttrTimeout, -1), ReadAhead: int64(c.ReadAhead), Log: m.o.Log,
		Watched: m.o.Watched, PlainDir: m.o.DataDir, Scale: m.o.Config.Scale(), AwaitPages: m.stopping.Load, Losses: losses,
		Restart: fuse.Restart{
			Timeout: c.RestartTimeout, Volume: fuse.VolumeIdentity(m.o.Store, root.Btime, ""), Backend: v.Backend,
			Start: m.o.Start + 1, Exclusive: !m.o.Config.Engine.Shared(),
		},
	}
	if v.Name != m.o.Config.Volume.Name {
		// Programs distinguish file systems by their source, as Samba does for its file IDs.
		o.Name = "strake/" + v.Name
	}
	if err := o.Set(req.Options); err != nil {
		return Mount{}, none, err
	}
	if m.o.FollowTimeout != 0 {
		o.ReadOnly, o.NegativeTimeout = true, m.o.FollowTimeout
		o.EntryTimeout, o.AttrTimeout = min(o.EntryTimeout, m.o.FollowTimeout), min(o.AttrTimeout, m.o.FollowTimeout)
		o.Restart.Start, o.Restart.LocksKept = 0, true // the starts are the writer's, and nobody here can write
	}
	return Mount{Dir: req.Dir, Volume: v.Name, backend: v.Backend, timeout: o.Restart.Timeout, losses: losses}, localmount.Options{Options: o, Volume: v.Name}, nil
}

// doorLocked returns the door name for a new mount at dir. It adds a number if a detached mount of that
// directory is still in use, because door names must be unique. REQUIRES m.mu.
func (m *Table) doorLocked(dir string) string {
	if slices.ContainsFunc(m.detached, func(o Mount) bool { return o.Dir == dir }) {
		return m.numberedDoorLocked(dir)
	}
	return "fuse:" + dir
}

func (m *Table) numberedDoorLocked(dir string) string { return fmt.Sprintf("fuse:%s#%d", dir, m.made) }

// sweepLocked releases the detached mounts that have ended. REQUIRES m.mu.
func (m *Table) sweepLocked() {
	m.detached = slices.DeleteFunc(m.detached, func(o Mount) bool {
		if chans.IsClosed(o.server.Done()) {
			m.o.Records.Remove(&o.record)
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
		if o.record.HasBinds() { // containers go on using it
			delete(m.open, dir)
			m.detached = append(m.detached, o)
			return o, nil
		}
	}
	err := o.server.Unmount(ctx)
	if err == nil || errors.Is(err, fsapi.Lost) && chans.IsClosed(o.server.Done()) {
		delete(m.open, dir)
		m.o.Records.Remove(&o.record)
	}
	return o, err
}

// Request returns the request that made the mount, with an absolute directory.
func (o *Mount) Request() mounttab.Request { return o.record.Request }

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
	o, err := m.Mount(mounttab.Request{Volume: req.Volume, Dir: req.Dir, AllowOther: req.AllowOther, Options: req.Options})
	if err != nil {
		return api.Mounted{}, err
	}
	return api.Mounted{HidesFiles: o.server.Hides()}, nil
}

// HandleUnmount answers POST /v1/admin/umount. Unless it is forced, it returns when the mount's data is durable (D33).
func (m *Table) HandleUnmount(ctx context.Context, req api.MountReq) (api.Empty, error) {
	if m.forgetMissing(req.Dir) {
		return api.Empty{}, nil
	}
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
