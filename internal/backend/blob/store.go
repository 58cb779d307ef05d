package blob

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/backend/blob/chunker"
	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/blob/heat"
	"github.com/strakefs/strake/internal/backend/blob/segment"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/policy"
)

// DefaultShardBufferBytes is the default of Options.ShardBufferBytes.
const DefaultShardBufferBytes = 256 << 20

// Options of New. Index, Keys and Drives must be set; zero fields of the rest
// take the defaults named.
type Options struct {
	Index  Index
	Keys   Keys
	Drives Drives

	CacheBytes   int64 // decoded chunks kept in memory; 128 MiB
	SegmentBytes int64 // sealed bytes after which a segment is closed and the next begun; 64 MiB, at most 512 MiB
	// JournalFull reports whether Auto batches must make segments, however small; nil: never.
	JournalFull      func() bool
	JournalMaxBytes  int   // sealed bytes that one Auto batch may journal; 512 KiB
	InlineMaxBytes   int   // sealed bytes of an inline frame; 2048
	Workers          int   // goroutines that hash, compress or seal at a time; host.Cores
	ShardBufferBytes int64 // of segments buffered for erasure coding, beyond one block per batch; 256 MiB
	PrefetchBytes    int64 // bytes of chunks being prefetched at one time; 32 MiB; negative: none
	MaxImages        int   // segments in memory for copying (see imageBudget); without a WorkerPool this bounds the repair rate; 2

	ErasureBytes int64 // buffers of one call that encodes or rebuilds shards; erasure.DefaultMemory

	// RetryBytes is how much failed attempts to write to one place may download from buckets in a day; 1 GiB. Beyond that
	// one attempt is made every MaxRetryWait, until one succeeds.
	RetryBytes int64

	Clock clock.Clock  // clock.Real
	Rand  io.Reader    // crypto/rand.Reader
	Log   *slog.Logger // discards

	// DurableSeq, if set, returns the number of the metadata's last durable batch: see BatchesAhead. It must not block.
	DurableSeq func() uint64

	// BlockFrames, if set, reports whether new frames may be divided into blocks, which releases before 0.20 cannot read.
	// It is asked once for each batch, and must not block.
	BlockFrames func() bool

	// AdmitWrite, if set, is called before a batch other than a repack begins a segment. It blocks while too many copies are
	// pending.
	AdmitWrite func(ctx context.Context) error

	// StagingCopy, if set, is asked when a new segment with plain bytes of plaintext would be written straight to a bucket.
	// It may name replicas to write instead. The wanted copies are then pending. It must not block.
	StagingCopy func(want []policy.Copy, plain int64) (policy.Copy, bool)

	// MinNodes, if set, returns on how many nodes a new segment of a tier must be before it counts as written (write
	// quorum, D14), as far as its copies allow.
	MinNodes func(tier string) int

	// WorkerPool, if set, has the nodes that copy, rebuild and check parts for upkeep (drive.Background).
	WorkerPool WorkerPool

	// Node, if set, is this machine's drive.Info.Node. Its drives are preferred for reads and for client writes.
	Node string
	// PendingReadBytes, if set, returns the bytes of this machine's outstanding reads from a drive. Among remote replicas, the
	// least busy is read.
	PendingReadBytes func(fsapi.DriveID) int64
	// ReportToLeader is set on nodes that do not own the drives. It receives the parts that reads found bad, and
	// replaces read repair. It must not block.
	ReportToLeader func(PartRef)

	// Speeds, if set, makes the reads and writes of clients go around slow drives.
	Speeds Speeds

	// Heat, if set, counts the uses of segments: see Store.RecordAccess. Cache hits count too, so that the data is on a fast
	// drive once it is evicted.
	Heat *heat.Table
	// OnTierFull, if set, is called when a tier has no space for a new segment. It must not block.
	OnTierFull func(tier string)
	// AwaitDrive, if set, is called when a read fails and drives with the data are detached. It waits for one of them and
	// reports whether one was attached. It returns false at once if none is expected.
	AwaitDrive func(ctx context.Context, drives []fsapi.DriveID) bool
	// OnBadPart, if set, receives each bad part that a read met, after the attempt to repair it. It must not block.
	OnBadPart func(BadPart)
	// MayReturn, if set, reports whether an unavailable drive is worth waiting for: it is not retired, dead or refusing.
	MayReturn func(fsapi.DriveID) bool
	// IsDamaged, if set, reports whether a drive's part of a segment is known to be missing or damaged. No write relies
	// on such a part (safe deduplication, D21). It must not block.
	IsDamaged func(fsapi.SegmentID, fsapi.DriveID) bool
}

// BadPart is a replica or shard that could not be read or verified.
type BadPart struct {
	Segment  fsapi.SegmentID
	Drive    fsapi.DriveID
	Shard    int // index, if the part is a shard
	Err      error
	Repaired bool
}

// Store writes and reads all file data. It only reads metadata: callers record what a Batch has made durable (data
// before metadata, D1). Every read is verified (verified reads, D8). Safe for concurrent use.
type Store struct {
	partIO
	openedAt  time.Time
	ids       segmentIDs
	journal   journalAllocator
	keys      *keyCache
	cache     *cache.Cache
	loads     loadGroup
	locations locationCache
	layouts   layoutCache
	runs      runDetector
	packed    packedFrames
	repairs   activeParts
	stats     counters
	uses      accessSampler

	repairLock   atomic.Pointer[SegmentLock] // nil without upkeep
	reportChecks activeParts
	inbound      inboundCounter
	versions     keyVersionUsage

	prefetching  prefetchBudget
	bucketBlocks bucketBlockCache
	ahead        aheadTable

	cpu           *cpuPool
	shardBuffered atomic.Int64  // bytes of segments buffered for erasure coding
	helpers       chan struct{} // one token for each goroutine that helps a multiRead

	ctx    context.Context // for background goroutines; cancelled by Close
	cancel context.CancelFunc
	wg     sync.WaitGroup // of those goroutines

	mu      sync.Mutex
	closed  bool                           // guarded by mu
	hashers map[fsapi.VolumeID]*hasher     // guarded by mu
	cutters map[cutterName]*chunker.Cutter // guarded by mu
}

