package local_test

import (
	"bytes"
	"context"
	"io/fs"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

const dbPage = 8 << 10

// image is a stored file and what it should contain.
type image struct {
	r    *rig
	f    vfs.File
	data []byte
	rand *rand.Rand
}

func newImage(r *rig, data []byte) *image {
	m := &image{r, r.create("image"), data, rand.New(rand.NewPCG(1, 2))}
	r.Cleanup(func() { m.f.Close() })
	r.write(m.f, data, 0)
	m.sync()
	return m
}

func (m *image) sync() { m.r.ok(m.f.Sync(m.r.ctx, false)) }

func (m *image) write(p []byte, off int) {
	m.r.write(m.f, p, int64(off))
	copy(m.data[off:], p)
}

// scatter overwrites n pages, no two of them adjacent. Every other one compresses.
func (m *image) scatter(n int) (offsets []int) {
	for i, at := range m.rand.Perm(len(m.data) / dbPage / 2)[:n] {
		p := noise(m.rand.Uint64(), dbPage)
		if i%2 == 0 {
			clear(p[dbPage/2:])
		}
		m.write(p, 2*at*dbPage)
		offsets = append(offsets, 2*at*dbPage)
	}
	return offsets
}

// scan reads the file in order, and checks it.
func (m *image) scan(ctx context.Context) {
	m.r.blob.DropCaches()
	p := make([]byte, 1<<20)
	for off := 0; off < len(m.data); off += len(p) {
		n, err := m.f.ReadAt(ctx, p, int64(off))
		if m.r.ok(err); !bytes.Equal(p[:n], m.data[off:min(off+len(p), len(m.data))]) {
			m.r.Fatalf("other bytes from %d", off)
		}
	}
}

func TestRandomWritesAreEncodedBeforeTheSync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{})
		m := newImage(r, noise(1, 4<<20))
		encodedAhead := func() int {
			synctest.Wait()
			before := r.blob.Stats().BytesAhead
			m.sync()
			n := int(r.blob.Stats().BytesAhead-before) / dbPage
			m.scan(r.ctx)
			return n
		}
		for _, pages := range []int{32, 128} { // into the journal, and into a segment
			m.scatter(pages)
			if n := encodedAhead(); n < pages-8 {
				t.Errorf("%d of %d pages were encoded before the fsync", n, pages)
			}
		}

		// A page that changes after it was encoded is stored as it is now.
		offsets := m.scatter(32)
		synctest.Wait()
		for _, off := range offsets {
			m.write([]byte("changed"), off+100)
		}
		if n := encodedAhead(); n != 0 {
			t.Errorf("%d outdated pages were used", n)
		}

		for i := range 32 {
			m.write(noise(uint64(i), dbPage), i*dbPage)
		}
		if n := encodedAhead(); n != 0 {
			t.Errorf("%d pages of a sequential write were stored singly", n)
		}
	})
}

// passCounter counts the scans in transactions that cannot continue with the previous scan's iterator.
type passCounter struct {
	kv.Engine
	passes atomic.Int64
}

type passTx struct {
	kv.Tx
	c        *passCounter
	from, to []byte
}

func (c *passCounter) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	return c.Engine.Update(ctx, o, func(tx kv.Tx) error { return fn(&passTx{Tx: tx, c: c}) })
}

func (t *passTx) count(from, to []byte) {
	if !bytes.Equal(to, t.to) || bytes.Compare(from, t.from) < 0 {
		t.c.passes.Add(1)
	}
	t.from, t.to = bytes.Clone(from), bytes.Clone(to)
}

func (t *passTx) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	t.count(from, to)
	return t.Tx.Scan(from, to, fn)
}

func (t *passTx) PeekScan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	t.count(from, to)
	return t.Tx.PeekScan(from, to, fn)
}

func TestFlushFindsItsExtentsInOnePass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, err := mem.Open(mem.Options{})
		if err != nil {
			t.Fatal(err)
		}
		c := &passCounter{Engine: e}
		r := newRig(t, rigOptions{engine: c})
		m := newImage(r, noise(1, 4<<20))
		for range 3 {
			m.scatter(64)
			synctest.Wait()
			c.passes.Store(0)
			if m.sync(); c.passes.Load() != 1 {
				t.Errorf("a flush of 64 pages made %d passes", c.passes.Load())
			}
		}
		m.scan(r.ctx)
	})
}

// rangeDrive is a directory that counts its reads, and those that its page cache could not have served.
type rangeDrive struct {
	*blobtest.Drive
	mu           sync.Mutex
	loaded       map[string][][2]int64
	reads, seeks int
}

func (d *rangeDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	d.mu.Lock()
	end, cached := off+int64(len(p)), false
	for _, r := range d.loaded[name] {
		cached = cached || r[0] <= off && end <= r[1]
	}
	if d.reads++; !cached {
		d.seeks++
	}
	if n := drive.NeededBytes(ctx); n > 0 {
		d.loaded[name] = append(d.loaded[name], [2]int64{off, max(end, off+n)})
	}
	d.mu.Unlock()
	return d.Drive.ReadAt(ctx, name, off, p)
}

