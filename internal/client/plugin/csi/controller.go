package csi

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/strakefs/strake/internal/client/kernelmount"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// controller is the CSI Controller service. It validates requests and serializes them per volume or snapshot.
// Calls are idempotent, because the container orchestrator (CO) retries them until they succeed.
type controller struct {
	spec.UnimplementedControllerServer
	volumes  *volumes
	protocol string // Options.Protocol
	runner   *runner
	now      func() time.Time
	log      *slog.Logger
}

// ControllerGetCapabilities implements spec.ControllerServer.
func (c *controller) ControllerGetCapabilities(
	context.Context, *spec.ControllerGetCapabilitiesRequest,
) (*spec.ControllerGetCapabilitiesResponse, error) {
	resp := &spec.ControllerGetCapabilitiesResponse{}
	for _, t := range []spec.ControllerServiceCapability_RPC_Type{
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME,
		spec.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_CLONE_VOLUME,
		spec.ControllerServiceCapability_RPC_EXPAND_VOLUME,
		spec.ControllerServiceCapability_RPC_MODIFY_VOLUME,
		spec.ControllerServiceCapability_RPC_LIST_VOLUMES,
		spec.ControllerServiceCapability_RPC_LIST_SNAPSHOTS,
		spec.ControllerServiceCapability_RPC_GET_SNAPSHOT,
		spec.ControllerServiceCapability_RPC_GET_CAPACITY,
		spec.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER,
	} {
		resp.Capabilities = append(resp.Capabilities, &spec.ControllerServiceCapability{
			Type: &spec.ControllerServiceCapability_Rpc{Rpc: &spec.ControllerServiceCapability_RPC{Type: t}},
		})
	}
	return resp, nil
}

// diskAlignment is the multiple, in bytes, to which the size of a block volume is rounded up.
const diskAlignment = 4096

// defaultDiskSize is the size of a block volume whose request has no capacity range.
const defaultDiskSize = 1 << 30

// capacityRange is a validated CSI CapacityRange, in bytes. A field that is 0 is unspecified.
type capacityRange struct{ required, limit int64 }

func parseCapacityRange(r *spec.CapacityRange) (capacityRange, error) {
	b := capacityRange{r.GetRequiredBytes(), r.GetLimitBytes()}
	if b.required < 0 || b.limit < 0 || b.limit > 0 && b.limit < b.required {
		return b, fsapi.Errorf(fsapi.Range, "invalid capacity range: required_bytes is %d and limit_bytes is %d", b.required, b.limit)
	}
	return b, nil
}

// contains reports whether an existing volume of the given size satisfies the range. Size 0 means that the
// volume has no quota, which satisfies only an unspecified range.
func (b capacityRange) contains(size int64) bool {
	if size == 0 {
		return b == capacityRange{}
	}
	return size >= b.required && (b.limit == 0 || size <= b.limit)
}

// chooseSize returns the size for a new volume, or 0 for a filesystem volume without a quota. from is nil for
// an empty volume. It returns fsapi.Range if the size is below that of the source, or exceeds the limit once
// aligned.
func (b capacityRange) chooseSize(disk bool, from *contentSource) (int64, error) {
	size := cmp.Or(b.required, b.limit)
	switch {
	case from != nil && size == 0:
		size = from.size
	case from != nil && size < from.size:
		return 0, fsapi.Errorf(fsapi.Range, "%s has %d bytes: a copy cannot have %d", from.name, from.size, size)
	case disk && size == 0:
		size = defaultDiskSize
	}
	if disk {
		size = (size + diskAlignment - 1) / diskAlignment * diskAlignment
	}
	if b.limit > 0 && size > b.limit {
		return 0, fsapi.Errorf(fsapi.Range, "the size of a block volume must be a multiple of %d bytes, and none lies between %d and %d",
			diskAlignment, b.required, b.limit)
	}
	return size, nil
}

// isBlockAccess reports whether caps request the block access type rather than the mount access type. It
// returns fsapi.Invalid if they request both or neither.
func isBlockAccess(caps []*spec.VolumeCapability) (bool, error) {
	var disk, files bool
	for _, c := range caps {
		disk = disk || c.GetBlock() != nil
		files = files || c.GetMount() != nil
		if t := c.GetMount().GetFsType(); t != "" && !slices.Contains(Protocols, t) {
			return false, fsapi.Errorf(fsapi.Invalid, "volumes are directories of the server and cannot be formatted as %s: omit fsType", t)
		}
	}
	if disk == files {
		return false, fsapi.Errorf(fsapi.Invalid, "volume_capabilities must request either mount or block access, and not both")
	}
	return disk, nil
}

