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
	// Watched is fuse.Options.Watched.
	Watched func() bool
	// Restarting reports whether the server stops only to start again.
	Restarting func() bool
	// FollowTimeout, if not 0, makes mounts read-only and bounds the kernel's caches: another
	// server writes the store.
	FollowTimeout time.Duration
	// Failover refuses all mounts, which would end when another node becomes the leader.
	Failover bool
	// SkipConfigured leaves the mount of the configuration to the caller.
	SkipConfigured bool
}

// Request says how to mount.
type Request struct {
	Volume     string // "" is the default one
	Dir        string // created if missing
	AllowOther bool
	Options    string // as of mount(8)
}

// Mount is one mount of this process.
type Mount struct {
	Dir    string // absolute
	Volume string
	server localmount.Server
	as     Request
}

// Table holds the mounts. Safe for concurrent use.
type Table struct {
	o    Options
	mu   sync.Mutex
	open map[string]Mount // by directory; guarded by mu
	// left were detached from their directory while files were open there, and still serve
	// those; guarded by mu.
	left        []Mount
	made        int // how many there were; guarded by mu
	interrupted []Request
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
	for _, as := range interrupted {
		if as == configured {
			continue
		}
		if _, err := m.Mount(as); err != nil {
			m.o.Log.Error("a mount did not come back after the restart: run 'strake mount' again", "dir", as.Dir, "err", err)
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

// Mount mounts a volume. Where one was mounted at the directory and was unmounted by
// umount(8) or fusermount(1), this one takes its place.
func (m *Table) Mount(as Request) (Mount, error) {
	if m.o.Failover {
		return Mount{}, fsapi.Errorf(fsapi.NotSupported, "the leader of this cluster can change, and a mount must follow it: 'strake mount DIR' of this version makes one that does")
	}
	dir, err := filepath.Abs(as.Dir)
	if err != nil {
		return Mount{}, fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+as.Dir)
	}
	fs, name, err := m.o.Volume(as.Volume)
	if err != nil {
		return Mount{}, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if o, ok := m.open[dir]; ok {
		if o.server.Attached() {
			if slices.Contains(strings.Split(as.Options, ","), "remount") {
				return Mount{}, fsapi.Errorf(fsapi.NotSupported, "a mount that is there is changed without the helper: mount -i -o remount,ro %s (or rw)", dir)
			}
			return Mount{}, fsapi.Errorf(fsapi.Busy, "%s is mounted already", dir)
		}
		delete(m.open, dir)
		m.left = append(m.left, o)
	}
	m.sweepLocked()
	if rel, err := filepath.Rel(m.o.DataDir, dir); err == nil && !strings.HasPrefix(rel, "..") {
		return Mount{}, fsapi.Errorf(fsapi.Invalid, "mount directory %s lies inside the data directory: choose another", dir)
	}
	c := &m.o.Config.Fuse
	o := fuse.Options{
		FS: fs, Dir: dir, Door: m.doorLocked(dir), AllowOther: as.AllowOther, Writeback: c.Writeback, AsyncDirect: c.AsyncDirect,
		EntryTimeout: cmp.Or(c.EntryTimeout, -1), AttrTimeout: cmp.Or(c.AttrTimeout, -1), ReadAhead: int64(c.ReadAhead), Log: m.o.Log,
		Watched: m.o.Watched, PlainDir: m.o.DataDir, Scale: m.o.Config.Scale(),
	}
	if name != m.o.Config.Volume.Name {
		// Programs tell file systems apart by their source: Samba's file ids, for one.
		o.Name = "strake/" + name
	}
	if err := o.Set(as.Options); err != nil {
		return Mount{}, err
	}
	if m.o.FollowTimeout != 0 {
		o.ReadOnly, o.NegativeTimeout = true, m.o.FollowTimeout
		o.EntryTimeout, o.AttrTimeout = min(o.EntryTimeout, m.o.FollowTimeout), min(o.AttrTimeout, m.o.FollowTimeout)
	}
	srv, err := localmount.Mount(localmount.Options{Options: o})
	if err != nil {
		return Mount{}, err
	}
	m.made++
	m.open[dir] = Mount{dir, name, srv, as}
	return m.open[dir], nil
}

// doorLocked names the door of a new mount: after its directory, and as no other that
// still works. REQUIRES m.mu.
func (m *Table) doorLocked(dir string) string {
	for _, o := range m.left {
		if o.Dir == dir {
			return fmt.Sprintf("fuse:%s#%d", dir, m.made)
		}
	}
	return "fuse:" + dir
}

// sweepLocked forgets those of m.left that nobody uses any more. REQUIRES m.mu.
func (m *Table) sweepLocked() {
	m.left = slices.DeleteFunc(m.left, func(o Mount) bool {
		if chans.IsClosed(o.server.Done()) {
			return o.server.Unmount(context.Background()) == nil
		}
		return false
	})
}

func (m *Table) umount(ctx context.Context, dir string, force bool) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	o, ok := m.open[dir]
	if !ok {
		return fsapi.Errorf(fsapi.NotExist, "this server has no mount at %s", dir)
	}
	if !force {
		if err := o.server.Free(); err != nil {
			return err
		}
	}
	if err := o.server.Unmount(ctx); err != nil {
		return err
	}
	delete(m.open, dir)
	return nil
}

// Request is how the mount was asked for, with an absolute directory.
func (o *Mount) Request() Request {
	as := o.as
	as.Dir = o.Dir
	return as
}

// Expire takes the mount at dir down if it is idle, as fuse.Server.Expire does, and reports whether it did.
// fsapi.NotExist: it is not mounted any more.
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
		m.left = append(m.left, o) // containers may still have it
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
	for _, o := range m.left {
		dirs = append(dirs, o.Dir)
	}
	return dirs
}

// Shutdown unmounts everything.
func (m *Table) Shutdown(ctx context.Context) error {
	var errs []error
	for _, o := range m.List() {
		if m.o.Restarting() && o.server.Attached() {
			m.interrupted = append(m.interrupted, o.as)
		}
		errs = append(errs, m.umount(ctx, o.Dir, true))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, o := range m.left {
		errs = append(errs, o.server.Unmount(ctx))
	}
	m.left = nil
	return errors.Join(errs...)
}

// List returns the mounts, ordered by directory.
func (m *Table) List() []Mount {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.SortedFunc(maps.Values(m.open), func(a, b Mount) int { return strings.Compare(a.Dir, b.Dir) })
}

// Check reports a mount that was taken down behind our back. It asks the
// kernel's table, not the mount itself, which might wait.
func (m *Table) Check() error {
	table := mountinfo.Table("self")
	if len(table) == 0 {
		return nil // nothing to ask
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

// HandleUnmount answers POST /v1/admin/umount.
func (m *Table) HandleUnmount(ctx context.Context, req api.MountReq) (api.Empty, error) {
	return api.Empty{}, m.umount(ctx, req.Dir, req.Force)
}
