package local_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/stack"
)

// pace says how a file is written. Each write is flushed, unless racing is set: then the flushes run beside the writes.
type pace struct {
	size, step, overlap     int
	reopen, presize, racing bool
}

// writeAtPace writes a file into a new store, and returns the ends of its chunks and the bytes that were chunked.
func writeAtPace(t *testing.T, p pace) (cuts []int64, chunked uint64) {
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := stack.Open(stack.Options{})
	ok(err)
	defer s.Close()
	data := make([]byte, p.size)
	rand.NewChaCha8([32]byte{}).Read(data)
	a, f, err := s.Local.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	ok(err)
	if p.presize {
		ok(f.Allocate(ctx, 0, 0, int64(p.size)))
	}
	flushed := make(chan error, 1)
	flushed <- nil
	for off := 0; off < p.size; off += p.step {
		from := max(off-p.overlap, 0)
		_, err = f.WriteAt(ctx, data[from:min(off+p.step, p.size)], int64(from))
		ok(err)
		if p.reopen {
			ok(f.Close())
		}
		if !p.racing {
			ok(s.Local.FlushAll())
		} else if len(flushed) > 0 {
			ok(<-flushed)
			go func() { flushed <- s.Local.FlushAll() }()
		}
		if p.reopen {
			f, err = s.Local.Open(ctx, fsapi.Root, a.Ino, vfs.OpenWrite)
			ok(err)
		}
	}
	ok(<-flushed)
	ok(f.Close())
	ok(s.Local.FlushAll())

	got := make([]byte, p.size)
	var exts []fsapi.Extent
	ok(s.Meta.View(ctx, s.Volume, func(tx *meta.Tx) (err error) {
		exts, err = tx.Extents(a.Ino, 0, fsapi.MaxFileSize, p.size)
		return err
	}))
	for _, e := range exts {
		cuts = append(cuts, e.End())
		ok(s.Blob.ReadExtent(ctx, s.Volume, &e, 0, got[e.Off:e.End()]))
	}
	if !bytes.Equal(got, data) {
		t.Error("the content differs")
	}
	ok(s.Meta.Check(ctx, s.Volume, nil, func(p meta.Problem) { t.Error(p.Text) }))
	return cuts, s.Blob.Stats().BytesAdded
}

func TestCutsDoNotDependOnFlushes(t *testing.T) {
	for _, p := range []pace{
		{size: 6 << 20, step: 2 << 20},
		{size: 3 << 20, step: 30_001},
		{size: 3 << 20, step: 300_001, overlap: 1000},
		{size: 3 << 20, step: 300_001, reopen: true},
		{size: 3 << 20, step: 300_001, presize: true},
		{size: 10_000, step: 1000},
		{size: 24 << 20, step: 1001, racing: true},
	} {
		t.Run(fmt.Sprintf("%+v", p), func(t *testing.T) {
			want, _ := writeAtPace(t, pace{size: p.size, step: p.size})
			if got, chunked := writeAtPace(t, p); !slices.Equal(got, want) || chunked > 3*uint64(p.size) {
				t.Errorf("%d bytes were chunked, at\n%v, want\n%v", chunked, got, want)
			}
		})
	}
}

func TestLogLinesDoNotEachRewriteTheTail(t *testing.T) {
	if _, chunked := writeAtPace(t, pace{size: 30_000, step: 100, reopen: true}); chunked > 9*30_000 {
		t.Errorf("%d bytes were chunked", chunked)
	}
}

// The swap is also refused if the file is deleted right after its close, as SQLite's write-ahead log is.
func TestRefusedMergeLeavesNoOrphan(t *testing.T) {
	r := newRig(t, rigOptions{})
	const step = 300_001
	data := make([]byte, 3*step)
	rand.NewChaCha8([32]byte{}).Read(data)
	f := r.create("f")
	for off := 0; off < len(data); off += step {
		r.write(f, data[off:off+step], int64(off))
		r.ok(r.fs.FlushAll())
	}
	r.snapshot("s")
	before := len(r.drive.Names())
	r.ok(f.Close())
	r.ok(r.fs.FlushAll())

	if len(r.drive.Names()) == before {
		t.Fatal("the tail was not stored again")
	}
	for _, name := range r.drive.Names() {
		id, err := blob.ParseSegmentName(name)
		r.ok(err)
		if _, err := r.meta.Segment(r.ctx, id); err != nil {
			t.Errorf("segment %v has no record, so only the orphan sweep frees it: %v", id, err)
		}
	}
	r.check()
}

// The new chunks would at first be on one tier only.
func TestAppendKeepsChunksThatHaveFurtherCopies(t *testing.T) {
	ctx := t.Context()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pol, err := policy.Parse("copies=hot:1,cold:1")
	ok(err)
	hot := blobtest.NewDrive(1)
	s, err := stack.Open(stack.Options{Policy: pol, OpenDrives: func(set *blob.DriveSet) error {
		return errors.Join(set.Add(hot), set.Add(blobtest.NewDrive(2).With("cold", "far")))
	}})
	ok(err)
	defer s.Close()
	const half = 1 << 20
	data := make([]byte, 2*half)
	rand.NewChaCha8([32]byte{}).Read(data)
	_, f, err := s.Local.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, vfs.OpenRead|vfs.OpenWrite)
	ok(err)
	defer f.Close()
	_, err = f.WriteAt(ctx, data[:half], 0)
	ok(errors.Join(err, s.Local.FlushAll()))
	id, err := blob.ParseSegmentName(hot.Names()[0])
	ok(errors.Join(err, s.Upkeep.CompleteCopies(ctx, id)))
	_, err = f.WriteAt(ctx, data[half:], half)
	ok(errors.Join(err, s.Local.FlushAll()))

	hot.Clear()
	s.Blob.DropCaches()
	_, err = f.ReadAt(ctx, data[:half], 0)
	ok(err)
}

