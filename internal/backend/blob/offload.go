package blob

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// In an offloaded flush, a node that has the data and the keys writes segments itself, so the bytes bypass the leader.
// The leader chooses ids and drives (NewOffload), and records the result only after validating it (ValidateOffload).

// Offload is the plan of an offloaded flush: what the leader chose for data that a node has staged.
type Offload struct {
	Class        Class
	Copy         policy.Copy       // the copy to write
	Drives       []drive.Drive     // for its replicas or shards
	Segments     []fsapi.SegmentID // enough ids for all the data
	SegmentBytes int64             // size limit of a segment
	KeyVersion   fsapi.KeyVersion  // the key version to seal with
	HasSpare     bool              // the flush may give up on a drive that stalls: the leader has others
}

// offloadTTL is how long the ids of an Offload are accepted. It is far below the age at which an unrecorded segment
// counts as an orphan (deletion fails closed, D4).
const offloadTTL = 5 * time.Minute

// NewOffload plans the flush of size bytes that are staged on a node (drive.Info.Node). Call end once the node has
// replied or was abandoned; until then the key version stays pinned.
func (s *Store) NewOffload(ctx context.Context, vol fsapi.VolumeID, c Class, size int64, node string) (plan Offload, end func(), err error) {
	if s.o.AdmitWrite != nil {
		if err := s.o.AdmitWrite(ctx); err != nil {
			return plan, nil, err
		}
	}
	b := s.NewBatch(ctx, vol, c) // stays empty: it only pins the key version
	defer func() {
		if err != nil {
			b.Abort()
		}
	}()
	if err := b.firstError(); err != nil {
		return plan, nil, err
	}
	to, err := s.placeSegment(ctx, c.Copies, min(size, s.o.SegmentBytes), nil, node)
	if err != nil {
		return plan, nil, err
	}
	plan = Offload{Class: c, Copy: to.spec, Drives: to.drives, SegmentBytes: s.segmentLimit(c.Copies), KeyVersion: b.keyVersion, HasSpare: to.hasSpare}
	for range size/(plan.SegmentBytes/2) + 2 {
		id, err := s.ids.next(false)
		if err != nil {
			return plan, nil, err
		}
		plan.Segments = append(plan.Segments, id)
	}
	s.inbound.add(to.drives, node, 1)
	return plan, func() {
		s.inbound.add(to.drives, node, -1)
		b.Abort()
	}, nil
}

// Discard has s delete in the background what a failed flush may have written: a node cannot, and a full drive cannot
// wait for the orphan sweep. Nothing of the plan may ever be recorded.
func (o *Offload) Discard(s *Store) {
	for i, d := range o.Drives {
		s.goBackground(func() {
			ctx, cancel := context.WithCancel(s.ctx)
			defer cancel()
			defer time.AfterFunc(discardTimeout, cancel).Stop() // a deadline would count as a failure of the drive
			for _, id := range o.Segments {
				s.DeleteAbandoned(ctx, id, PartBlob{Drive: d.Info().ID, IsShard: o.Copy.K > 0, Index: i}) // most do not exist
			}
		})
	}
}

// inboundCounter estimates how many transfers use the link to each node: the offloads of other nodes, and the uploads of
// its own clients. Those are not visible here, but a client whose offload has ended is likely to be sending its next
// bytes. Safe for concurrent use.
type inboundCounter struct {
	mu      sync.Mutex
	m       map[string]int         // offloads, by drive.Info.Node; guarded by mu
	uploads map[string][]time.Time // when the presumed uploads expire, oldest first; guarded by mu
}

// uploadTTL is how long after an offload its client is presumed to be uploading, unless another offload begins.
const uploadTTL = 2 * time.Second

// add counts the beginning (n is 1) or the end (-1) of an offload.
func (in *inboundCounter) add(to []drive.Drive, from string, n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.m == nil {
		in.m, in.uploads = map[string]int{}, map[string][]time.Time{}
	}
	if list := in.uploads[from]; n < 0 {
		in.uploads[from] = append(list, time.Now().Add(uploadTTL))
	} else if len(list) > 0 {
		in.uploads[from] = list[1:]
	}
	for _, d := range to {
		if node := d.Info().Node; node != from {
			if in.m[node] += n; in.m[node] == 0 {
				delete(in.m, node)
			}
		}
	}
}

