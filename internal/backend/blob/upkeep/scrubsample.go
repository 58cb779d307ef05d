package upkeep

import (
	"cmp"
	"context"
	"crypto/md5" // the checksum that providers list
	"crypto/sha256"
	"encoding/binary"
	"io"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Providers bill downloads, so a scheduled deep scrub reads only a sample of each bucket (D26). The segments lie on a ring,
// by a hash of their ID, and each scrub takes the arc after that of the last one. So every sample has data of all ages,
// and no segment is read twice before all others have been read.

// ScrubBudget bounds what scheduled deep scrubs and catching up download from each bucket drive and backup place.
type ScrubBudget struct {
	Sample   float64 // the part of its segments that one scrub reads, from 0 to 1; rounded up to a whole segment
	Download int64   // bytes in a budgetPeriod, with the copy of the metadata
	// Share returns the part of Download, from 0 to 1, that this store may use in a bucket; nil: all.
	Share func(fsapi.DriveID) float64
	// Free reports whether scrubs may exceed Sample and Download to read all of a bucket drive in a year; nil: of none.
	Free func(fsapi.DriveID) bool
}

// For returns the budget of the scrubs of one bucket, in which this store has held bytes. It has no Share and no Free.
func (b ScrubBudget) For(id fsapi.DriveID, held int64) ScrubBudget {
	own := ScrubBudget{Sample: b.Sample, Download: b.bytes(id)}
	if b.Free != nil && b.Free(id) { // the tenth leaves room for the metadata
		own.Sample, own.Download = max(own.Sample, 1.0/12), max(own.Download, held/10)
	}
	return own
}

// bytes returns this store's Download for a bucket.
func (b ScrubBudget) bytes(id fsapi.DriveID) int64 {
	if b.Share == nil {
		return b.Download
	}
	return b.Download - int64(float64(b.Download)*(1-b.Share(id)))
}

// budgetPeriod is shorter than the default interval of deep scrubs, so that each of those has a whole budget.
const budgetPeriod = 28 * 24 * time.Hour

// Rotation returns how many scrubs, one every so often, it takes at best to read all of a bucket of size bytes. It is
// +Inf if they read nothing.
func (b ScrubBudget) Rotation(size int64, every time.Duration) float64 {
	if b.Sample <= 0 || b.Download <= 0 || every <= 0 {
		return math.Inf(1)
	}
	perScrub := float64(b.Download) * min(float64(every)/float64(budgetPeriod), 1)
	return math.Ceil(max(1/b.Sample, float64(size)/perScrub))
}

// BucketScrub is the part of a ScrubResult about one bucket. Sizes are bytes of segments.
type BucketScrub struct {
	Drive    fsapi.DriveID `json:"drive"`
	Name     string        `json:"name"`
	Bytes    int64         `json:"bytes"`    // in the bucket
	Read     int64         `json:"read"`     // of these
	Compared int64         `json:"compared"` // of the others: the provider's checksum is that of a verified replica

	Unreachable     bool `json:"unreachable,omitempty"`      // some parts are left to a retry
	MetadataSkipped bool `json:"metadata_skipped,omitempty"` // its copy of the metadata exceeded the budget

	// The sample is the arc from First to Last, both included, unless Planned is 0. Planned counts the bytes in it.
	First   uint64 `json:"first"`
	Last    uint64 `json:"last"`
	Planned int64  `json:"planned"`
	Held    int64  `json:"held"` // Bytes when the sample was planned
	// NotMD5 is set once an intact part had another checksum: then this provider's are of another kind.
	NotMD5 bool `json:"not_md5,omitempty"`
}

// sampleState is what the scrubs of one bucket pass on to each other. It is stored as JSON in sampleSetting plus the drive's ID.
type sampleState struct {
	Next   uint64 `json:"next"`   // where the next sample begins
	Period int64  `json:"period"` // when the budget period began, in Unix milliseconds
	Spent  int64  `json:"spent"`  // bytes in that period
}

const sampleSetting = "scrub/sample/"

func ringPosition(id fsapi.SegmentID) uint64 {
	sum := sha256.Sum256(id[:])
	return binary.BigEndian.Uint64(sum[:])
}

// bucketSample is the state of a scheduled deep scrub, which it keeps in the scrub's log. check and what it calls are safe
// for concurrent use; the other methods run between pages.
type bucketSample struct {
	log     *scrubLog
	buckets map[fsapi.DriveID]drive.Info // the recorded ones, which may not be open

	mu      sync.Mutex // guards log.result.Buckets
	unsaved bool       // they have findings that the stored log lacks; guarded by mu
}

// loadBuckets finds the bucket drives.
func (s *bucketSample) loadBuckets(ctx context.Context) error {
	records, err := s.log.scrubber.o.Meta.Drives(ctx)
	s.buckets = map[fsapi.DriveID]drive.Info{}
	for _, r := range records {
		if r.Kind == bucketKind {
			s.buckets[r.ID] = drive.Info{ID: r.ID, Name: r.Name}
		}
	}
	return err
}

// bucket reports whether a drive is a bucket, and so is sampled. On a nil sample no drive is.
func (s *bucketSample) bucket(id fsapi.DriveID) (drive.Info, bool) {
	if s == nil {
		return drive.Info{}, false
	}
	if d, err := s.log.scrubber.o.Drives.Drive(id); err == nil {
		return d.Info(), d.Info().Kind == bucketKind
	}
	i, ok := s.buckets[id]
	return i, ok
}

// update calls fn with the result for a bucket.
func (s *bucketSample) update(d drive.Info, fn func(b *BucketScrub)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := &s.log.result.Buckets
	i := slices.IndexFunc(*list, func(b *BucketScrub) bool { return b.Drive == d.ID })
	if i < 0 {
		i, *list = len(*list), append(*list, &BucketScrub{Drive: d.ID, Name: d.Label()})
	}
	b := (*list)[i]
	was := *b
	fn(b)
	s.unsaved = s.unsaved || b.Read+b.Compared != was.Read+was.Compared || b.Unreachable != was.Unreachable
}

// includes reports whether a segment's parts on a drive are in the sample.
func (s *bucketSample) includes(segment fsapi.SegmentID, on fsapi.DriveID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.log.result.Buckets, func(b *BucketScrub) bool {
		return b.Drive == on && b.Planned > 0 && ringPosition(segment)-b.First <= b.Last-b.First
	})
}

