package docker

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/docker/go-plugins-helpers/volume"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// FUSE is the way to mount by a server that runs on this machine, or by Options.Remote.
const FUSE = "fuse"

const (
	// renewal is how often a machine says which volumes it uses, and expiry how long that
	// holds: some renewals may fail.
	renewal = 30 * time.Second
	expiry  = 3 * time.Minute
	// A container has its volume a moment after that was mounted for it. Who does not have it
	// then does not use it: its Docker daemon was killed. starting is the longest moment for
	// those who delete a volume: that daemon itself deletes none that its containers have.
	// gone is it for ending a mount that nobody asked to end.
	starting = 10 * time.Second
	gone     = 2 * time.Minute
	// callTime bounds what the server is asked for in one call of Docker, which itself waits
	// for about as long.
	callTime = 2 * time.Minute
	// patience is how long a container waits for a server that is being started, as when the
	// whole machine is.
	patience = 50 * time.Second
	// look is how often dead mounts are looked for.
	look = 2 * time.Second
)

// Options of New. Client, Path, Mounts, Log and, where Via is not FUSE, Target must be set.
type Options struct {
	Client *client.Client
	Volume string // Strake volume for Docker volumes that name none; "" is the default one
	Path   string // directory in Strake volumes that has the Docker volumes
	Mounts string // directory of this machine for mounts
	Host   string // where the root directory of the machine is seen from here; "" is /
	// Via is FUSE, kernelmount.NFS or kernelmount.NineP; "" is FUSE for a server whose home can move, else NFS.
	Via string
	// Target says where the server of a Via is reached from here, without Path and Dir.
	Target func(ctx context.Context, via string) (kernelmount.Target, error)
	// Remote says for FUSE how the server is reached, without Dir, Outside and Log. One on this machine mounts by itself,
	// unless its home can move.
	Remote fusemount.Options
	Log    *slog.Logger
}

// Driver implements volume.Driver. Safe for concurrent use.
type Driver struct {
	o       Options
	catalog catalog
	users   users
	locks   keymutex.Mutex // by Docker volume
	shared  sync.Mutex
	telling sync.Mutex
	seen    string // Options.Mounts as the server sees it
	remote  *fusemount.Mounter
	probe   fusemount.Probe

	// mended is, by Docker volume, the device of the mount that all containers have who use
	// it, and said what was last wrong with one. Both are for Tend alone.
	mended, said map[string]string
}

var _ volume.Driver = (*Driver)(nil)

// New makes a driver and its directory. What an earlier one had mounted is its own from then on.
func New(o Options) (*Driver, error) {
	if err := os.MkdirAll(o.Mounts, 0o711); err != nil {
		return nil, err
	}
	at, err := filepath.EvalSymlinks(o.Mounts) // as the kernel's table has it
	if err != nil {
		return nil, err
	}
	o.Mounts = at
	d := &Driver{o: o, seen: outside(at, o.Host), mended: map[string]string{}, said: map[string]string{}}
	d.catalog = catalog{c: o.Client, home: o.Volume, dir: path.Clean("/" + o.Path), mounts: d.seen}
	if d.users, err = openUsers(filepath.Join(at, ".users")); err != nil {
		return nil, err
	}
	r := o.Remote
	r.Dir, r.Outside, r.Log = filepath.Join(at, volumesDir), filepath.Join(d.seen, volumesDir), o.Log
	d.remote, err = fusemount.New(r)
	return d, err
}

// call is the context of one call of Docker.
func call() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), callTime)
}

// Capabilities implements volume.Driver. Volumes of a server that other machines can reach are
// global: Swarm then makes each once.
func (d *Driver) Capabilities() *volume.CapabilitiesResponse {
	scope := "global"
	if d.o.Via == FUSE && d.o.Remote.Server == "" {
		scope = "local"
	}
	return &volume.CapabilitiesResponse{Capabilities: volume.Capability{Scope: scope}}
}

// Create implements volume.Driver.
func (d *Driver) Create(q *volume.CreateRequest) error {
	ctx, cancel := call()
	defer cancel()
	w, err := parse(q.Name, q.Options)
	if err != nil {
		return err
	}
	defer d.locks.Lock(q.Name)()
	return d.catalog.create(ctx, q.Name, w)
}

