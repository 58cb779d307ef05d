package checkpoint

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// throttled is a drive that takes rate bytes a second.
type throttled struct {
	*fakeDrive
	rate atomic.Int64
}

func (d *throttled) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := d.fakeDrive.Create(ctx, name, size)
	return &throttledWriter{w, d}, err
}

type throttledWriter struct {
	drive.Writer
	d *throttled
}

func (w *throttledWriter) Write(p []byte) (int, error) {
	time.Sleep(time.Duration(len(p)) * time.Second / time.Duration(w.d.rate.Load()))
	return w.Writer.Write(p)
}

// besideSlow runs fn with a running shipper. The first of its two drives is of a kind, and is throttled.
func besideSlow(t *testing.T, kind string, o Options, fn func(t *testing.T, w *world, s *Shipper, slow *throttled)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2).fork(1)
		slow := &throttled{fakeDrive: w.drives[0]}
		slow.info.Kind = kind
		slow.rate.Store(1 << 30)
		s := w.shipper(o)
		s.selector.drives = func() []drive.Drive { return []drive.Drive{slow, w.drives[1]} }
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- s.Run(ctx) }()
		defer func() {
			cancel()
			must(t, <-done)
			s.Close()
			must(t, w.e.Close())
		}()
		later(time.Minute)
		fn(t, w, s, slow)
	})
}

// The slow drive takes each group within StragglerTimeout, but not as many as come.
func TestSlowDriveDelaysNoOther(t *testing.T) {
	for _, kind := range []string{"bucket", "dir"} {
		besideSlow(t, kind, Options{GroupBytes: 4 << 10}, func(t *testing.T, w *world, s *Shipper, slow *throttled) {
			slow.rate.Store(1 << 10)
			w.commits(1500)
			later(11 * time.Second)
			w.check(w.drives[1:], w.last())
			must(t, lock(t.Context(), s.logMu))
			if len(s.cache) > cachedGroups+1 {
				t.Errorf("%d groups are in memory", len(s.cache))
			}
			unlock(s.logMu)
			later(time.Minute)
			st := s.Status()
			if st.Drives[0].Lag < time.Minute || st.Drives[1].Lag != 0 {
				t.Errorf("status %+v", st)
			}
			w.check(w.drives[:1], st.Drives[0].Seq)
			later(10 * time.Minute)
			if st := s.Status(); st.Seq != w.last() || st.Drives[0].Lag != 0 {
				t.Errorf("status %+v", st)
			}
			if n := slow.ops["list"]; n > 4 {
				t.Errorf("the slow drive was listed %d times", n)
			}
			w.check(w.drives[:1], w.last())
		})
	}
}

// Small groups are merged while a drive still lacks them. That must not make its copy look newer.
func TestLagOfADriveThatLacksAMergedGroup(t *testing.T) {
	for earlier := range 4 { // it has none, or some, of the parts
		besideSlow(t, "bucket", Options{}, func(t *testing.T, w *world, s *Shipper, slow *throttled) {
			for range earlier {
				w.commits(1)
				later(time.Minute)
			}
			slow.rate.Store(1)
			has, stalled := w.last(), time.Now()
			w.commits(1)
			first, _ := engineStamp(t.Context(), w.e, w.last())
			for i := range 5 {
				later(20 * time.Second)
				w.commits(2 << i) // so that it is merged with all before
			}
			later(20 * time.Second)
			if d := s.Status().Drives[0]; d.Seq != has || d.Lacks != first || d.Lag != time.Since(stalled) {
				t.Errorf("after %d groups: it has batch %d, lacks %v and lags by %v; want %d, %v and %v",
					earlier, d.Seq, d.Lacks, d.Lag, has, first, time.Since(stalled))
			}
			slow.rate.Store(1 << 30)
			later(time.Hour)
			if d := s.Status().Drives[0]; d.Seq != w.last() || d.Lacks != 0 || d.Lag != 0 {
				t.Errorf("after %d groups: at the end its status is %+v", earlier, d)
			}
		})
	}
}

// fill commits about so many incompressible MiB, outside the world's states.
func (w *world) fill(mib int) {
	for i := range mib {
		value := make([]byte, 1<<20)
		for j := range value {
			value[j] = byte(w.r.Uint32())
		}
		must(w.t, applyTo(w.t, w.e)(kv.Batch{Ops: []kv.Op{{Kind: kv.OpPut, Key: fmt.Appendf(nil, "large%d", i), Value: value}}}))
	}
}

