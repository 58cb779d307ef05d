package nlm

import (
	"bytes"
	"context"
	"encoding/binary"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/vfs"
)

// Bounds of the exponential backoff between NLM_GRANTED callbacks.
const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// blockedLock is a blocking request that got NLM_BLOCKED. Its goroutine waits for the lock, and then offers
// it to the client. A retry, cancel or unlock can end it at any point. file.held is authoritative then: a
// lock that arrives after the end is given up again.
type blockedLock struct {
	f *file
	vfs.Span
	args   nlm.TestArgs // the request, as the arguments of NLM_GRANTED
	to     peer
	async  bool // the client used NLM_LOCK_MSG, and gets NLM_GRANTED_MSG
	ctx    context.Context
	cancel context.CancelFunc

	// The rest is guarded by host.mu.
	ended   bool      // end has been called
	granted bool      // the lock is acquired, though the client may not know yet
	before  vfs.Spans // the owner's locks in the range before the grant, for rollBack
}

// newBlockedLock registers a blocked request. It holds a reference to f until run returns. REQUIRES h.mu.
func newBlockedLock(f *file, s vfs.Span, a *nlm.LockArgs, to peer, async bool) *blockedLock {
	w := &blockedLock{f: f, Span: s, to: to, async: async, args: nlm.TestArgs{Exclusive: a.Exclusive, Lock: a.Lock}}
	w.args.Handle, w.args.Owner = bytes.Clone(a.Handle), bytes.Clone(a.Owner)
	w.ctx, w.cancel = context.WithCancel(f.h.d.ctx)
	f.waits = append(f.waits, w)
	f.h.waits++
	f.refs++
	return w
}

// findBlocked returns the blocked request of svid for exactly s, or nil. REQUIRES h.mu.
func (f *file) findBlocked(svid uint32, s vfs.Span) *blockedLock {
	for _, w := range f.waits {
		if w.args.Svid == svid && w.Span == s {
			return w
		}
	}
	return nil
}

// end unregisters the request and stops its goroutine. It leaves file.held unchanged. REQUIRES h.mu.
func (w *blockedLock) end() {
	if w.ended {
		return
	}
	w.ended = true
	w.cancel()
	w.f.h.waits--
	// Clone the slice, because callers may be iterating over it.
	w.f.waits = slices.DeleteFunc(slices.Clone(w.f.waits), func(o *blockedLock) bool { return o == w })
}

// rollBack ends a request that the client has cancelled or whose grant it has rejected, and restores the
// owner's previous locks. REQUIRES h.mu.
func (w *blockedLock) rollBack() {
	if w.ended {
		return
	}
	w.end()
	if !w.granted {
		return
	}
	f, svid := w.f, w.args.Svid
	has := f.held[svid].Without(w.Span)
	for _, s := range w.before {
		has = has.With(s)
	}
	f.setHeld(svid, has)
	f.applyHeld(svid, w.Span)
}

// run waits for the lock, and then offers it to the client.
func (w *blockedLock) run() {
	f, h, svid := w.f, w.f.h, w.args.Svid
	err := f.SetLock(w.ctx, w.Lock(h.owner(svid)), true)
	h.mu.Lock()
	defer h.mu.Unlock()
	defer f.unref()
	switch {
	case err != nil: // for example a deadlock, which the client learns of when it retries
		w.end()
	case w.ended: // the request ended while the lock was being acquired
		f.applyHeld(svid, w.Span)
	default:
		w.before, w.granted = f.held[svid].Within(w.Span), true
		f.setHeld(svid, f.held[svid].With(w.Span))
		h.mu.Unlock()
		accepted := w.offer()
		h.mu.Lock()
		if accepted {
			w.end()
		} else if w.ctx.Err() == nil {
			w.rollBack()
		}
	}
}

// offer sends the grant until the client responds or the request ends, and reports whether the client
// accepted it.
func (w *blockedLock) offer() bool {
	d := w.f.h.d
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		s, err := d.grants.send(w)
		if err == nil && s != nlm.GracePeriod {
			return s == nlm.Granted
		}
		if w.ctx.Err() != nil {
			return false
		}
		d.o.Log.Debug("nlm: cannot notify a client of a granted lock; retrying", "client", w.to.addr, "err", err)
		if clock.Sleep(w.ctx, d.o.Clock, pause) != nil {
			return false
		}
	}
}

// grantTable matches each NLM_GRANTED_RES to its NLM_GRANTED_MSG by cookie. It is safe for concurrent use.
type grantTable struct {
	mu         sync.Mutex
	lastCookie uint64                     // guarded by mu
	pending    map[uint64]chan<- nlm.Stat // by cookie; guarded by mu
	from       map[uint64]netip.Addr      // the client that may respond, by cookie; guarded by mu
}

// send makes one NLM_GRANTED or NLM_GRANTED_MSG callback, and returns the client's status.
func (g *grantTable) send(w *blockedLock) (nlm.Stat, error) {
	d := w.f.h.d
	response := make(chan nlm.Stat, 1)
	g.mu.Lock()
	g.lastCookie++
	cookie := g.lastCookie
	if g.pending == nil {
		g.pending, g.from = map[uint64]chan<- nlm.Stat{}, map[uint64]netip.Addr{}
	}
	g.pending[cookie], g.from[cookie] = response, w.to.addr
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.pending, cookie)
		delete(g.from, cookie)
	}()
	args := w.args
	args.Cookie = binary.BigEndian.AppendUint64(nil, cookie)
	if !w.async {
		res, err := d.call(w.ctx, w.to, nlm.ProcGranted, args.Append(nil, w.to.version))
		if err != nil {
			return 0, err
		}
		r := nlm.ReadRes(&res)
		return r.Stat, res.End()
	}
	ctx, cancel := context.WithTimeout(w.ctx, callTimeout)
	defer cancel()
	if _, err := d.call(ctx, w.to, nlm.ProcGrantedMsg, args.Append(nil, w.to.version)); err != nil {
		return 0, err
	}
	select {
	case s := <-response:
		return s, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// deliver passes an NLM_GRANTED_RES to the waiting send, if it comes from the right client.
func (g *grantTable) deliver(from netip.Addr, r nlm.Res) {
	if len(r.Cookie) != 8 {
		return
	}
	cookie := binary.BigEndian.Uint64(r.Cookie)
	g.mu.Lock()
	defer g.mu.Unlock()
	if to := g.pending[cookie]; to != nil && g.from[cookie] == from {
		to <- r.Stat
		delete(g.pending, cookie) // a duplicate must not block on the channel
	}
}
