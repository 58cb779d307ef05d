package csi

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"

	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// node is the CSI Node service. Staging mounts or attaches a volume once per node, and publishing bind-mounts
// it for a pod. Calls that change a volume's mounts are serialized per volume.
type node struct {
	spec.UnimplementedNodeServer
	name   string
	fuse   *fuseStager // nil if FUSE is unavailable
	locate func(ctx context.Context, t *kernelmount.Target) error
	disks  *disks
	runner *runner
	groups bool // Options.ApplyGroup
	log    *slog.Logger
}

// registerNode registers the Node service and starts its background tasks, which run until ctx is done.
func registerNode(ctx context.Context, s *grpc.Server, o *Options, t *runner) error {
	d := &disks{log: o.Log, locate: func(ctx context.Context) ([]string, error) { return o.Locate.NBD(ctx) }}
	n := &node{name: o.Node, locate: o.Locate.Files, runner: t, disks: d, groups: o.ApplyGroup, log: o.Log}
	if o.Mounter != nil {
		n.fuse = &fuseStager{mounter: o.Mounter, c: o.Server, always: o.AlwaysFUSE}
		go o.Mounter.Tend(ctx)
	}
	spec.RegisterNodeServer(s, n)
	go d.reconnectLoop(ctx)
	go n.migrateLegacyMounts(ctx, o.Name)
	return nil
}

// NodeGetInfo implements spec.NodeServer.
func (n *node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: n.name}, nil
}

// NodeGetCapabilities implements spec.NodeServer.
func (n *node) NodeGetCapabilities(context.Context, *spec.NodeGetCapabilitiesRequest) (*spec.NodeGetCapabilitiesResponse, error) {
	resp := &spec.NodeGetCapabilitiesResponse{}
	types := []spec.NodeServiceCapability_RPC_Type{
		spec.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME,
		spec.NodeServiceCapability_RPC_GET_VOLUME_STATS,
		spec.NodeServiceCapability_RPC_EXPAND_VOLUME,
		spec.NodeServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	}
	if n.groups {
		types = append(types, spec.NodeServiceCapability_RPC_VOLUME_MOUNT_GROUP)
	}
	for _, t := range types {
		resp.Capabilities = append(resp.Capabilities, &spec.NodeServiceCapability{
			Type: &spec.NodeServiceCapability_Rpc{Rpc: &spec.NodeServiceCapability_RPC{Type: t}},
		})
	}
	return resp, nil
}

// accessMode reports whether the access mode of c reserves the volume for one writing node, and whether it is
// read-only.
func accessMode(c *spec.VolumeCapability) (exclusive, readerOnly bool) {
	switch c.GetAccessMode().GetMode() {
	case spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, spec.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER:
		return false, false
	case spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, spec.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY:
		return false, true
	}
	return true, false
}

// checkCapability returns fsapi.Invalid if c is missing, has no access type, or names an unsupported fsType.
func checkCapability(c *spec.VolumeCapability) error {
	if c == nil {
		return require("volume_capability", "")
	}
	_, err := isBlockAccess([]*spec.VolumeCapability{c})
	return err
}

// NodeStageVolume implements spec.NodeServer. It mounts a filesystem volume or attaches a block volume.
func (n *node) NodeStageVolume(ctx context.Context, r *spec.NodeStageVolumeRequest) (*spec.NodeStageVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId(), "staging_target_path", r.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	if err := checkCapability(r.GetVolumeCapability()); err != nil {
		return nil, err
	}
	return runExclusive(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodeStageVolumeResponse, error) {
		resp := &spec.NodeStageVolumeResponse{}
		if r.GetVolumeCapability().GetBlock() == nil {
			_, err := n.stageFiles(ctx, r)
			return resp, err
		}
		exclusive, readerOnly := accessMode(r.GetVolumeCapability())
		_, err := n.disks.attach(ctx, r.GetVolumeId(), exclusive, readerOnly)
		return resp, err
	})
}