// mountpoint is where a volume is mounted; "" while it is not.
func (d *Driver) mountpoint(table []mountinfo.Mount, name string) string {
	at := filepath.Join(d.o.Mounts, name)
	if _, ok := mountinfo.At(table, at); !ok {
		return ""
	}
	return at
}

func (d *Driver) describe(table []mountinfo.Mount, p place) *volume.Volume {
	return &volume.Volume{Name: p.name, Mountpoint: d.mountpoint(table, p.name), CreatedAt: p.created.UTC().Format(time.RFC3339)}
}

// List implements volume.Driver.
func (d *Driver) List() (*volume.ListResponse, error) {
	ctx, cancel := call()
	defer cancel()
	all, err := d.catalog.all(ctx)
	if err != nil {
		return nil, err
	}
	out := &volume.ListResponse{Volumes: []*volume.Volume{}}
	table := mountinfo.Table("self")
	for _, p := range all {
		out.Volumes = append(out.Volumes, d.describe(table, p))
	}
	return out, nil
}

// Get implements volume.Driver. `docker volume inspect` shows what it says.
//
// Docker takes every error for a volume that is gone, and then makes a local one of the same
// name, to which containers would write. So nothing is answered while the server is away, and
// the connection ends at last: that Docker takes for what it is.
func (d *Driver) Get(q *volume.GetRequest) (*volume.GetResponse, error) {
	ctx, cancel := call()
	defer cancel()
	p, err := d.await(ctx, q.Name)
	if errors.Is(err, fsapi.NotExist) {
		return nil, err
	}
	if err != nil {
		d.o.Log.Error("cannot determine whether a volume exists", "volume", q.Name, "err", err)
		panic(http.ErrAbortHandler)
	}
	v := d.describe(mountinfo.Table("self"), p)
	v.Status = map[string]any{"volume": p.volume, "path": p.path}
	if n, err := d.users.count(p.name, 0); err == nil {
		v.Status["containers"] = n
	}
	if u, err := d.catalog.c.Quota(ctx, p.volume, p.path); err == nil {
		if v.Status["quota_bytes"] = u.Bytes; !u.Uncounted {
			v.Status["used_bytes"] = u.UsedBytes
		}
	}
	return &volume.GetResponse{Volume: v}, nil
}

// Path implements volume.Driver.
func (d *Driver) Path(q *volume.PathRequest) (*volume.PathResponse, error) {
	return &volume.PathResponse{Mountpoint: d.mountpoint(mountinfo.Table("self"), q.Name)}, nil
}

// Remove implements volume.Driver: fsapi.Busy while a container here or elsewhere uses the
// volume. A directory of the volume's own goes to the trash; one that the volume only points to
// stays. A volume that is gone is removed already.
func (d *Driver) Remove(q *volume.RemoveRequest) error {
	ctx, cancel := call()
	defer cancel()
	defer d.locks.Lock(q.Name)()
	p, err := d.catalog.find(ctx, q.Name)
	if errors.Is(err, fsapi.NotExist) {
		return d.unmount(ctx, q.Name)
	}
	if err != nil {
		return err
	}
	n, err := d.inUse(q.Name, starting)
	if err != nil {
		return err
	}
	if n > 0 {
		return fsapi.Errorf(fsapi.Busy, "volume %s is in use by %d container(s) of this machine: remove them first", q.Name, n)
	}
	if err := d.unmount(ctx, q.Name); err != nil {
		return err
	}
	now, err := d.tell(ctx)
	if err != nil {
		return err
	}
	others, err := d.catalog.elsewhere(ctx, q.Name, now)
	if err != nil {
		return err
	}
	if len(others) > 0 {
		return fsapi.Errorf(fsapi.Busy, "volume %s is in use on %s: remove its containers there first", q.Name, strings.Join(others, ", "))
	}
	return d.catalog.remove(ctx, p.volume, d.catalog.entry(q.Name))
}

// inUse counts the containers of this machine that have a volume, or for which it was mounted
// within a time.
func (d *Driver) inUse(name string, lately time.Duration) (int, error) {
	if !seesAll() { // then Docker is believed
		return d.users.count(name, 0)
	}
	n, err := d.users.count(name, lately)
	if m, ok := mountinfo.At(mountinfo.Table("self"), filepath.Join(d.o.Mounts, name)); ok {
		n = max(n, len(d.having(m)))
	}
	return n, err
}

