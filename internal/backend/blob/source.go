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
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// source is one way to a segment's bytes: a replica, or a copy's shards. Safe
// for concurrent use.
type source interface {
	// readAt fills p with the segment's bytes from off. What comes from a
	// replica is not verified yet. Errors name the drive.
	readAt(ctx context.Context, off int64, p []byte) error
	// stream is what readAt reads, as it arrives. The caller closes it.
	// fsapi.NotSupported: there is readAt only.
	stream(ctx context.Context, off, n int64) (drive.Stream, error)
	// size is the segment's size in bytes.
	size(ctx context.Context) (int64, error)
	// cost is what a request costs.
	cost() readCost
	// faults are the replicas and shards that were met bad so far.
	faults() []BadReplica
	// fail says that bytes which were read turned out to be wrong.
	fail(err error)
	// String names segment and drive.
	String() string
}

// replicaSource reads a replica.
type replicaSource struct {
	id fsapi.SegmentID
	on fsapi.DriveID
	d  drive.Drive // nil: err says why
	mu sync.Mutex
	// err is the first failure; guarded by mu.
	err error
}

func (r *replicaSource) readAt(ctx context.Context, off int64, p []byte) error {
	if r.d == nil {
		return r.err
	}
	err := readFull(ctx, r.d, SegmentName(r.id), off, p)
	if err != nil && ctx.Err() == nil {
		r.fail(err)
	}
	return err
}

func (r *replicaSource) stream(ctx context.Context, off, n int64) (drive.Stream, error) {
	if r.d == nil {
		return nil, r.err
	}
	return drive.OpenStream(ctx, r.d, SegmentName(r.id), off, n)
}

func (r *replicaSource) size(ctx context.Context) (int64, error) {
	if r.d == nil {
		return 0, r.err
	}
	st, err := r.d.Stat(ctx, SegmentName(r.id))
	return st.Size, err
}

func (r *replicaSource) cost() readCost { return costOf(r.d) }

func (r *replicaSource) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
}

func (r *replicaSource) faults() []BadReplica {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		return nil
	}
	return []BadReplica{{Segment: r.id, Drive: r.on, Err: r.err}}
}

func (r *replicaSource) String() string {
	if r.d == nil {
		return fmt.Sprintf("segment %v on drive %v", r.id, r.on)
	}
	i := r.d.Info()
	return fmt.Sprintf("segment blob %s on drive %s (%v)", SegmentName(r.id), i.Name, i.ID)
}

// away is the error of a drive that is not there. No blob is missing because of it.
func away(on fsapi.DriveID, err error) error {
	if errors.Is(err, fsapi.NotExist) {
		return fsapi.Errorf(fsapi.NoDevice, "drive %v is unreachable: see 'strake status'", on)
	}
	return err
}

// shardSource reads a copy that is laid out as shards: the one that holds what
// is wanted, or enough others to compute it.
type shardSource struct {
	s     *parts
	id    fsapi.SegmentID
	bytes int64
	c     *fsapi.CopyPlace
	r     *erasure.Reader
	open  error // why there is no r

	mu  sync.Mutex
	bad map[int]error // by shard; guarded by mu
}

func (s *parts) shardSource(id fsapi.SegmentID, size int64, c *fsapi.CopyPlace) *shardSource {
	h := &shardSource{s: s, id: id, bytes: size, c: c}
	h.r, h.open = s.coder.Open(id, erasure.For(c.K, c.M, size), s.nearest(c), h.read)
	return h
}

// nearest are the shards of a copy that there are, those on drives that are well
// first.
func (s *parts) nearest(c *fsapi.CopyPlace) []int {
	var well, unwell []int
	for i, d := range c.Drives {
		switch st := s.o.Drives.State(d); {
		case d == 0:
		case st == drive.Suspect || !st.Readable():
			unwell = append(unwell, i)
		default:
			well = append(well, i)
		}
	}
	return append(well, unwell...)
}

// read is erasure.ReadFunc.
func (h *shardSource) read(ctx context.Context, shard int, off int64, p []byte) error {
	on := h.c.Drives[shard]
	d, err := h.s.o.Drives.Drive(on)
	if err != nil {
		return away(on, err)
	}
	return readFull(ctx, d, ShardName(h.id, shard), off, p)
}

