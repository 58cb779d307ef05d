package bucket

import (
	"container/list"
	"context"
	"encoding/hex"
	"errors"
	"io"
	"os"
	"path"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Pages per GET: for random reads, and the maximum for sequential reads.
const (
	fetchPages    = 4
	maxFetchPages = 64
)

// memoryPages is how many verified pages are kept in memory, so that reading a
// page block by block verifies it once.
const memoryPages = 128

// readErrorDelay delays the error of a failed read.
const readErrorDelay = time.Second

// pageCache caches pages of remote tables: a few in memory, and about maxDiskBytes on disk, where it evicts whole
// tables in LRU order. Pages stay sealed (encrypted and authenticated) on disk, so a page damaged by a crash or a bad
// disk is detected and fetched again.
//
// Only close takes cacheFile.mu while holding mu.
type pageCache struct {
	fs           osfs.FS
	dir          string
	maxDiskBytes int64
	remote       *bucketClient
	timeout      time.Duration // of one fetch
	outageWait   time.Duration
	clock        clock.Clock
	ctx          context.Context // ends with the engine
	// checkFence is called when a table is missing, to detect that a new writer has garbage-collected it. It is nil for
	// a follower.
	checkFence func(context.Context) error
	// damaged has the keys in which a read has met damage, for the next scrub.
	damaged sync.Map

	mu      sync.Mutex
	files   map[salt]*cacheFile       // guarded by mu
	fileLRU list.List                 // of *cacheFile, the last used first; guarded by mu
	bytes   int64                     // on disk; guarded by mu
	memory  lru.Cache[pageID, []byte] // verified pages, read-only; guarded by mu
	fetches map[pageID]*pageFetch
}

// pageID identifies a page of a table. A fetch is identified by its first page.
type pageID struct {
	table salt
	page  int64
}

// pageFetch is a GET in flight, which concurrent readers share.
type pageFetch struct {
	// While an outage has it repeated: its start and its last error. Guarded by pageCache.mu.
	since time.Time
	delay error

	done  chan struct{} // closed when the rest is set
	first int64
	pages [][]byte
	err   error
}

// cacheFile is a sparse copy of one table object. Each access opens it, since there can be more tables than descriptors.
type cacheFile struct {
	id        salt
	fs        osfs.FS
	path      string
	elem      *list.Element
	accounted []uint64 // a bit for each page that counts against the limit; guarded by pageCache.mu
	size      int64    // their bytes; guarded by pageCache.mu

	mu      sync.RWMutex
	dropped bool // guarded by mu
}

func newPageCache(ctx context.Context, fs osfs.FS, dir string, o *Options, r *bucketClient) *pageCache {
	return &pageCache{
		fs: fs, dir: dir, maxDiskBytes: o.DiskBytes, remote: r, timeout: o.ReadTimeout, outageWait: o.OutageWait, clock: o.Clock, ctx: ctx,
		files: map[salt]*cacheFile{}, memory: lru.Cache[pageID, []byte]{Limit: memoryPages}, fetches: map[pageID]*pageFetch{},
	}
}

// loadExisting reuses the cache files of the given tables and removes all others.
func (c *pageCache) loadExisting(entries []tableEntry) error {
	if err := c.fs.MkdirAll(c.dir, 0o700); err != nil {
		return err
	}
	names, err := c.fs.ReadDir(c.dir)
	if err != nil {
		return err
	}
	used := map[string]salt{}
	for _, e := range entries {
		used[hex.EncodeToString(e.ref.salt[:])] = e.ref.salt
	}
	for _, name := range names {
		id, ok := used[name]
		if !ok {
			if err := c.fs.RemoveAll(path.Join(c.dir, name)); err != nil {
				return err
			}
			continue
		}
		if info, err := c.fs.Stat(path.Join(c.dir, name)); err == nil { // count the full length; reads detect the holes
			c.accountAndEvict(c.file(id, true), 0, info.Size())
		}
	}
	return nil
}

// file returns a table's cache file and marks it as recently used. It returns nil if there is none and create is false.
func (c *pageCache) file(id salt, create bool) *cacheFile {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cf := c.files[id]; cf != nil {
		c.fileLRU.MoveToFront(cf.elem)
		return cf
	}
	if !create {
		return nil
	}
	cf := &cacheFile{id: id, fs: c.fs, path: path.Join(c.dir, hex.EncodeToString(id[:]))}
	cf.elem = c.fileLRU.PushFront(cf)
	c.files[id] = cf
	return cf
}

// accountAndEvict accounts for n bytes written to cf from page on, and evicts other files to meet the limit.
func (c *pageCache) accountAndEvict(cf *cacheFile, page, n int64) {
	c.mu.Lock()
	var victims []*cacheFile
	if c.files[cf.id] == cf {
		for p := page; n > 0; p, n = p+1, n-pageLen-tagLen {
			size := min(n, pageLen+tagLen) * cf.accountPage(p)
			cf.size += size
			c.bytes += size
		}
	}
	for c.bytes > c.maxDiskBytes {
		last := c.fileLRU.Back().Value.(*cacheFile) // it holds nothing else
		if last == cf {
			break
		}
		c.removeLocked(last)
		victims = append(victims, last)
	}
	c.mu.Unlock()
	for _, v := range victims {
		v.remove()
	}
}

// removeLocked removes cf from the index. REQUIRES: mu held.
func (c *pageCache) removeLocked(cf *cacheFile) {
	delete(c.files, cf.id)
	c.fileLRU.Remove(cf.elem)
	c.bytes -= cf.size
}

// evictTable deletes the cache file of an obsolete table.
func (c *pageCache) evictTable(id salt) {
	c.mu.Lock()
	cf := c.files[id]
	if cf != nil {
		c.removeLocked(cf)
	}
	c.mu.Unlock()
	if cf != nil {
		cf.remove()
	}
}

// close waits for the accesses in progress. The files stay for the next start.
func (c *pageCache) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cf := range c.files {
		cf.drop()
	}
	clear(c.files)
}