// recordingStep is the time between the writes of a recording. The flush age is a second.
const recordingStep = 130 * time.Millisecond

func newRecordingRig(t *testing.T) *rig {
	return newRig(t, rigOptions{options: func(o *local.Options) { o.FlushAge = time.Second }})
}

// record appends data to f in steps, without an fsync, and calls each after every step with the bytes written so far.
func (r *rig) record(f vfs.File, data []byte, step int, each func(written int)) {
	for off := 0; off < len(data); off += step {
		end := min(off+step, len(data))
		r.write(f, data[off:end], int64(off))
		time.Sleep(recordingStep)
		synctest.Wait()
		each(end)
	}
}

// storedEnd returns the end of a file's stored extents.
func (r *rig) storedEnd(f vfs.File) int { return int(slices.Max(append(r.cuts(f), 0))) }

func TestRecordingIsStoredOnce(t *testing.T) {
	data := noise(1, 8<<20)
	for _, c := range []struct{ step, percent int }{{16 << 10, 200}, {33_333, 100}, {64 << 10, 100}, {100_000, 100}} {
		t.Run(fmt.Sprint(c.step), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRecordingRig(t)
				f := r.create("f")
				const maxLag = int(4 * time.Second / recordingStep)
				r.record(f, data, c.step, func(written int) {
					if stored := r.storedEnd(f); stored < written-maxLag*c.step {
						t.Fatalf("%d of %d bytes are stored: some are over 4 s old", stored, written)
					}
				})
				r.ok(f.Close())
				r.ok(r.fs.FlushAll())
				if added := int(r.blob.Stats().BytesAdded); 100*added > c.percent*len(data) {
					t.Errorf("%d bytes were stored for %d, want at most %d %%", added, len(data), c.percent)
				}

				atOnce := r.create("at once")
				defer atOnce.Close()
				r.write(atOnce, data, 0)
				r.ok(atOnce.Sync(r.ctx, false))
				if got, want := r.cuts(f), r.cuts(atOnce); !slices.Equal(got, want) {
					t.Errorf("the pace has changed the chunks:\n%v, want\n%v", got, want)
				}
				again, err := r.fs.Open(r.ctx, fsapi.Root, f.Ino(), vfs.OpenRead)
				r.ok(err)
				defer again.Close()
				r.blob.DropCaches()
				r.wants(again, data)
			})
		})
	}
}

func TestHeldBackBytesAreStored(t *testing.T) {
	data := noise(1, 2<<20)
	for name, then := range map[string]func(*rig, vfs.File){
		"by fsync":      func(r *rig, f vfs.File) { r.ok(f.Sync(r.ctx, false)) },
		"by syncfs":     func(r *rig, _ vfs.File) { r.ok(r.fs.Syncfs(r.ctx)) },
		"after a pause": func(*rig, vfs.File) { time.Sleep(2500 * time.Millisecond) },
		"with an overwrite": func(r *rig, f vfs.File) {
			for range 10 { // just one flush, which finds the file active
				r.write(f, data[:100], 0)
				time.Sleep(recordingStep)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRecordingRig(t)
				f := r.create("f")
				defer f.Close()
				const step = 64 << 10
				r.record(f, data, step, func(int) {})
				if end := r.storedEnd(f); end%step == 0 {
					t.Fatalf("the stored bytes end with a write, at %d", end)
				}
				then(r, f)
				if synctest.Wait(); r.storedEnd(f) != len(data) {
					t.Errorf("%d of %d bytes are stored", r.storedEnd(f), len(data))
				}
			})
		})
	}
}

// A log, and a file whose content offers no boundary, wait no longer than they must.
func TestHoldingBackIsBounded(t *testing.T) {
	for name, c := range map[string]struct {
		data []byte
		step int
		lag  time.Duration
	}{
		"log":         {noise(1, 100_000), 1000, 1500 * time.Millisecond},
		"no boundary": {bytes.Repeat([]byte{1}, 2<<20), 20_000, 4 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRecordingRig(t)
				f := r.create("f")
				defer f.Close()
				r.record(f, c.data, c.step, func(written int) {
					if stored := r.storedEnd(f); stored < written-int(c.lag/recordingStep)*c.step {
						t.Fatalf("%d of %d bytes are stored: some are over %v old", stored, written, c.lag)
					}
				})
			})
		})
	}
}

func TestRecordingSurvivesFailedFlushes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecordingRig(t)
		var failing atomic.Bool
		r.drive.Fail = func(op, _ string) error {
			if op == "Commit" && failing.Load() {
				return fsapi.IO
			}
			return nil
		}
		f := r.create("f")
		defer f.Close()
		data := noise(1, 8<<20)
		r.record(f, data, 70_000, func(written int) { failing.Store(written>>20%3 == 1 && written < 6<<20) })
		r.fails(fsapi.IO, f.Sync(r.ctx, false))
		r.ok(f.Sync(r.ctx, false))
		r.blob.DropCaches()
		r.wants(f, data)
		if end := r.storedEnd(f); end != len(data) {
			t.Errorf("%d of %d bytes are stored", end, len(data))
		}
	})
}
