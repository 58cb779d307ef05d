package remote

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// prefetcher fills the cache ahead of a program that walks a tree, as find, grep -r and backups do. It follows the cached
// listings depth first. As with read-ahead in a file, its window starts small and grows while its guesses are used. A prefetch
// changes no access time and recalls no directory lease. Safe for concurrent use.
type prefetcher struct {
	fs *FS

	mu          sync.Mutex                  // guards all below; taken before cache.mu
	inFlight    map[fsapi.Ino]chan struct{} // each closed when its prefetch ends
	dirs, files walk
	lookups     walk // window counts those in last.dir that the cache has missed
}

// walk follows a program's listings, or its opens of files.
type walk struct {
	at     time.Duration // of the last one, by Options.SinceBoot
	last   walkHint      // where that was
	window int           // how many of the next ones to fetch
}

// walkHint is what the prefetcher knows of an inode. It may be outdated.
type walkHint struct {
	dir      fsapi.Ino     // in which it was found; 0: unknown
	index    int           // in the listing of dir
	usedAt   time.Duration // when a program last listed or opened it; 0: none has
	prefetch bool          // was begun, and its result has not been used
}

const (
	// walkPause ends a walk: people are slower than that, and programs faster.
	walkPause = time.Second
	// walkMemory is how long a walk may stay below a directory, and still be expected to go on in it.
	walkMemory           = 10 * time.Minute
	minWindow, maxWindow = 4, 64
	maxPrefetches        = 32   // in flight
	maxWalkAhead         = 4096 // entries that are examined to fill a window
)

// advance notes the use of an inode, and adjusts the window. follows says that the inode lies near the last one.
func (w *walk) advance(now time.Duration, hint *walkHint, follows bool) {
	switch {
	case hint.prefetch:
		w.window = min(max(2*w.window, minWindow), maxWindow)
	case follows && now-w.at < walkPause:
		w.window = max(w.window/2, minWindow)
	default:
		w.window = 0
	}
	hint.usedAt, hint.prefetch = now, false
	w.at, w.last = now, *hint
}

// onListed follows the start of a program's listing.
func (p *prefetcher) onListed(c *fsapi.Cred, dir fsapi.Ino) {
	cache, now := &p.fs.cache, p.fs.o.SinceBoot()
	p.mu.Lock()
	defer p.mu.Unlock()
	cache.mu.Lock()
	defer cache.mu.Unlock()
	entry := cache.entries[dir]
	if entry == nil {
		return
	}
	p.dirs.advance(now, &entry.walk, cache.isWalkedLocked(entry.walk.dir, now))
	left := p.dirs.window
	cache.walkLocked(dir, 0, now, func(ino fsapi.Ino, next *cacheEntry) bool {
		if next.attr.Type != fsapi.TypeDirectory {
			return left > 0
		}
		if left--; left >= 0 {
			p.listLocked(c, ino, next)
		}
		return left > 0
	})
}

// lookupsBeforeListing is how many lookups in one directory make a listing the cheaper way, as when rsync compares files.
const lookupsBeforeListing = 4