func (h *shardSource) readAt(ctx context.Context, off int64, p []byte) error {
	if h.open != nil {
		return h.open
	}
	n, faults, err := h.r.ReadAt(ctx, p, off)
	if ctx.Err() == nil {
		h.note(faults)
	}
	if errors.Is(err, io.EOF) {
		err = fsapi.Errorf(fsapi.Corrupt, "segment %v ends after %d of %d bytes at %d", h.id, n, len(p), off)
	}
	return err
}

func (h *shardSource) stream(context.Context, int64, int64) (drive.Stream, error) {
	return nil, fsapi.NotSupported
}

func (h *shardSource) note(faults []erasure.Fault) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, f := range faults {
		if h.bad == nil {
			h.bad = make(map[int]error)
		}
		if h.bad[f.Shard] == nil {
			h.bad[f.Shard] = f.Err
		}
	}
}

func (h *shardSource) size(context.Context) (int64, error) { return h.bytes, h.open }

func (h *shardSource) cost() readCost { return h.s.copyCost(h.c) }

// copyCost is the cost of requests at the first drive of a copy that is there.
func (s *parts) copyCost(c *fsapi.CopyPlace) readCost {
	for _, on := range c.Drives {
		if d, err := s.o.Drives.Drive(on); err == nil {
			return costOf(d)
		}
	}
	return costOf(nil)
}

// fail cannot tell which shard it was: every block agreed with its checksum.
func (h *shardSource) fail(error) {}

func (h *shardSource) faults() []BadReplica {
	h.mu.Lock()
	defer h.mu.Unlock()
	var list []BadReplica
	for shard, err := range h.bad {
		list = append(list, BadReplica{Segment: h.id, Drive: h.c.Drives[shard], Shard: shard, Err: err})
	}
	slices.SortFunc(list, func(a, b BadReplica) int { return a.Shard - b.Shard })
	return list
}

func (h *shardSource) String() string {
	return fmt.Sprintf("segment %v in %d+%d shards on tier %s", h.id, h.c.K, h.c.M, h.c.Tier)
}

// sources are the ways to a segment's bytes, the nearest first: hotter tiers,
// replicas before shards, drives that are awake before those that spin down, and
// those before drives that are not well. Among
// equals this machine's come first, then the least busy; then `spin` chooses, so that readers spread over replicas.
func (s *parts) sources(id fsapi.SegmentID, at *where, spin int) []source {
	var well, asleep, unwell []source
	for i := range at.copies {
		c := &at.copies[i]
		if c.Sharded() {
			if c.Readable() {
				well = append(well, s.shardSource(id, at.size, c))
			}
			continue
		}
		first, turn := len(well), spin
		if len(c.Drives) > 1 && s.copyCost(c).bucket { // a kept block and its frames come from the same one
			turn = int(id[len(id)-1])
		}
		for n := range c.Drives {
			on := c.Drives[(n+turn)%len(c.Drives)]
			r := &replicaSource{id: id, on: on}
			if r.d, r.err = s.o.Drives.Drive(on); r.err != nil {
				r.err = away(on, r.err)
			}
			switch st := s.o.Drives.State(on); {
			case r.d == nil || !st.Readable() || st == drive.Suspect:
				unwell = append(unwell, r)
			case r.d.Info().Spindown:
				asleep = append(asleep, r)
			default:
				well = append(well, r)
			}
		}
		s.nearestFirst(well[first:])
	}
	return append(append(well, asleep...), unwell...)
}

// nearestFirst moves to the front the replica that should answer soonest.
func (s *parts) nearestFirst(replicas []source) {
	if s.o.Node == "" || len(replicas) < 2 {
		return
	}
	best, least := 0, int64(math.MaxInt64)
	for i, src := range replicas {
		r, cost := src.(*replicaSource), int64(0)
		if r.d.Info().Node == s.o.Node {
			cost = -1
		} else if s.o.Pending != nil {
			cost = s.o.Pending(r.on)
		}
		if cost < least {
			best, least = i, cost
		}
	}
	replicas[0], replicas[best] = replicas[best], replicas[0]
}
