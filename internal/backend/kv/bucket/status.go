package bucket

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object"
)

// Status describes an engine for operators.
type Status struct {
	Store    string // URL
	Holder   string
	Epoch    uint64
	Manifest uint64 // number of the newest checkpoint; 0: none yet
	Tables   int    // in that checkpoint
	// Pending is the size in bytes of the batches awaiting upload, and Journal that of the journal since the last checkpoint.
	Pending, Journal int64
	// Down is when writes to the bucket began to fail, or zero. Err is the last such error.
	Down time.Time
	Err  error
	// Cached is the size of the disk cache in bytes.
	Cached   int64
	Requests object.Requests
}

// Status returns the engine's status without doing I/O.
func (e *Engine) Status() Status {
	s := e.s
	st := Status{Store: s.remote.Info().URL, Holder: s.o.Holder, Epoch: s.journal.epoch, Pending: s.queue.size(), Journal: s.journal.size(), Requests: s.remote.Requests()}
	st.Down, st.Err = s.remote.outage.state()
	c := s.chain.summary.Load()
	st.Manifest, st.Tables = c.number, c.tables
	s.cache.mu.Lock()
	defer s.cache.mu.Unlock()
	st.Cached = s.cache.bytes
	return st
}

// Outage returns the error with which writes to the bucket currently fail, or nil.
func (e *Engine) Outage() error {
	_, err := e.s.remote.outage.state()
	return err
}

// Stats implements kv.Engine. Failure also reports that an idle engine has been fenced.
func (e *Engine) Stats() kv.Stats {
	st := e.Engine.Stats()
	if st.Failure == nil {
		st.Failure = e.s.failure()
	}
	return st
}

// Checkpoint writes a checkpoint now, so that the next start has nothing to replay.
func (e *Engine) Checkpoint(ctx context.Context) error { return e.s.checkpoint(ctx) }

// CheckFence returns fsapi.Fenced if another writer took over before the call. It makes one request and is safe for
// concurrent use.
func (e *Engine) CheckFence(ctx context.Context) error {
	if err := e.s.failure(); err != nil {
		return err
	}
	if err := e.s.checkFence(ctx); err != nil {
		return err
	}
	return e.s.failure()
}
