package csi

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client/fusemount"
	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// stagedDir is the directory in a staging path at which files are mounted. kubelet does not unstage a volume while any other
// mount has the device and root of the staging path itself, as all NFS 3 mounts of one server do, and all mounts of a whole
// Strake volume.
const stagedDir = "volume"

// staged is the mount of a staging path; nil: there is none. Earlier releases mounted at the path itself.
func staged(path string) (*mountinfo.Mount, error) {
	if m, err := mountedAt(path); m != nil || err != nil {
		return m, err
	}
	return mountedAt(filepath.Join(path, stagedDir))
}

// stageRequest is a request to stage or to publish.
type stageRequest interface {
	GetVolumeId() string
	GetStagingTargetPath() string
	GetVolumeContext() map[string]string
	GetVolumeCapability() *spec.VolumeCapability
}

// stageFiles mounts the files of a volume unless they are mounted, and returns where. A volume that the driver did not make
// says in its context which path of the server it is.
func (n *node) stageFiles(ctx context.Context, r stageRequest) (dir string, err error) {
	there, err := staged(r.GetStagingTargetPath())
	if err != nil {
		return "", err
	}
	if there != nil {
		return there.At, nil
	}
	t := kernelmount.Target{
		Via: kernelmount.NFS, Path: r.GetVolumeContext()["path"], Dir: filepath.Join(r.GetStagingTargetPath(), stagedDir),
		Options: strings.Join(r.GetVolumeCapability().GetMount().GetMountFlags(), ","),
	}
	if v := r.GetVolumeContext()["protocol"]; v != "" {
		t.Via = v
	}
	if err := n.mount(ctx, r.GetVolumeId(), t); err != nil {
		_ = syscall.Rmdir(t.Dir) // kubelet removes the staging path only if it is empty
		return "", err
	}
	return t.Dir, nil
}

// mount mounts the files of a volume at t.Dir, which it makes.
func (n *node) mount(ctx context.Context, volumeID string, t kernelmount.Target) error {
	if t.Via == FUSE || n.remote != nil && n.remote.always {
		return n.remote.stage(ctx, volumeID, t)
	}
	if t.Path == "" {
		i, err := parseID(volumeID)
		if err != nil {
			return err
		}
		t.Path = "/" + i.volume + i.files()
	}
	if err := n.locate(ctx, &t); err != nil {
		return err
	}
	if err := os.MkdirAll(t.Dir, 0o750); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make the staging directory")
	}
	return mountFiles(ctx, t, n.log.With("volume", volumeID))
}

// unstageFiles leaves a staging path empty.
func unstageFiles(path string) error {
	if err := unmount(path); err != nil { // first, or dir would be a name in the volume
		return err
	}
	dir := filepath.Join(path, stagedDir)
	if err := unmount(dir); err != nil {
		return err
	}
	// Not os.Remove: if a repair has mounted at path meanwhile, that would delete a file of this name in the volume.
	if err := syscall.Rmdir(dir); err != nil && !errors.Is(err, syscall.ENOENT) {
		return fsapi.Errorf(fsapi.IO, "remove %s: %w", dir, err)
	}
	return nil
}

// adopt moves the mounts that an earlier release has made at kubelet's staging paths to stagedDir, so that kubelet unstages
// them. Pods have mounts of their own, and notice nothing.
func (n *node) adopt(ctx context.Context, driver string) {
	if n.remote != nil {
		_ = n.remote.m.Repair(ctx) // first, as it moves mounts, too. Tend reports errors and tries again
	}
	for _, m := range mountinfo.Table("self") {
		id := stagedVolume(m.At, driver)
		if id == "" {
			continue
		}
		go func() { // each may wait for its server
			move := func() error {
				defer n.runner.locks.Lock("volume " + id)()
				return moveDown(m.At)
			}
			err := move()
			// Even a stat(2) by kubelet keeps a mount busy for a moment.
			for pause := 100 * time.Millisecond; errors.Is(err, fsapi.Busy) && pause < time.Minute && clock.Sleep(ctx, clock.Real, pause) == nil; pause *= 2 {
				err = move()
			}
			if err != nil {
				n.log.Warn("cannot move the mount of an earlier release: kubelet may not unstage it before the driver restarts", "dir", m.At, "err", err)
			}
		}()
	}
}

// stagedVolume is the volume of a driver for which kubelet has made a staging path; "": the path is another one.
func stagedVolume(path, driver string) string {
	if filepath.Base(path) != "globalmount" {
		return ""
	}
	var note struct {
		Driver string `json:"driverName"`
		Volume string `json:"volumeHandle"`
	}
	b, err := os.ReadFile(filepath.Join(filepath.Dir(path), "vol_data.json"))
	if err != nil || json.Unmarshal(b, &note) != nil || note.Driver != driver {
		return ""
	}
	return note.Volume
}

// moveDown moves the mount at a staging path to stagedDir. If it is lost on the way, the next pod has it mounted again.
func moveDown(path string) error {
	if m, err := mountedAt(path); m == nil {
		return err
	}
	tree, err := fusemount.Clone(path)
	if errors.Is(err, syscall.ENOSYS) {
		return unmount(path)
	}
	if err != nil {
		return err
	}
	defer tree.Close()
	if err := unstageFiles(path); err != nil {
		return err
	}
	dir := filepath.Join(path, stagedDir)
	if err := os.Mkdir(dir, 0o750); err != nil {
		return err
	}
	return tree.Attach(dir)
}
