package follower

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// slowReplica answers each barrier after a round trip, with a new State.
type slowReplica struct {
	mu   sync.Mutex
	sent map[*State]time.Time
	hang bool
}

const roundTrip = time.Millisecond

func (*slowReplica) Following() bool { return true }

func (*slowReplica) VolumeID(context.Context, string) (fsapi.VolumeID, error) { return 1, nil }

type unreadTail struct{ kv.Tail }

func (unreadTail) Close() {}

func (*slowReplica) Tail() (kv.Tail, kv.Seq, error) { return unreadTail{}, 0, nil }

func (r *slowReplica) Barrier(ctx context.Context, _ []fsapi.VolumeID) (*State, error) {
	s := new(State)
	r.mu.Lock()
	r.sent[s] = time.Now()
	hang := r.hang
	r.mu.Unlock()
	if hang {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	time.Sleep(roundTrip)
	return s, nil
}

func newBarriers() (*slowReplica, *barriers) {
	r := &slowReplica{sent: map[*State]time.Time{}}
	return r, &NewReads(r, nil, slog.New(slog.DiscardHandler)).barriers
}

func ask(t *testing.T, bs *barriers) *State {
	s, release := bs.await(t.Context(), 1)
	release()
	return s
}

func TestRequestsShareOnlyLaterBarriers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const clients, each = 32, 100
		r, bs := newBarriers()
		var all sync.WaitGroup
		for c := range clients {
			all.Go(func() {
				for range each {
					time.Sleep(time.Duration(c+1) * 70 * time.Microsecond)
					arrived := time.Now()
					s := ask(t, bs)
					r.mu.Lock()
					if r.sent[s].Before(arrived) {
						t.Errorf("a request of %v got a barrier of %v", arrived, r.sent[s])
					}
					r.mu.Unlock()
				}
			})
		}
		if all.Wait(); len(r.sent) > 2*each {
			t.Errorf("%d barriers for %d requests", len(r.sent), clients*each)
		}
	})
}

func TestSingleClientIsNotDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, bs := newBarriers()
		began := time.Now()
		for range 10 {
			ask(t, bs)
		}
		if took := time.Since(began); took != 10*roundTrip {
			t.Errorf("10 requests took %v", took)
		}
	})
}

func TestLaggingNodeDelaysRequestsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, bs := newBarriers()
		r.hang = true
		if ask(t, bs) != nil {
			t.Fatal("a barrier that failed has a result")
		}
		for range 100 {
			time.Sleep(50 * time.Millisecond)
			if began := time.Now(); ask(t, bs) != nil || time.Since(began) > 0 {
				t.Fatal("a request waits for a node that is known to lag")
			}
		}
		r.mu.Lock()
		r.hang = false
		r.mu.Unlock()
		time.Sleep(barrierTimeout + probeInterval)
		ask(t, bs)
		if time.Sleep(2 * roundTrip); ask(t, bs) == nil {
			t.Error("the node has caught up, and is not used")
		}
	})
}
