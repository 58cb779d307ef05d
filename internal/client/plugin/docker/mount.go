package docker

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// volumesDir is the directory of Options.Mounts in which the server mounts Strake volumes.
const volumesDir = ".volumes"

// mount ensures that a Docker volume has a working mount, replacing a dead or outdated one. The caller holds
// the volume's lock.
func (d *Driver) mount(ctx context.Context, p location) error {
	at := filepath.Join(d.o.Mounts, p.name)
	if m, ok := mountinfo.At(mountinfo.Table("self"), at); ok {
		moved := m.Type == fusemount.Type && m.Root != p.path // another machine has recreated the volume elsewhere
		if !moved && d.probe.Alive(at) {
			return nil
		}
		if err := fusemount.Detach(at); err != nil {
			return err
		}
		if !moved && m.Type == fusemount.Type && !d.isClientMount(m) {
			d.replaced.Store(p.name, m)
		}
		return d.mount(ctx, p) // mounts may be stacked
	}
	via, err := d.via(ctx)
	if err != nil {
		return err
	}
	if via == FUSE {
		return d.mountFUSE(ctx, p, at)
	}
	t, err := d.o.Target(ctx, via)
	if err != nil {
		return err
	}
	if t.Path, err = d.catalog.exportPath(ctx, p); err != nil {
		return err
	}
	t.Dir, t.Apart = at, true
	plan, err := kernelmount.This().Plan(ctx, t)
	if err != nil {
		return err
	}
	if _, err = exec.LookPath("mount"); err == nil {
		_, err = plan.Mount(ctx)
	} else if err = os.MkdirAll(at, 0o755); err == nil { // the plugin's image has no mount(8)
		err = plan.Try(ctx, mountPlan)
	}
	if plan.Refusal != nil {
		d.o.Log.Info("mounted a volume with NFS version 3, as version 4 failed", "volume", p.name, "err", plan.Refusal)
	}
	return err
}

// via returns the mount protocol. The default for a cluster with failover is FUSE, because the kernel's clients
// do not follow a change of leader.
func (d *Driver) via(ctx context.Context) (string, error) {
	if d.o.Via != "" {
		return d.o.Via, nil
	}
	failover, err := d.o.Client.HasFailover(ctx)
	if failover {
		return FUSE, err
	}
	return kernelmount.NFS, err
}

// mountFUSE bind-mounts the directory of a Docker volume out of a FUSE mount of its Strake volume. That is one
// that the local server has anyway, if it suits. Otherwise a client process serves it if the server is remote or has
// failover, or else the server does.
func (d *Driver) mountFUSE(ctx context.Context, p location, at string) error {
	var err error
	useClient := d.o.Remote.Server != ""
	if !useClient {
		useClient, err = d.o.Client.HasFailover(ctx)
	}
	var from string
	if err == nil && d.o.Remote.Server == "" {
		from, err = d.existingMount(ctx, p.volume)
	}
	switch {
	case err != nil:
	case from != "":
		err = fusemount.Show(from, p.path, at)
	case useClient:
		err = d.remote.Show(ctx, p.volume, p.path, at)
	default:
		if from, err = d.sharedMount(ctx, p.volume); err == nil {
			err = fusemount.Show(from, p.path, at)
		}
	}
	if err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "volume %s, which is %s of the Strake volume %s: %w", p.name, p.path, p.volume, err)
	}
	return nil
}

// existingMount returns a mount of a Strake volume that the local server has made for somebody else, or "". It also returns
// "" while containers use a mount of the plugin's own, since all must have the same.
func (d *Driver) existingMount(ctx context.Context, volume string) (string, error) {
	own := func(m mountinfo.Mount) bool {
		return m.Type == fusemount.Type && within(m.At, filepath.Join(d.o.Mounts, volumesDir)) && filepath.Base(m.At) == url.PathEscape(volume) && d.probe.Alive(m.At)
	}
	if slices.ContainsFunc(mountinfo.Table("self"), own) {
		return "", nil
	}
	byDefault, err := client.Invoke(ctx, d.o.Client, apiv1.ShowVolume, api.Named{})
	if err != nil {
		return "", err
	}
	isVolume := func(name string) bool { return cmp.Or(name, byDefault.Name) == volume }
	if dir := fusemount.ServerMount(filepath.Join(d.o.Host, d.o.Remote.Data), d.o.Host, isVolume); dir != "" && d.probe.Alive(dir) {
		return dir, nil
	}
	return "", nil
}