func TestScanOfOverwrittenFileReadsLargeRanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const flushes, pages = 24, 64
		d := &rangeDrive{Drive: blobtest.NewDrive(1).OfKind("dir"), loaded: map[string][][2]int64{}}
		drives := blob.NewDriveSet(d)
		r := newRig(t, rigOptions{
			blob:    func(o *blob.Options) { o.Drives, o.JournalMaxBytes = drives, 64<<10 },
			options: func(o *local.Options) { o.IsLocal, o.ReadAheadBytes = drives.IsLocal, 4<<20 },
		})
		m := newImage(r, noise(1, 48<<20))
		for range flushes {
			m.scatter(pages)
			m.sync()
		}
		m.scan(vfs.WithCallerCache(r.ctx))
		synctest.Wait()
		const original = 72 // requests for the 48 MiB that were overwritten
		if d.reads > original+5*flushes || d.seeks > original+2*flushes {
			t.Errorf("%d pages in %d segments took %d reads and %d seeks", flushes*pages, flushes, d.reads, d.seeks)
		}
		if n := r.blob.Stats().CacheBytes; n > 4<<20 {
			t.Errorf("%d bytes stay in the cache behind the reader", n)
		}
	})
}

// pageCacheFS counts the bytes that are read with and without the page cache.
type pageCacheFS struct {
	osfs.FS
	direct, buffered atomic.Int64
}

type countedFile struct {
	osfs.File
	bytes *atomic.Int64
}

func (c *pageCacheFS) OpenFile(name string, flag int, perm fs.FileMode) (osfs.File, error) {
	f, err := c.FS.OpenFile(name, flag, perm)
	switch {
	case err != nil:
		return nil, err
	case flag&osfs.DirectIO != 0:
		return countedFile{f, &c.direct}, nil
	}
	return countedFile{f, &c.buffered}, nil
}

func (f countedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	f.bytes.Add(int64(n))
	return n, err
}

func TestLargeReadsPassThePageCacheOnce(t *testing.T) {
	if osfs.DirectIO == 0 {
		t.Skip("this system has no O_DIRECT")
	}
	const size = 24 << 20
	disk := &pageCacheFS{FS: osfstest.NewMem(osfstest.MemOptions{})}
	if err := dir.Init(disk, "/drive", dir.Identity{ID: 1}); err != nil {
		t.Fatal(err)
	}
	d, err := dir.Open(dir.Options{FS: disk, Path: "/drive", Tier: "hot", Reserve: -1})
	if err != nil {
		t.Fatal(err)
	}
	watched := watch.New(d, watch.Options{})
	t.Cleanup(func() { watched.Close() })
	r := newRig(t, rigOptions{blob: func(o *blob.Options) { o.Drives = blob.NewDriveSet(watched) }})
	m := newImage(r, noise(1, size))
	count := func(ctx context.Context) (direct, buffered int64) {
		disk.direct.Store(0)
		disk.buffered.Store(0)
		m.scan(ctx)
		return disk.direct.Load(), disk.buffered.Load()
	}
	if direct, buffered := count(vfs.WithCallerCache(r.ctx)); buffered > 1<<20 || direct+buffered > size+size/16 {
		t.Errorf("a reader that caches got %d bytes directly, and %d through the page cache", direct, buffered)
	}
	if direct, _ := count(r.ctx); direct != 0 {
		t.Errorf("%d bytes for a reader without a cache bypassed the page cache", direct)
	}
}

// The kernel has several reads of one handle in flight. They share its prefetches, while a writer syncs.
func TestParallelScanBesideRandomWrites(t *testing.T) {
	const size, readers = 16 << 20, 4
	r := newRig(t, rigOptions{blob: func(o *blob.Options) {
		o.Drives, o.JournalMaxBytes = blob.NewDriveSet(blobtest.NewDrive(1).OfKind("dir")), 64<<10
	}})
	m := newImage(r, noise(1, size))
	for range 20 {
		m.scatter(32)
		m.sync()
	}
	r.blob.DropCaches()
	var next atomic.Int64
	var wg sync.WaitGroup
	for range readers {
		wg.Go(func() {
			p := make([]byte, 512<<10)
			for off := next.Add(512<<10) - 512<<10; off < size; off = next.Add(512<<10) - 512<<10 {
				if _, err := m.f.ReadAt(vfs.WithCallerCache(r.ctx), p, off); err != nil || !bytes.Equal(p, m.data[off:][:len(p)]) {
					t.Errorf("other bytes from %d: %v", off, err)
				}
			}
		})
	}
	for range 4 { // the same bytes, so that the readers know what to expect
		for _, at := range m.rand.Perm(size / dbPage)[:64] {
			r.write(m.f, m.data[at*dbPage:][:dbPage], int64(at*dbPage))
		}
		m.sync()
	}
	wg.Wait()
	m.scan(r.ctx)
}
