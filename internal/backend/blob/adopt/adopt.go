// Package adopt records what drives have and the metadata lacks, as after a recovery: copies that have moved, chunks that
// files need, and the content of newer files, which goes to lost+found.
//
// It owns: how segments are found and read without their records, and the names in lost+found. It must not know why
// the metadata is behind, and it deletes nothing.
package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// Meta is the metadata that an Adopter changes. *meta.Store implements it.
type Meta interface {
	Chunk(ctx context.Context, vol fsapi.VolumeID, id fsapi.ChunkID) (fsapi.Chunk, error)
	Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error)
	Volume(ctx context.Context, id fsapi.VolumeID) (meta.Volume, error)
	VolumePolicy(ctx context.Context, id fsapi.VolumeID) (policy.Policy, error)
	ChangeSegment(ctx context.Context, id fsapi.SegmentID, fn func(seg *fsapi.Segment) error) (fsapi.Segment, error)
	Relocate(ctx context.Context, vol fsapi.VolumeID, segs []fsapi.Segment, moves []fsapi.ChunkMove) (int, error)
	Condemn(ctx context.Context, id fsapi.SegmentID) error
	QueueRechecks(ctx context.Context, vol fsapi.VolumeID, inos ...fsapi.Ino) error
	AddLostFile(ctx context.Context, vol fsapi.VolumeID, f meta.LostFile) error
}

// Options configures New. Meta, Store and Drives are required.
type Options struct {
	Meta   Meta
	Store  *blob.Store
	Drives blob.Drives
	// AddLostFile replaces that of Meta where volumes are open.
	AddLostFile func(context.Context, fsapi.VolumeID, meta.LostFile) error
	// OnDamage is told of damage that the adoption has worked around.
	OnDamage func(error)
}

// Adopter serves one pass over the drives: it remembers which recorded segments can be read. So make all calls of AddCopies
// first. Its changes are durable after the metadata's next sync. Not for concurrent use.
type Adopter struct {
	o     Options
	state map[fsapi.SegmentID]presence
}

// presence says whether a recorded segment can be read.
type presence uint8

const (
	readable    presence = iota
	unreachable          // it may come back with a drive
	lost
)

// New returns an Adopter.
func New(o Options) *Adopter {
	if o.AddLostFile == nil {
		o.AddLostFile = o.Meta.AddLostFile
	}
	if o.OnDamage == nil {
		o.OnDamage = func(error) {}
	}
	return &Adopter{o: o, state: map[fsapi.SegmentID]presence{}}
}

// existingCopies returns a segment's copies without the parts that cannot be found now. missing means that a drive has
// answered that it lacks one, and outage that a drive has not answered.
func (a *Adopter) existingCopies(ctx context.Context, rec *fsapi.Segment) (copies []fsapi.Placement, missing, outage bool) {
	var gone []fsapi.DriveID
	for i := range rec.Copies {
		c := &rec.Copies[i]
		for n, id := range c.Drives {
			if id == 0 {
				continue
			}
			d, err := a.o.Drives.Drive(id)
			if err != nil {
				gone, outage = append(gone, id), true
				continue
			}
			if _, err := d.Stat(ctx, blob.PartName(rec.ID, c, n)); errors.Is(err, fsapi.NotExist) {
				gone, missing = append(gone, id), true
			} else if err != nil {
				gone, outage = append(gone, id), true
			}
		}
	}
	return fsapi.SurvivingCopies(rec.Copies, tolerance.Without(gone...)), missing, outage
}

// AddCopies adds parts that verify to a segment's record, if the recorded ones do not suffice to read it. With
// replaceMissing, one missing part is reason enough. It returns the number added. Nobody may delete parts of the segment
// meanwhile.
func (a *Adopter) AddCopies(ctx context.Context, rec *fsapi.Segment, parts Parts, replaceMissing bool) (added int, err error) {
	if !rec.Condemned.IsZero() || !slices.ContainsFunc(parts, func(p Part) bool { return !p.IsRecordedIn(rec) }) {
		return 0, nil
	}
	existing, missing, _ := a.existingCopies(ctx, rec)
	if needed := !tolerance.Readable(existing, nil) || missing && replaceMissing; !needed {
		return 0, ctx.Err()
	}
	copies, failed := parts.copies(ctx, a.o.Store)
	for i := range copies {
		found := &copies[i].Placement
		for n, on := range found.Drives {
			if on == 0 || rec.HasPartOn(found.Sharded(), n, on) {
				continue
			}
			if err := a.o.Store.VerifyPart(ctx, rec, found, n); err != nil {
				failed = errors.Join(failed, err)
				continue
			}
			_, err := a.o.Meta.ChangeSegment(meta.Adopting(ctx), rec.ID, func(s *fsapi.Segment) error {
				addPart(s, found, n, existing)
				return nil
			})
			if err != nil {
				return added, err
			}
			a.o.Store.InvalidateLocation(rec.ID)
			added++
		}
	}
	if IsPermanent(failed) { // a damaged part is of no use
		return added, nil
	}
	return added, failed
}

