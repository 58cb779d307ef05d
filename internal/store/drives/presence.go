package drives

import (
	"context"
	"crypto/sha256"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
)

// A shared engine fences its own servers, but not a copy that was restored elsewhere. Its bucket drives have no generations,
// so the server answers knocks there with a presence mark (D17).

// PresencePoll is the pause between reads of the knock by the server of a shared engine, and the longest of any server. With
// the engine's own polls, an idle day has under 500 reads (D26).
const PresencePoll = 15 * time.Minute

// engineName identifies the shared engine of n in presence marks.
func engineName(n *datadir.Node) string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(BucketPlace(n.Config.Engine.URL))))
}

// runPresence answers knocks on all claimed bucket drives until ctx ends. A bucket that hangs delays no other.
func (g *Guard) runPresence(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	started := map[fsapi.DriveID]*watch.Drive{}
	for {
		for _, e := range g.t.List() {
			if e.Kind == KindBucket && e.Watch != nil && e.Watch != started[e.ID] && !g.Preserved(e.ID) {
				started[e.ID] = e.Watch
				work.Go(func() { g.answerKnocks(ctx, e.ID, e.Watch) })
			}
		}
		if clock.Sleep(ctx, clock.Aligned(g.n.Clock), dirPoll) != nil {
			return
		}
	}
}

// answerKnocks keeps the presence mark of d until d is closed or ctx ends. A server that has lost the drive cannot write it.
func (g *Guard) answerKnocks(ctx context.Context, id fsapi.DriveID, d *watch.Drive) {
	m := rollback.Mark{Lineage: engineName(g.n), Incarnation: g.t.incarnation(id).String(), Process: g.self, Store: g.store(), IdlePoll: PresencePoll}
	write := func(ctx context.Context) error {
		m.Generation++
		m.Time = g.n.Clock.Now().UTC()
		return rollback.WritePresence(ctx, d, m)
	}
	answered, due := "", true
	for {
		knock, err := rollback.ReadKnock(ctx, d)
		if err == nil && knock != answered {
			answered, due = knock, true
		}
		if due {
			err = write(ctx)
			due = err != nil
		}
		pause := PresencePoll
		if err != nil && !refusesWrites(err) { // a knock may be waiting
			pause = time.Minute
		}
		stopping := clock.Sleep(ctx, g.n.Clock, pause) != nil
		if g.t.Get(id).Watch != d {
			return
		}
		if stopping {
			break
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	m.Closed = true
	_ = write(ctx) // without it, a restore waits as after a crash
}
