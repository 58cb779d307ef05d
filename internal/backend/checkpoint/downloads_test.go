package checkpoint

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// billed is a bucket that counts how often a checkpoint is downloaded.
type billed struct {
	*fakeDrive
	downloads atomic.Int64
	flip      atomic.Bool // the downloads are damaged
	cut       atomic.Bool // they break off at their end
}

func (d *billed) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	n, err := d.fakeDrive.ReadAt(ctx, name, off, p)
	if strings.HasPrefix(name, prefixCheckpoint) && off > 0 && n > 0 {
		if d.downloads.Add(1); d.flip.Load() {
			p[n-1] ^= 1
		}
		if d.cut.Load() {
			return n - 1, fsapi.Errorf(fsapi.TimedOut, "the line is down")
		}
	}
	return n, err
}

// reopened is a drive that the Shipper has not seen before.
type reopened struct{ *fakeDrive }

func failCommits(kind fsapi.Kind) func(op, name string) error {
	return func(op, _ string) error {
		if op == "commit" {
			return fsapi.Errorf(kind, "the disk fails")
		}
		return nil
	}
}

// A fault lasts three days, with a flush every ten minutes. The budget has four downloads at once, and one a day. Only
// a bucket that returned damaged data waits for it after the fault.
func TestFaultsDownloadWithinABudget(t *testing.T) {
	for _, c := range []struct {
		name          string
		disks         int
		fault         fsapi.Kind // of the first disk
		flap, garbled bool
		cut           bool
	}{
		{name: "the only disk fails", disks: 1, fault: fsapi.IO},
		{name: "it is also reopened", disks: 1, fault: fsapi.IO, flap: true},
		{name: "the only disk is full", disks: 1, fault: fsapi.NoSpace},
		{name: "one of two disks is full", disks: 2, fault: fsapi.NoSpace},
		{name: "the read-back fails", disks: 1, garbled: true},
		{name: "the read-back fails, without a disk", garbled: true},
		{name: "the read-back breaks off", disks: 1, cut: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1+c.disks).fork(1)
				bucket := &billed{fakeDrive: w.drives[0]}
				bucket.info.Kind = "bucket"
				bucket.flip.Store(c.garbled)
				bucket.cut.Store(c.cut)
				var disk atomic.Pointer[reopened]
				if c.disks > 0 {
					disk.Store(&reopened{w.drives[1]})
				}
				if c.fault != 0 {
					w.drives[1].setFail(failCommits(c.fault))
				}
				w.commits(200)
				s := w.shipper(Options{CheckpointBytes: 1 << 10})
				s.budget.downloads.minBytes = 1
				s.selector.drives = func() []drive.Drive {
					if c.disks == 0 {
						return []drive.Drive{bucket}
					}
					return append([]drive.Drive{bucket, disk.Load()}, asDrives(w.drives[2:])...)
				}
				ctx, cancel := context.WithCancel(t.Context())
				done := make(chan error)
				go func() { done <- s.Run(ctx) }()
				defer func() {
					cancel()
					must(t, <-done)
					s.Close()
					must(t, w.e.Close())
				}()
				for i := range 3 * 24 * 6 {
					if i%36 == 0 || c.disks > 1 && i%6 == 0 {
						w.commit()
					}
					if later(10 * time.Minute); c.flap {
						disk.Store(&reopened{w.drives[1]})
					}
					if s.Flush(t.Context()) == nil {
						t.Fatal("the flush hides the fault")
					}
				}
				if n := bucket.downloads.Load(); n > 20 && !c.cut { // of two drives, and a checkpoint is less than the whole log
					t.Errorf("%d downloads", n)
				}
				if !c.garbled && !c.cut {
					w.check(w.drives[:1], w.last())
				}
				bucket.flip.Store(false)
				bucket.cut.Store(false)
				for _, d := range w.drives {
					d.setFail(nil)
				}
				if later(3 * maxBackoff); c.garbled {
					later(25 * time.Hour)
				}
				for i := range w.drives {
					w.check(w.drives[i:i+1], w.last())
				}
			})
		})
	}
}

// The read-backs of checkpoints that changes make due are not limited.
func TestBusyStoreIsWithinTheBudget(t *testing.T) {
	w := newWorld(t, 2)
	bucket := &billed{fakeDrive: w.drives[0]}
	bucket.info.Kind = "bucket"
	s := w.shipper(Options{CheckpointBytes: 1 << 10})
	defer s.Close()
	s.budget.downloads.minBytes = 1
	s.selector.drives = func() []drive.Drive { return []drive.Drive{bucket, w.drives[1]} }
	for bucket.downloads.Load() < 20 {
		w.commits(50)
		must(t, s.Backup(t.Context()))
	}
	w.check(w.drives[:1], w.last())
}
