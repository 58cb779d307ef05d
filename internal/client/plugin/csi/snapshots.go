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

// patience is how long a new snapshot may take to be complete before its caller hears that it
// is not, and asks again now and then.
const patience = 5 * time.Second

func (s *snapshot) answer() *spec.Snapshot {
	return &spec.Snapshot{SnapshotId: s.id.String(), SourceVolumeId: s.Volume, SizeBytes: s.Size, CreationTime: timestamppb.New(s.Created), ReadyToUse: s.ready}
}

// CreateSnapshot implements the specification. The moment is fixed when it returns; what was
// then may still have to be copied.
func (c *controller) CreateSnapshot(ctx context.Context, r *spec.CreateSnapshotRequest) (*spec.CreateSnapshotResponse, error) {
	if err := need("name", r.GetName(), "source_volume_id", r.GetSourceVolumeId()); err != nil {
		return nil, err
	}
	for name := range r.GetParameters() {
		if !strings.HasPrefix(name, origin) {
			return nil, fsapi.Errorf(fsapi.Invalid, "classes of snapshots have no parameters, such as %s", name)
		}
	}
	of, err := parseID(r.GetSourceVolumeId())
	if err != nil {
		return nil, err
	}
	i, err := newID(of.volume, r.GetName())
	if err != nil {
		return nil, err
	}
	snap, err := c.volumes.snapshot(ctx, i)
	if errors.Is(err, fsapi.NotExist) {
		snap, err = do(ctx, c.runner, "snapshot "+i.String(), func(ctx context.Context) (snapshot, error) {
			if snap, err := c.volumes.snapshot(ctx, i); !errors.Is(err, fsapi.NotExist) {
				return snap, err // another caller was first
			}
			v, err := c.volumes.find(ctx, of)
			if err != nil {
				return snapshot{}, err
			}
			return c.volumes.cut(ctx, i, r.GetName(), &v)
		})
	}
	if err != nil {
		return nil, err
	}
	if snap.Volume != of.String() || snap.Name != r.GetName() {
		return nil, fsapi.Errorf(fsapi.Exist, "there is a snapshot %s already, of volume %s: choose another name", i, snap.Volume)
	}
	err = c.complete(ctx, &snap)
	return &spec.CreateSnapshotResponse{Snapshot: snap.answer()}, err
}

// complete goes on with a snapshot, and waits for a while. Also one that is ready may have work left: a
// driver that died just after the copy has not deleted the Strake snapshot, which holds the whole volume.
func (c *controller) complete(ctx context.Context, snap *snapshot) error {
	rest := *snap
	done, err := start(c.runner, "snapshot "+snap.id.String(), func(ctx context.Context) (bool, error) {
		err := c.volumes.complete(ctx, &rest)
		return rest.ready, err
	})
	if err != nil {
		return nil //nolint:nilerr // somebody is at it
	}
	select {
	case r := <-done:
		snap.ready = r.v
		return r.err
	case <-time.After(patience):
	case <-ctx.Done():
	}
	return nil
}

// DeleteSnapshot implements the specification.
func (c *controller) DeleteSnapshot(ctx context.Context, r *spec.DeleteSnapshotRequest) (*spec.DeleteSnapshotResponse, error) {
	if err := need("snapshot_id", r.GetSnapshotId()); err != nil {
		return nil, err
	}
	i, err := parseID(r.GetSnapshotId())
	if err != nil {
		return &spec.DeleteSnapshotResponse{}, nil //nolint:nilerr // nothing has such an id
	}
	return do(ctx, c.runner, "snapshot "+i.String(), func(ctx context.Context) (*spec.DeleteSnapshotResponse, error) {
		return &spec.DeleteSnapshotResponse{}, c.volumes.deleteSnapshot(ctx, i)
	})
}

// GetSnapshot implements the specification.
func (c *controller) GetSnapshot(ctx context.Context, r *spec.GetSnapshotRequest) (*spec.GetSnapshotResponse, error) {
	if err := need("snapshot_id", r.GetSnapshotId()); err != nil {
		return nil, err
	}
	snap, err := c.volumes.findSnapshot(ctx, r.GetSnapshotId())
	if err == nil {
		err = c.complete(ctx, &snap)
	}
	return &spec.GetSnapshotResponse{Snapshot: snap.answer()}, err
}
