package session

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// place is what the sessions of one volume share. Safe for concurrent use.
type place struct {
	sessions atomic.Int32
	grace    atomic.Pointer[grace] // for sessions that moved with the volume; nil: there were none

	joining  sync.Mutex // held while a session joins or leaves an audience
	audience *audience  // nil: there are no sessions; guarded by joining

	mu      sync.Mutex
	calls   int           // under way; guarded by mu
	halted  chan struct{} // closed when calls may begin again; nil: they may; guarded by mu
	drained chan struct{} // closed when calls is 0; nil: nobody waits for that; guarded by mu
}

func (srv *Server) place(id fsapi.VolumeID) *place {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return srv.placeLocked(id)
}

// placeLocked is place. REQUIRES srv.mu.
func (srv *Server) placeLocked(id fsapi.VolumeID) *place {
	if srv.places[id] == nil {
		srv.places[id] = &place{}
	}
	return srv.places[id]
}

// lockOpen takes p.mu at a moment when calls may begin. After an error it is not held.
func (p *place) lockOpen(ctx context.Context) error {
	for p.mu.Lock(); p.halted != nil; p.mu.Lock() {
		halted := p.halted
		p.mu.Unlock()
		if err := wait(ctx, halted); err != nil {
			return err
		}
	}
	return nil
}

// enter begins a call, which leave ends.
func (p *place) enter(ctx context.Context) error {
	if err := p.lockOpen(ctx); err != nil {
		return err
	}
	defer p.mu.Unlock()
	p.calls++
	return nil
}

func (p *place) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.calls--; p.calls == 0 && p.drained != nil {
		close(p.drained)
		p.drained = nil
	}
}

// alone calls fn while no call is under way.
func (p *place) alone(ctx context.Context, fn func() error) error {
	if err := p.lockOpen(ctx); err != nil {
		return err
	}
	drained := make(chan struct{})
	p.halted, p.drained = make(chan struct{}), drained
	p.calls++
	p.mu.Unlock()
	p.leave()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		close(p.halted)
		p.halted, p.drained = nil, nil
	}()
	if err := wait(ctx, drained); err != nil {
		return err
	}
	return fn()
}

// wait returns when c is closed, or ctx ends.
func wait(ctx context.Context, c <-chan struct{}) error {
	if closed(c) {
		return nil
	}
	select {
	case <-c:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the clients of a volume")
	}
}
