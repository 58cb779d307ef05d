package csi

import (
	"context"
	"errors"
	"strings"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// snapshotWait is how long a call waits for a snapshot to become ready. After that it returns with ready_to_use
// false, and the CO polls.
const snapshotWait = 5 * time.Second

func (s *snapshot) toProto() *spec.Snapshot {
	return &spec.Snapshot{
		SnapshotId: s.id.String(), SourceVolumeId: s.Volume, SizeBytes: s.Size, CreationTime: timestamppb.New(s.Created),
		ReadyToUse: s.ready,
	}
}

// CreateSnapshot implements spec.ControllerServer. When it returns, the snapshot has been cut, but its data may
// still be being cloned in the background.
func (c *controller) CreateSnapshot(ctx context.Context, r *spec.CreateSnapshotRequest) (*spec.CreateSnapshotResponse, error) {
	if err := require("name", r.GetName(), "source_volume_id", r.GetSourceVolumeId()); err != nil {
		return nil, err
	}
	for name := range r.GetParameters() {
		if !strings.HasPrefix(name, sidecarPrefix) {
			return nil, fsapi.Errorf(fsapi.Invalid, "a snapshot class takes no parameters: remove %s", name)
		}
	}
	source, err := parseID(r.GetSourceVolumeId())
	if err != nil {
		return nil, err
	}
	i, err := newID(source.volume, r.GetName())
	if err != nil {
		return nil, err
	}
	snap, err := c.volumes.snapshot(ctx, i)
	if errors.Is(err, fsapi.NotExist) {
		snap, err = runExclusive(ctx, c.runner, "snapshot "+i.String(), func(ctx context.Context) (snapshot, error) {
			if snap, err := c.volumes.snapshot(ctx, i); !errors.Is(err, fsapi.NotExist) {
				return snap, err // another caller was first
			}
			v, err := c.volumes.find(ctx, source)
			if err != nil {
				return snapshot{}, err
			}
			return c.volumes.cut(ctx, i, r.GetName(), &v)
		})
	}
	if err != nil {
		return nil, err
	}
	if snap.Volume != source.String() || snap.Name != r.GetName() {
		return nil, fsapi.Errorf(fsapi.Exist, "there is a snapshot %s already, of volume %s: choose another name", i, snap.Volume)
	}
	err = c.complete(ctx, &snap)
	return &spec.CreateSnapshotResponse{Snapshot: snap.toProto()}, err
}

// complete resumes work on a snapshot in the background, waits up to snapshotWait, and updates snap.ready. It
// also runs for a ready snapshot: a crash just after the clone leaves the temporary snapshot, which pins the
// whole Strake volume.
func (c *controller) complete(ctx context.Context, snap *snapshot) error {
	background := *snap
	done, err := startExclusive(c.runner, "snapshot "+snap.id.String(), func(ctx context.Context) (bool, error) {
		err := c.volumes.complete(ctx, &background)
		return background.ready, err
	})
	if err != nil {
		return nil // another call is working on the snapshot
	}
	select {
	case r := <-done:
		snap.ready = r.v
		return r.err
	case <-time.After(snapshotWait):
	case <-ctx.Done():
	}
	return nil
}

// DeleteSnapshot implements spec.ControllerServer.
func (c *controller) DeleteSnapshot(ctx context.Context, r *spec.DeleteSnapshotRequest) (*spec.DeleteSnapshotResponse, error) {
	if err := require("snapshot_id", r.GetSnapshotId()); err != nil {
		return nil, err
	}
	i, err := parseID(r.GetSnapshotId())
	if err != nil {
		return &spec.DeleteSnapshotResponse{}, nil // CSI requires OK for a snapshot that does not exist
	}
	return runExclusive(ctx, c.runner, "snapshot "+i.String(), func(ctx context.Context) (*spec.DeleteSnapshotResponse, error) {
		return &spec.DeleteSnapshotResponse{}, c.volumes.deleteSnapshot(ctx, i)
	})
}

// GetSnapshot implements spec.ControllerServer.
func (c *controller) GetSnapshot(ctx context.Context, r *spec.GetSnapshotRequest) (*spec.GetSnapshotResponse, error) {
	if err := require("snapshot_id", r.GetSnapshotId()); err != nil {
		return nil, err
	}
	snap, err := c.volumes.findSnapshot(ctx, r.GetSnapshotId())
	if err == nil {
		err = c.complete(ctx, &snap)
	}
	return &spec.GetSnapshotResponse{Snapshot: snap.toProto()}, err
}