// NodeUnstageVolume implements spec.NodeServer.
func (n *node) NodeUnstageVolume(ctx context.Context, r *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId(), "staging_target_path", r.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	return runExclusive(ctx, n.runner, "volume "+r.GetVolumeId(), func(context.Context) (*spec.NodeUnstageVolumeResponse, error) {
		err := unstageFiles(r.GetStagingTargetPath())
		if err == nil {
			err = n.disks.detach(r.GetVolumeId())
		}
		return &spec.NodeUnstageVolumeResponse{}, err
	})
}

// NodePublishVolume implements spec.NodeServer. It bind-mounts the staged volume on the target path. A block
// volume that is published read-only uses the same device, and kubelet prevents the pod from writing.
func (n *node) NodePublishVolume(ctx context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId(), "target_path", r.GetTargetPath()); err != nil {
		return nil, err
	}
	if err := checkCapability(r.GetVolumeCapability()); err != nil {
		return nil, err
	}
	if r.GetStagingTargetPath() == "" {
		return nil, fsapi.Errorf(fsapi.Busy, "the request has no staging_target_path: stage the volume first")
	}
	return runExclusive(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodePublishVolumeResponse, error) {
		return &spec.NodePublishVolumeResponse{}, n.publish(ctx, r)
	})
}

func (n *node) publish(ctx context.Context, r *spec.NodePublishVolumeRequest) error {
	from, err := n.bindSource(ctx, r)
	if err != nil {
		return err
	}
	c := r.GetVolumeCapability()
	if c.GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER {
		if err := n.checkSinglePod(from, r.GetTargetPath()); err != nil {
			return err
		}
	}
	_, readerOnly := accessMode(c)
	readOnly := r.GetReadonly() || readerOnly
	if group := c.GetMount().GetVolumeMountGroup(); group != "" && !readOnly {
		if err := applyGroup(ctx, from, group, keepsGroups(r.GetVolumeContext()), n.log.With("volume", r.GetVolumeId())); err != nil {
			return err
		}
	}
	return bind(from, r.GetTargetPath(), readOnly)
}

// bindSource returns the staged device or directory of a volume.
func (n *node) bindSource(ctx context.Context, r *spec.NodePublishVolumeRequest) (string, error) {
	if r.GetVolumeCapability().GetBlock() != nil {
		index, export := findAttached(r.GetVolumeId())
		if export == "" {
			return "", fsapi.Errorf(fsapi.NotExist, "the disk %s is not attached: stage the volume first", r.GetVolumeId())
		}
		return device(index), nil
	}
	// kubelet does not repeat NodeStageVolume for a volume that it considers staged, so restore a lost mount
	// here.
	dir, err := n.stageFiles(ctx, r)
	if err != nil {
		return "", err
	}
	return dir, n.fuse.repairIfDead(ctx, dir)
}

// checkSinglePod enforces ReadWriteOncePod. It returns fsapi.Busy if from is published anywhere but at target.
func (n *node) checkSinglePod(from, target string) error {
	list, err := mountinfo.Read("self")
	if err != nil {
		return err
	}
	exposesVolume := func(*mountinfo.Mount) bool { return false }
	if strings.HasPrefix(from, "/dev/") {
		exposesVolume = func(m *mountinfo.Mount) bool {
			return m.Type == "devtmpfs" && m.Root == strings.TrimPrefix(from, "/dev")
		}
	} else if source, err := mountedAt(from); err == nil && source != nil {
		exposesVolume = func(m *mountinfo.Mount) bool {
			return sameTree(source, m) && (n.fuse == nil || !n.fuse.mounter.Keeps(m.At))
		}
	}
	for i := range list {
		if m := &list[i]; exposesVolume(m) && m.At != target && m.At != from {
			return fsapi.Errorf(fsapi.Busy, "the volume is for one pod alone (ReadWriteOncePod), and is mounted at %s already", m.At)
		}
	}
	return nil
}

