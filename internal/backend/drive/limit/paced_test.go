package limit_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/drivetest"
	"github.com/strakefs/strake/internal/backend/drive/limit"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/object/mem"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// pacedRig is a bucket drive with the layers that a store gives it, and short deadlines.
type pacedRig struct {
	drive.Drive
	line    *limit.Line
	api     *mem.Bucket
	store   *provider.Store
	watched *watch.Drive
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

func newPacedRig(t *testing.T, rate units.Rate) *pacedRig {
	t.Helper()
	r := &pacedRig{line: limit.NewLine(clock.Real, limit.DefaultBackgroundShare), api: mem.New(mem.Options{})}
	var err error
	r.store, err = r.api.Open(provider.Options{PartSize: 1 << 20, Send: r.line.Write, Receive: r.line.Read})
	check(t, err)
	check(t, bucket.Init(t.Context(), r.store, bucket.Identity{ID: 1, Created: time.Now()}))
	b, err := bucket.Open(t.Context(), bucket.Options{Store: r.store})
	if err != nil {
		t.Fatal(err)
	}
	const deadline = 10 * time.Second
	r.watched = watch.New(b, watch.Options{ReadTimeout: deadline, WriteTimeout: deadline, CommitTimeout: deadline, ReadWaits: r.line.Read.Waits, WriteWaits: r.line.Write.Waits})
	r.Drive = limit.New(r.watched, limit.Options{Line: r.line, Paced: true, Calls: 64})
	r.line.Set(units.Rates{Read: rate, Write: rate}, units.Timetable{})
	return r
}

func (r *pacedRig) put(ctx context.Context, name string, n int) error {
	return drivetest.Put(ctx, r, name, make([]byte, n), int64(n), 1<<20)
}

// Uploads that take far longer than any timeout go out evenly, repeated parts included, and metadata
// passes between them.
func TestPacedUploads(t *testing.T) {
	for name, class := range map[string]func(context.Context) context.Context{"upkeep": drive.Background, "clients": context.WithoutCancel} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const rate, size = 16 << 10, 2<<20 + 1000
				r := newPacedRig(t, rate)
				var parts, running atomic.Int64
				r.api.SetRule(func(q mem.Request) (o mem.Outcome) {
					if q.Op == mem.Part && q.Len == 1<<20 && parts.Add(1) == 1 {
						o.Err = fsapi.Busy
					}
					return o
				})
				first := r.store.Requests().Sent
				for i := range 3 {
					running.Add(1)
					go func() {
						defer running.Add(-1)
						check(t, r.put(class(t.Context()), fmt.Sprint("seg/", i), size))
					}()
				}
				start := time.Now()
				var meta sync.WaitGroup
				meta.Go(func() {
					time.Sleep(time.Minute)
					check(t, r.put(drive.Essential(t.Context()), "meta/1", rate))
					if took := time.Since(start) - time.Minute; took > 6*time.Second {
						t.Errorf("a second's worth of metadata took %v", took)
					}
				})
				for last := first; running.Load() > 0; {
					time.Sleep(time.Second)
					now := r.store.Requests().Sent
					if now-last > rate*3/2 {
						t.Errorf("%d bytes went out in one second", now-last)
					}
					last = now
				}
				meta.Wait()
				q := r.store.Requests()
				if want := time.Duration((q.Sent-first)/rate) * time.Second; q.Sent-first < 3*size+1<<20 || time.Since(start) > want*11/10 || q.Retries != 1 {
					t.Errorf("%+v in %v", q, time.Since(start))
				}
				if s := r.watched.Status(); s.LastErr != nil {
					t.Errorf("the drive: %+v", s)
				}
			})
		})
	}
}

// A paced download outlasts its timeouts; a bucket that hangs is still noticed.
func TestPacedDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPacedRig(t, 0)
		check(t, r.put(t.Context(), "x", 1<<20))
		r.line.Set(units.Rates{Read: 4 << 10}, units.Timetable{})
		if took := read(t, t.Context(), r, 1<<20, 1); took < 250*time.Second || took > 260*time.Second || r.store.Requests().Retries != 0 {
			t.Errorf("1 MiB at 4 KiB/s took %v: %+v", took, r.store.Requests())
		}
		r.api.SetRule(func(mem.Request) mem.Outcome { return mem.Outcome{Hang: true} })
		if _, err := r.ReadAt(t.Context(), "x", 0, make([]byte, 1)); !errors.Is(err, fsapi.TimedOut) {
			t.Errorf("a read that hangs: %v", err)
		}
	})
}

// An upload speeds up when the schedule says so, and when its drive is closed.
func TestPacedBySchedule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newPacedRig(t, 0)
		start := time.Now()
		schedule, err := units.ParseTimetable(start.Format("15:04") + ",1KiB " + start.Add(2*time.Minute).Format("15:04") + ",off")
		check(t, err)
		r.line.Set(units.Rates{}, schedule)
		check(t, r.put(t.Context(), "x", 1<<20))
		if took := time.Since(start); took < 2*time.Minute || took > 2*time.Minute+2*time.Second {
			t.Errorf("it took %v", took)
		}
		time.Sleep(24*time.Hour - 2*time.Minute)
		var wg sync.WaitGroup
		wg.Go(func() { _ = r.put(t.Context(), "y", 1<<20) }) // it may fail
		synctest.Wait()
		start = time.Now()
		check(t, r.Close())
		if wg.Wait(); time.Since(start) > 2*time.Second {
			t.Errorf("closing took %v", time.Since(start))
		}
	})
}
