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

// node mounts volumes on the machine that it runs on. Calls of one volume take turns.
type node struct {
	spec.UnimplementedNodeServer
	name   string
	remote *remote // nil: this node cannot mount by FUSE
	locate func(ctx context.Context, t *kernelmount.Target) error
	disks  *disks
	runner *runner
	groups bool // Options.ApplyGroup
	log    *slog.Logger
}

// registerNode adds the node's service to a server.
func registerNode(ctx context.Context, s *grpc.Server, o *Options, t *runner) error {
	d := &disks{log: o.Log, locate: func(ctx context.Context) ([]string, error) { return o.Locate.NBD(ctx) }}
	n := &node{name: o.Node, locate: o.Locate.Files, runner: t, disks: d, groups: o.ApplyGroup, log: o.Log}
	if o.Mounter != nil {
		n.remote = &remote{m: o.Mounter, c: o.Server, always: o.AlwaysFUSE}
		go o.Mounter.Tend(ctx)
	}
	spec.RegisterNodeServer(s, n)
	go d.keep(ctx)
	go n.adopt(ctx, o.Name)
	return nil
}

// NodeGetInfo implements the specification.
func (n *node) NodeGetInfo(context.Context, *spec.NodeGetInfoRequest) (*spec.NodeGetInfoResponse, error) {
	return &spec.NodeGetInfoResponse{NodeId: n.name}, nil
}

// NodeGetCapabilities implements the specification.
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

// oneNode reports whether a volume is for one node at a time, and reading whether it is for
// reading only.
func oneNode(c *spec.VolumeCapability) (one, reading bool) {
	switch c.GetAccessMode().GetMode() {
	case spec.VolumeCapability_AccessMode_MULTI_NODE_MULTI_WRITER, spec.VolumeCapability_AccessMode_MULTI_NODE_SINGLE_WRITER:
		return false, false
	case spec.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY, spec.VolumeCapability_AccessMode_SINGLE_NODE_READER_ONLY:
		return false, true
	}
	return true, false
}

// capable refuses a capability that says nothing.
func capable(c *spec.VolumeCapability) error {
	if c == nil {
		return need("volume_capability", "")
	}
	_, err := isDisk([]*spec.VolumeCapability{c})
	return err
}

// NodeStageVolume implements the specification: it mounts or attaches a volume, once on a node.
func (n *node) NodeStageVolume(ctx context.Context, r *spec.NodeStageVolumeRequest) (*spec.NodeStageVolumeResponse, error) {
	if err := need("volume_id", r.GetVolumeId(), "staging_target_path", r.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	if err := capable(r.GetVolumeCapability()); err != nil {
		return nil, err
	}
	return do(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodeStageVolumeResponse, error) {
		resp := &spec.NodeStageVolumeResponse{}
		if r.GetVolumeCapability().GetBlock() == nil {
			_, err := n.stageFiles(ctx, r)
			return resp, err
		}
		one, reading := oneNode(r.GetVolumeCapability())
		_, err := n.disks.attach(ctx, r.GetVolumeId(), one, reading)
		return resp, err
	})
}

// NodeUnstageVolume implements the specification.
func (n *node) NodeUnstageVolume(ctx context.Context, r *spec.NodeUnstageVolumeRequest) (*spec.NodeUnstageVolumeResponse, error) {
	if err := need("volume_id", r.GetVolumeId(), "staging_target_path", r.GetStagingTargetPath()); err != nil {
		return nil, err
	}
	return do(ctx, n.runner, "volume "+r.GetVolumeId(), func(context.Context) (*spec.NodeUnstageVolumeResponse, error) {
		err := unstageFiles(r.GetStagingTargetPath())
		if err == nil {
			err = n.disks.detach(r.GetVolumeId())
		}
		return &spec.NodeUnstageVolumeResponse{}, err
	})
}

// NodePublishVolume implements the specification: it shows a pod what is staged. A disk for
// reading only is the same device; kubelet keeps the pod from writing to it.
func (n *node) NodePublishVolume(ctx context.Context, r *spec.NodePublishVolumeRequest) (*spec.NodePublishVolumeResponse, error) {
	if err := need("volume_id", r.GetVolumeId(), "target_path", r.GetTargetPath()); err != nil {
		return nil, err
	}
	if err := capable(r.GetVolumeCapability()); err != nil {
		return nil, err
	}
	if r.GetStagingTargetPath() == "" {
		return nil, fsapi.Errorf(fsapi.Busy, "the request has no staging_target_path: stage the volume first")
	}
	return do(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodePublishVolumeResponse, error) {
		return &spec.NodePublishVolumeResponse{}, n.publish(ctx, r)
	})
}

func (n *node) publish(ctx context.Context, r *spec.NodePublishVolumeRequest) error {
	from, err := n.source(ctx, r)
	if err != nil {
		return err
	}
	c := r.GetVolumeCapability()
	if c.GetAccessMode().GetMode() == spec.VolumeCapability_AccessMode_SINGLE_NODE_SINGLE_WRITER {
		if err := n.nobodyElse(from, r.GetTargetPath()); err != nil {
			return err
		}
	}
	_, reading := oneNode(c)
	readOnly := r.GetReadonly() || reading
	if group := c.GetMount().GetVolumeMountGroup(); group != "" && !readOnly {
		if err := applyGroup(ctx, from, group, n.log.With("volume", r.GetVolumeId())); err != nil {
			return err
		}
	}
	return bind(from, r.GetTargetPath(), readOnly)
}

