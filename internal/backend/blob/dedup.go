package blob

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// probeTimeout bounds the check of one segment. After it, the write stores its own bytes.
const probeTimeout = 5 * time.Second

// Dedup decides which stored chunks one write may refer to instead of storing their bytes (safe deduplication, D21). A
// new chunk costs one lookup in the index. A segment with duplicates is probed once and the result is kept, so a Dedup
// must not outlive its write. Safe for concurrent use.
type Dedup struct {
	s     *Store
	vol   fsapi.VolumeID
	class Class

	mu       sync.Mutex
	segments map[fsapi.SegmentID]*segmentCheck // guarded by mu
}

// segmentCheck is the verdict on one segment. Its fields are valid once done is closed.
type segmentCheck struct {
	done    chan struct{}
	verdict Duplicate // without its Chunk
	err     error
}

// Duplicate is a recorded chunk that a write has the bytes of.
type Duplicate struct {
	fsapi.Chunk
	// Reusable is true if what can be reached of the chunk's segment now would suffice to acknowledge a new write.
	// The segment must also want all copies of the write's class, unless a new one would at first survive less: the
	// file then gets a meta.Recheck, and upkeep adds its copies. Otherwise the write must store the chunk again. Its
	// record then moves, which repairs every file and snapshot that uses it.
	Reusable bool
	// Want are the copies that its segment should have, and so must a segment that it moves to.
	Want []fsapi.CopySpec
	// Intact is what its segment has on reachable drives. A segment that it moves to needs as much before the move.
	Intact []fsapi.CopySpec
}

// NewDedup returns the Dedup for one write to a volume.
func (s *Store) NewDedup(vol fsapi.VolumeID, c Class) *Dedup {
	return &Dedup{s: s, vol: vol, class: c}
}

// Find looks a chunk up. found is false if it has no record. Errors are those of the index: a drive
// that fails only makes the chunk not reusable.
func (d *Dedup) Find(ctx context.Context, id fsapi.ChunkID) (dup Duplicate, found bool, err error) {
	c, err := d.s.o.Index.Chunk(ctx, d.vol, id)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return dup, false, nil
	case err != nil:
		return dup, false, err
	case c.Loc.Segment.IsJournal(): // as durable as the extents that will refer to it
		return Duplicate{Chunk: c, Reusable: true}, true, nil
	}
	check, first := d.checkOf(c.Loc.Segment)
	if first {
		check.verdict, check.err = d.checkSegment(ctx, c)
		close(check.done)
	}
	<-check.done
	dup = check.verdict
	dup.Chunk = c
	return dup, true, check.err
}

// checkOf returns the check of a segment. The first caller must run it.
func (d *Dedup) checkOf(id fsapi.SegmentID) (check *segmentCheck, first bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if check = d.segments[id]; check != nil {
		return check, false
	}
	if d.segments == nil {
		d.segments = make(map[fsapi.SegmentID]*segmentCheck)
	}
	check = &segmentCheck{done: make(chan struct{})}
	d.segments[id] = check
	return check, true
}

