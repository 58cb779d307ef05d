package kvtest

import (
	"context"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
)

// Counted wraps an engine and counts the keys that are read in views and snapshots, but not in Update.
// Scaling tests compare this count, which unlike time does not depend on the machine's load.
type Counted struct {
	kv.Engine
	keys atomic.Int64
}

// Reads returns the number of keys that are read, by any goroutine, while fn runs.
func (c *Counted) Reads(fn func()) int64 {
	before := c.keys.Load()
	fn()
	return c.keys.Load() - before
}

// View implements kv.Engine.
func (c *Counted) View(ctx context.Context, fn func(r kv.Reader) error) error {
	return c.Engine.View(ctx, func(r kv.Reader) error { return fn(countedReader{r, c}) })
}

// Snapshot implements kv.Engine.
func (c *Counted) Snapshot() (kv.Snapshot, error) {
	s, err := c.Engine.Snapshot()
	if err != nil {
		return nil, err
	}
	return countedSnapshot{s, countedReader{s, c}}, nil
}

type countedReader struct {
	r kv.Reader
	c *Counted
}

func (r countedReader) Get(key []byte) ([]byte, bool, error) {
	r.c.keys.Add(1)
	return r.r.Get(key)
}

func (r countedReader) Counter(key []byte) (int64, error) {
	r.c.keys.Add(1)
	return r.r.Counter(key)
}

func (r countedReader) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	return r.r.Scan(from, to, func(k, v []byte) (bool, error) {
		r.c.keys.Add(1)
		return fn(k, v)
	})
}

type countedSnapshot struct {
	kv.Snapshot
	r countedReader
}

func (s countedSnapshot) Get(key []byte) ([]byte, bool, error) { return s.r.Get(key) }
func (s countedSnapshot) Counter(key []byte) (int64, error)    { return s.r.Counter(key) }
func (s countedSnapshot) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	return s.r.Scan(from, to, fn)
}
