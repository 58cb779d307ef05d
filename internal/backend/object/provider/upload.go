package provider

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// An upload seems stalled while the kernel drains its send buffer. The stall timeout allows for the largest
// buffer (tcp_wmem in tcp(7)) to drain at minSendRate bytes per second, one upload's share of a slow link.
const (
	sendBuffer  = 4 << 20
	minSendRate = 16 << 10
)

// stallTimeout returns how long the upload of a body of size bytes may go without progress.
func (s *Store) stallTimeout(size int64) time.Duration {
	return s.opts.Timeout + time.Duration(min(size, sendBuffer)/minSendRate)*time.Second
}

// payload describes the body of a request.
type payload struct {
	size    int64         // object bytes to count as sent by this request
	maxSize int64         // upper bound of the body's size, for the stall timeout
	moved   *atomic.Int64 // counts the bytes read from the body
}

// upload makes one attempt to send a body. It has no deadline, and times out only if it stalls. With a
// deadline, an upload on a slow link would restart for ever and saturate the link.
func (s *Store) upload(ctx context.Context, counter *atomic.Int64, body payload, call func(context.Context) error) error {
	attemptCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &uploadAttempt{ctx: attemptCtx, pacer: s.opts.Send, sent: &s.counts.sent, uplink: &s.uplink, size: body.size}
	out.left.Store(body.size)
	defer s.uplink.join(out, s.counts.IsBackground != nil && s.counts.IsBackground(ctx))()
	limit := s.stallTimeout(body.maxSize)
	var stuck atomic.Bool
	stop := watchProgress(body.moved, limit, func() {
		stuck.Store(true)
		cancel()
	})
	counter.Add(1)
	err := call(context.WithValue(attemptCtx, uploadAttemptKey{}, out))
	stop()
	switch {
	case err == nil:
		out.count(body.size) // an API may bypass PaceBody, or defer the last part
		return nil
	case ctx.Err() != nil:
		return ctx.Err()
	case stuck.Load():
		return fsapi.Errorf(fsapi.TimedOut, "nothing moved for %v: %w", limit, err)
	}
	return err
}

// awaitResponse returns the context for a part's request, given that of an attempt by upload. It ends with
// the attempt, or limit later if the whole body has been sent. The provider stores such a part even if
// the connection is closed, and a part that is stored after the abort of its upload stays and is billed.
func awaitResponse(attempt context.Context, limit time.Duration) (_ context.Context, release func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(attempt))
	stop := context.AfterFunc(attempt, func() {
		if out, ok := attempt.Value(uploadAttemptKey{}).(*uploadAttempt); ok && out.left.Load() <= 0 {
			_ = clock.Sleep(ctx, clock.Real, limit) // release ends it early
		}
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// stallChecks is the number of consecutive checks without progress that make a stall.
const stallChecks = 4

// watchProgress calls stuck once moved has not changed for at least limit. stop ends the watch, and waits for a
// running call of stuck.
func watchProgress(moved *atomic.Int64, limit time.Duration, stuck func()) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(limit / stallChecks)
		defer tick.Stop()
		for last, idle := moved.Load(), 0; idle < stallChecks; {
			select {
			case <-tick.C:
			case <-quit:
				return
			}
			if now := moved.Load(); now != last {
				last, idle = now, 0
			} else {
				idle++
			}
		}
		stuck()
	}()
	return func() {
		close(quit)
		<-done
	}
}

// countingReader counts the bytes that are read.
type countingReader struct {
	io.ReaderAt
	moved atomic.Int64
}

func (m *countingReader) ReadAt(p []byte, off int64) (int, error) {
	n, err := m.ReaderAt.ReadAt(p, off)
	m.moved.Add(int64(n))
	return n, err
}
