package upkeep_test

import (
	"context"
	"crypto/md5" // as a provider does
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// billedDrive is a bucket that counts what a provider would bill.
type billedDrive struct {
	*blobtest.Drive
	salt *string // nil: it lists no checksums; otherwise the MD5 of this and the content

	mu    sync.Mutex
	read  map[string]bool
	stats int
}

func (d *billedDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	d.mu.Lock()
	d.read[name] = true
	d.mu.Unlock()
	return d.Drive.ReadAt(ctx, name, off, p)
}

func (d *billedDrive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	d.mu.Lock()
	if !d.read[name] {
		d.stats++
	}
	d.mu.Unlock()
	return d.Drive.Stat(ctx, name)
}

func (d *billedDrive) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	return d.Drive.List(ctx, prefix, after, func(b drive.Blob) error {
		if d.salt != nil {
			sum := md5.Sum(append([]byte(*d.salt), d.Bytes(b.Name)...))
			b.MD5 = string(sum[:])
		}
		return fn(b)
	})
}

const bucketSegments = 40

// bucketRig has bucketSegments segments of one size, on a disk and in a bucket.
func bucketRig(t *testing.T, budget upkeep.ScrubBudget) (r *rig, bucket *billedDrive, size int64) {
	r = copiesRig(t, "hot:1,cold:1", map[string]int{"hot": 1})
	bucket = &billedDrive{Drive: blobtest.NewDrive(2).With("cold", "far").OfKind("bucket"), read: map[string]bool{}}
	bucket.Now = r.clock.Now
	if err := r.set.Add(bucket); err != nil {
		t.Fatal(err)
	}
	for i := range bucketSegments {
		r.write(fmt.Sprint(i), blob.Segment, random(uint64(i), 4000))
	}
	r.fulfil()
	r.budget = budget
	return r, bucket, int64(len(bucket.Bytes(bucket.Names()[0])))
}

// scrubAfterRestart runs a scrub in a new process. It returns its result, and leaves its requests in the bucket's counters.
func scrubAfterRestart(r *rig, bucket *billedDrive, args ...string) upkeep.ScrubResult {
	r.t.Helper()
	if err := r.meta.DeleteSetting(r.t.Context(), "jobs/schedule"); err != nil { // so that no other scrub is due
		r.t.Fatal(err)
	}
	r.open()
	bucket.read, bucket.stats = map[string]bool{}, 0
	r.mustJob(upkeep.JobScrub, args...)
	all, err := r.up.LastScrubs(r.t.Context())
	if err != nil {
		r.t.Fatal(err)
	}
	return all[len(all)-1]
}

func TestShallowScrubListsABucket(t *testing.T) {
	r, bucket, _ := bucketRig(t, upkeep.ScrubBudget{})
	if got := scrubAfterRestart(r, bucket, "shallow"); got.Bad != 0 || bucket.stats+len(bucket.read) != 0 {
		t.Errorf("%+v, with requests for %d objects", got, bucket.stats+len(bucket.read))
	}
	names := bucket.Names()
	bucket.Remove(names[3])
	bucket.Damage(names[7], func(b []byte) []byte { return b[:100] })
	if got := scrubAfterRestart(r, bucket, "shallow"); got.Bad != 2 || got.Repaired != 2 {
		t.Errorf("one object is missing and one is short: %+v", got)
	}
}

func TestSamplesRotateThroughABucket(t *testing.T) {
	r, bucket, size := bucketRig(t, upkeep.ScrubBudget{Sample: 0.25, Download: 1 << 30})
	seen := map[string]bool{}
	for range 4 {
		got := scrubAfterRestart(r, bucket, "deep", upkeep.ScrubAuto)
		if len(bucket.read) != 10 || bucket.stats > 10 {
			t.Errorf("%d objects were read and %d looked up, want the 10 of the sample", len(bucket.read), bucket.stats)
		}
		if b := got.Buckets[0]; got.Bytes != 50*size || b.Read != 10*size || b.Bytes != bucketSegments*size || b.Compared != 0 {
			t.Errorf("segments of %d bytes: %+v, %+v", size, got, b)
		}
		maps.Copy(seen, bucket.read)
	}
	if len(seen) != bucketSegments {
		t.Errorf("four quarters have %d of %d objects", len(seen), bucketSegments)
	}
	bucket.Damage(bucket.Names()[5], func(b []byte) []byte { b[900] ^= 1; return b })
	repaired := 0
	for range 4 {
		repaired += scrubAfterRestart(r, bucket, "deep", upkeep.ScrubAuto).Repaired
	}
	if repaired != 1 {
		t.Errorf("the next round has repaired %d objects", repaired)
	}
	if got := scrubAfterRestart(r, bucket, "deep"); len(bucket.read) != bucketSegments || len(got.Buckets) != 0 {
		t.Errorf("a scrub by hand has read %d objects: %+v", len(bucket.read), got)
	}
}

func TestScrubsKeepToTheDownloadBudget(t *testing.T) {
	r, bucket, size := bucketRig(t, upkeep.ScrubBudget{})
	r.budget = upkeep.ScrubBudget{Sample: 0.25, Download: 13*size + 1}
	for i, want := range []int{10, 3, 0, 0, 10} { // a week apart
		if scrubAfterRestart(r, bucket, "deep", upkeep.ScrubAuto); len(bucket.read) != want {
			t.Errorf("scrub %d has read %d objects, want %d", i, len(bucket.read), want)
		}
		r.clock.Advance(7 * 24 * time.Hour)
	}
}

func TestScrubsReadAFreeBucketInAYear(t *testing.T) {
	r, bucket, size := bucketRig(t, upkeep.ScrubBudget{})
	r.budget = upkeep.ScrubBudget{Sample: 0.05, Download: size, Free: func(fsapi.DriveID) bool { return true }}
	seen := map[string]bool{}
	for range 12 {
		scrubAfterRestart(r, bucket, "deep", upkeep.ScrubAuto)
		if maps.Copy(seen, bucket.read); len(bucket.read) > bucketSegments/10 {
			t.Errorf("one scrub has read %d of %d objects", len(bucket.read), bucketSegments)
		}
		r.clock.Advance(30 * 24 * time.Hour)
	}
	if len(seen) != bucketSegments {
		t.Errorf("a year of scrubs has read %d of %d objects", len(seen), bucketSegments)
	}
}

func TestScrubComparesTheProvidersChecksums(t *testing.T) {
	r, bucket, size := bucketRig(t, upkeep.ScrubBudget{Download: 1})
	bucket.salt = new("")
	bucket.Damage(bucket.Names()[5], func(b []byte) []byte { b[900] ^= 1; return b })
	got := scrubAfterRestart(r, bucket, "deep", upkeep.ScrubAuto)
	if got.Repaired != 1 || len(bucket.read) != 1 || got.Buckets[0].Compared != (bucketSegments-1)*size {
		t.Errorf("%d objects were read: %+v, %+v", len(bucket.read), got, got.Buckets[0])
	}
	bucket.salt = new("encrypted by the provider")
	got = scrubAfterRestart(r, bucket, "deep", upkeep.ScrubAuto)
	if got.Bad != 0 || len(bucket.read) != 1 || got.Buckets[0].Compared != 0 {
		t.Errorf("with checksums of another kind, %d objects were read: %+v, %+v", len(bucket.read), got, got.Buckets[0])
	}
}