// checkSegment decides whether a chunk's segment is reusable: all its wanted parts must be reachable, or as many as
// would acknowledge a new write, and a frame must decrypt if that is cheap to test. It reads the record, since the
// location cache may be stale.
func (d *Dedup) checkSegment(ctx context.Context, c fsapi.Chunk) (dup Duplicate, err error) {
	s := d.s
	seg, err := s.o.Index.Segment(ctx, c.Loc.Segment)
	if errors.Is(err, fsapi.NotExist) { // compacted since
		return dup, nil
	}
	if err != nil {
		return dup, err
	}
	covered := fsapi.Covers(seg.Want, d.class.Copies)
	// A write makes only its first copy at once. With ack=remote it waits for the bucket anyway.
	eligible := covered || !d.class.AckRemote && tolerance.Lowers(tolerance.Achieved(seg.Copies, nil), d.class.Copies[:1])
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	complete, enough, cheapToRead := covered && len(seg.PendingCopies()) == 0, false, false
	reached := map[fsapi.DriveID]bool{}
	for i := range seg.Copies {
		cp := &seg.Copies[i]
		on := s.reachableParts(ctx, &seg, cp)
		for _, at := range on {
			reached[at.Info().ID] = true
		}
		complete = complete && len(on) == cp.Count()
		// A segment written since the store opened has a key in the keyring, so it is not worth a read from another node.
		remote := seg.Created.After(s.openedAt) && slices.ContainsFunc(on, s.onOtherNode)
		cheapToRead = cheapToRead || len(on) >= max(1, cp.K) && !remote && !slices.ContainsFunc(on, costlyToProbe)
		for _, spec := range d.class.Copies {
			switch spare := len(on) - max(1, cp.K); {
			case spec.Tier != cp.Tier:
			case spare >= spec.WriteQuorum()-max(1, spec.K):
				nodes := tolerance.OfCounts(cp.K, partsByNode(on))
				survives := nodes >= s.nodesToSurvive(cp.Tier) || nodes >= s.promisedTolerance(d.class.Copies, cp.Tier)
				enough = enough || survives && !LacksParity(spec, spec.K+spare) && slices.Contains(AckCopies(d.class.Copies), spec)
			case d.class.AckRemote && !spec.Evictable: // its fsync waits for pending copies, not for those on record
				eligible = false
			}
		}
	}
	return Duplicate{
		Reusable: eligible && (enough || complete) && (!cheapToRead || s.canDecrypt(ctx, d.vol, c)),
		Want:     seg.Want,
		Intact:   tolerance.Achieved(seg.Copies, func(id fsapi.DriveID) bool { return !reached[id] }),
	}, nil
}

// reachableParts returns the drives that have their replica or shard of a copy now. A drive's state
// lags behind its failure, and says nothing of single blobs, so the drive is asked where that is cheap.
func (s *Store) reachableParts(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement) (on []drive.Drive) {
	for n, id := range c.Drives {
		d, err := s.o.Drives.Drive(id)
		if st := s.o.Drives.State(id); err != nil || !st.Readable() || st == drive.Suspect || s.o.IsDamaged != nil && s.o.IsDamaged(seg.ID, id) {
			continue
		}
		if set, ok := s.o.Drives.(reconciler); !costlyToProbe(d) || ok && !set.Reconciled(id) || mayBeDeleted(s, seg.ID) {
			if b, err := d.Stat(drive.Uncached(ctx), PartName(seg.ID, c, n)); err != nil || b.Size != PartSize(seg.Size, c, n) {
				continue
			}
		}
		on = append(on, d)
	}
	return on
}

// mayBeDeleted reports whether DriveSet.ProbeInherited applies to a segment.
func mayBeDeleted(s *Store, id fsapi.SegmentID) bool {
	set, ok := s.o.Drives.(*DriveSet)
	_, own := s.IssuedAt(id)
	return ok && set.ProbeInherited && !own
}

// reconciler is implemented by Drives that know which drives may have been rolled back (rollback detection, D17).
type reconciler interface {
	Reconciled(id fsapi.DriveID) bool
}

// costlyToProbe reports whether a request to a drive is billed, or wakes a disk.
func costlyToProbe(d drive.Drive) bool { return costOf(d).bucket || d.Info().Spindown }

// canDecrypt reports whether a frame of a chunk's segment can be opened: intact blobs are useless if their key is lost.
// Success is remembered while the segment's location is cached.
func (s *Store) canDecrypt(ctx context.Context, vol fsapi.VolumeID, c fsapi.Chunk) bool {
	at, err := s.lookupSegment(ctx, c.Loc.Segment)
	if err != nil || checkLen(vol, &c) != nil {
		return false
	}
	if !at.decrypts.Load() {
		out := s.pool.Get(int(c.Len))
		defer s.pool.Put(out)
		if r := (chunkRead{s: s, vol: vol, chunk: c, p: out.B}); r.fetchAt(ctx, c.Loc) != nil {
			return false
		}
		at.decrypts.Store(true)
	}
	return true
}