// NodeUnpublishVolume implements spec.NodeServer. It fails if the pod's writes were lost or are still unsent. It
// unmounts even then, so that kubelet's next call succeeds and the pod can end.
func (n *node) NodeUnpublishVolume(ctx context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId(), "target_path", r.GetTargetPath()); err != nil {
		return nil, err
	}
	return runExclusive(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodeUnpublishVolumeResponse, error) {
		unsaved := n.fuse.sync(ctx, r.GetTargetPath())
		err := unmount(r.GetTargetPath())
		if err == nil {
			err = removeTarget(r.GetTargetPath())
		}
		return &spec.NodeUnpublishVolumeResponse{}, errors.Join(unsaved, err)
	})
}

// findMount returns the mount at a staging or target path. It returns nil for an attached block volume without
// a mount there, and fsapi.NotExist if the volume is neither mounted nor attached.
func findMount(volume, path string) (*mountinfo.Mount, error) {
	m, err := stagedMount(path)
	if _, export := findAttached(volume); err == nil && m == nil && export == "" {
		err = fsapi.Errorf(fsapi.NotExist, "volume %s is not at %s", volume, path)
	}
	return m, err
}

// deviceSize returns the size in bytes of the block device that m bind-mounts.
func deviceSize(m *mountinfo.Mount) (int64, error) {
	b, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(m.Root), "size"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, fsapi.Errorf(fsapi.NotExist, "the disk that was at %s is gone", m.At)
	}
	if err != nil {
		return 0, err
	}
	sectors, err := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64)
	return sectors * 512, err
}

// NodeGetVolumeStats implements spec.NodeServer.
func (n *node) NodeGetVolumeStats(ctx context.Context, r *spec.NodeGetVolumeStatsRequest) (*spec.NodeGetVolumeStatsResponse, error) {
	if err := require("volume_id", r.GetVolumeId(), "volume_path", r.GetVolumePath()); err != nil {
		return nil, err
	}
	m, err := stagedMount(r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	if m == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "volume %s is not at %s", r.GetVolumeId(), r.GetVolumePath())
	}
	if m.Type == "devtmpfs" {
		size, err := deviceSize(m)
		return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{{Unit: spec.VolumeUsage_BYTES, Total: size}}}, err
	}
	// statfs blocks while the server is unreachable. With a lock of its own, further calls for statistics fail
	// at once instead of piling up, and other operations on the volume can proceed.
	key := "the usage of volume " + r.GetVolumeId()
	return runExclusive(ctx, n.runner, key, func(context.Context) (*spec.NodeGetVolumeStatsResponse, error) {
		var st syscall.Statfs_t
		if err := syscall.Statfs(m.At, &st); err != nil {
			return nil, fsapi.Wrap(fsapi.IO, err, "statfs "+r.GetVolumePath())
		}
		unit := st.Bsize
		return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{
			{
				Unit: spec.VolumeUsage_BYTES, Total: int64(st.Blocks) * unit, Available: int64(st.Bavail) * unit,
				Used: int64(st.Blocks-st.Bfree) * unit,
			},
			{Unit: spec.VolumeUsage_INODES, Total: int64(st.Files), Available: int64(st.Ffree), Used: int64(st.Files - st.Ffree)},
		}}, nil
	})
}

// NodeExpandVolume implements spec.NodeServer. It resizes the device of a block volume. A filesystem volume
// needs no action, because the server enforces its quota.
func (n *node) NodeExpandVolume(ctx context.Context, r *spec.NodeExpandVolumeRequest) (*spec.NodeExpandVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId(), "volume_path", r.GetVolumePath()); err != nil {
		return nil, err
	}
	m, err := findMount(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	if m != nil && m.Type != "devtmpfs" {
		return &spec.NodeExpandVolumeResponse{CapacityBytes: r.GetCapacityRange().GetRequiredBytes()}, nil
	}
	return runExclusive(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodeExpandVolumeResponse, error) {
		size, err := n.disks.resize(ctx, r.GetVolumeId())
		return &spec.NodeExpandVolumeResponse{CapacityBytes: size}, err
	})
}
