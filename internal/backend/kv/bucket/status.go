package bucket

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Outage returns the error with which writes to the bucket currently fail, or nil.
func (e *Engine) Outage() error {
	_, err := e.s.remote.outage.state()
	return err
}

// WaitingReads counts the downloads of metadata that wait for the bucket, and returns the start and the last error of the oldest.
func (e *Engine) WaitingReads() (n int, since time.Time, cause error) {
	c := e.s.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, f := range c.fetches {
		if f.delay == nil {
			continue
		}
		if n++; n == 1 || f.since.Before(since) {
			since, cause = f.since, f.delay
		}
	}
	return n, since, cause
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

// CheckpointTables returns the number of tables in the newest checkpoint. It waits for a checkpoint in progress.
func (e *Engine) CheckpointTables() int {
	e.s.chain.mu.Lock()
	defer e.s.chain.mu.Unlock()
	return len(e.s.chain.current.tables)
}

// CheckFence returns fsapi.Fenced if another writer took over before the call. It makes one request unless the head
// is damaged, and is safe for concurrent use. It returns fsapi.NoSpace while there is a Rival.
func (e *Engine) CheckFence(ctx context.Context) error {
	if err := e.s.failure(); err != nil {
		return err
	}
	if name, ok := e.Rival(); ok {
		return fsapi.Errorf(fsapi.NoSpace, "kv: %s is too full to be taken over from the server on %s, which may still run", e.s.remote.Info().URL, name)
	}
	if err := e.s.checkFence(ctx); err != nil {
		return err
	}
	return e.s.failure()
}