// snapshot returns the counts for PlacementRequest.InboundByNode.
func (in *inboundCounter) snapshot() map[string]int {
	in.mu.Lock()
	defer in.mu.Unlock()
	if len(in.m) == 0 { // no transfer competes, so free space alone decides
		return nil
	}
	counts, now := maps.Clone(in.m), time.Now()
	for node, list := range in.uploads {
		in.uploads[node] = slices.DeleteFunc(list, now.After)
		counts[node] += len(in.uploads[node])
	}
	return counts
}

// ValidateOffload validates the result of an offloaded flush. It returns fsapi.Invalid if the result deviates from the plan,
// fsapi.NoDevice if too few drives have it, and fsapi.TimedOut if the plan has expired.
func (s *Store) ValidateOffload(plan *Offload, st *fsapi.StoredData) error {
	if len(st.Journal)+len(st.Moves) > 0 {
		return fsapi.Errorf(fsapi.Invalid, "a node stored data elsewhere than in new segments")
	}
	for i := range st.Segments {
		g := &st.Segments[i]
		if !slices.Contains(plan.Segments, g.ID) || len(g.Copies) != 1 || !g.Copies[0].MatchesLayout(plan.Copy) {
			return fsapi.Errorf(fsapi.Invalid, "a node wrote segment %v, which was not requested", g.ID)
		}
		if made, ok := s.IssuedAt(g.ID); !ok || s.o.Clock.Now().Sub(made) > offloadTTL {
			return fsapi.Errorf(fsapi.TimedOut, "segment %v was not written within %v", g.ID, offloadTTL)
		}
		on := slices.DeleteFunc(slices.Clone(plan.Drives), func(d drive.Drive) bool { return !slices.Contains(g.Copies[0].Drives, d.Info().ID) })
		if len(on) != g.Copies[0].Count() || !s.meetsWriteQuorum(plan.Copy, on) {
			return fsapi.Errorf(fsapi.NoDevice, "segment %v is on %d drives, which are too few", g.ID, len(on))
		}
	}
	return nil
}

// ValidateDuplicates refuses the result of an offloaded flush with fsapi.NotSupported if it has a chunk whose record
// points to data that is not reusable (safe deduplication, D21). A node cannot know: its metadata may lag, and it does
// not track drives.
func (s *Store) ValidateDuplicates(ctx context.Context, vol fsapi.VolumeID, c Class, st *fsapi.StoredData) error {
	dedup := s.NewDedup(vol, c)
	for i := range st.Extents {
		dup, found, err := dedup.Find(ctx, st.Extents[i].Chunk)
		if err != nil {
			return err
		}
		if found && !dup.Reusable {
			return fsapi.Errorf(fsapi.NotSupported, "the leader must store chunk %v again", dup.ID)
		}
	}
	return nil
}

