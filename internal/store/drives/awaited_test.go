package drives

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/fault"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/test/harness"
)

func TestWaitingClientEndsTheBackoff(t *testing.T) {
	n, _, _ := driveRig(t)
	id := n.Table.ByName("main")
	below := fault.New(n.Table.Get(id).Watch, func(fault.Call) fault.Outcome { return fault.Outcome{Err: fsapi.Busy} }, nil)
	w := watch.New(below, watch.Options{MaxFailures: 1, CoolDown: time.Hour})
	if w.Probe(t.Context()); Healthy(w) {
		t.Fatal("the breaker is closed")
	}
	below.SetRule(nil)
	n.Table.mu.Lock()
	n.Table.watched[id] = w
	n.Table.mu.Unlock()

	ctx, cancel := context.WithCancel(t.Context())
	var loop sync.WaitGroup
	defer loop.Wait()
	defer cancel()
	loop.Go(func() { probeAwaited(ctx, n.Manager) })
	harness.Eventually(t, "the drive is online", func() error {
		if n.Table.ProbeSoon(); !Healthy(w) {
			return fmt.Errorf("%+v", w.Status())
		}
		return nil
	})
}

func TestUnreachableBucketIsSeldomOpened(t *testing.T) {
	clk := clocktest.NewManual(time.Now())
	table := newTable(&Options{Node: &datadir.Node{Clock: clk}})
	table.recs[1], table.errs[1] = meta.DriveRecord{ID: 1, Kind: KindBucket, Where: "s3://bucket"}, fsapi.IO
	attempts := 0
	for range 24 * time.Hour / HealthInterval {
		if clk.Advance(HealthInterval); len(table.dueForRetry()) > 0 {
			attempts++
			table.backOffLocked(1, fsapi.IO)
		}
	}
	if attempts < 144 || attempts > 200 {
		t.Errorf("%d attempts in a day", attempts)
	}
}