// While a bucket takes minutes over a checkpoint, it still gets the changes.
func TestChangesPassACheckpointOnItsWay(t *testing.T) {
	besideSlow(t, "bucket", Options{}, func(t *testing.T, w *world, s *Shipper, slow *throttled) {
		w.fill(20)
		must(t, s.Flush(t.Context()))
		slow.rate.Store(64 << 10)
		must(t, lock(t.Context(), s.logMu))
		s.o.CheckpointBytes = 1 << 20
		unlock(s.logMu)
		w.commit()
		later(time.Second)
		base := s.Status().CheckpointSeq
		w.commit()
		must(t, s.Flush(t.Context()))
		r, err := Restore(t.Context(), []drive.Drive{slow}, storeKey, nil)
		if err != nil || r.Seq != w.e.LastSeq() || r.CheckpointSeq >= base {
			t.Errorf("the bucket restores %+v, %v; want batch %d from a checkpoint before %d", r, err, w.e.LastSeq(), base)
		}
		later(time.Hour)
		if list := slow.names(prefixCheckpoint); len(list) != 2 || list[0] != w.drives[1].names(prefixCheckpoint)[0] || list[1] != list[0]+ditto.Suffix {
			t.Errorf("the bucket has the checkpoints %q", list)
		}
	})
}

// A bucket, though it has the lowest id, is read only for what no disk has.
func TestBucketIsReadLast(t *testing.T) {
	w := newWorld(t, 2)
	bucket := w.drives[0]
	bucket.info.Kind = "bucket"
	s := w.shipper(Options{GroupBytes: 2 << 10})
	defer s.Close()
	for range 2 {
		w.commits(50)
		must(t, s.Flush(t.Context()))
	}
	before := bucket.ops["read"]
	w.drives = append(w.drives, newDrive(9))
	must(t, s.Flush(t.Context()))
	w.check(w.drives[2:], w.last())
	w.check(w.drives, w.last())
	if n := bucket.ops["read"] - before; n > 0 {
		t.Errorf("%d reads of the bucket", n)
	}
	for name, b := range w.drives[1].blobs {
		if strings.HasPrefix(name, prefixCheckpoint) {
			b[len(b)-1] ^= 1
		}
	}
	w.drives[2] = newDrive(10)
	must(t, s.Flush(t.Context()))
	w.check(w.drives[2:], w.last())
}

// A limit that is smaller than the metadata drops all history, and Status says so, unless it grows with the metadata.
func TestHistoryOfLargeMetadata(t *testing.T) {
	for _, scale := range []int64{0, 8} {
		w := newWorld(t, 1).fork(1)
		w.commits(200)
		s := w.shipper(Options{GroupBytes: 1 << 10, CheckpointBytes: 1 << 10, HistoryAge: time.Hour, MaxHistoryBytes: 1 << 10, MinHistoryCheckpoints: scale})
		must(t, s.Backup(t.Context()))
		first := s.Status()
		for s.Status().CheckpointSeq == first.CheckpointSeq {
			w.commit()
			must(t, s.Backup(t.Context()))
		}
		_, err := RestoreAt(t.Context(), asDrives(w.drives), storeKey, first.Drives[0].HistoryFrom, nil)
		d := s.Status().Drives[0]
		if kept := scale > 0; kept != (err == nil) || kept == d.HistoryCut || kept != d.HistoryFrom.Equal(first.Drives[0].HistoryFrom) {
			t.Errorf("scale %d: restore: %v; status %+v", scale, err, d)
		}
		for range 200 {
			w.commit()
			must(t, s.Backup(t.Context()))
		}
		if d := s.Status().Drives[0]; !d.HistoryCut || d.HistoryBytes > d.HistoryLimit {
			t.Errorf("scale %d: status %+v", scale, d)
		}
		s.Close()
	}
}