// sharedMount returns the local server's mount of a Strake volume, and requests one if none is alive.
func (d *Driver) sharedMount(ctx context.Context, name string) (dir string, err error) {
	d.sharedMu.Lock()
	defer d.sharedMu.Unlock()
	escaped := url.PathEscape(name) // a comma would end the option
	dir = filepath.Join(d.o.Mounts, volumesDir, escaped)
	if m, ok := mountinfo.At(mountinfo.Table("self"), dir); ok && m.Type == fusemount.Type && d.probe.Alive(dir) {
		return dir, nil
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return "", err
	}
	_, err = client.Invoke(ctx, d.o.Client, apiv1.Mount, api.MountReq{
		Volume: name, Dir: filepath.Join(d.hostMounts, volumesDir, escaped), AllowOther: true, Options: "fsname=strake:" + escaped,
	})
	if err != nil {
		return "", fsapi.Errorf(fsapi.KindOf(err), "the server cannot mount the Strake volume %s: %w", name, err)
	}
	if m, ok := mountinfo.At(mountinfo.Table("self"), dir); !ok || m.Type != fusemount.Type {
		return "", fsapi.Errorf(fsapi.NotSupported, "the server has mounted the Strake volume %s where this plugin cannot see it, "+
			"in a mount namespace of its own: let its service share mounts (systemd: no Private… and Protect… in its unit), "+
			"or start the plugin with --via nfs", name)
	}
	return dir, nil
}

// unmount lazily unmounts a Docker volume, drops its references, and releases its Strake volume. Containers
// that still have a bind mount keep working. The caller holds the volume's lock.
func (d *Driver) unmount(ctx context.Context, name string) error {
	at := filepath.Join(d.o.Mounts, name)
	var last mountinfo.Mount
	for {
		m, ok := mountinfo.At(mountinfo.Table("self"), at)
		if !ok {
			break
		}
		last = m
		if err := fusemount.Detach(at); err != nil {
			return err
		}
	}
	d.replaced.Delete(name)
	_ = os.Remove(at) // may fail in a managed plugin, where it can be in use under another path
	if err := d.refs.removeAll(name); err != nil {
		return err
	}
	if last.Type == fusemount.Type && !d.isClientMount(last) {
		d.releaseShared(ctx, last.Source)
	}
	return nil
}

// releaseShared asks the server to unmount a Strake volume if no mount namespace uses it. It is best effort,
// since an unused mount is harmless.
func (d *Driver) releaseShared(ctx context.Context, source string) {
	d.sharedMu.Lock()
	defer d.sharedMu.Unlock()
	dir := filepath.Join(d.o.Mounts, volumesDir, strings.TrimPrefix(source, "strake:"))
	own := mountinfo.Table("self")
	if _, ok := mountinfo.At(own, dir); !ok || !inHostPIDNamespace() {
		return
	}
	used := func(m mountinfo.Mount) bool {
		return m.Type == fusemount.Type && m.Source == source && !strings.Contains(m.At, "/"+volumesDir+"/")
	}
	usedIn := func(t mountinfo.Namespace) bool { return slices.ContainsFunc(t.Table, used) }
	if slices.ContainsFunc(own, used) || slices.ContainsFunc(mountinfo.Others(), usedIn) {
		return
	}
	req := api.MountReq{Dir: filepath.Join(d.hostMounts, volumesDir, filepath.Base(dir))}
	if _, err := client.Invoke(ctx, d.o.Client, apiv1.Unmount, req); err != nil {
		if d.probe.Alive(dir) {
			d.o.Log.Warn("a Strake volume that no container uses stays mounted", "dir", dir, "err", err)
			return
		}
		_ = fusemount.Detach(dir) // its server has exited
	}
	_ = os.Remove(dir)
}

// containersUsing returns the mount namespaces that have mounted the same directory as m.
func (d *Driver) containersUsing(m mountinfo.Mount) (list []mountinfo.Namespace) {
	for _, t := range mountinfo.Others() {
		if slices.ContainsFunc(t.Table, func(o mountinfo.Mount) bool { return o.Same(m) && !d.isPluginMount(o.At) }) {
			list = append(list, t)
		}
	}
	return list
}

// isClientMount reports whether d.remote manages m.
func (d *Driver) isClientMount(m mountinfo.Mount) bool { return d.remote.Has(m) }