// addPart adds a part that was found to a record. Replicas that are not among existing go to the end, where surplus ones are cut.
func addPart(s *fsapi.Segment, found *fsapi.Placement, n int, existing []fsapi.Placement) {
	i := slices.IndexFunc(s.Copies, func(c fsapi.Placement) bool { return c.Tier == found.Tier && c.K == found.K && c.M == found.M })
	if i < 0 {
		i = len(s.Copies)
		s.Copies = append(s.Copies, fsapi.Placement{Tier: found.Tier, K: found.K, M: found.M, Drives: make([]fsapi.DriveID, found.K+found.M)})
	}
	c := &s.Copies[i]
	if c.Verified = (time.Time{}); c.Sharded() {
		c.Drives[n] = found.Drives[n]
		return
	}
	present, absent := []fsapi.DriveID{found.Drives[n]}, []fsapi.DriveID(nil)
	for _, id := range c.Drives {
		if slices.Contains(found.Drives, id) || (&fsapi.Segment{Copies: existing}).HasPartOn(false, 0, id) {
			present = append(present, id)
		} else {
			absent = append(absent, id)
		}
	}
	c.Drives = slices.Concat(present, absent)[:min(len(c.Drives)+1, fsapi.MaxReplicas)]
}

// ErrRecordLost says that chunks are located in a segment that has no record: the metadata is damaged.
var ErrRecordLost = fsapi.Errorf(fsapi.Precondition, "it has no record: run fsck")

// Candidate is a segment whose directory has been compared with the metadata.
type Candidate struct {
	reader *blob.SegmentReader
	record fsapi.Segment // as found; without copies if the segment has a record
	lacked []lackedChunk
	fresh  []blob.DirEntry // chunks without a record
	// Unidentified names the shards that are left out, because their headers cannot be read.
	Unidentified error
}

// lackedChunk is a chunk whose recorded location cannot be read.
type lackedChunk struct {
	blob.DirEntry
	from      fsapi.Location
	mayReturn bool // with a drive
}

// IsNeeded reports whether the segment has chunks that files lack.
func (c *Candidate) IsNeeded() bool { return len(c.lacked) > 0 }

// AwaitsDrive reports whether files lack some of these only because a drive is unreachable.
func (c *Candidate) AwaitsDrive() bool {
	return slices.ContainsFunc(c.lacked, func(l lackedChunk) bool { return l.mayReturn })
}

// UnknownShare returns the fraction of the segment, from 0 to 1, whose chunks the metadata does not know.
func (c *Candidate) UnknownShare() float64 {
	var bytes int64
	for _, e := range c.fresh {
		bytes += int64(e.Length)
	}
	return float64(bytes) / float64(max(c.record.Payload, 1))
}

// AsDropped describes the copies that Examine has found, and their chunks.
func (c *Candidate) AsDropped() meta.DroppedSegment {
	d := meta.DroppedSegment{Segment: c.record}
	for _, e := range c.reader.Directory() {
		d.Chunks = append(d.Chunks, e.Chunk)
	}
	return d
}

// Examine opens a segment without a record, and changes nothing. It returns the errors of Parts.Open, or ErrRecordLost.
func (a *Adopter) Examine(ctx context.Context, parts Parts) (*Candidate, error) {
	copies, unidentified := parts.copies(ctx, a.o.Store)
	r, err := parts.open(ctx, a.o.Store, copies)
	if err != nil {
		return nil, errors.Join(err, unidentified)
	}
	c := &Candidate{reader: r, record: r.Record(), Unidentified: unidentified}
	slices.SortStableFunc(copies, func(a, b foundCopy) int { return cmp.Compare(fsapi.TierRank(a.Tier), fsapi.TierRank(b.Tier)) })
	for i := range copies {
		if f := &copies[i]; !f.Sharded() || f.size == c.record.Size { // otherwise they are shards of something else
			c.record.Copies = append(c.record.Copies, f.Placement)
		}
	}
	return c, a.compare(ctx, c)
}