// partIO reads, writes and verifies whole replicas and shards. It needs no metadata, so a Worker can use it too. Safe
// for concurrent use.
type partIO struct {
	o      Options // of the store
	codecs *frame.Codecs
	pool   *slab.Pool
	coder  *erasure.Coder
	images *imageBudget

	hedger   *hedger // nil in a Worker, which serves no client
	dispatch *dispatcher
	placing  *placements      // nil in a Worker, which chooses no drives
	wasted   *wastedDownloads // nil in a Worker, which reads no bucket
	// onDamage receives the damaged parts that a copy has read around. It is nil in a Worker.
	onDamage func([]BadPart)
}

type cutterName struct {
	volume   fsapi.VolumeID
	chunking policy.Chunking
}

// maxCutters bounds the cached cutters, of 4 KiB each.
const maxCutters = 256

// New makes a store. Close it.
func New(o Options) (*Store, error) {
	if o.Index == nil || o.Keys == nil || o.Drives == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "blob: Index, Keys and Drives must be given")
	}
	o.setDefaults()
	if o.SegmentBytes > segment.MaxSize/2 {
		return nil, fsapi.Errorf(fsapi.Invalid, "blob: segments of %d bytes: want at most %d", o.SegmentBytes, segment.MaxSize/2)
	}
	codecs, err := frame.NewCodecs(o.Workers)
	if err != nil {
		return nil, err
	}
	s := &Store{
		partIO: partIO{o: o, codecs: codecs, pool: &slab.Pool{}, coder: erasure.New(erasure.Config{Workers: o.Workers, Memory: o.ErasureBytes}), images: newImageBudget(o.MaxImages)},
		keys:   newKeyCache(o.Keys), cpu: newCPUPool(o.Workers, o.Clock), helpers: make(chan struct{}, maxHelpers),
		hashers: make(map[fsapi.VolumeID]*hasher), cutters: make(map[cutterName]*chunker.Cutter),
	}
	s.placing = &placements{chosen: map[fsapi.SegmentID][]*placement{}}
	s.ids.clock, s.ids.rand, s.ids.issuedAt = o.Clock, o.Rand, make(map[fsapi.SegmentID]time.Time)
	s.ids.durableSeq = o.DurableSeq
	s.journal.ids, s.journal.grew, s.dispatch = &s.ids, make(chan struct{}, 1), newDispatcher(&s.o)
	s.cache, s.hedger = cache.New(o.CacheBytes, s.pool), newHedger(&s.o)
	s.openedAt, s.wasted = o.Clock.Now(), &wastedDownloads{}
	s.wasted.byTarget.MaxWait = MaxRetryWait
	s.bucketBlocks.s, s.layouts.lru.Limit = s, maxLayoutBytes
	s.onDamage = func(bad []BadPart) { s.reportBadParts(bad, false) } // a repair now would race with the copy
	s.loads.m = make(map[cache.Key]*pendingLoad)
	s.locations.m = make(map[fsapi.SegmentID]*segmentLocation)
	s.versions.open, s.versions.last = make(map[versionName]int), make(map[versionName]time.Time)
	s.repairs.busy, s.reportChecks.busy = make(map[PartRef]bool), make(map[PartRef]bool)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

func (o *Options) setDefaults() {
	o.CacheBytes = cmp.Or(o.CacheBytes, 128<<20)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, 64<<20)
	o.JournalMaxBytes = cmp.Or(o.JournalMaxBytes, 512<<10)
	o.InlineMaxBytes = cmp.Or(o.InlineMaxBytes, 2048)
	o.Workers = cmp.Or(o.Workers, host.Cores())
	o.MaxImages = cmp.Or(o.MaxImages, 2)
	o.ShardBufferBytes = cmp.Or(o.ShardBufferBytes, DefaultShardBufferBytes)
	o.PrefetchBytes = cmp.Or(o.PrefetchBytes, 32<<20)
	o.RetryBytes = cmp.Or(o.RetryBytes, 1<<30)
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Rand = cmp.Or(o.Rand, rand.Reader)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
}

// Close stops background work and drops the caches. Batches in progress fail with fsapi.Closed. It does not close the drives.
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

func closedError(what string) error {
	return fsapi.Errorf(fsapi.Closed, "%s: the store is closed", what)
}

// goBackground runs fn in a goroutine that Close waits for. It returns false after Close.
func (s *Store) goBackground(fn func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.wg.Go(fn)
	return true
}

// Options returns the store's options, with defaults filled in.
func (s *Store) Options() Options { return s.o }

// DropCaches forgets all decoded chunks.
func (s *Store) DropCaches() { s.cache.Clear() }

func (s *Store) hasherFor(vol fsapi.VolumeID) (*hasher, error) {
	s.mu.Lock()
	h := s.hashers[vol]
	s.mu.Unlock()
	if h != nil {
		return h, nil
	}
	h, err := newHasher(s.o.Keys, vol)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hashers[vol] = h
	return h, nil
}

func (s *Store) cutterFor(vol fsapi.VolumeID, c policy.Chunking) (*chunker.Cutter, error) {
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