// repair replaces a dead mount of a Docker volume, on the host and in every container that has it.
func (d *Driver) repair(ctx context.Context, name string) error {
	at := filepath.Join(d.o.Mounts, name)
	m, ok := mountinfo.At(mountinfo.Table("self"), at)
	_, wasReplaced := d.replaced.Load(name)
	if !ok || kernelmount.IsNFS(m.Type) || d.isClientMount(m) && !wasReplaced { // NFS reconnects, and d.remote repairs its own
		return nil
	}
	alive := d.probe.Alive(at)
	if alive && d.repaired[name] == m.Dev && !wasReplaced {
		return nil
	}
	defer d.locks.Lock(name)()
	if !alive {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		p, err := d.catalog.find(ctx, name)
		if err == nil {
			err = d.mount(ctx, p)
		}
		if err != nil {
			return err
		}
		d.o.Log.Info("remounted a volume whose server had been unreachable", "volume", name)
	}
	if m, ok = mountinfo.At(mountinfo.Table("self"), at); !ok {
		return nil // its last container has ended meanwhile
	}
	dead := m
	if old, ok := d.replaced.LoadAndDelete(name); ok {
		dead = old.(mountinfo.Mount)
	}
	showsVolume := func(o mountinfo.Mount) bool { return o.Same(m) || o.Same(dead) && o.Dev == dead.Dev }
	var errs []error
	for _, t := range mountinfo.Others() {
		errs = append(errs, d.repairContainer(t, showsVolume, m, at))
	}
	d.repaired[name] = m.Dev // even after an error, which a retry would only repeat
	return errors.Join(errs...)
}

// repairContainer replaces a container's dead mounts of a volume with the live mount m. They have another device number.
func (d *Driver) repairContainer(t mountinfo.Namespace, showsVolume func(mountinfo.Mount) bool, m mountinfo.Mount, at string) error {
	var done []string
	for _, o := range t.Table {
		if !showsVolume(o) || d.isPluginMount(o.At) || slices.Contains(done, o.At) {
			continue
		}
		done = append(done, o.At)
		if top, _ := mountinfo.At(t.Table, o.At); !showsVolume(top) || top.Dev == m.Dev {
			continue
		}
		nested := func(in mountinfo.Mount) bool { return strings.HasPrefix(in.At, strings.TrimSuffix(o.At, "/")+"/") }
		if slices.ContainsFunc(t.Table, nested) {
			return fsapi.Errorf(fsapi.NotSupported, "a container (process %s) has other mounts within %s: start it again", t.PID, o.At)
		}
		if err := fusemount.Graft(t.PID, at, o); err != nil {
			return fsapi.Errorf(fsapi.Other, "a container (process %s) still has the mount of a server that is gone at %s: "+
				"start it again (%w)", t.PID, o.At, err)
		}
		d.o.Log.Info("replaced a dead mount in a container", "process", t.PID, "dir", o.At)
	}
	return nil
}

// isPluginMount reports whether a mount point is in the plugin's mount directory. It matches anywhere in the
// path, because a container may have the host's root mounted on a subdirectory.
func (d *Driver) isPluginMount(at string) bool {
	return strings.Contains(at, d.o.Mounts+"/") || strings.Contains(at, d.hostMounts+"/")
}

// hostPath translates dir to the host's mount namespace, in which the server runs. A managed plugin has its own
// root and sees the host's root at host. The result goes through the most specific host mount of the same
// device.
func hostPath(dir, host string) string {
	if host == "" {
		return dir
	}
	table := mountinfo.Table("self")
	var m mountinfo.Mount // the mount that contains dir
	for _, o := range table {
		if within(dir, o.At) && len(o.At) >= len(m.At) {
			m = o
		}
	}
	best, depth := dir, -1
	for _, o := range table {
		if o.Dev == m.Dev && within(o.At, host) && within(m.Root, o.Root) && len(o.Root) > depth {
			belowHostMount := m.Root[len(strings.TrimSuffix(o.Root, "/")):]
			belowOwnMount := dir[len(strings.TrimSuffix(m.At, "/")):]
			best = filepath.Join("/", o.At[len(host):], belowHostMount, belowOwnMount)
			depth = len(o.Root)
		}
	}
	return best
}

func within(p, dir string) bool {
	return p == dir || strings.HasPrefix(p, strings.TrimSuffix(dir, "/")+"/")
}
