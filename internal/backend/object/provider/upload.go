package provider

import (
	"context"
	"io"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// What a connection on which nothing was sent for a time is allowed to have in the
// kernel still: the largest send buffer (tcp(7), tcp_wmem), on a line on which one of
// several uploads has as many bytes a second.
const (
	sendBuffer = 4 << 20
	slowest    = 16 << 10
)

// patience is how long nothing of a body of so many bytes may move.
func (s *Store) patience(size int64) time.Duration {
	return s.opts.Timeout + time.Duration(min(size, sendBuffer)/slowest)*time.Second
}

// payload describes the body of a request.
type payload struct {
	size  int64         // bytes of the object that count as sent by it
	most  int64         // bytes that it may have
	moved *atomic.Int64 // counts those that were taken
}

// upload is one attempt that sends a body. However long it takes on a slow line, it goes on while
// something moves: one that was ended after a time would begin anew, and again, and
// fill the line for ever.
func (s *Store) upload(ctx context.Context, counter *atomic.Int64, body payload, call func(context.Context) error) error {
	one, cancel := context.WithCancel(ctx)
	defer cancel()
	out := &sending{ctx: one, pacer: s.opts.Send, sent: &s.counts.sent, uplink: &s.uplink, size: body.size}
	out.left.Store(body.size)
	defer s.uplink.join(out, s.counts.IsBackground != nil && s.counts.IsBackground(ctx))()
	limit := s.patience(body.most)
	var stuck atomic.Bool
	stop := watch(body.moved, limit, func() {
		stuck.Store(true)
		cancel()
	})
	counter.Add(1)
	err := call(context.WithValue(one, sendingKey{}, out))
	stop()
	switch {
	case err == nil:
		out.count(body.size) // an API may have no wire, or hold the last part back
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
		if out, ok := attempt.Value(sendingKey{}).(*sending); ok && out.left.Load() <= 0 {
			_ = clock.Sleep(ctx, clock.Real, limit) // release ends it early
		}
		cancel()
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// looks is how often one looks whether something moved, before it is said that
// nothing did.
const looks = 4

// watch calls stuck once moved has not changed for limit, or some more, unless stop
// was called before; it has returned by the end of stop.
func watch(moved *atomic.Int64, limit time.Duration, stuck func()) (stop func()) {
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(limit / looks)
		defer tick.Stop()
		for last, idle := moved.Load(), 0; idle < looks; {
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

// moving counts the bytes that are read.
type moving struct {
	io.ReaderAt
	moved atomic.Int64
}

func (m *moving) ReadAt(p []byte, off int64) (int, error) {
	n, err := m.ReaderAt.ReadAt(p, off)
	m.moved.Add(int64(n))
	return n, err
}
