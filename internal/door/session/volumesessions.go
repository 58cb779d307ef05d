package session

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// volumeSessions is the state that the sessions of one volume share. It counts their calls, so that a move can halt the
// volume while none is in flight. Safe for concurrent use.
type volumeSessions struct {
	sessions atomic.Int32
	grace    atomic.Pointer[gracePeriod] // for sessions that moved with the volume; nil: there were none

	joining     sync.Mutex   // held while a session subscribes or unsubscribes
	subscribers *subscribers // nil: there are no sessions; guarded by joining

	mu      sync.Mutex
	calls   int           // in flight; guarded by mu
	halted  chan struct{} // closed when calls may begin again; nil: they may; guarded by mu
	drained chan struct{} // closed when calls is 0; nil: nobody waits for that; guarded by mu
}

func (srv *Server) volumeState(id fsapi.VolumeID) *volumeSessions {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return srv.volumeStateLocked(id)
}

// volumeStateLocked returns the state of a volume, creating it if needed. REQUIRES srv.mu.
func (srv *Server) volumeStateLocked(id fsapi.VolumeID) *volumeSessions {
	if srv.volumes[id] == nil {
		srv.volumes[id] = &volumeSessions{}
	}
	return srv.volumes[id]
}

// lockUnhalted waits until the volume is not halted, and returns with s.mu held unless it fails.
func (s *volumeSessions) lockUnhalted(ctx context.Context) error {
	for s.mu.Lock(); s.halted != nil; s.mu.Lock() {
		halted := s.halted
		s.mu.Unlock()
		if err := awaitClosed(ctx, halted); err != nil {
			return err
		}
	}
	return nil
}

func (s *volumeSessions) beginCall(ctx context.Context) error {
	if err := s.lockUnhalted(ctx); err != nil {
		return err
	}
	defer s.mu.Unlock()
	s.calls++
	return nil
}

func (s *volumeSessions) endCall() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls--; s.calls == 0 && s.drained != nil {
		close(s.drained)
		s.drained = nil
	}
}

// whileHalted blocks new calls, waits for those in flight, and calls fn.
func (s *volumeSessions) whileHalted(ctx context.Context, fn func() error) error {
	if err := s.lockUnhalted(ctx); err != nil {
		return err
	}
	drained := make(chan struct{})
	s.halted, s.drained = make(chan struct{}), drained
	s.calls++
	s.mu.Unlock()
	s.endCall()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		close(s.halted)
		s.halted, s.drained = nil, nil
	}()
	if err := awaitClosed(ctx, drained); err != nil {
		return err
	}
	return fn()
}

// awaitClosed returns when c is closed, or ctx ends.
func awaitClosed(ctx context.Context, c <-chan struct{}) error {
	if chans.IsClosed(c) {
		return nil
	}
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the clients of a volume")
	}
}
