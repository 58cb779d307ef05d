package checkpoint

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Verify checks that a drive has a checkpoint and the groups after it, as far as shipped says that they were written to it.
// That takes one listing. With deep it also reads them. It returns fsapi.Corrupt if a blob is damaged or missing. It may run
// concurrently with a Shipper.
func Verify(ctx context.Context, d drive.Drive, storeKey []byte, shipped func() Status, deep bool) (err error) {
	for range verifyAttempts {
		if err = verifyChain(ctx, d, storeKey, shipped(), deep); !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return fsapi.Errorf(fsapi.Corrupt, "the metadata on drive %s is incomplete: %v", d.Info().Name, err)
}

// SeqOn returns the batch up to which a drive counts as having the metadata, or 0 if it does not.
func (st Status) SeqOn(id fsapi.DriveID) kv.Seq {
	for _, on := range st.Drives {
		if on.ID == id && st.HasBase && !on.Behind {
			return on.Seq
		}
	}
	return 0
}

// BytesOn returns the size of the log on a drive, with its second copies.
func (st Status) BytesOn(id fsapi.DriveID) int64 {
	bytes := st.CheckpointBytes + st.BytesSinceCheckpoint
	for _, o := range st.twice[id] {
		bytes += o.size
	}
	return bytes
}

// verifyAttempts bounds the retries after a missing blob, which a Shipper may just have replaced.
const verifyAttempts = 3

func verifyChain(ctx context.Context, d drive.Drive, storeKey []byte, shipped Status, deep bool) error {
	c, seconds := newCatalog(), map[blobID]int64{}
	_, _, err := listBlobs(ctx, d, func(o blobID, size int64, on drive.Drive) {
		if isSecondCopy(on) {
			seconds[o] = size
		} else {
			c.add(o, size, on)
		}
	})
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "list drive "+d.Info().Name)
	}
	var blobs []blobID
	var end kv.Seq
	if base := c.newestCheckpoint(); base != nil {
		blobs, end = chainFrom(base.last, c.groupsOf(c.highestEpoch))
		slices.Reverse(blobs) // the newest are replaced soonest
		blobs = append(blobs, *base)
	}
	if want := shipped.SeqOn(d.Info().ID); end < want {
		return fsapi.Errorf(fsapi.NotExist, "it ends at batch %d instead of %d", end, want)
	}
	for _, o := range shipped.log {
		if size, listed := c.sizes[o.blobID]; listed && size < o.size {
			return fsapi.Errorf(fsapi.Corrupt, "drive %s: %s has %d bytes instead of %d", d.Info().Name, o.name(), size, o.size)
		}
	}
	twice := shipped.twice[d.Info().ID]
	for _, o := range twice {
		if seconds[o.blobID] < o.size {
			return fsapi.Errorf(fsapi.NotExist, "the second copy of %s is missing or cut short", o.name())
		}
	}
	if !deep {
		return nil
	}
	for _, o := range blobs {
		if err := verifyBlob(ctx, d, o, storeKey); err != nil {
			return err
		}
	}
	for _, o := range twice {
		if err := verifyBlob(ctx, secondCopy{d}, o.blobID, storeKey); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "second copy")
		}
	}
	return nil
}