// tell tells other machines what this one uses.
func (d *Driver) tell(ctx context.Context) (time.Time, error) {
	d.telling.Lock()
	defer d.telling.Unlock()
	used, err := d.users.volumes()
	if err != nil {
		return time.Time{}, err
	}
	names := []string{}
	table := mountinfo.Table("self")
	for _, name := range used {
		if d.mountpoint(table, name) != "" {
			names = append(names, name)
		}
	}
	return d.catalog.tell(ctx, names)
}

// Mount implements volume.Driver: a container begins to use a volume.
func (d *Driver) Mount(q *volume.MountRequest) (*volume.MountResponse, error) {
	ctx, cancel := call()
	defer cancel()
	defer d.locks.Lock(q.Name)()
	p, err := d.await(ctx, q.Name)
	if err != nil {
		return nil, err
	}
	if err := d.users.add(q.Name, q.ID); err != nil {
		return nil, err
	}
	if err = d.mount(ctx, p); err == nil {
		_, err = d.tell(ctx)
	}
	if err != nil {
		d.o.Log.Error("a volume cannot be mounted", "volume", q.Name, "err", err)
		return nil, errors.Join(err, d.leave(ctx, q.Name, q.ID))
	}
	return &volume.MountResponse{Mountpoint: filepath.Join(d.o.Mounts, q.Name)}, nil
}

// await finds a volume, also if the server answers only after a while.
func (d *Driver) await(ctx context.Context, name string) (place, error) {
	for began := time.Now(); ; {
		p, err := d.catalog.find(ctx, name)
		if !errors.Is(err, fsapi.NoDevice) || time.Since(began) > patience {
			return p, err
		}
		if clock.Sleep(ctx, clock.Real, look/4) != nil {
			return p, err
		}
	}
}

// Unmount implements volume.Driver: a container no longer uses a volume. With the last one the
// mount ends.
func (d *Driver) Unmount(q *volume.UnmountRequest) error {
	ctx, cancel := call()
	defer cancel()
	defer d.locks.Lock(q.Name)()
	if err := d.leave(ctx, q.Name, q.ID); err != nil {
		return err
	}
	if _, err := d.tell(ctx); err != nil {
		d.o.Log.Warn("cannot tell the server yet that a volume is no longer in use", "volume", q.Name, "err", err)
	}
	return nil
}

// leave forgets a user of a volume, and with the last one ends the mount.
func (d *Driver) leave(ctx context.Context, name, id string) error {
	if err := d.users.remove(name, id); err != nil {
		return err
	}
	if n, err := d.users.count(name, 0); err != nil || n > 0 {
		return err
	}
	return d.unmount(ctx, name)
}

// Tend keeps what is mounted alive until ctx ends: see the package's comment.
func (d *Driver) Tend(ctx context.Context) {
	told := time.Time{}
	for {
		d.mend(ctx)
		if names, err := d.users.volumes(); err == nil && time.Since(told) > renewal && len(names) > 0 {
			for _, name := range names {
				d.prune(ctx, name)
			}
			if _, err := d.tell(ctx); err == nil {
				told = time.Now()
			}
		}
		if clock.Sleep(ctx, clock.Real, look) != nil {
			return
		}
	}
}

// prune ends the mount of a volume whose containers are gone, though Docker never said so: it
// was killed, too.
func (d *Driver) prune(ctx context.Context, name string) {
	defer d.locks.Lock(name)()
	if n, err := d.inUse(name, gone); err != nil || n > 0 {
		return
	}
	if err := d.unmount(ctx, name); err != nil {
		d.o.Log.Warn("a volume that no container uses stays mounted", "volume", name, "err", err)
	}
}

// mend looks after each volume that is mounted.
func (d *Driver) mend(ctx context.Context) {
	var names []string
	for _, m := range mountinfo.Table("self") {
		if filepath.Dir(m.At) == d.o.Mounts && !slices.Contains(names, filepath.Base(m.At)) {
			names = append(names, filepath.Base(m.At))
		}
	}
	for _, name := range names {
		if ctx.Err() != nil {
			return
		}
		said := ""
		if err := d.revive(ctx, name); err != nil {
			said = err.Error()
		}
		if said != "" && said != d.said[name] {
			d.o.Log.Warn("the server of a volume is or was unreachable", "volume", name, "err", said)
		}
		d.said[name] = said
	}
}
