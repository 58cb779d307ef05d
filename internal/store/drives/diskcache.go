package drives

import (
	"cmp"
	"path/filepath"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/diskcache"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// bucketCacheRate limits, in bytes per second, how much newly written data a bucket store caches by default.
// Behind a slower link every write is cached. A faster link can fetch the data again quickly, and without the
// limit a large copy would wait for the cache's disk, wear it out and evict the working set.
const bucketCacheRate = 32 << 20

// withDiskCache wraps d in its disk cache, if it should have one. If the cache cannot be opened, it logs the
// error and returns d, which is slower but works.
func withDiskCache(n *datadir.Node, rec meta.DriveRecord, d drive.Drive) drive.Drive {
	size, through := rec.Cache, n.Config.DiskCache.WriteThrough
	var rate int64
	if size == 0 && n.Config.Engine.Bucket() && rec.Kind == KindBucket && !strings.HasPrefix(rec.Where, "file:") {
		if size = bucketCache(n); !through {
			through, rate = true, bucketCacheRate
		}
	}
	if size <= 0 {
		return d
	}
	c, err := diskcache.Open(diskcache.Options{
		Drive: d, Dir: cacheDir(n, rec.ID), Bytes: size, Page: int(n.Config.DiskCache.Page), WriteThrough: through, WriteRate: rate,
		Cache: immutable, FS: n.FS, Clock: n.Clock, Log: n.Log,
	})
	if err != nil {
		n.Log.Error("a drive works without its disk cache", "drive", rec.Name, "err", err)
		return d
	}
	return c
}

// bucketCache is the cache size in bytes for a bucket that holds the whole store: as configured,
// but at most a tenth of the disk. 0: no cache.
func bucketCache(n *datadir.Node) int64 {
	size := int64(n.Config.DiskCache.Bucket)
	dir := cmp.Or(n.Config.DiskCache.Dir, n.Dir.Path)
	c, err := n.FS.StatFS(dir)
	if err != nil {
		n.Log.Warn("the bucket's data is not cached: cannot measure the cache's disk", "dir", dir, "err", err)
		return 0
	}
	if size = min(size, c.Total/10); size < int64(config.MinCache) {
		return 0
	}
	return size
}

// cacheDir is the directory of a drive's cache.
func cacheDir(n *datadir.Node, id fsapi.DriveID) string {
	return filepath.Join(cmp.Or(n.Config.DiskCache.Dir, n.Dir.Cache()), id.String())
}

// immutable reports whether the bytes of a blob never change (D3).
func immutable(name string) bool {
	return strings.HasPrefix(name, blob.SegmentPrefix) || strings.HasPrefix(name, blob.ShardPrefix)
}

// diskCaches are the drives that have a disk cache.
type diskCaches []*diskcache.Drive

// CachesOf returns the disk caches of the open drives.
func CachesOf(set *blob.DriveSet) (list diskCaches) {
	for _, d := range set.All() {
		if c, ok := d.(*diskcache.Drive); ok {
			list = append(list, c)
		}
	}
	return list
}

// Shrink makes the caches free space where their disk fills up.
func (list diskCaches) Shrink() {
	for _, c := range list {
		c.Yield(0)
	}
}

// Stats returns the sum over all caches.
func (list diskCaches) Stats() (sum diskcache.Stats) {
	for _, c := range list {
		s := c.Stats()
		sum.Hits, sum.HitBytes, sum.Misses = sum.Hits+s.Hits, sum.HitBytes+s.HitBytes, sum.Misses+s.Misses
		sum.Filled, sum.Bad, sum.Failures = sum.Filled+s.Filled, sum.Bad+s.Bad, sum.Failures+s.Failures
		sum.Pages, sum.PageBytes = sum.Pages+s.Pages, sum.PageBytes+s.PageBytes
	}
	return sum
}
