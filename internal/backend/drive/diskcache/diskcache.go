// Package diskcache wraps a slow drive, such as a bucket or a NAS, with a page cache in a local directory.
// Pages hold the bytes exactly as the drive stores them.
//
// It owns: the directory, its format (FORMAT.md) and eviction. It must not know the contents of blobs.
//
// Every page is verified before use. A damaged page is dropped and fetched again, so it never makes a good blob
// look corrupt. Pages therefore need no fsync: a crash can only lose them.
//
// A cache hit does not contact the drive, so reads that must check the drive itself bypass the cache
// (drive.Uncached). Deleting, writing or replacing a blob through the cache invalidates its pages. Changes by
// other processes go unnoticed, so Options.Cache should select only immutable blobs (D3).
//
// While its disk has failed or is not mounted, the cache is offline: it keeps nothing open there, writes nothing,
// and passes reads to the drive. A timer looks for the disk's loss and return.
//
// The reader that misses a page fetches and stores it, and concurrent readers wait for that fetch. Drive.mu is a
// leaf and is not held during I/O. Reads and writes never take Drive.sessionMu.
package diskcache

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/ratelimit"
)

// Options configure Open. Drive, Dir and Bytes are required. The comments give the defaults of the others.
type Options struct {
	Drive drive.Drive // the drive to cache; closed with the cache
	Dir   string      // created if missing; used by this cache alone
	Bytes int64       // limit of the total size of the page files; at least maxRun pages
	Page  int         // page size in bytes; 256 KiB

	// WriteThrough also caches blobs as they are written.
	WriteThrough bool
	// WriteRate limits write-through caching, in bytes per second, with a burst of two seconds; 0: no limit.
	WriteRate int64
	// Cache says which blobs to cache; nil: all.
	Cache func(name string) bool

	// Watch is the time between two checks of the directory's disk, on the real clock; 5 s.
	Watch time.Duration

	FS    osfs.FS      // osfs.OS
	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

const (
	defaultPage = 256 << 10
	maxRun      = 16               // pages fetched by one read of the drive
	fullPause   = 30 * time.Second // how long caching pauses after a failed write
)

// Drive is the drive with its cache. Safe for concurrent use.
type Drive struct {
	drive.Drive
	o     Options
	id    fsapi.DriveID
	bufs  sync.Pool // of *[]byte, headerLen + Page
	count counters
	// written counts pages against Options.WriteRate.
	written *ratelimit.Limiter

	closed      atomic.Bool
	nonce       atomic.Uint64
	uncommitted atomic.Int64 // bytes of pages of blobs that are not committed yet
	paused      atomic.Int64 // Unix nanoseconds until which nothing is written

	session   atomic.Pointer[session] // nil while the cache is offline
	sessionMu sync.Mutex              // held to begin a session, and by Close
	watchdog  *time.Timer             // guarded by sessionMu
	mount     string                  // mount point of the last session; guarded by sessionMu

	mu sync.Mutex
	// parked is the index of the last session, less the blobs that have changed since. Only its pages are valid
	// when the disk returns. It is nil unless a session has ended and none has followed. Guarded by mu.
	parked  *index
	index   *index         // guarded by mu
	fetches map[key]*fetch // guarded by mu
	// mutable holds the few blobs that were passed to Replace, which are not cached. Guarded by mu.
	mutable map[blobKey]bool
}

var (
	_ drive.Drive        = (*Drive)(nil)
	_ drive.BatchDeleter = (*Drive)(nil)
	_ drive.Warmer       = (*Drive)(nil)
	_ drive.CacheEvicter = (*Drive)(nil)
)

// Stats holds the counters since Open, and the current size of the cache.
type Stats struct {
	Hits, HitBytes   uint64 // reads of pages answered from the directory
	Misses           uint64 // pages that were fetched
	Filled           uint64 // bytes written to the directory
	Bad              uint64 // pages that did not verify
	Failures         uint64 // of writing to the directory
	Pages, PageBytes int64
}

type counters struct{ hits, hitBytes, misses, filled, bad, failures atomic.Uint64 }

// Open wraps a drive with a cache, reusing the pages already in the directory. It returns fsapi.Invalid for bad
// options, fsapi.Busy if another process has locked the directory, and otherwise fsapi.IO. After an error the
// drive remains open. If fstab(5) shows that the directory's disk is not mounted, the cache starts offline.
func Open(o Options) (*Drive, error) {
	o.Page, o.Watch = cmp.Or(o.Page, defaultPage), cmp.Or(o.Watch, defaultWatch)
	if o.FS == nil {
		o.FS = osfs.OS{}
	}
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Drive == nil || o.Dir == "" || o.Page < 1 || o.Bytes < int64(maxRun*(o.Page+headerLen)) {
		return nil, fsapi.Errorf(fsapi.Invalid, "a disk cache needs a drive, a directory and room for %d pages of %d bytes", maxRun, o.Page)
	}
	d := &Drive{Drive: o.Drive, o: o, id: o.Drive.Info().ID, index: newIndex(o.Bytes, o.Page), fetches: make(map[key]*fetch), mutable: make(map[blobKey]bool)}
	d.bufs.New = func() any {
		b := make([]byte, headerLen+o.Page)
		return &b
	}
	d.written = ratelimit.New(o.Clock, o.WriteRate)
	d.nonce.Store(rand.Uint64())
	if err := d.start(); err != nil {
		return nil, err
	}
	return d, nil
}

func (d *Drive) failed(what string, err error) error {
	return fsapi.Errorf(fsapi.IO, "disk cache %s of drive %s: %s: %w", d.o.Dir, d.Info().Name, what, err)
}

func (d *Drive) pages() string           { return path.Join(d.o.Dir, "pages") }
func (d *Drive) lockFile() string        { return path.Join(d.o.Dir, "lock") }
func (d *Drive) identity() string        { return path.Join(d.o.Dir, "identity") }
func (d *Drive) cacheable(n string) bool { return d.o.Cache == nil || d.o.Cache(n) }

// file returns the path of a page's file.
func (d *Drive) file(p *page) string {
	name := p.key.fileName(p.nonce)
	if p.uncommitted {
		name += uncommittedSuffix
	}
	return path.Join(d.pages(), name[:2], name)
}

// uncommittedSuffix marks the page files of a blob that is not committed yet. load removes them.
const uncommittedSuffix = ".new"

// load rebuilds the index from the names and sizes of the page files. It first discards them all if they belong
// to another drive, page size or format. REQUIRES d.sessionMu.
func (d *Drive) load() (err error) {
	defer func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if err == nil {
			d.parked = nil
		} else {
			d.index = newIndex(d.o.Bytes, d.o.Page)
		}
	}()
	want := fmt.Sprintf("strake-disk-cache 1 %016x %d\n", uint64(d.id), d.o.Page)
	if d.readIdentity() != want {
		if err := d.o.FS.RemoveAll(d.pages()); err != nil {
			return d.failed("empty it", err)
		}
		if err := d.makePages(); err != nil {
			return d.failed("make it", err)
		}
		if err := osfs.ReplaceFile(d.o.FS, d.identity(), []byte(want), 0o600); err != nil {
			return d.failed("write its identity", err)
		}
	}
	dirs, err := osfs.Contents(d.o.FS, d.pages())
	if err != nil {
		return d.failed("read it", err)
	}
	for _, sub := range dirs {
		names, err := d.o.FS.ReadDir(path.Join(d.pages(), sub))
		if err != nil {
			return d.failed("read it", err)
		}
		for _, name := range names {
			d.loadFile(sub, name)
		}
	}
	return nil
}

