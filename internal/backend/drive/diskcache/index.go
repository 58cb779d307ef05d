package diskcache

import (
	"container/list"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/lru"
)

// index tracks the cached pages and evicts them by S3-FIFO (Yang et al., "FIFO Queues Are All You Need for
// Cache Eviction", SOSP 2023). A new page enters the small queue, and moves to the main queue only if it is
// read again, so a large scan cannot flush the main queue. It is not safe for concurrent use.
type index struct {
	limit       int64 // bytes
	bytes       int64
	smallBytes  int64
	blobs       map[blobKey]map[uint32]*page
	small, main *list.List               // of *page, the newest in front
	ghosts      lru.Cache[key, struct{}] // evicted from small; if one returns, it goes to main
}

// page is an entry of the index.
type page struct {
	key         key
	nonce       uint64
	uncommitted bool  // its blob is not committed yet; such a page is not in the index
	size        int64 // bytes of the file
	at          *list.Element
	small       bool
	freq        uint8  // number of repeated reads, at most maxFreq
	seen        uint32 // highest offset read so far; a read from there on is sequential, not repeated
}

const (
	maxFreq   = 3
	smallPart = 10 // the small queue has 1/smallPart of the bytes
)

func newIndex(limit int64, pageSize int) *index {
	return &index{
		limit: limit, blobs: make(map[blobKey]map[uint32]*page), small: list.New(), main: list.New(),
		ghosts: lru.Cache[key, struct{}]{Limit: min(max(limit/int64(pageSize), 16), 1<<20)},
	}
}

func (x *index) get(k key) *page { return x.blobs[k.blob][k.page] }

// touch records a read of the bytes [from, to) of the page.
func (p *page) touch(from, to int) {
	if uint32(from) < p.seen {
		p.freq = min(p.freq+1, maxFreq)
	}
	p.seen = max(p.seen, uint32(to))
}

// add inserts a page and returns the pages evicted for it. With keep, it goes directly to the main queue.
func (x *index) add(p *page, keep bool) (out []*page) {
	if old := x.get(p.key); old != nil {
		x.remove(old)
	}
	returned := x.ghosts.Remove(p.key)
	x.push(p, !keep && !returned)
	m := x.blobs[p.key.blob]
	if m == nil {
		m = make(map[uint32]*page)
		x.blobs[p.key.blob] = m
	}
	m[p.key.page] = p
	x.bytes += p.size
	for x.bytes > x.limit {
		out = append(out, x.evict())
	}
	return out
}

func (x *index) push(p *page, small bool) {
	p.small, p.freq = small, 0
	if small {
		p.at = x.small.PushFront(p)
		x.smallBytes += p.size
	} else {
		p.at = x.main.PushFront(p)
	}
}

func (x *index) unlink(p *page) {
	if p.small {
		x.small.Remove(p.at)
		x.smallBytes -= p.size
	} else {
		x.main.Remove(p.at)
	}
}

// remove deletes a page from the index, but not its file.
func (x *index) remove(p *page) {
	x.unlink(p)
	x.bytes -= p.size
	m := x.blobs[p.key.blob]
	if delete(m, p.key.page); len(m) == 0 {
		delete(x.blobs, p.key.blob)
	}
}

// evict removes and returns the next victim. The index must not be empty.
func (x *index) evict() *page {
	for {
		if x.small.Len() > 0 && (x.smallBytes > x.limit/smallPart || x.main.Len() == 0) {
			p := x.small.Back().Value.(*page)
			if p.freq == 0 {
				x.remove(p)
				x.ghosts.Put(p.key, struct{}{}, 1)
				return p
			}
			x.unlink(p)
			x.push(p, false)
			continue
		}
		p := x.main.Back().Value.(*page)
		if p.freq == 0 {
			x.remove(p)
			return p
		}
		p.freq--
		x.main.MoveToFront(p.at)
	}
}

// removeBlob removes and returns all pages of a blob.
func (x *index) removeBlob(b blobKey) (out []*page) {
	out = slices.Collect(maps.Values(x.blobs[b]))
	for _, p := range out {
		x.remove(p)
	}
	return out
}
