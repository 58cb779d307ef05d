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

// FUSE is the value of Options.Via for FUSE mounts, served by a local server or through Options.Remote.
const FUSE = "fuse"

const (
	// The lease is several renewal intervals long, so that it survives a few failed renewals.
	renewInterval = 30 * time.Second
	leaseDuration = 3 * time.Minute
	// A volume shows up in a container's mount table shortly after Mount. A reference that is older than a
	// grace period and has no such container was leaked by a killed Docker daemon. removeGrace applies to
	// Remove, and can be short because Docker does not remove a volume that its containers use. pruneGrace
	// applies when the plugin unmounts on its own initiative.
	removeGrace = 10 * time.Second
	pruneGrace  = 2 * time.Minute
	// callTimeout limits one plugin call. Docker itself waits about as long.
	callTimeout = 2 * time.Minute
	// serverWait is how long Get and Mount wait for a server that is still starting, as after a reboot.
	serverWait = 50 * time.Second
	// checkInterval is the pause between checks for dead mounts.
	checkInterval = 2 * time.Second
)

// Options configures New. Client, Path, Mounts and Log are required, and so is Target unless Via is FUSE.
type Options struct {
	Client *client.Client
	Volume string // Strake volume for Docker volumes that name none; "" is the default one
	Path   string // directory in each Strake volume that holds the Docker volumes
	Mounts string // local directory for mount points
	Host   string // path at which a managed plugin sees the host's root directory; "" means /
	// Via is FUSE, kernelmount.NFS or kernelmount.NineP. Empty selects FUSE with failover, and NFS without.
	Via string
	// Target returns the server's address for a protocol. The driver fills in Path and Dir.
	Target func(ctx context.Context, via string) (kernelmount.Target, error)
	// Remote configures the FUSE client processes. New fills in Dir, Outside and Log. A local server without
	// failover needs none, because it serves the mounts itself.
	Remote fusemount.Options
	Log    *slog.Logger
}

// Driver implements volume.Driver. Safe for concurrent use.
type Driver struct {
	o          Options
	catalog    catalog
	refs       mountRefs
	locks      keymutex.Mutex // by Docker volume
	sharedMu   sync.Mutex
	leaseMu    sync.Mutex
	hostMounts string // Options.Mounts as the server sees it
	remote     *fusemount.Mounter
	probe      fusemount.Probe
	// replaced holds, by Docker volume, the dead mountinfo.Mount that its containers may still have. The source of the new mount
	// differs if only one of them is from existingMount.
	replaced sync.Map

	// By Docker volume, repaired holds the device of the mount that was last installed in its containers, and
	// lastError the error that was last logged. Only the goroutine of Monitor uses them.
	repaired, lastError map[string]string
}

var _ volume.Driver = (*Driver)(nil)

// New creates the mount directory and returns a driver, which adopts the mounts of an earlier instance.
func New(o Options) (*Driver, error) {
	if err := os.MkdirAll(o.Mounts, 0o711); err != nil {
		return nil, err
	}
	at, err := filepath.EvalSymlinks(o.Mounts) // the mount table has resolved paths
	if err != nil {
		return nil, err
	}
	o.Mounts = at
	d := &Driver{o: o, hostMounts: hostPath(at, o.Host), repaired: map[string]string{}, lastError: map[string]string{}}
	d.catalog = catalog{c: o.Client, defaultVolume: o.Volume, dir: path.Clean("/" + o.Path), mounts: d.hostMounts}
	if d.refs, err = openMountRefs(filepath.Join(at, ".users")); err != nil {
		return nil, err
	}
	r := o.Remote
	r.Dir, r.Outside, r.Log = filepath.Join(at, volumesDir), filepath.Join(d.hostMounts, volumesDir), o.Log
	d.remote, err = fusemount.New(r)
	return d, err
}

// callContext returns the context for one plugin call.
func callContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), callTimeout)
}

// Capabilities implements volume.Driver. The scope is global if other machines can reach the server, so that
// Swarm creates each volume only once.
func (d *Driver) Capabilities() *volume.CapabilitiesResponse {
	scope := "global"
	if d.o.Via == FUSE && d.o.Remote.Server == "" {
		scope = "local"
	}
	return &volume.CapabilitiesResponse{Capabilities: volume.Capability{Scope: scope}}
}

// Create implements volume.Driver.
func (d *Driver) Create(q *volume.CreateRequest) error {
	ctx, cancel := callContext()
	defer cancel()
	w, err := parseOptions(q.Name, q.Options)
	if err != nil {
		return err
	}
	defer d.locks.Lock(q.Name)()
	return d.catalog.create(ctx, q.Name, w)
}

