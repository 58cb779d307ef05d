package tikv

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/tikvrpc"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

// wire is the connection to a cluster, on which requests and answers get lost.
type wire struct {
	client.Client
	rule *atomic.Pointer[func(tikvrpc.CmdType) fate] // nil: all arrive
}

// fate is what becomes of a request.
type fate int

const (
	arrives fate = iota
	isLost
	answerIsLost
)

var errWire = errors.New("connection reset")

func (w wire) SendRequest(ctx context.Context, addr string, req *tikvrpc.Request, timeout time.Duration) (*tikvrpc.Response, error) {
	f := arrives
	if rule := w.rule.Load(); rule != nil {
		f = (*rule)(req.Type)
	}
	if f == isLost {
		return nil, errWire
	}
	r, err := w.Client.SendRequest(ctx, addr, req, timeout)
	if f == answerIsLost {
		return nil, errWire
	}
	return r, err
}

// wired is a cluster whose connection a test can cut.
func wired(t testing.TB) (o Options, set func(rule func(tikvrpc.CmdType) fate)) {
	var rule atomic.Pointer[func(tikvrpc.CmdType) fate]
	kv := cluster(t, func(c client.Client) client.Client { return wire{c, &rule} })
	o = small(t)
	o.Client = NewClient(kv, "tikv://mock/test", "test")
	return o, func(r func(tikvrpc.CmdType) fate) {
		if r == nil {
			rule.Store(nil)
		} else {
			rule.Store(&r)
		}
	}
}

// withShortReads runs fn while lost reads fail soon. On a busy machine others may fail too, so fn must not need a read
// to succeed at its first attempt.
func withShortReads(e *Engine, fn func() error) error {
	set := func(d time.Duration) {
		e.s.commitMu.Lock() // only commits read in the background
		defer e.s.commitMu.Unlock()
		e.s.opts.ReadTimeout = d
	}
	set(200 * time.Millisecond)
	defer set(DefaultReadTimeout)
	return fn()
}

// counted is what the engine has for the keys that TestLostAnswers writes.
func counted(t *testing.T, e kv.Engine) (sum int64, last string) {
	t.Helper()
	must(t, e.View(t.Context(), func(r kv.Reader) error {
		n, err := r.Counter([]byte("n"))
		sum = n
		if err != nil {
			return err
		}
		v, _, err := r.Get([]byte("last"))
		last = string(v)
		return err
	}))
	return sum, last
}

// TestLostAnswers: a transaction of which it is not known whether it took place counts
// once, however often that happens.
func TestLostAnswers(t *testing.T) {
	harness.Slow(t)
	o, set := wired(t)
	rnd := rand.New(rand.NewPCG(1, 2))
	var mu sync.Mutex
	left, attempts := 0, 0 // requests that are lost yet; attempts to commit
	lossy := func(c tikvrpc.CmdType) fate {
		mu.Lock()
		defer mu.Unlock()
		if left == 0 && c == tikvrpc.CmdCommit && rnd.IntN(3) == 0 {
			left = 1 + rnd.IntN(30)
		}
		if left == 0 {
			return arrives
		}
		left--
		return fate(1 + rnd.IntN(2))
	}
	o.beforeCommit = func() error { attempts++; return nil }
	o.Clock = clocktest.FixedTimers(clock.Real, time.Millisecond)
	want := int64(0)
	for round := range 3 {
		e := open(t, o)
		if n, _ := counted(t, e); n != want {
			t.Fatalf("round %d: the counter is %d after reopening, want %d", round, n, want)
		}
		set(lossy)
		for i := range 8 {
			err := withShortReads(e, func() error {
				_, err := e.Update(t.Context(), kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error {
					tx.Add([]byte("n"), 1)
					tx.Put([]byte("last"), fmt.Append(nil, round, i))
					return nil
				})
				return err
			})
			must(t, err)
			want++
			if n, last := counted(t, e); n != want || last != fmt.Sprint(round, i) {
				t.Fatalf("round %d: the counter is %d and the last is %q after update %d, want %d", round, n, last, i, want)
			}
		}
		set(nil)
		must(t, e.Close())
	}
	if attempts <= int(want) {
		t.Error("no transaction was tried again: the test says nothing")
	}
}

// TestTakeOver: who opens a store has everything that was synced, and the writer before
// him is refused.
func TestTakeOver(t *testing.T) {
	o := small(t)
	a := open(t, o)
	put := func(e kv.Engine, key string, sync bool) error {
		_, err := e.Update(t.Context(), kv.UpdateOptions{Sync: sync}, func(tx kv.Tx) error { tx.Put([]byte(key), []byte("v")); return nil })
		return err
	}
	must(t, put(a, "synced", true))
	must(t, put(a, "late", false))
	o.WriterName = "there"
	b := open(t, o)
	if err := a.Sync(t.Context()); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("the earlier writer's sync: %v", err)
	}
	if err := a.CheckFence(t.Context()); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("the earlier writer's check: %v", err)
	}
	if err := put(a, "later", false); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("the earlier writer's next update: %v", err)
	}
	must(t, b.CheckFence(t.Context()))
	must(t, put(b, "new", true))
	must(t, b.View(t.Context(), func(r kv.Reader) error {
		for key, want := range map[string]bool{"synced": true, "late": false, "later": false, "new": true} {
			if _, ok, err := r.Get([]byte(key)); ok != want || err != nil {
				t.Errorf("%s is there: %v, %v", key, ok, err)
			}
		}
		return nil
	}))
	if err := a.Close(); !errors.Is(err, fsapi.Fenced) {
		t.Errorf("the earlier writer's end: %v", err)
	}
	must(t, b.Close())
}

