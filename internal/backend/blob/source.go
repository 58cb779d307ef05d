package blob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// segmentSource reads a segment's bytes from one replica or one sharded copy, and collects the faults that it meets.
// The caller must verify the frames. Safe for concurrent use.
type segmentSource interface {
	// readAt fills p with the segment's bytes from off. Errors name the drive.
	readAt(ctx context.Context, off int64, p []byte) error
	// stream returns n bytes from off as they arrive, or fsapi.NotSupported. The caller must close the stream.
	stream(ctx context.Context, off, n int64) (drive.Stream, error)
	// size returns the segment's size in bytes.
	size(ctx context.Context) (int64, error)
	// cost returns the cost of one request.
	cost() readCost
	// faults returns the replicas and shards found bad so far.
	faults() []BadPart
	// markBad records that bytes from this source failed verification.
	markBad(err error)
	// String names segment and drive.
	String() string
}

// replicaSource reads a replica.
type replicaSource struct {
	id      fsapi.SegmentID
	driveID fsapi.DriveID
	d       drive.Drive // nil if the drive is not attached; see err
	hedgeState
	mu sync.Mutex
	// err is the first failure; guarded by mu.
	err error
}

func (r *replicaSource) readAt(ctx context.Context, off int64, p []byte) error {
	if r.d == nil {
		return r.err
	}
	err := readFull(r.failover.Apply(ctx), r.d, SegmentName(r.id), off, p)
	if err != nil && ctx.Err() == nil {
		r.markBad(err)
	}
	return err
}

func (r *replicaSource) stream(ctx context.Context, off, n int64) (drive.Stream, error) {
	if r.d == nil {
		return nil, r.err
	}
	in, err := drive.OpenStream(r.failover.Apply(ctx), r.d, SegmentName(r.id), off, n)
	return in, diagnose(ctx, r.d, err)
}

func (r *replicaSource) size(ctx context.Context) (int64, error) {
	if r.d == nil {
		return 0, r.err
	}
	st, err := r.d.Stat(ctx, SegmentName(r.id))
	return st.Size, diagnose(ctx, r.d, err)
}

func (r *replicaSource) cost() readCost { return costOf(r.d) }

func (r *replicaSource) markBad(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
}

func (r *replicaSource) faults() []BadPart {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		return nil
	}
	return []BadPart{{Segment: r.id, Drive: r.driveID, Err: r.err}}
}

func (r *replicaSource) String() string {
	if r.d == nil {
		return fmt.Sprintf("segment %v on drive %v", r.id, r.driveID)
	}
	i := r.d.Info()
	return fmt.Sprintf("segment blob %s on drive %s (%v)", SegmentName(r.id), i.Name, i.ID)
}

// unreachableError turns the fsapi.NotExist of a detached drive into fsapi.NoDevice, so that it is not mistaken for a
// missing blob.
func unreachableError(on fsapi.DriveID, err error) error {
	if errors.Is(err, fsapi.NotExist) {
		return fsapi.Errorf(fsapi.NoDevice, "drive %v is unreachable: see 'strake status'", on)
	}
	return err
}

// shardSource reads a sharded copy. It reads the shard that has the range, or reconstructs the range from others.
type shardSource struct {
	s       *partIO
	id      fsapi.SegmentID
	bytes   int64
	c       *fsapi.Placement
	r       *erasure.Reader
	openErr error // set if r is nil

	slow     []fsapi.DriveID
	hasSpare bool // K of its shards are on healthy drives that are not slow
	hedgeState
	// failed has the errors of uncheckedShards by shard, so that the checked read does not wait for the same drive again.
	failed map[int]error

	mu  sync.Mutex
	bad map[int]error // by shard; guarded by mu
}