// mountpoint returns the mount point of a volume, or "" if it is not mounted.
func (d *Driver) mountpoint(table []mountinfo.Mount, name string) string {
	at := filepath.Join(d.o.Mounts, name)
	if _, ok := mountinfo.At(table, at); !ok {
		return ""
	}
	return at
}

func (d *Driver) describe(table []mountinfo.Mount, p location) *volume.Volume {
	return &volume.Volume{Name: p.name, Mountpoint: d.mountpoint(table, p.name), CreatedAt: p.created.UTC().Format(time.RFC3339)}
}

// List implements volume.Driver.
func (d *Driver) List() (*volume.ListResponse, error) {
	ctx, cancel := callContext()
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

// Get implements volume.Driver. `docker volume inspect` shows its response.
//
// Docker takes any error response to mean that the volume does not exist, and creates a local volume of the
// same name, to which containers would then write. If the lookup fails for another reason, Get therefore aborts
// the connection, which Docker treats as a failure of the plugin.
func (d *Driver) Get(q *volume.GetRequest) (*volume.GetResponse, error) {
	ctx, cancel := callContext()
	defer cancel()
	p, err := d.findWithRetry(ctx, q.Name)
	if errors.Is(err, fsapi.NotExist) {
		return nil, err
	}
	if err != nil {
		d.o.Log.Error("cannot determine whether a volume exists", "volume", q.Name, "err", err)
		panic(http.ErrAbortHandler)
	}
	v := d.describe(mountinfo.Table("self"), p)
	v.Status = map[string]any{"volume": p.volume, "path": p.path}
	if n, err := d.refs.count(p.name, 0); err == nil {
		v.Status["containers"] = n
	}
	if u, err := d.catalog.c.Quota(ctx, p.volume, p.path); err == nil {
		v.Status["quota_bytes"] = u.Bytes
		if !u.Uncounted {
			v.Status["used_bytes"] = u.UsedBytes
		}
	}
	return &volume.GetResponse{Volume: v}, nil
}

// Path implements volume.Driver.
func (d *Driver) Path(q *volume.PathRequest) (*volume.PathResponse, error) {
	return &volume.PathResponse{Mountpoint: d.mountpoint(mountinfo.Table("self"), q.Name)}, nil
}

// Remove implements volume.Driver. It returns fsapi.Busy while a container on any machine uses the volume. It
// moves the catalog entry to the trash, so the target of a symlink is kept. Removing a missing volume succeeds.
func (d *Driver) Remove(q *volume.RemoveRequest) error {
	ctx, cancel := callContext()
	defer cancel()
	defer d.locks.Lock(q.Name)()
	p, err := d.catalog.find(ctx, q.Name)
	if errors.Is(err, fsapi.NotExist) {
		return d.unmount(ctx, q.Name)
	}
	if err != nil {
		return err
	}
	n, err := d.inUse(q.Name, removeGrace)
	if err != nil {
		return err
	}
	if n > 0 {
		return fsapi.Errorf(fsapi.Busy, "volume %s is in use by %d container(s) of this machine: remove them first", q.Name, n)
	}
	if err := d.unmount(ctx, q.Name); err != nil {
		return err
	}
	now, err := d.renewLease(ctx)
	if err != nil {
		return err
	}
	others, err := d.catalog.otherLeaseHolders(ctx, q.Name, now)
	if err != nil {
		return err
	}
	if len(others) > 0 {
		return fsapi.Errorf(fsapi.Busy, "volume %s is in use on %s: remove its containers there first", q.Name, strings.Join(others, ", "))
	}
	return d.catalog.remove(ctx, p.volume, d.catalog.entry(q.Name))
}

// inUse returns the number of local containers that have a volume mounted, or the number of references that are
// younger than grace if that is greater.
func (d *Driver) inUse(name string, grace time.Duration) (int, error) {
	if !inHostPIDNamespace() { // containers cannot be inspected, so trust all references
		return d.refs.count(name, 0)
	}
	n, err := d.refs.count(name, grace)
	if m, ok := mountinfo.At(mountinfo.Table("self"), filepath.Join(d.o.Mounts, name)); ok {
		n = max(n, len(d.containersUsing(m)))
	}
	return n, err
}

// renewLease publishes the volumes that are referenced and mounted here, and returns the server's time.
func (d *Driver) renewLease(ctx context.Context) (time.Time, error) {
	d.leaseMu.Lock()
	defer d.leaseMu.Unlock()
	used, err := d.refs.volumes()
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
	return d.catalog.writeLease(ctx, names)
}

// Mount implements volume.Driver. It adds a reference, mounts the volume if necessary, and succeeds only once
// the lease lists the volume.
func (d *Driver) Mount(q *volume.MountRequest) (*volume.MountResponse, error) {
	ctx, cancel := callContext()
	defer cancel()
	defer d.locks.Lock(q.Name)()
	p, err := d.findWithRetry(ctx, q.Name)
	if err != nil {
		return nil, err
	}
	if err := d.refs.add(q.Name, q.ID); err != nil {
		return nil, err
	}
	if err = d.mount(ctx, p); err == nil {
		_, err = d.renewLease(ctx)
	}
	if err != nil {
		d.o.Log.Error("a volume cannot be mounted", "volume", q.Name, "err", err)
		return nil, errors.Join(err, d.unref(ctx, q.Name, q.ID))
	}
	return &volume.MountResponse{Mountpoint: filepath.Join(d.o.Mounts, q.Name)}, nil
}

// findWithRetry looks up a volume, retrying for up to serverWait while the server is unreachable.
func (d *Driver) findWithRetry(ctx context.Context, name string) (location, error) {
	for began := time.Now(); ; {
		p, err := d.catalog.find(ctx, name)
		if !errors.Is(err, fsapi.NoDevice) || time.Since(began) > serverWait {
			return p, err
		}
		if clock.Sleep(ctx, clock.Real, checkInterval/4) != nil {
			return p, err
		}
	}
}

// Unmount implements volume.Driver. It syncs the volume, drops a reference, and unmounts the volume if that was the
// last. If the sync fails, Unmount does the rest before it fails, since Docker does not call it again.
func (d *Driver) Unmount(q *volume.UnmountRequest) error {
	ctx, cancel := callContext()
	defer cancel()
	unsaved := d.remote.Sync(ctx, filepath.Join(d.o.Mounts, q.Name))
	if unsaved != nil {
		d.o.Log.Error("not everything that a container wrote is saved", "volume", q.Name, "err", unsaved)
	}
	defer d.locks.Lock(q.Name)()
	if err := d.unref(ctx, q.Name, q.ID); err != nil {
		return errors.Join(unsaved, err)
	}
	if _, err := d.renewLease(ctx); err != nil {
		d.o.Log.Warn("cannot tell the server yet that a volume is no longer in use", "volume", q.Name, "err", err)
	}
	return unsaved
}

// unref drops a reference, and unmounts the volume if that was the last. The caller holds the volume's lock.
func (d *Driver) unref(ctx context.Context, name, id string) error {
	if err := d.refs.remove(name, id); err != nil {
		return err
	}
	if n, err := d.refs.count(name, 0); err != nil || n > 0 {
		return err
	}
	return d.unmount(ctx, name)
}

// Monitor repairs dead mounts, prunes leaked references and renews the lease, until ctx is done.
func (d *Driver) Monitor(ctx context.Context) {
	renewed := time.Time{}
	for {
		d.repairAll(ctx)
		if names, err := d.refs.volumes(); err == nil && time.Since(renewed) > renewInterval && len(names) > 0 {
			for _, name := range names {
				d.prune(ctx, name)
			}
			if _, err := d.renewLease(ctx); err == nil {
				renewed = time.Now()
			}
		}
		if clock.Sleep(ctx, clock.Real, checkInterval) != nil {
			return
		}
	}
}

// prune unmounts a volume whose containers have exited without an Unmount call, as when Docker was killed.
func (d *Driver) prune(ctx context.Context, name string) {
	defer d.locks.Lock(name)()
	if n, err := d.inUse(name, pruneGrace); err != nil || n > 0 {
		return
	}
	if err := d.unmount(ctx, name); err != nil {
		d.o.Log.Warn("a volume that no container uses stays mounted", "volume", name, "err", err)
	}
}

// repairAll calls repair for each mounted volume. It logs an error only if it differs from the previous one.
func (d *Driver) repairAll(ctx context.Context) {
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
		msg := ""
		if err := d.repair(ctx, name); err != nil {
			msg = err.Error()
		}
		if msg != "" && msg != d.lastError[name] {
			d.o.Log.Warn("the server of a volume is or was unreachable", "volume", name, "err", msg)
		}
		d.lastError[name] = msg
	}
}