// A trickle of changes costs a bucket one write for each group, and hardly another request.
func TestTrickleToBucket(t *testing.T) {
	besideSlow(t, "bucket", Options{}, func(t *testing.T, w *world, s *Shipper, bucket *throttled) {
		clear(bucket.ops)
		for range mergedPerDelete {
			w.commit()
			later(11 * time.Second)
		}
		if n := bucket.count(); bucket.ops["commit"] != 2*mergedPerDelete || n != 2*3*mergedPerDelete { // create, write and commit of each copy
			t.Errorf("the calls are %v", bucket.ops)
		}
		for range 10 * mergedPerDelete {
			w.commit()
			later(11 * time.Second)
		}
		if n := len(bucket.names(prefixGroup)); n > 2*2*mergedPerDelete {
			t.Errorf("%d groups", n)
		}
		w.check(w.drives[:1], w.last())
	})
}

// Flush and ReplaceLog wait for a drive that answers, however slow it is.
func TestFlushWaitsForSlowDrive(t *testing.T) {
	besideSlow(t, "bucket", Options{}, func(t *testing.T, w *world, s *Shipper, slow *throttled) {
		slow.rate.Store(100)
		for _, flush := range []func(context.Context) error{s.Flush, s.ReplaceLog} {
			w.commits(50)
			later(DefaultGroupAge + 2*DefaultStragglerTimeout) // it is still writing that group
			w.commit()
			must(t, flush(t.Context()))
			w.check(w.drives[:1], w.last())
		}
	})
}

// A drive that hangs delays one Flush by StragglerTimeout, and no later one.
func TestFlushGivesUpOnHungDrive(t *testing.T) {
	away(t, func(w *world, s *Shipper, h *absentee) {
		later(time.Minute)
		h.leave()
		defer h.comeBack()
		for _, limit := range []time.Duration{s.o.StragglerTimeout + 2*time.Second, time.Second} {
			w.commit()
			ctx, cancel := context.WithTimeout(w.t.Context(), limit)
			err := s.Flush(ctx)
			if cancel(); fsapi.KindOf(err) != fsapi.TimedOut {
				w.t.Errorf("within %v: %v", limit, err)
			}
			w.check(w.drives[:1], w.last())
		}
	})
}

// A drive is not counted while it has the metadata, but not the keys.
func TestDriveWithoutKeyringIsBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newDelayedWorld(t, 2)
		both := w.delayed
		both[1].delay.Store(int64(3 * time.Second))
		w.delayed = both[:1]
		w.restart(Options{})
		later(time.Minute)
		w.stop()
		w.delayed = both
		w.restart(Options{})
		for range 20 {
			later(time.Second)
			w.checkStatus()
		}
		if st := w.s.Status(); st.Drives[1].Behind {
			t.Errorf("status %+v", st)
		}
	})
}

// The group that continues a bucket's older log makes no further checkpoint due.
func TestContinuedGroupNeedsNoCheckpoint(t *testing.T) {
	besideSlow(t, "bucket", Options{CheckpointBytes: 1 << 10}, func(t *testing.T, w *world, s *Shipper, _ *throttled) {
		w.commits(200)
		later(time.Second)
		must(t, lock(t.Context(), s.logMu))
		s.groupBytes = 1 << 20 // a checkpoint is due while these batches are pending
		unlock(s.logMu)
		w.commit()
		later(time.Second)
		base := w.drives[1].names(prefixCheckpoint)
		w.drives[1].setFail(func(op, name string) error {
			if strings.HasPrefix(name, prefixCheckpoint) && op != "list" {
				t.Errorf("%s %s, after %q", op, name, base)
			}
			return nil
		})
		later(time.Minute)
		w.drives[1].setFail(nil)
		w.check(w.drives[1:], w.last())
	})
}

// A checkpoint of the same batch as the last one does not delete that, since it may be all that a drive has.
func TestRepeatedCheckpointKeepsTheFirst(t *testing.T) {
	w := newWorld(t, 1)
	s := w.shipper(Options{})
	defer s.Close()
	w.commits(10)
	must(t, s.Flush(t.Context()))
	w.drives[0].setFail(func(op, _ string) error {
		if op == "create" {
			return fsapi.Errorf(fsapi.NoSpace, "the drive is full")
		}
		return nil
	})
	must(t, lock(t.Context(), s.logMu))
	s.resetLog("another drive could not read this one for a moment")
	unlock(s.logMu)
	err := s.Flush(t.Context())
	w.check(w.drives, w.last())
	must(t, err)
}
