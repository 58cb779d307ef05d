package checkpoint

import (
	"bytes"
	"errors"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// bucketWorld has a bucket as its first drive, and so many disks.
func bucketWorld(t *testing.T, disks int) (*world, *fakeDrive) {
	w := newWorld(t, 1+disks)
	w.drives[0].info.Kind = "bucket"
	return w, w.drives[0]
}

func (w *world) flushes(s *Shipper, n, batches int) {
	w.t.Helper()
	for range n {
		w.commits(batches)
		must(w.t, s.Flush(w.t.Context()))
	}
}

// checkAnyLoss restores up to batch want without a gap, whichever one object of d is missing or damaged.
func (w *world) checkAnyLoss(d *fakeDrive, want kv.Seq) {
	w.t.Helper()
	for _, name := range d.names(Prefix) {
		missing, damaged := d.clone(), d.clone()
		delete(missing.blobs, name)
		damaged.blobs[name] = bytes.Repeat([]byte{1}, len(d.blobs[name]))
		for _, c := range []*fakeDrive{missing, damaged} {
			if r := w.check([]*fakeDrive{c}, want); r.Gap != nil && c == missing {
				w.t.Errorf("without %s: %v", name, r.Gap)
			}
		}
		if _, err := History(w.t.Context(), missing, storeKey); err != nil {
			w.t.Errorf("the history without %s: %v", name, err)
		}
	}
}

func isSecond(name string, _ []byte) bool { return strings.HasSuffix(name, ditto.Suffix) }

func TestBucketSurvivesAnyLostObject(t *testing.T) {
	for disks := range 2 {
		w, bucket := bucketWorld(t, disks)
		billed := &billed{fakeDrive: bucket}
		s := w.shipper(Options{GroupBytes: 8 << 10})
		s.selector.drives = func() []drive.Drive { return append([]drive.Drive{billed}, asDrives(w.drives[1:])...) }
		w.flushes(s, 12, 5)
		w.checkAnyLoss(bucket, w.last())
		if n := billed.downloads.Load(); n != 1 {
			t.Errorf("%d downloads of the checkpoint, want only its read-back", n)
		}
		must(t, s.ReplaceLog(t.Context()))
		if left := bucket.names(Prefix); len(left) != 2 {
			t.Errorf("the bucket has %q, want a checkpoint twice", left)
		}
		s.Close()
	}
}

// An earlier release writes no second copies, and deletes only first ones.
func TestSecondCopiesAfterEarlierRelease(t *testing.T) {
	w, bucket := bucketWorld(t, 0)
	s := w.shipper(Options{GroupBytes: 8 << 10})
	w.flushes(s, 3, 5)
	left := maps.Clone(bucket.blobs)
	maps.DeleteFunc(left, func(name string, b []byte) bool { return !isSecond(name, b) })
	must(t, s.ReplaceLog(t.Context()))
	w.flushes(s, 3, 5)
	maps.DeleteFunc(bucket.blobs, isSecond)
	maps.Copy(bucket.blobs, left)
	epoch := s.Status().Epoch

	s = w.shipper(Options{GroupBytes: 8 << 10})
	defer s.Close()
	must(t, s.Flush(t.Context()))
	if s.Status().Epoch != epoch {
		t.Error("a new epoch has begun")
	}
	w.checkAnyLoss(bucket, w.last())
	for name := range left {
		if bucket.blobs[name] != nil {
			t.Errorf("%s is still there", name)
		}
	}
}

func TestLostCopyIsNoticedAndReplaced(t *testing.T) {
	w, bucket := bucketWorld(t, 0)
	s := w.shipper(Options{})
	w.flushes(s, 2, 5)
	must(t, Verify(t.Context(), bucket, storeKey, s.Status, true))
	for _, name := range bucket.names(Prefix) {
		kept := bucket.blobs[name]
		bucket.blobs[name] = bytes.Repeat([]byte{1}, len(kept))
		if err := Verify(t.Context(), bucket, storeKey, s.Status, true); !errors.Is(err, fsapi.Corrupt) {
			t.Errorf("%s is damaged: %v", name, err)
		}
		delete(bucket.blobs, name)
		if err := Verify(t.Context(), bucket, storeKey, s.Status, false); !errors.Is(err, fsapi.Corrupt) {
			t.Errorf("%s is missing: %v", name, err)
		}
		s = w.shipper(Options{})
		must(t, s.Flush(t.Context()))
		if !bytes.Equal(bucket.blobs[name], kept) {
			t.Fatalf("a start has not replaced %s", name)
		}
	}
	s.Close()
}

func TestRoutineChangesAreWrittenOnce(t *testing.T) {
	w, bucket := bucketWorld(t, 0)
	idle := false
	s := w.shipper(Options{IsRoutine: func([]byte) bool { return idle }})
	defer s.Close()
	w.flushes(s, 5, 3)
	changed := w.last()
	idle = true
	clear(bucket.ops)
	w.flushes(s, 20, 2)
	if n := bucket.ops["commit"]; n != 20 {
		t.Errorf("%d writes for 20 groups", n)
	}
	w.checkAnyLoss(bucket, changed)
	idle = false
	w.flushes(s, 1, 1)
	w.checkAnyLoss(bucket, w.last())
	idle = true
	w.flushes(s, 1, 1)
	idle = false
	w.flushes(s, 1, 5000) // too large to be merged with the routine group
	w.checkAnyLoss(bucket, w.last())
}

func TestLogGoesOnWithoutSecondCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, bucket := bucketWorld(t, 0)
		defer func() { must(t, w.e.Close()) }()
		s := w.shipper(Options{})
		defer s.Close()
		bucket.setFail(func(op, name string) error {
			if op == "commit" && isSecond(name, nil) {
				return fsapi.Errorf(fsapi.NoSpace, "the bucket is full")
			}
			return nil
		})
		w.flushes(s, 3, 5)
		must(t, Verify(t.Context(), bucket, storeKey, s.Status, true))
		bucket.setFail(nil)
		time.Sleep(maxFullBackoff)
		must(t, s.Flush(t.Context()))
		w.checkAnyLoss(bucket, w.last())
	})
}