// CreateVolume implements spec.ControllerServer.
func (c *controller) CreateVolume(ctx context.Context, r *spec.CreateVolumeRequest) (*spec.CreateVolumeResponse, error) {
	if err := require("name", r.GetName()); err != nil {
		return nil, err
	}
	disk, err := isBlockAccess(r.GetVolumeCapabilities())
	if err != nil {
		return nil, err
	}
	p, err := parseParameters(r.GetParameters(), r.GetMutableParameters(), c.volumes.defaultVolume)
	if err != nil {
		return nil, err
	}
	size, err := parseCapacityRange(r.GetCapacityRange())
	if err != nil {
		return nil, err
	}
	i, err := newID(p.Volume, r.GetName())
	if err != nil {
		return nil, err
	}
	v := volume{id: i, volumeRecord: volumeRecord{
		Name: r.GetName(), Created: c.now().UTC(), Disk: disk, Source: sourceName(r.GetVolumeContentSource()), Parameters: p,
	}}
	v, err = runExclusive(ctx, c.runner, "volume "+i.String(), func(ctx context.Context) (volume, error) {
		return c.create(ctx, v, size, r.GetVolumeContentSource())
	})
	if err != nil {
		return nil, err
	}
	return &spec.CreateVolumeResponse{Volume: &spec.Volume{
		VolumeId: i.String(), CapacityBytes: v.size, VolumeContext: v.volumeContext(), ContentSource: r.GetVolumeContentSource(),
	}}, nil
}

// volumeContext returns the volume_context that the CO passes on to the Node service.
func (v *volume) volumeContext() map[string]string {
	if v.Disk {
		return nil
	}
	return map[string]string{"protocol": v.Parameters.Protocol}
}

// create returns the existing volume if it is compatible with want, and fsapi.Exist if it is not. Otherwise it
// provisions the volume, resuming any interrupted attempt.
func (c *controller) create(ctx context.Context, want volume, size capacityRange, from *spec.VolumeContentSource) (volume, error) {
	have, err := c.volumes.find(ctx, want.id)
	if err == nil {
		compatible := have.Name == want.Name && have.Disk == want.Disk && have.Source == want.Source &&
			have.Parameters.satisfies(&want.Parameters) && size.contains(have.size)
		if !compatible {
			err = fsapi.Errorf(fsapi.Exist, "there is a volume %s already, which has %d bytes or differs in its parameters, "+
				"source or kind: choose another name", want.id, have.size)
		}
		return have, err
	}
	if !errors.Is(err, fsapi.NotExist) {
		return have, err
	}
	src, err := c.resolveSource(ctx, &want, from)
	if err == nil {
		want.size, err = size.chooseSize(want.Disk, src)
	}
	if err == nil && want.Parameters.Protocol == "" {
		want.Parameters.Protocol, err = c.defaultProtocol(ctx)
	}
	if err == nil {
		err = c.volumes.provision(ctx, &want, src)
	}
	if err != nil && isFinal(err) { // the CO will not resume, so remove what this or an earlier attempt left
		err = errors.Join(err, c.volumes.removePartial(ctx, want.id))
	}
	return want, err
}

// defaultProtocol returns the protocol for a new volume whose storage class names none. With failover it is
// FUSE, because the kernel's clients do not follow a change of leader.
func (c *controller) defaultProtocol(ctx context.Context) (string, error) {
	if c.protocol != "" {
		return c.protocol, nil
	}
	failover, err := c.volumes.c.HasFailover(ctx)
	if failover {
		return FUSE, err
	}
	return kernelmount.NFS, err
}

// sourceName formats a content source for volumeRecord.Source.
func sourceName(from *spec.VolumeContentSource) string {
	switch {
	case from.GetSnapshot() != nil:
		return "snapshot " + from.GetSnapshot().GetSnapshotId()
	case from.GetVolume() != nil:
		return "volume " + from.GetVolume().GetVolumeId()
	}
	return ""
}

// resolveSource looks up the snapshot or volume from which want is cloned. It returns nil if from is nil. The
// source must have the same access type and be in the same Strake volume.
func (c *controller) resolveSource(ctx context.Context, want *volume, from *spec.VolumeContentSource) (*contentSource, error) {
	var at id
	var src *contentSource
	switch {
	case from == nil:
		return nil, nil
	case from.GetSnapshot() != nil:
		s, err := c.volumes.findSnapshot(ctx, from.GetSnapshot().GetSnapshotId())
		if err != nil {
			return nil, err
		}
		if !s.ready {
			return nil, fsapi.Errorf(fsapi.WouldBlock, "snapshot %s is not complete yet: retry later", s.id)
		}
		at, src = s.id, &contentSource{path: s.id.snapshotDataPath(), disk: s.Disk, size: s.Size}
	case from.GetVolume() != nil:
		i, err := parseID(from.GetVolume().GetVolumeId())
		if err != nil {
			return nil, err
		}
		v, err := c.volumes.find(ctx, i)
		if err != nil {
			return nil, err
		}
		at, src = i, &contentSource{path: i.dataPath(v.Disk), disk: v.Disk, size: v.size}
	default:
		return nil, fsapi.Errorf(fsapi.Invalid, "volumes are copied from snapshots and volumes only")
	}
	src.name = want.Source
	if at.volume != want.id.volume {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s is in Strake volume %s, and a copy stays there: "+
			"the storage class must have volume=%[2]s, not %s", want.Source, at.volume, want.id.volume)
	}
	if src.disk != want.Disk {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s and its copy must both be disks (volumeMode: Block), or neither", want.Source)
	}
	return src, nil
}