// FindDuplicates returns the records of those ids that are already stored. It returns fsapi.NotSupported if one has
// fewer copies than want: only the leader can move it without weakening it for the files that use it.
func FindDuplicates(ctx context.Context, index Index, vol fsapi.VolumeID, want []fsapi.CopySpec, ids []fsapi.ChunkID) (found []fsapi.Chunk, err error) {
	var safe fsapi.SegmentID // the last segment that passed the check
	for _, id := range ids {
		c, err := index.Chunk(ctx, vol, id)
		if errors.Is(err, fsapi.NotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if at := c.Loc.Segment; !at.IsJournal() && at != safe {
			seg, err := index.Segment(ctx, at)
			if err != nil {
				return nil, err
			}
			if !fsapi.Covers(seg.Want, want) {
				return nil, fsapi.Errorf(fsapi.NotSupported, "chunk %v is stored with other copies", id)
			}
			safe = at
		}
		found = append(found, c)
	}
	return found, nil
}

// Piece is an immutable range of a file's bytes.
type Piece struct {
	Ino  fsapi.Ino
	Off  int64
	Data []byte
	More bool // a later flush continues the file: an incomplete chunk at the end of Data is left to it
}

// DuplicateFinder is FindDuplicates for the volume and class of an offload.
type DuplicateFinder func(ctx context.Context, ids []fsapi.ChunkID) ([]fsapi.Chunk, error)

// offloadStep is about how many bytes are hashed and looked up with one call before they are written.
const offloadStep = 8 << 20

// StoreOffload writes pieces as segments according to the leader's plan. Adjacent pieces are chunked as one. It returns
// fsapi.Busy if this node has another version of the volume's key, and a *StallError if it gave up on drives.
func (s *Store) StoreOffload(ctx context.Context, vol fsapi.VolumeID, plan Offload, pieces []Piece, find DuplicateFinder) (*fsapi.StoredData, error) {
	b := s.NewBatch(ctx, vol, plan.Class)
	defer b.Abort()
	if err := b.firstError(); err != nil {
		return nil, err
	}
	if b.keyVersion != plan.KeyVersion {
		return nil, fsapi.Errorf(fsapi.Busy, "this node has version %d of the volume's key, and the leader %d", b.keyVersion, plan.KeyVersion)
	}
	b.plan = &plan
	for pieces = slices.Clone(pieces); len(pieces) > 0; {
		var items []*pendingChunk
		for bytes := 0; len(pieces) > 0 && bytes < offloadStep; {
			var n int
			items, pieces, n = b.cutAdjacent(items, pieces)
			bytes += n
		}
		if err := b.dedupAndEnqueue(ctx, items, find); err != nil {
			return nil, err
		}
	}
	return b.Finish(ctx, Segment)
}

// cutAdjacent cuts the leading adjacent pieces into chunks and appends them to items. It returns the remaining pieces
// and the bytes consumed. It modifies pieces.
func (b *Batch) cutAdjacent(items []*pendingChunk, pieces []Piece) (more []*pendingChunk, left []Piece, consumed int) {
	run, n, size := pieces[0], 1, len(pieces[0].Data)
	adjoins := func() bool {
		return n < len(pieces) && pieces[n].Ino == run.Ino && pieces[n].Off == run.Off+int64(size)
	}
	for ; adjoins() && size < offloadStep+b.cutter.Max(); n++ {
		size += len(pieces[n].Data)
	}
	if n > 1 {
		run.Data = make([]byte, 0, size)
		for _, p := range pieces[:n] {
			run.Data = append(run.Data, p.Data...)
		}
	}
	for consumed < size {
		rest := run.Data[consumed:]
		cut := b.cutter.Cut(rest)
		incomplete := cut == len(rest) && cut < b.cutter.Max()
		if incomplete && adjoins() { // the chunk goes on in the next piece
			n--
			pieces[n] = Piece{Ino: run.Ino, Off: run.Off + int64(consumed), Data: rest}
			break
		}
		if incomplete && pieces[n-1].More {
			break
		}
		if !isZero(rest[:cut]) {
			items = append(items, &pendingChunk{ino: run.Ino, off: run.Off + int64(consumed), data: rest[:cut:cut], skipLookup: true, hashed: true})
		}
		consumed += cut
	}
	return items, pieces[n:], consumed
}

// dedupAndEnqueue hashes chunks, looks them up with one call, and adds them to the batch.
func (b *Batch) dedupAndEnqueue(ctx context.Context, items []*pendingChunk, find DuplicateFinder) error {
	if len(items) == 0 {
		return nil
	}
	ids := make([]fsapi.ChunkID, len(items))
	var hashing sync.WaitGroup
	workers := min(b.store.o.Workers, len(items))
	for first := range workers {
		hashing.Go(func() {
			for i := first; i < len(items); i += workers {
				b.store.cpu.run(func() { ids[i] = b.hash.sum(items[i].data) })
			}
		})
	}
	hashing.Wait()
	found, err := find(ctx, ids)
	if err != nil {
		return err
	}
	stored := make(map[fsapi.ChunkID]fsapi.Chunk, len(found))
	for _, c := range found {
		stored[c.ID] = c
	}
	for i, it := range items {
		it.id = ids[i]
		if c, ok := stored[it.id]; ok {
			if int(c.Len) != len(it.data) {
				return fsapi.Errorf(fsapi.Corrupt, "chunk %v of volume %d: its record says %d bytes, its id was made of %d: run fsck", it.id, b.vol, c.Len, len(it.data))
			}
			it.loc, it.deduplicated = c.Loc, true
		}
		if err := b.enqueueChunk(ctx, it); err != nil {
			return err
		}
	}
	return nil
}

// nextSegment returns the id and drives of the next segment. After a drive failure it returns fsapi.NotSupported, since
// only the leader can choose other drives.
func (o *Offload) nextSegment(bad []fsapi.DriveID) (fsapi.SegmentID, copyTarget, error) {
	if len(bad) > 0 || len(o.Segments) == 0 {
		return fsapi.SegmentID{}, copyTarget{}, fsapi.Errorf(fsapi.NotSupported, "the data needs other drives or more segments than the leader has granted")
	}
	id := o.Segments[0]
	o.Segments = o.Segments[1:]
	return id, copyTarget{o.Copy, o.Drives, o.HasSpare}, nil
}
