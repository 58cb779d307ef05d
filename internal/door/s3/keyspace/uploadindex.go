package keyspace

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/vfs"
)

// UploadIndex caches the keys of multipart uploads. Uploads are stored by their random ids, so without it a
// listing of one key would have to read them all. The zero value is ready. Safe for concurrent use.
//
// The index is only in memory, and needs no cooperation from other nodes or earlier releases. It relies on two
// facts: the key of an upload never changes, and the set of ids changes only together with the version of the
// bucket's vfs.UploadsName. A listing that finds another version rereads the names in that directory, and loads
// only the uploads that are new to it.
type UploadIndex struct {
	mu      sync.Mutex
	buckets lru.Cache[bucketID, uploadSet] // weighed in bytes; guarded by mu
}

const (
	maxUploadIndexBytes = 32 << 20
	indexedUploadBytes  = 128 // the memory of one entry, without its key
)

// bucketID identifies the directory of a bucket. The time tells volumes apart.
type bucketID struct {
	ino   fsapi.Ino
	btime int64
}

func (b *Bucket) id() bucketID { return bucketID{b.Root.Ino, b.Root.Btime.UnixNano()} }

// uploadSet lists the entries of one version of vfs.UploadsName.
type uploadSet struct {
	version dirVersion       // zero if the directory changed while it was read
	uploads []*indexedUpload // sorted by id; shared, so never modified
}

type indexedUpload struct {
	id      string
	summary atomic.Pointer[UploadSummary] // nil until the upload has been read
}

// UploadSummary has the immutable properties by which uploads are selected and ordered.
type UploadSummary struct {
	Key, ID string
	Created time.Time
}

func (s uploadSet) search(id string) (position int, found bool) {
	return slices.BinarySearchFunc(s.uploads, id, func(u *indexedUpload, id string) int { return strings.Compare(u.id, id) })
}

func (x *UploadIndex) get(bucket bucketID) (uploadSet, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.buckets.Get(bucket)
}

func (x *UploadIndex) put(bucket bucketID, set uploadSet) {
	size := (1 + len(set.uploads)) * indexedUploadBytes
	for _, u := range set.uploads {
		if s := u.summary.Load(); s != nil {
			size += len(s.Key)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.buckets.Limit = maxUploadIndexBytes
	x.buckets.Put(bucket, set, int64(size))
}

// Uploads lists the uploads whose keys begin with prefix, sorted by key and then by age. Some may have ended
// since, which FindUpload reports. keyOf extracts the key from an upload's State.
func (b *Bucket) Uploads(ctx context.Context, prefix string, keyOf func(*Upload) (string, error)) ([]UploadSummary, error) {
	set, err := b.currentUploads(ctx, keyOf)
	if isAny(err, fsapi.NotExist, fsapi.Stale) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer b.UploadIndex.put(b.id(), set) // also after an error, so that a retry continues from there
	var list []UploadSummary
	for _, u := range set.uploads {
		s, err := b.summarize(ctx, u, keyOf)
		if errors.Is(err, ErrNoSuchUpload) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if strings.HasPrefix(s.Key, prefix) {
			list = append(list, *s)
		}
	}
	slices.SortFunc(list, func(a, b UploadSummary) int {
		return cmp.Or(strings.Compare(a.Key, b.Key), a.Created.Compare(b.Created), strings.Compare(a.ID, b.ID))
	})
	return list, nil
}

// summarize returns the summary of an entry, and reads the upload if it has none yet.
func (b *Bucket) summarize(ctx context.Context, entry *indexedUpload, keyOf func(*Upload) (string, error)) (*UploadSummary, error) {
	if s := entry.summary.Load(); s != nil {
		return s, nil
	}
	u, err := b.FindUpload(ctx, entry.id)
	if err != nil {
		return nil, err
	}
	return entry.fill(u, keyOf)
}

func (e *indexedUpload) fill(u *Upload, keyOf func(*Upload) (string, error)) (*UploadSummary, error) {
	key, err := keyOf(u)
	if err != nil {
		return nil, err
	}
	s := &UploadSummary{Key: key, ID: e.id, Created: u.Created}
	e.summary.Store(s)
	return s, nil
}

// currentUploads returns the cached set if it is up to date, and otherwise reads the directory.
func (b *Bucket) currentUploads(ctx context.Context, keyOf func(*Upload) (string, error)) (uploadSet, error) {
	dir, err := b.lookupPath(ctx, vfs.UploadsName)
	if err != nil {
		return uploadSet{}, err
	}
	old, cached := b.UploadIndex.get(b.id())
	if old.version == versionOf(&dir) {
		return old, nil
	}
	h, err := b.FS.OpenDir(ctx, &fsapi.Cred{Door: b.ServerCred.Door, NoAtime: true}, dir.Ino)
	if err != nil {
		return uploadSet{}, err
	}
	defer h.Close()
	xattr := ""
	if !cached { // all states are needed, and fetching them with the names saves a round trip for each
		xattr = uploadXattr
	}
	var set uploadSet
	err = h.ReadNames(ctx, "", xattr, func(e fsapi.Dirent, state []byte) bool {
		if i, known := old.search(e.Name); known {
			set.uploads = append(set.uploads, old.uploads[i])
			return true
		}
		entry := &indexedUpload{id: strings.Clone(e.Name)}
		if state != nil {
			_, _ = entry.fill(&Upload{ID: entry.id, Created: e.Attr.Btime, State: state}, keyOf) // summarize reports an error
		}
		set.uploads = append(set.uploads, entry)
		return true
	})
	if after, err := b.FS.Getattr(ctx, dir.Ino); err == nil && versionOf(&after) == versionOf(&dir) {
		set.version = versionOf(&dir)
	}
	return set, err
}

// trackUploadChange calls change, which adds the entry id to the bucket's vfs.UploadsName or removes it. If
// nothing else changed that directory, it updates the index, so that the next listing reads no names.
func (b *Bucket) trackUploadChange(ctx context.Context, id string, adds bool, change func() error) error {
	set, cached := b.UploadIndex.get(b.id())
	if !cached {
		return change()
	}
	before, err := b.lookupPath(ctx, vfs.UploadsName)
	if err != nil || versionOf(&before) != set.version {
		return change()
	}
	if err := change(); err != nil {
		return err
	}
	// Each subdirectory that comes or goes advances the counter, and moves the link count by one. So at most two
	// steps, with a link count that differs by one, prove that there was exactly one. CreateUpload may take the
	// second step, because it also sets the directory's mode.
	if after, err := b.FS.Getattr(ctx, before.Ino); err == nil && after.Change-before.Change <= 2 {
		i, known := set.search(id)
		switch {
		case adds && after.Nlink == before.Nlink+1:
			set.uploads = slices.Concat(set.uploads[:i], []*indexedUpload{{id: id}}, set.uploads[i:])
		case !adds && known && after.Nlink == before.Nlink-1:
			set.uploads = slices.Concat(set.uploads[:i], set.uploads[i+1:])
		default:
			return nil
		}
		set.version = versionOf(&after)
		b.UploadIndex.put(b.id(), set)
	}
	return nil
}