func (cf *cacheFile) drop() {
	cf.mu.Lock()
	defer cf.mu.Unlock()
	cf.dropped = true
}

// remove deletes the file. The next start removes it if that fails.
func (cf *cacheFile) remove() {
	cf.drop()
	_ = cf.fs.Remove(cf.path)
}

// read reports whether it could fill p.
func (cf *cacheFile) read(p []byte, off int64) bool {
	return cf.access(os.O_RDONLY, osfs.File.ReadAt, p, off)
}

func (cf *cacheFile) write(p []byte, off int64) bool {
	return cf.access(os.O_WRONLY|os.O_CREATE, osfs.File.WriteAt, p, off)
}

// access opens the file, and reports whether transfer has moved all of p.
func (cf *cacheFile) access(flag int, transfer func(osfs.File, []byte, int64) (int, error), p []byte, off int64) bool {
	cf.mu.RLock()
	defer cf.mu.RUnlock()
	if cf.dropped {
		return false
	}
	f, err := cf.fs.OpenFile(cf.path, flag, 0o600)
	if err != nil {
		return false
	}
	defer f.Close()
	n, _ := transfer(f, p, off)
	return n == len(p)
}

// accountPage sets page p's bit, and returns 1 if it was clear and 0 otherwise. REQUIRES: pageCache.mu held.
func (cf *cacheFile) accountPage(p int64) int64 {
	for int64(len(cf.accounted)) <= p/64 {
		cf.accounted = append(cf.accounted, 0)
	}
	if cf.accounted[p/64]&(1<<(p%64)) != 0 {
		return 0
	}
	cf.accounted[p/64] |= 1 << (p % 64)
	return 1
}

// putOnDisk caches consecutive sealed pages, starting at page. It ignores errors, because pages can be fetched again.
func (c *pageCache) putOnDisk(id salt, sealed []byte, page int64) {
	if cf := c.file(id, true); cf.write(sealed, pageOffset(page)) {
		c.accountAndEvict(cf, page, int64(len(sealed)))
	}
}

// getFromMemory returns a verified plaintext page, or nil.
func (c *pageCache) getFromMemory(id pageID) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	plain, _ := c.memory.Get(id)
	return plain
}

func (c *pageCache) putInMemory(id pageID, plain []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.memory.Put(id, plain, 1)
}

// joinFetch returns the fetch that starts at id. If isNew is true, the caller must perform it and call finishFetch.
func (c *pageCache) joinFetch(id pageID) (fl *pageFetch, isNew bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if fl = c.fetches[id]; fl != nil {
		return fl, false
	}
	fl = &pageFetch{done: make(chan struct{}), first: id.page}
	c.fetches[id] = fl
	return fl, true
}

// finishFetch wakes the readers that share fl.
func (c *pageCache) finishFetch(id pageID, fl *pageFetch) {
	c.mu.Lock()
	delete(c.fetches, id)
	c.mu.Unlock()
	close(fl.done)
}

// readRange fills p from an object that must exist.
func (c *pageCache) readRange(ctx context.Context, key string, p []byte, off int64) error {
	n, _, err := c.remote.Get(ctx, key, off, p)
	switch {
	case n == len(p):
		return nil
	case err == nil, errors.Is(err, io.EOF):
		return c.remote.wrapError(key, fsapi.Errorf(fsapi.Corrupt, "it ends before byte %d", off+int64(len(p))))
	}
	return err
}

// failRead returns the error that Pebble gets for a failed download.
func (c *pageCache) failRead(ctx context.Context, err error) error {
	if c.checkFence != nil && errors.Is(err, fsapi.NotExist) {
		if ferr := c.checkFence(ctx); errors.Is(ferr, fsapi.Fenced) {
			err = ferr
		}
	}
	// Pebble retries a failed compaction immediately and forever. Without a delay it would flood a store that fails fast.
	_ = clock.Sleep(ctx, c.clock, readErrorDelay)
	// Do not wrap err: Pebble treats a missing file as fatal.
	var code fsapi.Code
	if fsapi.FailureOf(err) == fsapi.FailureUnavailable {
		code = fsapi.CodeOutage
	}
	return fsapi.Codef(readErrorKind(err), code, "read metadata that is not cached: %v", err)
}

// readErrorKind classifies a failed read. It never returns a kind, such as fsapi.NotExist, that upper layers would
// treat as a valid result.
func readErrorKind(err error) fsapi.Kind {
	switch k := fsapi.KindOf(err); k {
	case fsapi.NotExist:
		return fsapi.Corrupt
	case fsapi.TimedOut, fsapi.Interrupted:
		return fsapi.TimedOut
	case fsapi.Corrupt, fsapi.Closed, fsapi.Fenced:
		return k
	}
	return fsapi.IO
}