// TestCollect: what was replaced may go, but not what somebody reads.
func TestCollect(t *testing.T) {
	o := small(t)
	o.GCAge = time.Hour
	e := open(t, o)
	snap, err := e.Snapshot()
	must(t, err)
	must(t, e.s.setSafePoint(t.Context(), safePointTTL))
	must(t, e.s.collectGarbage(t.Context()))
	must(t, e.s.refreshTimestamp(t.Context()))
	if held := e.s.pins.oldest(e.s.view.Load); held >= e.s.view.Load().ts {
		t.Errorf("PD is told %d, though a snapshot is older than %d", held, e.s.view.Load().ts)
	}
	must(t, snap.Close())
	if free := e.s.pins.oldest(e.s.view.Load); free != e.s.view.Load().ts {
		t.Errorf("PD is told %d, though nothing older than %d is read", free, e.s.view.Load().ts)
	}
	must(t, e.Close())
}

// TestTakeOverDuringCommit has another take over while a transaction of the writer
// stands between its two phases: it is in the store wholly or not at all.
func TestTakeOverDuringCommit(t *testing.T) {
	o, set := wired(t)
	a := open(t, o)
	reached, goOn := make(chan struct{}), make(chan struct{})
	var once atomic.Bool
	set(func(c tikvrpc.CmdType) fate {
		if c == tikvrpc.CmdCommit && once.CompareAndSwap(false, true) {
			close(reached)
			<-goOn
		}
		return arrives
	})
	ended := make(chan error)
	go func() {
		_, err := a.Update(context.Background(), kv.UpdateOptions{Sync: true}, func(tx kv.Tx) error {
			tx.Put([]byte("a"), []byte("v"))
			tx.Put([]byte("z"), []byte("v"))
			return nil
		})
		ended <- err
	}()
	<-reached
	b := open(t, o) // waits until the lock has run out
	close(goOn)
	err := <-ended
	there := 0
	must(t, b.View(t.Context(), func(r kv.Reader) error {
		return r.Scan([]byte{0}, nil, func(_, _ []byte) (bool, error) { there++; return true, nil })
	}))
	if err == nil && there != 2 || err != nil && (there != 0 || !errors.Is(err, fsapi.Fenced)) {
		t.Errorf("the commit ended with %v, and %d of its 2 keys are there", err, there)
	}
	_ = a.Close() // it is fenced
	must(t, b.Close())
}

// TestAway: while the cluster does not answer, what was written can be read, and nothing
// more is taken; afterwards all of it is there.
func TestAway(t *testing.T) {
	o, set := wired(t)
	o.SyncTimeout = -1
	e := open(t, o)
	put := func(key string) error {
		_, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error { tx.Put([]byte(key), []byte("v")); return nil })
		return err
	}
	must(t, put("a"))
	set(func(tikvrpc.CmdType) fate { return isLost })
	if err := withShortReads(e, func() error { return e.Sync(t.Context()) }); err == nil {
		t.Fatal("a cluster that is away has taken something")
	}
	if err := put("refused"); err == nil {
		t.Error("a write is taken although none can be kept")
	}
	must(t, e.View(t.Context(), func(r kv.Reader) error {
		if _, ok, err := r.Get([]byte("a")); !ok || err != nil {
			t.Errorf("what was written before is there: %v, %v", ok, err)
		}
		return nil
	}))
	set(nil)
	harness.Eventually(t, "writes are accepted again", func() error { return put("b") })
	must(t, e.Close())
	e = open(t, o)
	var keys []string
	must(t, e.View(t.Context(), func(r kv.Reader) error {
		return r.Scan([]byte{0}, nil, func(k, _ []byte) (bool, error) { keys = append(keys, string(k)); return true, nil })
	}))
	if fmt.Sprint(keys) != "[a b]" {
		t.Errorf("the store has %v", keys)
	}
	must(t, e.Close())
}

// Layers that fill up while an older one is being committed stay visible, and are committed later.
func TestLayersFillDuringCommit(t *testing.T) {
	o := small(t)
	var duringCommit func()
	o.beforeCommit = func() error {
		duringCommit()
		return nil
	}
	e := open(t, o)
	fillLayer := func() {
		if _, err := e.Update(t.Context(), kv.UpdateOptions{}, func(tx kv.Tx) error {
			tx.Put([]byte("filler"), make([]byte, o.LayerBytes))
			tx.Add([]byte("n"), 1)
			return nil
		}); err != nil {
			t.Error(err)
		}
	}
	duringCommit = sync.OnceFunc(func() {
		for range 3 {
			fillLayer()
		}
	})
	fillLayer()
	must(t, e.Sync(t.Context()))
	if n, _ := counted(t, e); n != 4 {
		t.Errorf("%d of 4 batches are visible", n)
	}
	must(t, e.Close())
	e = open(t, o)
	if n, _ := counted(t, e); n != 4 {
		t.Errorf("%d of 4 batches are in TiKV", n)
	}
	must(t, e.Close())
}