func (pi *partIO) shardSource(id fsapi.SegmentID, size int64, c *fsapi.Placement) *shardSource {
	h := &shardSource{s: pi, id: id, bytes: size, c: c, slow: pi.o.slowDrives(pi.o.Node)}
	order, quick := pi.shardOrder(c, h.slow)
	h.ready = quick >= c.K
	h.hasSpare = quick > c.K || quick == c.K && len(h.slow) > 0
	h.r, h.openErr = pi.coder.Open(id, erasure.For(c.K, c.M, size), order, h.readShard)
	return h
}

// shardOrder returns the indexes of a copy's shards, and how many of them come first because their drives are healthy and not slow.
func (pi *partIO) shardOrder(c *fsapi.Placement, slow []fsapi.DriveID) (order []int, quick int) {
	var healthy, lagging, unhealthy []int
	for i, d := range c.Drives {
		switch st := pi.o.Drives.State(d); {
		case d == 0:
		case st == drive.Suspect || !st.Readable():
			unhealthy = append(unhealthy, i)
		case slices.Contains(slow, d):
			lagging = append(lagging, i)
		default:
			healthy = append(healthy, i)
		}
	}
	return slices.Concat(healthy, lagging, unhealthy), len(healthy)
}

// readShard is an erasure.ReadFunc.
func (s *shardSource) readShard(ctx context.Context, shard int, off int64, p []byte) error {
	if err := s.failed[shard]; err != nil {
		return err
	}
	on := s.c.Drives[shard]
	d, err := s.s.o.Drives.Drive(on)
	if err != nil {
		return unreachableError(on, err)
	}
	if s.failover != nil && (s.hasSpare && slices.Contains(s.slow, on) || s.tooManyStalled()) {
		return watch.ErrStalled
	}
	err = readFull(s.failover.Apply(ctx), d, ShardName(s.id, shard), off, p)
	if errors.Is(err, watch.ErrStalled) {
		s.recordFaults([]erasure.Fault{{Shard: shard, Err: err}})
	}
	return err
}

// tooManyStalled reports whether the other shards would not suffice, so that waiting for them only delays the next source.
func (s *shardSource) tooManyStalled() bool {
	return len(slices.DeleteFunc(s.faults(), func(b BadPart) bool { return !errors.Is(b.Err, watch.ErrStalled) })) > s.c.M
}

func (s *shardSource) readAt(ctx context.Context, off int64, p []byte) error {
	if s.openErr != nil {
		return s.openErr
	}
	n, faults, err := s.r.ReadAt(ctx, p, off)
	if ctx.Err() == nil {
		s.recordFaults(faults)
	}
	if errors.Is(err, io.EOF) {
		err = fsapi.Errorf(fsapi.Corrupt, "segment %v ends after %d of %d bytes at %d", s.id, n, len(p), off)
	}
	return err
}

// uncheckedShards reads exactly the requested bytes from the data shards, for a reader that verifies them itself. The
// shards' own checksums each cover 64 KiB. After any failure, the shardSource must be asked: it reconstructs, and finds
// the shard to blame. Not safe for concurrent use, with the shardSource either.
type uncheckedShards struct{ *shardSource }

func (s uncheckedShards) readAt(ctx context.Context, off int64, p []byte) error {
	if s.openErr != nil {
		return s.openErr
	}
	for len(p) > 0 {
		shard, at, n := erasure.For(s.c.K, s.c.M, s.bytes).Contiguous(off, len(p))
		if n == 0 || s.c.Drives[shard] == 0 {
			return fsapi.NotExist
		}
		if err := s.readShard(ctx, shard, at, p[:n]); err != nil {
			s.failed = map[int]error{shard: err}
			return err
		}
		off, p = off+int64(n), p[n:]
	}
	return nil
}

func (s *shardSource) stream(context.Context, int64, int64) (drive.Stream, error) {
	return nil, fsapi.NotSupported
}

func (s *shardSource) recordFaults(faults []erasure.Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range faults {
		if s.bad == nil {
			s.bad = make(map[int]error)
		}
		if s.bad[f.Shard] == nil {
			s.bad[f.Shard] = f.Err
		}
	}
}

