package blob

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/backend/blob/chunker"
	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/heat"
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// DefaultGatherBytes is the default of Options.GatherBytes.
const DefaultGatherBytes = 256 << 20

// Options of New. Index, Keys and Drives must be set; zero fields of the rest
// take the defaults named.
type Options struct {
	Index  Index
	Keys   Keys
	Drives Drives

	CacheBytes   int64 // decoded chunks kept in memory; 128 MiB
	SegmentBytes int64 // sealed bytes after which a segment is closed and the next begun; 64 MiB, at most 512 MiB
	// JournalFull reports whether Auto batches must make segments, however small; nil: never.
	JournalFull func() bool
	JournalMax  int   // sealed bytes that one Auto batch may journal; 512 KiB
	InlineMax   int   // sealed bytes of an inline frame; 2048
	Workers     int   // goroutines that hash, compress or seal at a time; GOMAXPROCS
	GatherBytes int64 // bytes of segments gathered to be written as shards, beyond one block for each batch; 256 MiB
	Prefetch    int64 // bytes of chunks being prefetched at one time; 32 MiB; negative: none
	Images      int   // segments that are in memory to be copied at a time: without a Crew, what bounds how fast lost replicas are made anew; 2

	ErasureBytes int64 // buffers of one call that encodes or rebuilds shards; erasure.DefaultMemory

	Clock clock.Clock  // clock.Real
	Rand  io.Reader    // crypto/rand.Reader
	Log   *slog.Logger // discards

	// Admit, where set, is asked before a batch that is not rewritten data begins
	// a segment: it waits while too many copies are owed.
	Admit func(ctx context.Context) error

	// Apart, where set, is on how many nodes a new segment of a tier must be before it counts as
	// written (D14), as far as its copies allow.
	Apart func(tier string) int

	// Crew, where set, are the nodes that copy, rebuild and check parts for upkeep (drive.Background).
	Crew Crew

	// Node, where set, is this machine as drive.Info.Node names it: its drives are read first, and are the first to get
	// what clients write.
	Node string
	// Pending, where set, is how many bytes this machine waits for from a drive. Of the replicas on other machines, the one
	// with the fewest is read.
	Pending func(fsapi.DriveID) int64
	// Suspect, where set, is told of what a read found bad, in place of Bad and of the repair: the drives are another
	// store's. It must not block.
	Suspect func(BadName)

	// Heat, where set, counts the uses of segments: see Store.Used. Reads from the cache
	// count, too: their data should be on a fast drive when the cache has given it up.
	Heat *heat.Table
	// NoRoom, where set, is told of a tier that a new segment should have gone
	// to and could not for lack of room. It must not block.
	NoRoom func(tier string)
	// Await, where set, is asked when what is read cannot be had and drives that hold it
	// are not there. It waits for one of them to come, and reports whether one did; false
	// at once where none is expected.
	Await func(ctx context.Context, drives []fsapi.DriveID) bool
	// Bad, where set, is told of each bad replica that a read met, after the
	// attempt to repair it. It must not block.
	Bad func(BadReplica)
	// Damaged, where set, reports whether a drive's part of a segment is known to be missing or
	// damaged. No write relies on such a part (D21). It must not block.
	Damaged func(fsapi.SegmentID, fsapi.DriveID) bool
}

// BadReplica is a replica or shard that could not be read or verified.
type BadReplica struct {
	Segment  fsapi.SegmentID
	Drive    fsapi.DriveID
	Shard    int // its index, where it is one
	Err      error
	Repaired bool
}

// Store is the one way to file bytes. Safe for concurrent use.
type Store struct {
	parts
	opened  time.Time
	ids     segmentIDs
	journal journal
	keys    *keyCache
	cache   *cache.Cache
	loads   loads
	places  places
	repairs repairs
	stats   counters
	uses    uses

	rechecks repairs
	inbound  inbound
	versions versions

	prefetching prefetching
	kept        keptBlocks

	cpu      chan struct{} // one token for each goroutine that computes
	gathered atomic.Int64  // bytes of segments being gathered
	helpers  chan struct{} // one token for each goroutine that helps a multiRead

	ctx    context.Context // ends with Close; of goroutines that no caller waits for
	cancel context.CancelFunc
	wg     sync.WaitGroup // of those goroutines

	mu      sync.Mutex
	closed  bool                           // guarded by mu
	hashers map[fsapi.VolumeID]*hasher     // guarded by mu
	cutters map[cutterName]*chunker.Cutter // guarded by mu
}

// parts reads, writes and checks whole replicas and shards, wherever they lie. It knows
// neither files nor chunks. Safe for concurrent use.
type parts struct {
	o      Options // of the store
	codecs *frame.Codecs
	pool   *slab.Pool
	coder  *erasure.Coder
	images *semaphore.Weighted // one token for each segment that is in memory to be copied

	dispatch *dispatcher
}