// ExamineRecorded is Examine for a segment that has a record, and frames to which no chunk points.
func (a *Adopter) ExamineRecorded(ctx context.Context, rec *fsapi.Segment) (*Candidate, error) {
	r, err := a.o.Store.Open(ctx, rec)
	if err != nil {
		return nil, err
	}
	a.state[rec.ID] = readable
	c := &Candidate{reader: r, record: r.Record()}
	return c, a.compare(ctx, c)
}

// compare sets c.lacked and c.fresh.
func (a *Adopter) compare(ctx context.Context, c *Candidate) error {
	for _, e := range c.reader.Directory() {
		from, wanted, err := a.locate(ctx, e, c.record.ID)
		switch {
		case err != nil:
			return err
		case wanted && from.IsZero():
			c.fresh = append(c.fresh, e)
		case wanted:
			c.lacked = append(c.lacked, lackedChunk{e, from, a.state[from.Segment] == unreachable})
		}
	}
	return nil
}

// locate returns the recorded location of a chunk that was found in the segment in, or zero. wanted means that the store cannot
// read the chunk now.
func (a *Adopter) locate(ctx context.Context, e blob.DirEntry, in fsapi.SegmentID) (from fsapi.Location, wanted bool, err error) {
	c, err := a.o.Meta.Chunk(ctx, e.Volume, e.Chunk)
	switch {
	case errors.Is(err, fsapi.NotExist):
		return from, true, nil
	case err != nil: // its kind would be blamed on the segment
		return from, false, fsapi.Errorf(fsapi.IO, "look up chunk %v: %v", e.Chunk, err)
	case c.Loc.Segment.IsJournal():
		return c.Loc, false, nil
	}
	state, known := a.state[c.Loc.Segment]
	if !known {
		if state, err = a.presenceOf(ctx, c.Loc.Segment); err != nil {
			return from, false, err
		}
		a.state[c.Loc.Segment] = state
	}
	if state != readable && c.Loc.Segment == in {
		return from, false, fmt.Errorf("chunk %v lies there, but %w", e.Chunk, ErrRecordLost)
	}
	return c.Loc, state != readable, nil
}

// presenceOf tries to read the header and directory of a recorded segment.
func (a *Adopter) presenceOf(ctx context.Context, id fsapi.SegmentID) (presence, error) {
	rec, err := a.o.Meta.Segment(ctx, id)
	if errors.Is(err, fsapi.NotExist) {
		return lost, nil
	}
	if err != nil {
		return lost, fsapi.Errorf(fsapi.IO, "look up segment %v: %v", id, err)
	}
	_, openErr := a.o.Store.Open(ctx, &rec)
	if openErr == nil {
		return readable, nil
	}
	existing, _, outage := a.existingCopies(ctx, &rec)
	exists := tolerance.Readable(existing, nil)
	switch {
	case outage, exists && mayRecover(openErr):
		return unreachable, ctx.Err()
	case exists:
		a.o.OnDamage(fmt.Errorf("segment %v does not open: its chunks are read from newer segments where these have them: %w", id, openErr))
	}
	return lost, ctx.Err()
}

// ErrKeyDestroyed says that a segment's data key was pruned after a rotation, while its drive was unreachable. Its kind is
// fsapi.NotExist.
var ErrKeyDestroyed = fsapi.Errorf(fsapi.NotExist, "its key was destroyed after a rotation")

// CheckKey fails unless this store has the volume and the key of a segment; IsPermanent tells that from an outage. Two
// histories may use one key version for different keys, so only a frame that opens is proof.
func (a *Adopter) CheckKey(ctx context.Context, c *Candidate) (err error) {
	h := c.reader.Header()
	if err := a.checkVolume(ctx, h.Volume); err != nil {
		return err
	}
	for _, e := range c.reader.Directory() {
		if _, err = c.reader.ReadFrame(ctx, e); fsapi.FailureOf(err) != fsapi.FailureCorrupt {
			break
		}
	}
	if !errors.Is(err, blob.ErrNoKey) {
		return err
	}
	if current, _, err := a.o.Store.Options().Keys.Current(h.Volume); err == nil && h.Key < current {
		return ErrKeyDestroyed
	}
	return fsapi.Errorf(fsapi.NotExist, "%v", err) // ErrNoKey is of the kind fsapi.IO, but a retry cannot help here
}

// checkVolume returns fsapi.NotExist for a volume that is unknown or being deleted.
func (a *Adopter) checkVolume(ctx context.Context, id fsapi.VolumeID) error {
	v, err := a.o.Meta.Volume(ctx, id)
	if errors.Is(err, fsapi.NotExist) || err == nil && v.Deleting {
		return fsapi.Errorf(fsapi.NotExist, "its volume, number %d, does not exist in this metadata", id)
	}
	return err
}

