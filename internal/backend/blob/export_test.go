package blob

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Settle waits until nothing goes on in the background.
func (s *Store) Settle() { s.wg.Wait() }

// PreferredDrive returns the drive of the replica that a read of e tries first.
func PreferredDrive(ctx context.Context, s *Store, vol fsapi.VolumeID, e *fsapi.Extent) fsapi.DriveID {
	c := chunkOf(e)
	return s.preferredSource(ctx, vol, &c).(*replicaSource).driveID
}

// OpenSegment is Store.OpenSegment without a store.
func OpenSegment(ctx context.Context, d drive.Drive, id fsapi.SegmentID, keys Keys) (*SegmentReader, error) {
	codecs, err := frame.NewCodecs(1)
	if err != nil {
		return nil, err
	}
	s := partIO{o: Options{Keys: keys}, codecs: codecs, pool: &slab.Pool{}}
	return s.OpenSegment(ctx, d, id)
}
