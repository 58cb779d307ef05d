package watch_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/fault"
	"github.com/strakefs/strake/internal/backend/drive/mem"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/progress"
)

var halfSecond = &watch.Failover{After: 500 * time.Millisecond}

// scripted is a drive whose reads run a function.
type scripted struct {
	drive.Drive
	read func(ctx context.Context, name string) error
}

func (s scripted) ReadAt(ctx context.Context, name string, _ int64, p []byte) (int, error) {
	return len(p), s.read(ctx, name)
}

func watchScript(read func(context.Context, string) error) *watch.Drive {
	return watch.New(scripted{mem.New(mem.Options{}), read}, watch.Options{})
}

func timeRead(ctx context.Context, d drive.Drive, name string) (time.Duration, error) {
	start := time.Now()
	_, err := d.ReadAt(ctx, name, 0, make([]byte, 64<<10))
	return time.Since(start), err
}

// Only the first read pays for a stall. A reader without another copy waits, and the next stall is found as quickly.
func TestStallIsPaidOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, h := made(t, watch.Options{})
		ctx, p := halfSecond.Apply(t.Context()), make([]byte, 1)
		for _, limit := range []time.Duration{halfSecond.After, 2 * time.Second} {
			h.hang()
			for range 10 {
				if took, err := timeRead(ctx, d, "x"); !errors.Is(err, watch.ErrStalled) || took > limit {
					t.Errorf("after %v: %v", took, err)
				}
				limit = 0
				time.Sleep(time.Second)
			}
			if s := d.Status(); s.State != watch.Online || s.StuckCalls != 1 {
				t.Errorf("%+v", s)
			}
			time.AfterFunc(15*time.Second, h.letGo)
			for _, ctx := range []context.Context{t.Context(), ctx} {
				_, err := d.ReadAt(ctx, "x", 0, p)
				must(t, err)
			}
			synctest.Wait()
		}
	})
}

// A bucket's abandoned request is cancelled, so it cannot show that the bucket is back.
func TestStalledBucketIsRechecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		back := time.Now().Add(time.Minute)
		d := watchScript(func(context.Context, string) error {
			if requests.Add(1); time.Now().After(back) {
				return nil
			}
			time.Sleep(3 * time.Second)
			return fsapi.Busy
		})
		ctx := halfSecond.Apply(t.Context())
		timeRead(ctx, d, "x")
		if time.Sleep(time.Hour); requests.Load() != 2 {
			t.Errorf("%d requests while idle", requests.Load())
		}
		timeRead(ctx, d, "x")
		synctest.Wait()
		_, err := timeRead(ctx, d, "x")
		must(t, err)
	})
}

func TestProgressIsNoStall(t *testing.T) {
	var link chan struct{}
	for name, read := range map[string]func(context.Context, string) error{
		"a queue": func(context.Context, string) error {
			link <- struct{}{}
			time.Sleep(300 * time.Millisecond)
			<-link
			return nil
		},
		"a slow line": func(ctx context.Context, _ string) error {
			for range 200 {
				time.Sleep(300 * time.Millisecond)
				progress.Add(ctx, 1)
			}
			return nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			link = make(chan struct{}, 1)
			d := watchScript(read)
			var readers sync.WaitGroup
			for range 120 {
				readers.Go(func() {
					if took, err := timeRead(halfSecond.Apply(t.Context()), d, "x"); err != nil {
						t.Errorf("%s: after %v: %v", name, took, err)
					}
				})
			}
			readers.Wait()
		})
	}
}

func TestCachedReadsHideNoStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := watchScript(func(ctx context.Context, name string) error {
			if name != "cached" {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		defer d.Close()
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() {
			for range 100 {
				timeRead(t.Context(), d, "cached")
				time.Sleep(100 * time.Millisecond)
			}
		})
		if took, err := timeRead(halfSecond.Apply(t.Context()), d, "x"); !errors.Is(err, watch.ErrStalled) || took > 2*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// A busy bucket is unreachable, and is seldom probed. One that is full or refuses has responded.
func TestBreakerFollowsTheFailure(t *testing.T) {
	for down, up := range map[error]error{fsapi.Busy: fsapi.Access, fsapi.NoDevice: fsapi.NoSpace} {
		synctest.Test(t, func(t *testing.T) {
			requests, answer := 0, down
			below := fault.New(mem.New(mem.Options{}), func(fault.Call) fault.Outcome { requests++; return fault.Outcome{Err: answer} }, nil)
			d := watch.New(below, watch.Options{Metered: true, MaxCoolDown: 10 * time.Minute})
			for range 24 * time.Hour / (5 * time.Second) {
				d.Probe(t.Context())
				time.Sleep(5 * time.Second)
			}
			if s := d.Status(); s.State != watch.Offline || requests > 200 {
				t.Errorf("%v: %s after %d requests in a day", down, s.State, requests)
			}
			answer = up
			for range 2 * watch.DefaultMaxFailures {
				if d.ProbeNow(t.Context()); d.Status().State != watch.Online {
					t.Fatalf("%v: %+v", up, d.Status())
				}
			}
		})
	}
}
