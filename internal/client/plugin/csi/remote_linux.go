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

// remote stages volumes by FUSE.
type remote struct {
	m      Mounter
	c      *client.Client
	always bool // also those that were made for another protocol
	probe  fusemount.Probe
}

// revive repairs a staged mount whose process has exited, before a pod gets it.
func (m *remote) revive(ctx context.Context, dir string) error {
	if m == nil || !dead(&m.probe, dir) {
		return nil
	}
	err := m.m.Repair(ctx)
	if !dead(&m.probe, dir) { // the error is of other mounts
		return nil
	}
	return cmp.Or(err, fsapi.Errorf(fsapi.IO, "the mount at %s has lost its process and cannot be repaired: the driver's log says why", dir))
}

// dead reports whether the mount at a path is by FUSE, and has lost its process.
func dead(p *fusemount.Probe, path string) bool {
	m, _ := mountedAt(path) // without a table, nothing is known to be dead
	return m != nil && m.Type == fusemount.Type && !p.Alive(path)
}

// stage mounts a volume of files at t.Dir, as t.Options say.
func (m *remote) stage(ctx context.Context, volumeID string, t kernelmount.Target) error {
	if m == nil {
		return fsapi.Errorf(fsapi.NotSupported, "the volume is mounted by fuse, and the driver of this node was given no server for that: set --server and --token-file (in the Helm chart: server.nodeTokenSecret)")
	}
	flags, text := split(t.Options)
	if text != "" && t.Via == FUSE { // others are for the kernel's clients
		return fsapi.Errorf(fsapi.Invalid, "mount option %s: by fuse there are ro, suid, dev, noexec, noatime and the like (mountOptions in the storage class)", text)
	}
	volume, dir, err := m.find(ctx, volumeID, t.Path)
	if err != nil {
		return err
	}
	if err := m.m.Show(ctx, volume, dir, t.Dir); err != nil || flags == 0 && t.Options == "" {
		return err
	}
	there, err := mountedAt(t.Dir)
	if err != nil || there == nil {
		return cmp.Or(err, fsapi.Errorf(fsapi.IO, "%s was unmounted at once", t.Dir))
	}
	flags, _ = split(strings.Join(there.Flags, ",") + "," + t.Options)
	if err := syscall.Mount("", t.Dir, "", syscall.MS_BIND|syscall.MS_REMOUNT|flags, ""); err != nil {
		return errors.Join(fsapi.Errorf(fsapi.IO, "set the mount options %s: %w", t.Options, err), unmount(t.Dir))
	}
	return nil
}

// find is where the files of a volume are. A path is as exports have it: names in the root of the default volume hide other
// volumes.
func (m *remote) find(ctx context.Context, volumeID, path string) (volume, dir string, err error) {
	if path == "" {
		i, err := parseID(volumeID)
		return i.volume, i.files(), err
	}
	top, rest, _ := strings.Cut(strings.Trim(path, "/"), "/")
	if top == "" {
		return "", "/", nil
	}
	_, err = m.c.Meta(ctx, "", top)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Access) { // the token may be for the other volume alone
		return top, "/" + rest, nil
	}
	return "", path, err
}
