package blob

import (
	"context"
	"fmt"
	"io"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// ShardPrefix starts the names of shards.
const ShardPrefix = "shd/"

// ShardName returns a shard's blob name: ShardPrefix, two digits that spread blobs over directories, the segment id and
// the shard index.
func ShardName(id fsapi.SegmentID, index int) string {
	h := id.String()
	return fmt.Sprintf("%s%s/%s-%02d", ShardPrefix, h[len(h)-4:len(h)-2], h, index)
}

// ParseShardName is the inverse of ShardName. It returns fsapi.Invalid for other names.
func ParseShardName(name string) (fsapi.SegmentID, int, error) {
	const at = len(ShardPrefix) + 3
	const idLen = 2 * len(fsapi.SegmentID{})
	if len(name) == at+idLen+3 {
		id, err := fsapi.ParseSegmentID(name[at : at+idLen])
		index := int(name[at+idLen+1]-'0')*10 + int(name[at+idLen+2]-'0')
		if err == nil && index >= 0 && index < fsapi.MaxShards && ShardName(id, index) == name {
			return id, index, nil
		}
	}
	return fsapi.SegmentID{}, 0, fsapi.Errorf(fsapi.Invalid, "%q is not the name of a shard", name)
}

// blobName returns the name of the i-th replica or shard of a copy.
func blobName(id fsapi.SegmentID, sharded bool, i int) string {
	if sharded {
		return ShardName(id, i)
	}
	return SegmentName(id)
}

// writeShards erasure-codes a segment and durably writes shard slots[i] (shard i if slots is nil) to drives[i]. A
// failing drive does not stop the others. The result is indexed by shard, with nil for those not requested.
func (pi *partIO) writeShards(ctx context.Context, id fsapi.SegmentID, img *segmentImage, spec policy.Copy, drives []drive.Drive, slots []int, replace bool) []*partWriter {
	l := erasure.For(spec.K, spec.M, img.size)
	writers := make([]*partWriter, l.Shards())
	out := make([]io.Writer, l.Shards())
	for i, d := range drives {
		n := i
		if slots != nil {
			n = slots[i]
		}
		writers[n] = pi.newPartWriter(ctx, d, ShardName(id, n), l.BlobSize(n), replace)
		out[n] = writers[n]
	}
	err := pi.coder.Encode(ctx, id, l, img, out)
	for _, r := range writers {
		if r != nil && r.err == nil {
			r.err = err
		}
	}
	finishAll(ctx, writers, true)
	return writers
}

// IdentifyShard reads a shard's segment, layout and index from its blob. It returns fsapi.Corrupt if neither header nor
// trailer is readable, or if they contradict the name.
func (pi *partIO) IdentifyShard(ctx context.Context, d drive.Drive, b drive.Blob) (erasure.Header, error) {
	h, err := erasure.Identify(ctx, b.Size, func(ctx context.Context, off int64, p []byte) error {
		return readFull(ctx, d, b.Name, off, p)
	})
	if err == nil && ShardName(h.Segment, h.Index) != b.Name {
		err = fsapi.Errorf(fsapi.Corrupt, "it is shard %d of segment %v", h.Index, h.Segment)
	}
	if err != nil {
		return h, fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("shard blob %s on drive %s", b.Name, d.Info().Name))
	}
	return h, nil
}

// ShardNamePrefix returns the common name prefix of a segment's shards.
func ShardNamePrefix(id fsapi.SegmentID) string {
	name := ShardName(id, 0)
	return name[:len(name)-2]
}
