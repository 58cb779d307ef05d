package tikv

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tikv/client-go/v2/testutils"
	client "github.com/tikv/client-go/v2/tikv"
	"github.com/tikv/client-go/v2/tikvrpc"
	pd "github.com/tikv/pd/client"
	"github.com/tikv/pd/client/clients/tso"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/kvtest"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/test/harness"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster is the client's own cluster in memory, with as many regions as there are
// split keys and one more.
func cluster(t testing.TB, hijack func(client.Client) client.Client, split ...string) *client.KVStore {
	t.Helper()
	rpc, nodes, placement, err := testutils.NewMockTiKV("", nil)
	must(t, err)
	var keys [][]byte
	for _, k := range split {
		keys = append(keys, []byte(k))
	}
	testutils.BootstrapWithMultiRegions(nodes, keys...)
	kv, err := client.NewTestTiKVStore(&draining{Client: rpc}, &hasty{Client: placement, began: time.Now()}, hijack, nil, 0)
	must(t, err)
	t.Cleanup(func() { must(t, kv.Close()) })
	return kv
}

// draining is a mock cluster that closes between requests. The client resolves locks in goroutines that its Close
// does not wait for, and the mock's database panics if it is closed under one.
type draining struct {
	client.Client

	mu     sync.RWMutex // held shared by a request
	closed bool         // guarded by mu
}

func (d *draining) SendRequest(ctx context.Context, addr string, req *tikvrpc.Request, timeout time.Duration) (*tikvrpc.Response, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.closed {
		return nil, context.Canceled
	}
	return d.Client.SendRequest(ctx, addr, req, timeout)
}

func (d *draining) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	return d.Client.Close()
}

// hasty is a PD whose time runs fast, so that locks nobody removes end soon.
type hasty struct {
	pd.Client
	began time.Time

	mu      sync.Mutex
	last, n int64 // guarded by mu
}

func (h *hasty) GetTS(context.Context) (physical, logical int64, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now := h.began.UnixMilli() + 100*time.Since(h.began).Milliseconds(); now > h.last {
		h.last, h.n = now, 0
	}
	h.n++
	return h.last, h.n, nil
}

func (h *hasty) GetTSAsync(context.Context) tso.TSFuture { return moment{h} }

type moment struct{ h *hasty }

func (m moment) Wait() (physical, logical int64, err error) { return m.h.GetTS(context.Background()) }

// small makes many transactions of a short history, in two regions.
func small(t testing.TB) Options {
	c := cluster(t, nil, "strake/test\x00km")
	return Options{Client: NewClient(c, "tikv://mock/test", "test"), WriterName: "here", LayerBytes: 4 << 10, CacheBytes: 64 << 10, FenceCheckInterval: -1, Log: slog.New(slog.DiscardHandler)}
}

func open(t testing.TB, o Options) *Engine {
	t.Helper()
	e, err := Open(t.Context(), o)
	must(t, err)
	return e
}

type place struct{ o Options }

func (p place) Open(t *testing.T) kv.Engine { return open(t, p.o) }

func TestConformance(t *testing.T) {
	harness.Slow(t)
	kvtest.Run(t, kvtest.Subject{
		Open:    func(t *testing.T) kv.Engine { return open(t, small(t)) },
		Durable: func(t *testing.T) kvtest.Place { return place{small(t)} },
		Faulty: func(t *testing.T) (kv.Engine, func(fsapi.Kind)) {
			o := small(t)
			var kind atomic.Int64
			o.SyncTimeout = -1
			o.Clock = clocktest.FixedTimers(clock.Real, time.Millisecond)
			o.beforeCommit = func() error {
				if k := fsapi.Kind(kind.Load()); k != fsapi.Other {
					return fsapi.Errorf(k, "the cluster fails")
				}
				return nil
			}
			return open(t, o), func(k fsapi.Kind) { kind.Store(int64(k)) }
		},
	})
}