// DeleteVolume implements spec.ControllerServer.
func (c *controller) DeleteVolume(ctx context.Context, r *spec.DeleteVolumeRequest) (*spec.DeleteVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId()); err != nil {
		return nil, err
	}
	i, err := parseID(r.GetVolumeId())
	if err != nil {
		return &spec.DeleteVolumeResponse{}, nil // CSI requires OK for a volume that does not exist
	}
	return runExclusive(ctx, c.runner, "volume "+i.String(), func(ctx context.Context) (*spec.DeleteVolumeResponse, error) {
		return &spec.DeleteVolumeResponse{}, c.volumes.delete(ctx, i)
	})
}

// withVolume looks up a volume and calls fn while holding the volume's lock.
func withVolume[T any](ctx context.Context, c *controller, volumeID string, fn func(ctx context.Context, v *volume) (T, error)) (T, error) {
	var none T
	if err := require("volume_id", volumeID); err != nil {
		return none, err
	}
	i, err := parseID(volumeID)
	if err != nil {
		return none, err
	}
	return runExclusive(ctx, c.runner, "volume "+i.String(), func(ctx context.Context) (T, error) {
		v, err := c.volumes.find(ctx, i)
		if err != nil {
			return none, err
		}
		return fn(ctx, &v)
	})
}

// ControllerExpandVolume implements spec.ControllerServer. Only a block volume also needs NodeExpandVolume,
// which passes the new size to the kernel.
func (c *controller) ControllerExpandVolume(
	ctx context.Context, r *spec.ControllerExpandVolumeRequest,
) (*spec.ControllerExpandVolumeResponse, error) {
	if err := require("volume_id", r.GetVolumeId()); err != nil {
		return nil, err
	}
	size, err := parseCapacityRange(r.GetCapacityRange())
	if err != nil {
		return nil, err
	}
	if size == (capacityRange{}) {
		return nil, require("capacity_range", "")
	}
	return withVolume(ctx, c, r.GetVolumeId(), func(ctx context.Context, v *volume) (*spec.ControllerExpandVolumeResponse, error) {
		want, err := size.chooseSize(v.Disk, nil)
		if err != nil {
			return nil, err
		}
		if err := c.volumes.expand(ctx, v, want); err != nil {
			return nil, err
		}
		// A volume without a quota keeps size 0 and satisfies any request. Report the requested size for it,
		// because Kubernetes records the response as the capacity of the claim.
		return &spec.ControllerExpandVolumeResponse{CapacityBytes: max(v.size, want), NodeExpansionRequired: v.Disk}, nil
	})
}

// ControllerModifyVolume implements spec.ControllerServer. Only the keys of the storage policy are mutable.
func (c *controller) ControllerModifyVolume(
	ctx context.Context, r *spec.ControllerModifyVolumeRequest,
) (*spec.ControllerModifyVolumeResponse, error) {
	return withVolume(ctx, c, r.GetVolumeId(), func(ctx context.Context, v *volume) (*spec.ControllerModifyVolumeResponse, error) {
		text, err := parsePolicy(r.GetMutableParameters(), policy.Keys())
		if err == nil && text != "" {
			err = c.volumes.c.SetPolicy(ctx, v.id.volume, v.id.dataPath(v.Disk), text)
		}
		return &spec.ControllerModifyVolumeResponse{}, err
	})
}

// ValidateVolumeCapabilities implements spec.ControllerServer.
func (c *controller) ValidateVolumeCapabilities(
	ctx context.Context, r *spec.ValidateVolumeCapabilitiesRequest,
) (*spec.ValidateVolumeCapabilitiesResponse, error) {
	if err := require("volume_id", r.GetVolumeId()); err != nil {
		return nil, err
	}
	if len(r.GetVolumeCapabilities()) == 0 {
		return nil, require("volume_capabilities", "")
	}
	i, err := parseID(r.GetVolumeId())
	if err != nil {
		return nil, err
	}
	v, err := c.volumes.find(ctx, i)
	if err != nil {
		return nil, err
	}
	disk, err := isBlockAccess(r.GetVolumeCapabilities())
	switch {
	case err != nil:
		return &spec.ValidateVolumeCapabilitiesResponse{Message: err.Error()}, nil
	case disk != v.Disk:
		return &spec.ValidateVolumeCapabilitiesResponse{Message: "the access type (block or mount) differs from the volume's"}, nil
	}
	return &spec.ValidateVolumeCapabilitiesResponse{Confirmed: &spec.ValidateVolumeCapabilitiesResponse_Confirmed{
		VolumeContext: r.GetVolumeContext(), VolumeCapabilities: r.GetVolumeCapabilities(), Parameters: r.GetParameters(),
		MutableParameters: r.GetMutableParameters(),
	}}, nil
}