// Adopt records a segment, and points the chunks that files lack to it. With newFiles, the unknown chunks go to lost+found,
// by the inode and offset in the segment's directory. That takes several transactions: keep the segment in quarantine until
// Adopt has succeeded, and go on with ExamineRecorded after a failure.
//
// The segment wants the copies that its chunks wanted before, and the volume's for new files. The parts that were found are
// no guide: some may be lost, and others on a drive that has been replaced. Upkeep rechecks the volume, but that passes
// over data which only a snapshot or the trash has.
func (a *Adopter) Adopt(ctx context.Context, c *Candidate, newFiles bool) error {
	if err := a.CheckKey(ctx, c); err != nil {
		return err
	}
	moves, err := c.planMoves(ctx)
	if err != nil {
		return err
	}
	want, err := a.inheritedCopies(ctx, moves)
	if err != nil {
		return err
	}
	vol := c.record.Volume
	var records []fsapi.Segment
	if hasRecord := len(c.record.Copies) == 0; hasRecord {
		if err := a.addWantedCopies(ctx, c.record.ID, want); err != nil {
			return err
		}
	} else {
		if newFiles || len(want) == 0 {
			p, err := a.o.Meta.VolumePolicy(ctx, vol)
			if err != nil {
				return err
			}
			want = fsapi.CoverCopies(p.Copies, want)
		}
		c.record.Want = want
		records = append(records, c.record)
	}
	if err := a.relocate(meta.Adopting(ctx), vol, records, moves); err != nil {
		return err
	}
	if newFiles {
		if err := a.addLostFiles(ctx, c); err != nil {
			return err
		}
		c.fresh = nil
	}
	return nil
}

// inheritedCopies returns the copies that the segments want which the chunks leave, nearest tier first.
func (a *Adopter) inheritedCopies(ctx context.Context, moves []fsapi.ChunkMove) (want []fsapi.CopySpec, err error) {
	for id := range sourcesOf(moves) {
		source, err := a.o.Meta.Segment(ctx, id)
		if errors.Is(err, fsapi.NotExist) {
			continue // the recheck gives live files their copies
		}
		if err != nil {
			return nil, err
		}
		want = fsapi.JoinCopies(want, source.Want)
	}
	slices.SortStableFunc(want, func(a, b fsapi.CopySpec) int { return cmp.Compare(fsapi.TierRank(a.Tier), fsapi.TierRank(b.Tier)) })
	return want, nil
}

// addWantedCopies makes a recorded segment want these copies, too.
func (a *Adopter) addWantedCopies(ctx context.Context, id fsapi.SegmentID, want []fsapi.CopySpec) error {
	_, err := a.o.Meta.ChangeSegment(ctx, id, func(s *fsapi.Segment) error {
		s.Want = fsapi.CoverCopies(s.Want, want)
		return nil
	})
	return err
}

// sourcesOf returns the segments that chunks leave.
func sourcesOf(moves []fsapi.ChunkMove) map[fsapi.SegmentID]bool {
	sources := map[fsapi.SegmentID]bool{}
	for i := range moves {
		sources[moves[i].From.Segment] = true
	}
	return sources
}

// planMoves returns the moves of the chunks that files lack.
func (c *Candidate) planMoves(ctx context.Context) (moves []fsapi.ChunkMove, err error) {
	for _, l := range c.lacked {
		if l.mayReturn { // a frame that may be intact is not given up for a damaged one
			_, err := c.reader.ReadFrame(ctx, l.DirEntry)
			if IsPermanent(err) {
				continue
			}
			if err != nil {
				return nil, err
			}
		}
		moves = append(moves, fsapi.ChunkMove{Chunk: l.Chunk, From: l.from, To: c.reader.Location(l.DirEntry)})
	}
	return moves, nil
}

// relocate is Meta.Relocate. It condemns the segments that are left without live data, so that status does not count them as lost.
func (a *Adopter) relocate(ctx context.Context, vol fsapi.VolumeID, segs []fsapi.Segment, moves []fsapi.ChunkMove) error {
	if _, err := a.o.Meta.Relocate(ctx, vol, segs, moves); err != nil {
		return err
	}
	for i := range segs {
		a.state[segs[i].ID] = readable
		a.o.Store.InvalidateLocation(segs[i].ID)
	}
	if len(moves) == 0 {
		return nil
	}
	if err := a.o.Meta.QueueRechecks(ctx, vol, fsapi.RootIno); err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	for id := range sourcesOf(moves) {
		if err := a.o.Meta.Condemn(ctx, id); err != nil && !errors.Is(err, fsapi.Busy) && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}