// limit returns the bytes that scrubs may download from a bucket in a budgetPeriod.
func (s *bucketSample) limit(id fsapi.DriveID) int64 {
	var held int64
	s.mu.Lock()
	for _, b := range s.log.result.Buckets {
		if b.Drive == id {
			held = b.Held
		}
	}
	s.mu.Unlock()
	return s.log.scrubber.o.ScrubBudget.For(id, held).Download
}

// admitMetadata reports whether a bucket's copy of the metadata may be read. Half of the budget is kept for segments.
func (s *bucketSample) admitMetadata(ctx context.Context, d drive.Info, bytes int64) bool {
	budget := s.log.scrubber.o.ScrubBudget
	ok := budget.Sample > 0 && budget.Download > 0
	if ok {
		ok, _ = s.log.scrubber.downloads.charge(ctx, d.ID, bytes, s.limit(d.ID)/2) // the next write of the log reports an error
	}
	s.update(d, func(b *BucketScrub) { b.MetadataSkipped = !ok })
	return ok
}

// ringEntry is the parts of one segment in one bucket.
type ringEntry struct {
	position uint64
	bytes    int64
}

// plan chooses the sample of each bucket.
func (s *bucketSample) plan(ctx context.Context) error {
	o := &s.log.scrubber.o
	buckets, rings := maps.Clone(s.buckets), map[fsapi.DriveID][]ringEntry{}
	for _, d := range o.Drives.All() {
		if i := d.Info(); i.Kind == bucketKind {
			buckets[i.ID] = i
		}
	}
	if len(buckets) == 0 {
		return s.log.save(ctx, s.log.running)
	}
	err := o.Meta.Segments(ctx, fsapi.SegmentID{}, func(seg meta.SegmentUse) bool {
		for id := range buckets {
			if n := partBytes(&seg.Segment, func(on fsapi.DriveID) bool { return on == id }); n > 0 {
				rings[id] = append(rings[id], ringEntry{ringPosition(seg.ID), n})
			}
		}
		return true
	})
	if err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(rings)) {
		st, err := s.log.scrubber.downloads.state(ctx, id)
		if err != nil {
			return err
		}
		s.update(buckets[id], func(b *BucketScrub) {
			var held int64
			for _, e := range rings[id] {
				held += e.bytes
			}
			budget := o.ScrubBudget.For(id, held)
			b.chooseArc(rings[id], st.Next, budget.Sample, budget.Download-st.Spent)
		})
	}
	return s.log.save(ctx, s.log.running)
}

// chooseArc plans the arc from first that has a part of the ring's bytes, and at most limit.
func (b *BucketScrub) chooseArc(ring []ringEntry, first uint64, part float64, limit int64) {
	slices.SortFunc(ring, func(x, y ringEntry) int { return cmp.Compare(x.position-first, y.position-first) })
	var total int64
	for _, e := range ring {
		total += e.bytes
	}
	b.First, b.Held = first, total
	for _, e := range ring {
		if float64(b.Planned) >= part*float64(total) || b.Planned+e.bytes > limit {
			return
		}
		b.Last, b.Planned = e.position, b.Planned+e.bytes
	}
	b.Last = first - 1 // the whole ring, with what is written meanwhile
}

