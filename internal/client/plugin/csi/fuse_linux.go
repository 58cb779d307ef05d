package csi

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// fuseStager stages filesystem volumes as FUSE mounts. It is nil on a node without FUSE: stage then fails, and
// sync and repairIfDead do nothing.
type fuseStager struct {
	mounter Mounter
	c       *client.Client
	always  bool // Options.AlwaysFUSE
	probe   fusemount.Probe
}

// repairIfDead repairs a staged mount whose FUSE process has exited, so that a pod does not receive a dead one.
func (m *fuseStager) repairIfDead(ctx context.Context, dir string) error {
	if m == nil || !isDeadMount(&m.probe, dir) {
		return nil
	}
	err := m.mounter.Repair(ctx)
	if !isDeadMount(&m.probe, dir) { // any error concerns other mounts
		return nil
	}
	return cmp.Or(err, fsapi.Errorf(fsapi.IO, "the mount at %s has lost its process and cannot be repaired: the driver's log says why",
		dir))
}

// sync calls Mounter.Sync if something is mounted at path.
func (m *fuseStager) sync(ctx context.Context, path string) error {
	if m == nil {
		return nil
	}
	mounted, err := mountedAt(path)
	if err != nil || mounted == nil {
		return err
	}
	return m.mounter.Sync(ctx, mounted.At)
}

// isDeadMount reports whether path is a FUSE mount whose process has exited.
func isDeadMount(p *fusemount.Probe, path string) bool {
	m, _ := mountedAt(path) // if the mount table is unreadable, assume that the mount is alive
	return m != nil && m.Type == fusemount.Type && !p.Alive(path)
}

// stage mounts a filesystem volume on t.Dir and applies the flags in t.Options.
func (m *fuseStager) stage(ctx context.Context, volumeID string, t kernelmount.Target) error {
	if m == nil {
		return fsapi.Errorf(fsapi.NotSupported, "the volume is mounted by fuse, "+
			"and the driver of this node was given no server for that: set --server and --token-file (in the Helm chart: "+
			"server.nodeTokenSecret)")
	}
	flags, text := parseMountOptions(t.Options)
	if text != "" && t.Via == FUSE { // under AlwaysFUSE, options that were meant for NFS or 9P are ignored
		return fsapi.Errorf(fsapi.Invalid, "mount option %s: fuse supports only ro, suid, dev, noexec, "+
			"noatime and the like (mountOptions in the storage class)", text)
	}
	volume, dir, err := m.resolve(ctx, volumeID, t.Path)
	if err != nil {
		return err
	}
	if err := m.mounter.Show(ctx, volume, dir, t.Dir); err != nil || flags == 0 && t.Options == "" {
		return err
	}
	mounted, err := mountedAt(t.Dir)
	if err != nil || mounted == nil {
		return cmp.Or(err, fsapi.Errorf(fsapi.IO, "%s was unmounted at once", t.Dir))
	}
	flags, _ = parseMountOptions(strings.Join(mounted.Flags, ",") + "," + t.Options)
	if err := syscall.Mount("", t.Dir, "", syscall.MS_BIND|syscall.MS_REMOUNT|flags, ""); err != nil {
		return errors.Join(fsapi.Errorf(fsapi.IO, "set the mount options %s: %w", t.Options, err), unmount(t.Dir))
	}
	return nil
}

// resolve returns the Strake volume and directory to mount. A statically provisioned volume has a path, which
// is resolved as in an export: its first component names a Strake volume, unless the root of the default volume
// has an entry with that name.
func (m *fuseStager) resolve(ctx context.Context, volumeID, path string) (volume, dir string, err error) {
	if path == "" {
		i, err := parseID(volumeID)
		return i.volume, i.filesPath(), err
	}
	top, rest, _ := strings.Cut(strings.Trim(path, "/"), "/")
	if top == "" {
		return "", "/", nil
	}
	_, err = m.c.Meta(ctx, "", top)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access) { // the token may not cover the default volume
		return top, "/" + rest, nil
	}
	return "", path, err
}