type cutterName struct {
	volume   fsapi.VolumeID
	chunking policy.Chunking
}

// maxCutters bounds the cutters kept, of 4 KiB each.
const maxCutters = 256

// New makes a store. Close it.
func New(o Options) (*Store, error) {
	if o.Index == nil || o.Keys == nil || o.Drives == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "blob: Index, Keys and Drives must be given")
	}
	o.defaults()
	if o.SegmentBytes > segment.MaxSize/2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "blob: segments of %d bytes: want at most %d", o.SegmentBytes, segment.MaxSize/2)
	}
	codecs, err := frame.NewCodecs(o.Workers)
	if err != nil {
		return nil, err
	}
	s := &Store{
		parts: parts{o: o, codecs: codecs, pool: &slab.Pool{}, coder: erasure.New(erasure.Config{Workers: o.Workers, Memory: o.ErasureBytes}), images: semaphore.NewWeighted(int64(o.Images))},
		keys:  newKeyCache(o.Keys), cpu: make(chan struct{}, o.Workers), helpers: make(chan struct{}, maxHelpers),
		hashers: make(map[fsapi.VolumeID]*hasher), cutters: make(map[cutterName]*chunker.Cutter),
	}
	s.ids.clock, s.ids.rand, s.ids.made = o.Clock, o.Rand, make(map[fsapi.SegmentID]time.Time)
	s.journal.ids, s.journal.grew, s.dispatch = &s.ids, make(chan struct{}, 1), newDispatcher(&s.o)
	s.cache = cache.New(o.CacheBytes, s.pool)
	s.opened = o.Clock.Now()
	s.kept.s = s
	s.loads.m = make(map[cache.Key]*load)
	s.places.m = make(map[fsapi.SegmentID]*where)
	s.versions.open, s.versions.last = make(map[versionName]int), make(map[versionName]time.Time)
	s.repairs.busy, s.rechecks.busy = make(map[BadName]bool), make(map[BadName]bool)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

func (o *Options) defaults() {
	o.CacheBytes = cmp.Or(o.CacheBytes, 128<<20)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.JournalMax = cmp.Or(o.JournalMax, 512<<10)
	o.InlineMax = cmp.Or(o.InlineMax, 2048)
	o.Workers = cmp.Or(o.Workers, runtime.GOMAXPROCS(0))
	o.Images = cmp.Or(o.Images, 2)
	o.GatherBytes = cmp.Or(o.GatherBytes, DefaultGatherBytes)
	o.Prefetch = cmp.Or(o.Prefetch, 32<<20)
	o.Clock = cmp.Or(o.Clock, clock.Real)
	if o.Rand == nil {
		o.Rand = rand.Reader
	}
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
}

// Close ends what goes on in the background and drops the caches. Batches in
// progress fail with fsapi.Closed. The drives are not closed.
func (s *Store) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	s.wg.Wait()
	s.cache.Clear()
	s.codecs.Close()
	return nil
}

func closed(what string) error {
	return fsapi.Errorf(fsapi.Closed, "%s: the store is closed", what)
}

// background runs fn in a goroutine that Close waits for; false after Close.
func (s *Store) background(fn func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.wg.Go(fn)
	return true
}

// Options are the store's, with defaults filled in.
func (s *Store) Options() Options { return s.o }

// DropCaches forgets all decoded chunks.
func (s *Store) DropCaches() { s.cache.Clear() }

// hasher is the hasher of a volume.
func (s *Store) hasher(vol fsapi.VolumeID) (*hasher, error) {
	s.mu.Lock()
	h := s.hashers[vol]
	s.mu.Unlock()
	if h != nil {
		return h, nil
	}
	key, err := s.o.Keys.IDKey(vol)
	if err != nil {
		return nil, err
	}
	h = newHasher(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hashers[vol] = h
	return h, nil
}

// cutter is the cutter of a volume for a chunking.
func (s *Store) cutter(vol fsapi.VolumeID, c policy.Chunking) (*chunker.Cutter, error) {
	n := cutterName{vol, c}
	s.mu.Lock()
	k := s.cutters[n]
	s.mu.Unlock()
	if k != nil {
		return k, nil
	}
	key, err := s.o.Keys.IDKey(vol)
	if err != nil {
		return nil, err
	}
	if k, err = chunker.New(c, key); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.cutters) >= maxCutters {
		clear(s.cutters)
	}
	s.cutters[n] = k
	return k, nil
}

// ResizeCache changes Options.CacheBytes.
func (s *Store) ResizeCache(bytes int64) { s.cache.Resize(bytes) }