// endPage notes that the counts include the segments up to last. They are saved with that mark, so that a job that resumes
// counts and downloads nothing twice.
func (s *bucketSample) endPage(ctx context.Context, last fsapi.SegmentID) error {
	s.log.result.Through = max(s.log.result.Through, last.String())
	if !s.unsaved {
		return nil
	}
	s.unsaved = false
	return s.log.save(ctx, s.log.running)
}

// finish lets the next samples begin after these. It returns the bytes that were planned and not read.
func (s *bucketSample) finish(ctx context.Context) (unread int64, err error) {
	for _, b := range s.log.result.Buckets {
		b.Bytes = max(b.Bytes, b.Held) // after an interruption the count may lack some pages
		unread += max(b.Planned-b.Read, 0)
		if b.Unreachable = false; b.Planned == 0 {
			continue
		}
		_, err := s.log.scrubber.downloads.change(ctx, b.Drive, func(st *sampleState) bool {
			st.Next = b.Last + 1
			return true
		})
		if err != nil {
			return 0, err
		}
	}
	s.log.result.Buckets = slices.DeleteFunc(s.log.result.Buckets, func(b *BucketScrub) bool { return b.Read == b.Bytes && !b.MetadataSkipped })
	return unread, nil
}

// check checks a part in a bucket for a scheduled deep scrub. It downloads the part if that is in the sample, or if
// the provider's checksum differs from that of the replica on the drive verified, which may be 0.
func (s *bucketSample) check(ctx context.Context, p segmentPart, verified fsapi.DriveID, sc scrubScope, r *ScrubReport) error {
	var err error
	scrub := s.log.scrubber
	bucket, _ := s.bucket(p.drive())
	checked := false // before the job was interrupted
	s.update(bucket, func(b *BucketScrub) { checked = !b.Unreachable && p.segment.ID.String() <= s.log.result.Through })
	if checked {
		return nil
	}
	readable, same, differs := scrub.o.Drives.State(p.drive()).Readable() && !sc.cursor.hasGivenUp(p), false, false
	wanted := readable && s.includes(p.segment.ID, p.drive())
	s.update(bucket, func(b *BucketScrub) {
		if b.NotMD5 {
			verified = 0
		}
	})
	if readable && !wanted && verified != 0 && !p.copy.Sharded() {
		if listed, _ := sc.listings.find(ctx, scrub.sharedState, p); listed != (checksum{}) {
			own, err := s.checksumOn(ctx, verified, p)
			same, differs = err == nil && own == listed, err == nil && own != listed
		}
	}
	if differs && scrub.o.ScrubBudget.Download > 0 {
		// The sample may have used the budget up, but damage must not wait for the next period. There is one false alarm at most.
		sc.deep, err = s.log.scrubber.downloads.charge(ctx, p.drive(), p.size(), math.MaxInt64)
	} else if sc.deep = false; wanted {
		sc.deep, err = s.log.scrubber.downloads.charge(ctx, p.drive(), p.size(), s.limit(p.drive()))
	}
	if err != nil {
		return err
	}
	outcome, err := scrub.scrubPart(ctx, p, sc, r)
	if err == nil && sc.deep && outcome == partUnchecked { // or the retries would use the budget up
		_, err = s.log.scrubber.downloads.charge(ctx, p.drive(), -p.size(), math.MaxInt64)
	}
	if err != nil {
		return err
	}
	s.update(bucket, func(b *BucketScrub) {
		if outcome == partUnchecked {
			b.Unreachable = true
			return
		}
		b.Bytes += p.size()
		switch {
		case outcome == partArchived:
		case sc.deep:
			b.Read += p.size()
			b.NotMD5 = b.NotMD5 || differs && outcome == partIntact
		case same:
			b.Compared += p.size()
		}
	})
	return nil
}

// checksumOn computes the checksum of the replica that a drive has of a part's segment.
func (s *bucketSample) checksumOn(ctx context.Context, id fsapi.DriveID, p segmentPart) (checksum, error) {
	scrub := s.log.scrubber
	d, err := scrub.o.Drives.Drive(id)
	if err != nil {
		return checksum{}, err
	}
	sum, buf := md5.New(), make([]byte, min(p.size(), 1<<20))
	for off := int64(0); off < p.size(); off += int64(len(buf)) {
		buf = buf[:min(int64(len(buf)), p.size()-off)]
		if n, err := d.ReadAt(drive.Uncached(ctx), p.name(), off, buf); n < len(buf) {
			return checksum{}, cmp.Or(err, io.ErrUnexpectedEOF)
		}
		sum.Write(buf)
	}
	return checksum(sum.Sum(nil)), scrub.limiter.Wait(ctx, p.size())
}
