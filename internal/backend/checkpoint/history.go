package checkpoint

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Span is a time range within which a drive can restore the metadata to any point: a checkpoint, and a gapless chain of
// groups (blobs of later batches) of the same epoch.
type Span struct {
	Epoch    uint64
	From, To clock.Stamp // of its first checkpoint and of its last batch
	FromSeq  kv.Seq      // the batch of that checkpoint
	Seq      kv.Seq      // the last batch
	Bytes    int64       // total size of its blobs
}

// History returns the spans that a drive can restore, oldest first. It reads only headers, so only Restore detects
// damage further inside a blob.
func History(ctx context.Context, d drive.Drive, storeKey []byte) ([]Span, error) {
	c := readCatalog(ctx, []drive.Drive{d})
	if len(c.errs) > 0 {
		return nil, c.errs[0]
	}
	var spans []Span
	for _, id := range c.checkpoints() {
		b, err := openBlob(ctx, c.locations[id][0], id, storeKey)
		if fsapi.KindOf(err) == fsapi.Corrupt {
			continue
		}
		if err != nil {
			return nil, err
		}
		// A checkpoint that the previous span reaches belongs to that span.
		if n := len(spans); n > 0 && spans[n-1].Epoch == id.epoch && spans[n-1].Seq >= id.last {
			spans[n-1].Bytes += c.sizes[id]
			continue
		}
		s := Span{Epoch: id.epoch, From: b.stamp, To: b.stamp, FromSeq: id.last, Seq: id.last, Bytes: c.sizes[id]}
		chain, _ := chainFrom(id.last, c.groupsOf(id.epoch))
		for _, g := range chain {
			r, err := openBlob(ctx, c.locations[g][0], g, storeKey)
			if fsapi.KindOf(err) == fsapi.Corrupt {
				break
			}
			if err != nil {
				return nil, err
			}
			s.To, s.Seq, s.Bytes = r.stamp, g.last, s.Bytes+c.sizes[g]
		}
		spans = append(spans, s)
	}
	return spans, nil
}