func (s *shardSource) size(context.Context) (int64, error) { return s.bytes, s.openErr }

func (s *shardSource) cost() readCost { return s.s.copyCost(s.c) }

// copyCost returns the request cost of a copy's first attached drive.
func (pi *partIO) copyCost(c *fsapi.Placement) readCost {
	for _, on := range c.Drives {
		if d, err := pi.o.Drives.Drive(on); err == nil {
			return costOf(d)
		}
	}
	return costOf(nil)
}

// markBad cannot blame a shard, since every block matched its checksum.
func (s *shardSource) markBad(error) {}

func (s *shardSource) faults() []BadPart {
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []BadPart
	for shard, err := range s.bad {
		list = append(list, BadPart{Segment: s.id, Drive: s.c.Drives[shard], Shard: shard, Err: err})
	}
	slices.SortFunc(list, func(a, b BadPart) int { return a.Shard - b.Shard })
	return list
}

func (s *shardSource) String() string {
	return fmt.Sprintf("segment %v in %d+%d shards on tier %s", s.id, s.c.K, s.c.M, s.c.Tier)
}

// sources returns a segment's sources, best first: hotter tiers first and replicas before shards, then drives that spin down, then
// unhealthy ones. Among equals it prefers this node, then the least busy drive; seed spreads readers over the rest.
func (pi *partIO) sources(id fsapi.SegmentID, at *segmentLocation, seed int) []segmentSource {
	var healthy, asleep, unhealthy []segmentSource
	for i := range at.copies {
		c := &at.copies[i]
		if c.Sharded() {
			if c.Readable() {
				healthy = append(healthy, pi.shardSource(id, at.size, c))
			}
			continue
		}
		first, rotation := len(healthy), seed
		if len(c.Drives) > 1 && pi.copyCost(c).bucket { // read a cached block and its frames from the same bucket
			rotation = int(id[len(id)-1])
		}
		for n := range c.Drives {
			on := c.Drives[(n+rotation)%len(c.Drives)]
			r := &replicaSource{id: id, driveID: on}
			if r.d, r.err = pi.o.Drives.Drive(on); r.err != nil {
				r.err = unreachableError(on, r.err)
			}
			switch st := pi.o.Drives.State(on); {
			case r.d == nil || !st.Readable() || st == drive.Suspect:
				unhealthy = append(unhealthy, r)
			case r.d.Info().Spindown:
				r.ready, asleep = true, append(asleep, r)
			default:
				healthy = append(healthy, r)
			}
		}
		quick := moveSlowBack(healthy[first:], pi.o.slowDrives(pi.o.Node))
		pi.preferFastest(quick)
		for _, src := range quick {
			src.(*replicaSource).ready = true
		}
	}
	return append(append(healthy, asleep...), unhealthy...)
}

// moveSlowBack moves the replicas on slow drives to the back, and returns those before them.
func moveSlowBack(replicas []segmentSource, slow []fsapi.DriveID) (quick []segmentSource) {
	for i := len(replicas) - 1; i >= 0 && len(slow) > 0; i-- {
		if last := len(replicas) - 1; slices.Contains(slow, replicas[i].(*replicaSource).driveID) {
			replicas[i], replicas[last] = replicas[last], replicas[i]
			replicas = replicas[:last]
		}
	}
	return replicas
}

// preferFastest moves the replica that should respond soonest to the front.
func (pi *partIO) preferFastest(replicas []segmentSource) {
	if pi.o.Node == "" || len(replicas) < 2 {
		return
	}
	best, least := 0, int64(math.MaxInt64)
	for i, src := range replicas {
		r, cost := src.(*replicaSource), int64(0)
		if r.d.Info().Node == pi.o.Node {
			cost = -1
		} else if pi.o.PendingReadBytes != nil {
			cost = pi.o.PendingReadBytes(r.driveID)
		}
		if cost < least {
			best, least = i, cost
		}
	}
	replicas[0], replicas[best] = replicas[best], replicas[0]
}
