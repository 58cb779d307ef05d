package checkpoint

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// sized is a drive that refuses blobs beyond its size.
type sized struct {
	*fakeDrive
	total int64
	other atomic.Int64 // bytes that users' data takes
}

func (d *sized) bytes() (sum int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, b := range d.blobs {
		sum += int64(len(b))
	}
	return sum
}

func (d *sized) Capacity(context.Context) (drive.Capacity, error) {
	return drive.Capacity{Total: d.total, Avail: max(d.total-d.other.Load()-d.bytes(), 0)}, nil
}

// leave fills the drive up to free bytes.
func (d *sized) leave(free int64) { d.other.Store(d.total - d.bytes() - free) }

func (d *sized) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := d.fakeDrive.Create(ctx, name, size)
	c, _ := d.Capacity(ctx)
	return &sizedWriter{w, c.Avail}, err
}

type sizedWriter struct {
	drive.Writer
	left int64
}

func (w *sizedWriter) Write(p []byte) (int, error) {
	if w.left -= int64(len(p)); w.left < 0 {
		return 0, fsapi.Errorf(fsapi.NoSpace, "the drive is full")
	}
	return w.Writer.Write(p)
}

// onSized runs a test with a running shipper whose first drive has a size. known says
// whether the shipper is told of it. churn commits batches and lets time pass.
func onSized(t *testing.T, drives int, known bool, o Options, test func(w *world, d *sized, churn func(rounds int))) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, drives).fork(1) // whose stamps are not too old to be kept
		d := &sized{fakeDrive: w.drives[0], total: 1 << 20}
		o.HistoryAge = time.Hour
		o.Capacity = func(id fsapi.DriveID) (drive.Capacity, bool) {
			c, _ := d.Capacity(t.Context())
			return c, known && id == d.info.ID
		}
		s := w.shipper(o)
		s.selector.drives = func() []drive.Drive { return append([]drive.Drive{d}, asDrives(w.drives[1:])...) }
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		defer func() {
			cancel()
			must(t, <-done)
			s.Close()
			must(t, w.e.Close())
		}()
		test(w, d, func(rounds int) {
			for range rounds {
				w.commits(20)
				time.Sleep(2 * time.Minute)
			}
			time.Sleep(10 * time.Minute)
			synctest.Wait()
		})
	})
}

func TestPastIsBoundedByTheDriveAndGivesWay(t *testing.T) {
	onSized(t, 1, true, Options{CheckpointBytes: 8 << 10}, func(w *world, d *sized, churn func(int)) {
		const current = 24 << 10 // a checkpoint and its groups, at most
		churn(60)
		if n := d.bytes(); n > d.total/historyOfTotal+current || n <= current {
			w.t.Fatalf("the metadata takes %d bytes of a drive of %d", n, d.total)
		}
		d.other.Store(d.total)
		churn(0)
		if list := d.names(prefixCheckpoint); len(list) != 1 {
			w.t.Fatalf("a full drive keeps the checkpoints %q", list)
		}
		w.check(w.drives, w.last())
	})
}

func TestDriveThatRefusesLosesItsPastOnly(t *testing.T) {
	onSized(t, 1, false, Options{CheckpointBytes: 8 << 10}, func(w *world, d *sized, churn func(int)) {
		churn(20)
		d.leave(0)
		churn(1)
		w.check(w.drives, w.last())

		had := w.last()
		d.other.Store(2 * d.total) // deleting makes no room
		churn(10)
		w.check(w.drives, had)
	})
}

func TestCheckpointReplacesGroupsThatFillTheDrive(t *testing.T) {
	onSized(t, 1, false, Options{}, func(w *world, d *sized, churn func(int)) {
		churn(20)
		d.leave(10 << 10)
		w.commits(400)
		churn(1)
		w.check(w.drives, w.last())
	})
}

func TestOutdatedCopyMakesRoomForTheCurrentOne(t *testing.T) {
	onSized(t, 2, false, Options{}, func(w *world, d *sized, churn func(int)) {
		churn(20)
		d.leave(0)
		churn(2)
		w.check(w.drives[:1], w.last())
	})
}

func TestUnnamedDrive(t *testing.T) {
	w := newWorld(t, 2).fork(1)
	bucket, named, certain := w.drives[1], false, false
	o := Options{CheckpointBytes: 6 << 10, HistoryAge: time.Hour, UnusedByPolicy: func(d drive.Drive) (bool, bool) { return d == drive.Drive(bucket) && !named, certain }}
	run := func() {
		s := w.shipper(o)
		for range 8 {
			w.commits(20)
			must(t, s.Backup(t.Context()))
		}
		s.Close()
	}
	run()
	certain = true
	run()
	if list := bucket.names(Prefix); len(list) > 0 {
		t.Fatalf("a drive that no policy names got %q", list)
	}
	named = true
	run()
	w.check(w.drives[1:], w.last())
	named, certain = false, false
	run()
	if list := bucket.names(prefixCheckpoint); len(list) < 2 {
		t.Fatalf("a drive that may hold data lost its history: %q", list)
	}
	certain = true
	run()
	w.check(w.drives[1:], w.last()) // a copy that exists never becomes stale
	if list := bucket.names(prefixCheckpoint); len(list) != 1 {
		t.Fatalf("a drive that no policy names any more keeps the checkpoints %q", list)
	}
}

// GC frees a drive that is too full for the metadata. So the status must say that for as long as no checkpoint fits,
// although the drive then has nothing to copy, and no error of its own.
func TestDriveWithoutRoomForTheFirstCheckpointStaysFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		s := w.shipper(Options{})
		defer func() { s.Close(); must(t, w.e.Close()) }()
		w.commits(10)
		w.drives[0].setFail(func(op, name string) error {
			if op == "create" && strings.HasPrefix(name, prefixCheckpoint) {
				return fsapi.Errorf(fsapi.NoSpace, "the drive is full")
			}
			return nil
		})
		if err := s.Flush(t.Context()); !errors.Is(err, fsapi.NoSpace) {
			t.Fatalf("the flush gives %v", err)
		}
		synctest.Wait()
		if d := s.Status().Drives[0]; !d.Behind || !errors.Is(d.Err, fsapi.NoSpace) {
			t.Fatalf("the status of the full drive is %+v", d)
		}
		w.drives[0].setFail(nil)
		must(t, s.Flush(t.Context()))
		if d := s.Status().Drives[0]; d.Behind || d.Err != nil {
			t.Fatalf("the status of the drive with space is %+v", d)
		}
	})
}
