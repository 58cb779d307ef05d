package admin

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/nbd"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// Devices manages the disks that the NBD door serves.
type Devices struct {
	routes  *route.Table
	config  *config.Config
	meta    *meta.Store
	volumes *volumes.Table
	socket  string
}

// deviceUse names the ways in which a device can be attached.
var deviceUse = map[vfs.LockType]string{vfs.LockRead: "shared", vfs.LockWrite: "exclusive"}

// listDevices lists the disks of one volume, or of all.
func (h *Devices) listDevices(ctx context.Context, req api.Named) (api.Devices, error) {
	out := api.Devices{Devices: []api.Device{}, Socket: h.socket}
	names := slices.DeleteFunc(h.volumes.Names(), func(name string) bool { return h.routes.Named(name) != nil }) // their groups list those
	if req.Name != "" {
		names = []string{req.Name}
	}
	for _, volume := range names {
		fs, _, err := h.volumes.Volume(volume)
		if err != nil {
			return out, err
		}
		list, err := nbd.List(ctx, fs)
		if err != nil {
			return out, err
		}
		for _, d := range list {
			one, err := h.device(ctx, volume, d.Name)
			if err != nil {
				return out, err
			}
			out.Devices = append(out.Devices, one)
		}
	}
	if req.Name == "" {
		routed, _ := route.Devices(ctx, h.routes) // status names a group that does not answer
		out.Devices = append(out.Devices, routed...)
	}
	return out, nil
}

// RefuseAttached fails with fsapi.Busy if a disk of the volume is attached.
func (h *Devices) RefuseAttached(ctx context.Context, volume string) error {
	if v, err := h.volumes.Get(volume); err == nil && v.Local.Migrating() { // clients follow a moving volume, so the locks left here are stale
		return nil
	}
	list, err := h.listDevices(ctx, api.Named{Name: volume})
	if err != nil {
		return err
	}
	for _, d := range list.Devices {
		if d.OpenMode != "" {
			return fsapi.Errorf(fsapi.Busy, "disk %s of volume %s is in use: detach it first. If its client is gone for good, %s removes it all the same",
				d.Name, volume, shell.Inline("strake nbd remove %s --force --volume %s", d.Name, volume))
		}
	}
	return nil
}

func (h *Devices) device(ctx context.Context, volume, name string) (api.Device, error) {
	fs, volume, err := h.volumes.Volume(volume)
	if err != nil {
		return api.Device{}, err
	}
	d, err := nbd.Describe(ctx, fs, name)
	export := volume + "/" + name
	if volume == h.config.Volume.Name {
		export = name
	}
	return api.Device{Volume: volume, Name: name, Export: export, Size: d.Attr.Size, UsedBytes: d.Attr.Used, OpenMode: deviceUse[d.Use], Exclusive: d.Exclusive}, err
}

// change applies do to a disk, syncs, and describes the result.
func (h *Devices) change(ctx context.Context, req api.DeviceChange, do func(fs vfs.FS) error) (api.Device, error) {
	fs, _, err := h.volumes.Volume(req.Volume)
	if err == nil {
		err = do(fs)
	}
	if err == nil {
		err = h.meta.Sync(ctx)
	}
	if err != nil {
		return api.Device{}, err
	}
	return h.device(ctx, req.Volume, req.Name)
}

// sector is the smallest unit in which clients use a disk.
const sector = 512

// wholeSectors refuses a size that is not a multiple of a sector. Usually its unit was forgotten.
func wholeSectors(bytes int64) error {
	if bytes <= 0 || bytes%sector != 0 {
		return fsapi.Errorf(fsapi.Invalid, "a disk of %d bytes: give a size with its unit, such as 10GiB", bytes)
	}
	return nil
}

func (h *Devices) createDevice(ctx context.Context, req api.DeviceChange) (api.Device, error) {
	if err := wholeSectors(req.Size); err != nil {
		return api.Device{}, err
	}
	return h.change(ctx, req, func(fs vfs.FS) error { return nbd.Create(ctx, fs, req.Name, req.Size, req.Exclusive) })
}

func (h *Devices) setDevice(ctx context.Context, req api.DeviceChange) (api.Device, error) {
	return h.change(ctx, req, func(fs vfs.FS) error { return nbd.SetExclusive(ctx, fs, req.Name, req.Exclusive) })
}

func (h *Devices) releaseDevice(ctx context.Context, req api.DeviceChange) (api.Device, error) {
	return h.change(ctx, req, func(fs vfs.FS) error { return nbd.Release(ctx, fs, req.Name) })
}

// resizeDevice shrinks a disk only if forced, because data past the new end is lost.
func (h *Devices) resizeDevice(ctx context.Context, req api.DeviceChange) (api.Device, error) {
	if err := wholeSectors(req.Size); err != nil {
		return api.Device{}, err
	}
	return h.change(ctx, req, func(fs vfs.FS) error {
		d, err := nbd.Describe(ctx, fs, req.Name)
		if err != nil {
			return err
		}
		if req.Size < d.Attr.Size && !req.Force {
			return fsapi.Errorf(fsapi.Invalid, "disk %s has %s: making it smaller destroys what is behind %s. "+
				"Shrink its filesystem first, then repeat this with --force",
				req.Name, units.FormatSize(d.Attr.Size), units.FormatSize(req.Size))
		}
		return nbd.Resize(ctx, fs, req.Name, req.Size, req.Force)
	})
}

func (h *Devices) removeDevice(ctx context.Context, req api.DeviceChange) (api.Device, error) {
	d, err := h.device(ctx, req.Volume, req.Name)
	if err != nil {
		return d, err
	}
	fs, _, err := h.volumes.Volume(req.Volume)
	if err == nil {
		err = nbd.Remove(ctx, fs, req.Name, req.Force)
	}
	if err == nil {
		err = h.meta.Sync(ctx)
	}
	return d, err
}
