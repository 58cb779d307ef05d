package erasure

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/klauspost/reedsolomon"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
)

// Config configures a Coder. Zero fields take their defaults.
type Config struct {
	// Memory limits the buffers of one strip, in bytes. It is divided among the shards, and each share sets the
	// size of that shard's reads and writes. A share is at least one block. The default is DefaultMemory.
	Memory int64
	// Workers is the number of goroutines that encode or decode a strip. The default is host.Cores.
	Workers int
}

// DefaultMemory is Config.Memory's default in bytes.
const DefaultMemory = 16 << 20

// Coder encodes, reads, rebuilds and verifies shards. It caches coding matrices and buffers, so it should be
// long-lived. It is safe for concurrent use.
type Coder struct {
	cfg     Config
	buffers sync.Pool // *[]byte

	mu    sync.Mutex
	codes map[[2]int]reedsolomon.Encoder // by k, m; guarded by mu
}

// New returns a Coder with the given limits.
func New(cfg Config) *Coder {
	if cfg.Memory <= 0 {
		cfg.Memory = DefaultMemory
	}
	if cfg.Workers <= 0 {
		cfg.Workers = host.Cores()
	}
	return &Coder{cfg: cfg, codes: map[[2]int]reedsolomon.Encoder{}}
}

// code validates l and returns the Reed-Solomon encoder for its K and M.
func (c *Coder) code(l Layout) (reedsolomon.Encoder, error) {
	if err := l.Check(); err != nil {
		return nil, err
	}
	key := [2]int{l.K, l.M}
	c.mu.Lock()
	defer c.mu.Unlock()
	if rs := c.codes[key]; rs != nil {
		return rs, nil
	}
	// Disable the library's parallelism: runWorkers spreads whole rows over goroutines, which also parallelizes
	// their checksums.
	rs, err := reedsolomon.New(l.K, l.M, reedsolomon.WithMaxGoroutines(1))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "make the code %d+%d: %w", l.K, l.M, err)
	}
	c.codes[key] = rs
	return rs, nil
}

// stripRows returns the number of rows that fit in Config.Memory, from 1 to l.Rows().
func (c *Coder) stripRows(l Layout) int {
	n := c.cfg.Memory / int64(l.Shards()) / int64(l.BlockSize+sumSize)
	return int(min(max(n, 1), int64(l.Rows())))
}

// buffer returns a pooled buffer of n bytes with undefined content. Return it with release.
func (c *Coder) buffer(n int) *[]byte {
	if p, ok := c.buffers.Get().(*[]byte); ok && cap(*p) >= n {
		*p = (*p)[:n]
		return p
	}
	b := make([]byte, n)
	return &b
}

func (c *Coder) release(p *[]byte) { c.buffers.Put(p) }

// runWorkers calls fn for 0 to n-1 on up to Config.Workers goroutines. It stops early after an error.
func (c *Coder) runWorkers(n int, fn func(i int) error) error {
	if n == 1 || c.cfg.Workers == 1 {
		for i := range n {
			if err := fn(i); err != nil {
				return err
			}
		}
		return nil
	}
	var next atomic.Int64
	return parallel(min(c.cfg.Workers, n), func(int) error {
		for {
			i := int(next.Add(1)) - 1
			if i >= n {
				return nil
			}
			if err := fn(i); err != nil {
				next.Store(int64(n))
				return err
			}
		}
	})
}

// parallel calls fn for 0 to n-1, each in its own goroutine. It waits for all calls, and returns the error with
// the lowest index.
func parallel(n int, fn func(i int) error) error {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { errs[i] = fn(i) })
	}
	wg.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// contextError returns ctx.Err() with an fsapi kind.
func contextError(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "work on shards")
	}
	return nil
}

// shardName describes a shard for error messages.
func shardName(id fsapi.SegmentID, l Layout, index int) string {
	return fmt.Sprintf("shard %d (%d+%d) of segment %s", index, l.K, l.M, id)
}