// onLookup follows a lookup that has found a name at the server.
func (p *prefetcher) onLookup(c *fsapi.Cred, dir fsapi.Ino) {
	cache, now := &p.fs.cache, p.fs.o.SinceBoot()
	p.mu.Lock()
	defer p.mu.Unlock()
	w := &p.lookups
	if w.last.dir != dir || now-w.at > walkPause {
		w.window = 0
	}
	if w.at, w.last.dir, w.window = now, dir, w.window+1; w.window < lookupsBeforeListing {
		return
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if entry := cache.entries[dir]; entry != nil {
		p.listLocked(c, dir, entry)
	}
}

// listLocked prefetches the first page of a directory, unless that is cached. REQUIRES p.mu and cache.mu.
func (p *prefetcher) listLocked(c *fsapi.Cred, dir fsapi.Ino, entry *cacheEntry) {
	if len(entry.listing) == 0 {
		p.startLocked(dir, entry, func(ctx context.Context) {
			_, _ = p.fs.readDir(ctx, dir, &message.ReadDir{Dir: dir, Cred: *c, Attrs: true, Prefetch: true}) // the program's own call reports it
		})
	}
}

// onOpen precedes a program's open for reading.
func (p *prefetcher) onOpen(c *fsapi.Cred, ino fsapi.Ino) {
	cache, now := &p.fs.cache, p.fs.o.SinceBoot()
	p.mu.Lock()
	defer p.mu.Unlock()
	cache.mu.Lock()
	defer cache.mu.Unlock()
	entry := cache.entries[ino]
	if entry == nil || entry.data != nil && !entry.walk.prefetch || !cache.isWalkedLocked(entry.walk.dir, now) {
		return
	}
	at, last := entry.walk, p.files.last
	if isSmall(&entry.attr) {
		p.files.advance(now, &entry.walk, at.dir == last.dir || p.files.window > 0)
	}
	from, left := at.index+1, p.files.window
	if at.dir == last.dir && at.index < last.index { // cp and tar go by inode number
		from = 0
	}
	cache.walkLocked(at.dir, from, now, func(ino fsapi.Ino, next *cacheEntry) bool {
		if !isSmall(&next.attr) || now-next.walk.usedAt < walkPause {
			return left > 0
		}
		if left--; left >= 0 && next.data == nil {
			size := next.attr.Size
			p.startLocked(ino, next, func(ctx context.Context) {
				_, _, _ = p.fs.readSmall(ctx, &message.ReadSmall{Cred: *c, Ino: ino, Flags: vfs.OpenRead, MaxSize: uint32(size), Prefetch: true}) // the program's own call reports it
			})
		}
		return left > 0
	})
}

// startLocked runs fetch in the background, once for an entry. REQUIRES p.mu and cache.mu.
func (p *prefetcher) startLocked(ino fsapi.Ino, entry *cacheEntry, fetch func(context.Context)) {
	if entry.walk.prefetch || p.inFlight[ino] != nil || len(p.inFlight) >= maxPrefetches {
		return
	}
	if p.inFlight == nil {
		p.inFlight = map[fsapi.Ino]chan struct{}{}
	}
	done := make(chan struct{})
	entry.walk.prefetch, p.inFlight[ino] = true, done
	p.fs.running.Go(func() {
		fetch(p.fs.ctx)
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.inFlight, ino)
		close(done)
	})
}

// await waits a moment for the prefetch of an inode, if one is under way.
func (p *prefetcher) await(ctx context.Context, ino fsapi.Ino) {
	p.mu.Lock()
	done := p.inFlight[ino]
	p.mu.Unlock()
	if done != nil {
		_ = p.fs.waitOrPoll(ctx, done) // the caller's own call fails likewise
	}
}

// isWalkedLocked reports whether a program has lately listed a directory. REQUIRES c.mu.
func (c *cache) isWalkedLocked(dir fsapi.Ino, now time.Duration) bool {
	entry := c.entries[dir]
	return entry != nil && entry.walk.usedAt != 0 && now-entry.walk.usedAt < walkMemory
}

// walkLocked visits the cached inodes from an index of a listing on, depth first, and then those that follow the directory in its
// parents. It stops when visit returns false. REQUIRES c.mu.
func (c *cache) walkLocked(dir fsapi.Ino, from int, now time.Duration, visit func(fsapi.Ino, *cacheEntry) bool) {
	budget := maxWalkAhead
	var descend func(listing []listedName) bool
	descend = func(listing []listedName) bool {
		for _, l := range listing {
			if budget--; budget < 0 {
				return false
			}
			if next := c.entries[l.ino]; next != nil && !isDots(l.name) && (!visit(l.ino, next) || !descend(next.listing)) {
				return false
			}
		}
		return true
	}
	for ; budget > 0 && c.isWalkedLocked(dir, now); budget-- {
		entry := c.entries[dir]
		if !descend(entry.listing[min(from, len(entry.listing)):]) {
			return
		}
		dir, from = entry.walk.dir, entry.walk.index+1
	}
}