// source is the device or the directory that pods get.
func (n *node) source(ctx context.Context, r *spec.NodePublishVolumeRequest) (string, error) {
	if r.GetVolumeCapability().GetBlock() != nil {
		index, export := attached(r.GetVolumeId())
		if export == "" {
			return "", fsapi.Errorf(fsapi.NotExist, "the disk %s is not attached: stage the volume first", r.GetVolumeId())
		}
		return device(index), nil
	}
	// kubelet does not stage again what it takes for staged, so a mount that was lost is made here.
	dir, err := n.stageFiles(ctx, r)
	if err != nil {
		return "", err
	}
	return dir, n.remote.revive(ctx, dir)
}

// nobodyElse refuses a volume that is for one pod, and which another one has (fsapi.Busy).
func (n *node) nobodyElse(from, target string) error {
	list, err := mountinfo.Read("self")
	if err != nil {
		return err
	}
	show := func(*mountinfo.Mount) bool { return false }
	if strings.HasPrefix(from, "/dev/") {
		show = func(m *mountinfo.Mount) bool {
			return m.Type == "devtmpfs" && m.Root == strings.TrimPrefix(from, "/dev")
		}
	} else if source, err := mountedAt(from); err == nil && source != nil {
		show = func(m *mountinfo.Mount) bool { return same(source, m) && (n.remote == nil || !n.remote.m.Keeps(m.At)) }
	}
	for i := range list {
		if m := &list[i]; show(m) && m.At != target && m.At != from {
			return fsapi.Errorf(fsapi.Busy, "the volume is for one pod alone (ReadWriteOncePod), and is mounted at %s already", m.At)
		}
	}
	return nil
}

// NodeUnpublishVolume implements the specification.
func (n *node) NodeUnpublishVolume(ctx context.Context, r *spec.NodeUnpublishVolumeRequest) (*spec.NodeUnpublishVolumeResponse, error) {
	if err := need("volume_id", r.GetVolumeId(), "target_path", r.GetTargetPath()); err != nil {
		return nil, err
	}
	return do(ctx, n.runner, "volume "+r.GetVolumeId(), func(context.Context) (*spec.NodeUnpublishVolumeResponse, error) {
		err := unmount(r.GetTargetPath())
		if err == nil {
			err = removeTarget(r.GetTargetPath())
		}
		return &spec.NodeUnpublishVolumeResponse{}, err
	})
}

// at finds what of a volume is mounted at a path: fsapi.NotExist.
func at(volume, path string) (*mountinfo.Mount, error) {
	m, err := staged(path)
	if _, export := attached(volume); err == nil && m == nil && export == "" {
		err = fsapi.Errorf(fsapi.NotExist, "volume %s is not at %s", volume, path)
	}
	return m, err
}

// sysSize is the size of a device that is mounted at a path.
func sysSize(m *mountinfo.Mount) (int64, error) {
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

// NodeGetVolumeStats implements the specification.
func (n *node) NodeGetVolumeStats(ctx context.Context, r *spec.NodeGetVolumeStatsRequest) (*spec.NodeGetVolumeStatsResponse, error) {
	if err := need("volume_id", r.GetVolumeId(), "volume_path", r.GetVolumePath()); err != nil {
		return nil, err
	}
	m, err := staged(r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	if m == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "volume %s is not at %s", r.GetVolumeId(), r.GetVolumePath())
	}
	if m.Type == "devtmpfs" {
		size, err := sysSize(m)
		return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{{Unit: spec.VolumeUsage_BYTES, Total: size}}}, err
	}
	// The server may be away: then this waits, and others that ask meanwhile do not.
	return do(ctx, n.runner, "the usage of volume "+r.GetVolumeId(), func(context.Context) (*spec.NodeGetVolumeStatsResponse, error) {
		var st syscall.Statfs_t
		if err := syscall.Statfs(m.At, &st); err != nil {
			return nil, fsapi.Wrap(fsapi.IO, err, "ask for the usage of "+r.GetVolumePath())
		}
		unit := st.Bsize
		return &spec.NodeGetVolumeStatsResponse{Usage: []*spec.VolumeUsage{
			{Unit: spec.VolumeUsage_BYTES, Total: int64(st.Blocks) * unit, Available: int64(st.Bavail) * unit, Used: int64(st.Blocks-st.Bfree) * unit},
			{Unit: spec.VolumeUsage_INODES, Total: int64(st.Files), Available: int64(st.Ffree), Used: int64(st.Files - st.Ffree)},
		}}, nil
	})
}

// NodeExpandVolume implements the specification. Files need nothing: their server knows their
// quota.
func (n *node) NodeExpandVolume(ctx context.Context, r *spec.NodeExpandVolumeRequest) (*spec.NodeExpandVolumeResponse, error) {
	if err := need("volume_id", r.GetVolumeId(), "volume_path", r.GetVolumePath()); err != nil {
		return nil, err
	}
	m, err := at(r.GetVolumeId(), r.GetVolumePath())
	if err != nil {
		return nil, err
	}
	if m != nil && m.Type != "devtmpfs" {
		return &spec.NodeExpandVolumeResponse{CapacityBytes: r.GetCapacityRange().GetRequiredBytes()}, nil
	}
	return do(ctx, n.runner, "volume "+r.GetVolumeId(), func(ctx context.Context) (*spec.NodeExpandVolumeResponse, error) {
		size, err := n.disks.grow(ctx, r.GetVolumeId())
		return &spec.NodeExpandVolumeResponse{CapacityBytes: size}, err
	})
}
