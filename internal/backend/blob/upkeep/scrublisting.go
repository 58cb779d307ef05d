package upkeep

import (
	"cmp"
	"context"
	"hash/maphash"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// bucketListings is what one run of a scrub has listed. A listing takes one request for a thousand parts. It only ever
// confirms a part: one that it lacks may be newer, and is looked up on its own. Safe for concurrent use.
type bucketListings struct {
	before time.Time // if set, blobs written since are left out

	mu     sync.Mutex
	seed   maphash.Seed                 // guarded by mu
	drives map[listingID]*bucketListing // guarded by mu
}

// listingID names the replicas or the shards of a bucket. Most have only one of the two, and are listed only for that.
type listingID struct {
	drive  fsapi.DriveID
	prefix string
}

type bucketListing struct {
	blobs  []listedBlob // by key
	failed time.Time    // when the listing broke off; zero: it is complete
}

// listedBlob takes 16 bytes, so that the listing of 50 TB takes 12 MB.
type listedBlob struct {
	key      uint64 // hash of name and size
	checksum checksum
}

// checksum is the first half of an MD5; zero: none.
type checksum [8]byte

// listingRetry is the pause after a listing that failed. Meanwhile the parts that it has not reached are looked up one by one.
const listingRetry = time.Minute

// find reports whether a part is in a bucket that lists it with the right size, and returns the provider's checksum.
func (l *bucketListings) find(ctx context.Context, ss *sharedState, p segmentPart) (checksum, bool) {
	d, err := ss.o.Drives.Drive(p.drive())
	if err != nil || d.Info().Kind != bucketKind {
		return checksum{}, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.drives == nil {
		l.seed, l.drives = maphash.MakeSeed(), map[listingID]*bucketListing{}
	}
	id := listingID{p.drive(), blob.SegmentPrefix}
	if p.copy.Sharded() {
		id.prefix = blob.ShardPrefix
	}
	list := l.drives[id]
	if list == nil || !list.failed.IsZero() && !isRecent(ss.o.Clock.Now(), list.failed, listingRetry) {
		list = &bucketListing{}
		if list.blobs, err = l.listLocked(ctx, d, id.prefix); err != nil {
			list.failed = ss.o.Clock.Now()
		}
		l.drives[id] = list
	}
	i, found := slices.BinarySearchFunc(list.blobs, l.keyLocked(p.name(), p.size()), func(b listedBlob, key uint64) int { return cmp.Compare(b.key, key) })
	if !found {
		return checksum{}, false
	}
	return list.blobs[i].checksum, true
}

func (l *bucketListings) listLocked(ctx context.Context, d drive.Drive, prefix string) (blobs []listedBlob, err error) {
	err = d.List(ctx, prefix, "", func(b drive.Blob) error {
		if l.before.IsZero() || b.Created.Before(l.before) {
			entry := listedBlob{key: l.keyLocked(b.Name, b.Size)}
			copy(entry.checksum[:], b.MD5)
			blobs = append(blobs, entry)
		}
		return nil
	})
	slices.SortFunc(blobs, func(a, b listedBlob) int { return cmp.Compare(a.key, b.key) })
	return blobs, err
}

func (l *bucketListings) keyLocked(name string, size int64) uint64 {
	return maphash.String(l.seed, name) ^ maphash.Comparable(l.seed, size)
}
