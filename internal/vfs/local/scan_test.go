package local_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/heat"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// meteredDrive counts the reads of a drive.
type meteredDrive struct {
	drive.Drive
	requests, bytes atomic.Int64
}

func (d *meteredDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	d.requests.Add(1)
	d.bytes.Add(int64(len(p)))
	return d.Drive.ReadAt(ctx, name, off, p)
}

// filmRig has one file in a bucket, in several segments. It must run in a synctest bubble.
type filmRig struct {
	*rig
	bucket *meteredDrive
	heat   *heat.Table
	ino    fsapi.Ino
}

const kib, filmSize = 1 << 10, 24 << 20

func newFilmRig(t *testing.T, segment int64) *filmRig {
	r := &filmRig{bucket: &meteredDrive{Drive: blobtest.NewDrive(1).OfKind("bucket")}, heat: heat.New(heat.Options{})}
	r.rig = newRig(t, rigOptions{blob: func(o *blob.Options) { o.Drives, o.Heat, o.SegmentBytes = blob.NewDriveSet(r.bucket), r.heat, segment }})
	f := r.create("film")
	r.write(f, noise(1, filmSize), 0)
	r.ok(f.Sync(r.ctx, false))
	r.ino = f.Ino()
	r.ok(f.Close())
	return r
}

// visit reads ranges, each an offset and a length, through a new handle, and returns what that fetched.
func (r *filmRig) visit(ctx context.Context, ranges ...[2]int64) (requests, bytes int64) {
	r.blob.DropCaches()
	f, err := r.fs.Open(ctx, fsapi.Root, r.ino, vfs.OpenRead)
	r.ok(err)
	for _, at := range ranges {
		_, err := f.ReadAt(ctx, make([]byte, at[1]), at[0])
		r.ok(err)
	}
	r.ok(f.Close())
	synctest.Wait()
	return r.bucket.requests.Swap(0), r.bucket.bytes.Swap(0)
}

func pieces(from, to, size int64) (list [][2]int64) {
	for ; from < to; from += size {
		list = append(list, [2]int64{from, size})
	}
	return list
}

func TestReadAheadStartsSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFilmRig(t, 64<<20)
		for _, c := range []struct {
			name            string
			end             int64 // that the reader announces
			ranges          [][2]int64
			requests, bytes int64 // at most
		}{
			{"a header", 0, pieces(0, 4*kib, 4*kib), 1, 1024 * kib},
			{"a header through the kernel", 0, [][2]int64{{0, 16 * kib}, {16 * kib, 64 * kib}, {80 * kib, 256 * kib}}, 3, 1024 * kib},
			{"all in small reads", 0, pieces(0, filmSize, 128*kib), 11, filmSize + 64*kib},
			{"all in large reads", 0, pieces(0, filmSize, 1024*kib), 9, filmSize + 64*kib},
			{"a known range", 12 << 20, pieces(8<<20, 12<<20, 32*kib), 2, 5 << 20},
		} {
			ctx := r.ctx
			if c.end > 0 {
				ctx = vfs.WithReadEnd(ctx, c.end)
			}
			requests, bytes := r.visit(ctx, c.ranges...)
			t.Logf("%s: %d requests, %d KiB", c.name, requests, bytes/kib)
			if requests > c.requests || bytes > c.bytes {
				t.Errorf("%s: want at most %d requests and %d KiB", c.name, c.requests, c.bytes/kib)
			}
		}
	})
}

// Scans leave no trace in what tiering goes by. Reading the file promotes all of it, head and tail included.
func TestScansAreNoUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFilmRig(t, 4<<20)
		var segments []fsapi.SegmentID
		r.ok(r.meta.Segments(r.ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
			segments = append(segments, s.ID)
			return true
		}))
		for range 5 {
			r.visit(r.ctx, append(pieces(0, 2<<20, 128*kib), [2]int64{filmSize - 64*kib, 128 * kib})...)
			f, err := r.fs.Open(r.ctx, fsapi.Root, r.ino, vfs.OpenRead|vfs.OpenScan) // may read all of it
			r.ok(err)
			_, err = f.ReadAt(r.ctx, make([]byte, 1<<20), filmSize/2)
			r.ok(errors.Join(err, f.Close()))
			time.Sleep(time.Hour)
		}
		for _, id := range segments {
			if h, ok := r.heat.Lookup(id); ok {
				t.Errorf("after scans: %+v", h)
			}
		}
		for range 3 {
			for _, part := range pieces(0, filmSize, 3<<20) { // each through a handle of its own, as over HTTP
				r.visit(r.ctx, part)
			}
			time.Sleep(time.Hour)
		}
		if hot := r.heat.TakeCandidates(100); len(hot) != len(segments) || len(hot) < 6 {
			t.Errorf("%d of %d segments are to be promoted", len(hot), len(segments))
		}
		r.visit(r.ctx, [2]int64{12 << 20, 4 * kib}, [2]int64{0, 4 * kib}) // as a database does
		used := 0
		for _, id := range segments {
			if h, _ := r.heat.Lookup(id); time.Since(h.LastRead) < time.Minute {
				used++
			}
		}
		if used != 2 {
			t.Errorf("a page in the middle and one at the start count for %d segments", used)
		}
	})
}
