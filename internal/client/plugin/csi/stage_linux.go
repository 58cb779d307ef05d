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

// stagedDir is the subdirectory of the staging path on which a filesystem volume is mounted. The staging path
// itself is unsuitable: kubelet refuses to unstage it while another mount has the same device and root. That
// holds for all NFSv3 mounts of one server, and for all mounts of a whole Strake volume.
const stagedDir = "volume"

// stagedMount returns the mount that belongs to a staging path, or nil. It also finds one on the path itself,
// where earlier releases mounted.
func stagedMount(path string) (*mountinfo.Mount, error) {
	if m, err := mountedAt(path); m != nil || err != nil {
		return m, err
	}
	return mountedAt(filepath.Join(path, stagedDir))
}

// stageRequest is the common part of NodeStageVolumeRequest and NodePublishVolumeRequest.
type stageRequest interface {
	GetVolumeId() string
	GetStagingTargetPath() string
	GetVolumeContext() map[string]string
	GetVolumeCapability() *spec.VolumeCapability
}

// stageFiles mounts a filesystem volume, unless it is already staged, and returns the mount point. A statically
// provisioned volume names its export in the "path" key of the volume context.
func (n *node) stageFiles(ctx context.Context, r stageRequest) (dir string, err error) {
	existing, err := stagedMount(r.GetStagingTargetPath())
	if err != nil {
		return "", err
	}
	if existing != nil {
		return existing.At, nil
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

// mount creates t.Dir and mounts a filesystem volume on it.
func (n *node) mount(ctx context.Context, volumeID string, t kernelmount.Target) error {
	if t.Via == FUSE || n.fuse != nil && n.fuse.always {
		return n.fuse.stage(ctx, volumeID, t)
	}
	if t.Path == "" {
		i, err := parseID(volumeID)
		if err != nil {
			return err
		}
		t.Path = "/" + i.volume + i.filesPath()
	}
	if err := n.locate(ctx, &t); err != nil {
		return err
	}
	if err := os.MkdirAll(t.Dir, 0o750); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make the staging directory")
	}
	return mountKernel(ctx, t, n.log.With("volume", volumeID))
}

// unstageFiles unmounts a filesystem volume and leaves its staging path empty.
func unstageFiles(path string) error {
	if err := unmount(path); err != nil { // must come first, or dir would resolve inside the volume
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

// migrateLegacyMounts moves the mounts that an earlier release made directly on staging paths to stagedDir, so
// that kubelet can unstage them. Pods have their own bind mounts and are not affected.
func (n *node) migrateLegacyMounts(ctx context.Context, driver string) {
	if n.fuse != nil {
		_ = n.fuse.mounter.Repair(ctx) // first, because it also moves mounts; Tend logs errors and retries
	}
	for _, m := range mountinfo.Table("self") {
		id := stagedVolume(m.At, driver)
		if id == "" {
			continue
		}
		go func() { // a move blocks while its server is unreachable
			move := func() error {
				defer n.runner.locks.Lock("volume " + id)()
				return moveToStagedDir(m.At)
			}
			err := move()
			// Even a stat(2) by kubelet keeps a mount busy for a moment.
			for pause := 100 * time.Millisecond; errors.Is(err, fsapi.Busy) && pause < time.Minute; pause *= 2 {
				if clock.Sleep(ctx, clock.Real, pause) != nil {
					break
				}
				err = move()
			}
			if err != nil {
				n.log.Warn("cannot move the mount of an earlier release: kubelet may not unstage it before the driver restarts",
					"dir", m.At, "err", err)
			}
		}()
	}
}

// stagedVolume returns the volume ID that kubelet has recorded for a staging path, or "" if path is not a
// staging path of driver.
func stagedVolume(path, driver string) string {
	if filepath.Base(path) != "globalmount" {
		return ""
	}
	var volData struct {
		Driver string `json:"driverName"`
		Volume string `json:"volumeHandle"`
	}
	b, err := os.ReadFile(filepath.Join(filepath.Dir(path), "vol_data.json"))
	if err != nil || json.Unmarshal(b, &volData) != nil || volData.Driver != driver {
		return ""
	}
	return volData.Volume
}

// moveToStagedDir moves the mount on a staging path to stagedDir. If a failure loses the mount, the next
// NodePublishVolume restores it.
func moveToStagedDir(path string) error {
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