func (d *Drive) readIdentity() string {
	f, err := d.o.FS.OpenFile(d.identity(), os.O_RDONLY, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	b, _ := io.ReadAll(io.LimitReader(f, 256)) // a partial read will not match
	return string(b)
}

// loadFile adds a page file to the index, or removes it if it is invalid, outdated or a duplicate.
func (d *Drive) loadFile(sub, name string) {
	full := path.Join(d.pages(), sub, name)
	k, nonce, ok := parseFile(name)
	p := &page{key: k, nonce: nonce}
	st, err := d.o.FS.Stat(full)
	ok = ok && err == nil && d.file(p) == full && st.Size() > headerLen && st.Size() <= int64(headerLen+d.o.Page)
	var out []*page
	d.mu.Lock()
	if d.parked != nil {
		was := d.parked.get(k)
		ok = ok && was != nil && was.nonce == nonce
	}
	if ok = ok && d.index.get(k) == nil; ok {
		p.size = st.Size()
		out = d.index.add(p, true)
	}
	d.mu.Unlock()
	if !ok {
		_ = d.o.FS.RemoveAll(full) // on failure, the next Open tries again
	}
	d.unlinkAll(out)
}

// Stats reads the counters.
func (d *Drive) Stats() Stats {
	c := &d.count
	s := Stats{
		Hits: c.hits.Load(), HitBytes: c.hitBytes.Load(), Misses: c.misses.Load(),
		Filled: c.filled.Load(), Bad: c.bad.Load(), Failures: c.failures.Load(),
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	s.Pages, s.PageBytes = int64(d.index.small.Len()+d.index.main.Len()), d.index.bytes
	return s
}

// Unwrap returns the underlying drive.
func (d *Drive) Unwrap() drive.Drive { return d.Drive }

// Close closes the underlying drive and unlocks the directory. The pages remain for the next Open.
func (d *Drive) Close() error {
	err := d.Drive.Close()
	if d.closed.Swap(true) {
		return err
	}
	return errors.Join(err, d.stop())
}

// unlinkAll removes the files of pages that are not in the index. If a removal fails, it truncates the file, so
// that the next Open does not load a stale page.
func (d *Drive) unlinkAll(list []*page) {
	for _, p := range list {
		name := d.file(p)
		if err := d.o.FS.Remove(name); err == nil || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		d.count.failures.Add(1)
		if f, err := d.o.FS.OpenFile(name, os.O_WRONLY|os.O_TRUNC, 0); err == nil {
			_ = f.Close()
		}
	}
}
