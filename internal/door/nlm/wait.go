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

// A client that does not answer is called again after a while, each time after twice as long.
const (
	firstPause = time.Second
	lastPause  = 30 * time.Second
)

// wait is a lock that a host waits for.
type wait struct {
	f *file
	vfs.Span
	args    nlm.TestArgs // of GRANTED: what the client asked for
	to      peer
	message bool // the client called by LOCK_MSG, and gets a GRANTED_MSG
	ctx     context.Context
	cancel  context.CancelFunc

	// The rest is guarded by host.mu.
	over    bool      // it needs no end any more
	granted bool      // the host has the lock, and may not know it
	before  vfs.Spans // what it had in the range until then
}

// newWait notes a wait. It uses the file until run ends. REQUIRES h.mu.
func newWait(f *file, s vfs.Span, a *nlm.LockArgs, to peer, message bool) *wait {
	w := &wait{f: f, Span: s, to: to, message: message, args: nlm.TestArgs{Exclusive: a.Exclusive, Lock: a.Lock}}
	w.args.Handle, w.args.Owner = bytes.Clone(a.Handle), bytes.Clone(a.Owner)
	w.ctx, w.cancel = context.WithCancel(f.h.d.ctx)
	f.waits = append(f.waits, w)
	f.h.waits++
	f.users++
	return w
}

// waiting is the wait of an owner for a range; nil: there is none. REQUIRES h.mu.
func (f *file) waiting(svid uint32, s vfs.Span) *wait {
	for _, w := range f.waits {
		if w.args.Svid == svid && w.Span == s {
			return w
		}
	}
	return nil
}

// end ends a wait. What the owner has stays as it is noted. REQUIRES h.mu.
func (w *wait) end() {
	if w.over {
		return
	}
	w.over = true
	w.cancel()
	w.f.h.waits--
	w.f.waits = slices.DeleteFunc(slices.Clone(w.f.waits), func(o *wait) bool { return o == w })
}

// refuse ends a wait for what the client does not want any more. Its owner has what it had
// before. REQUIRES h.mu.
func (w *wait) refuse() {
	if w.over {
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
	f.set(svid, has)
	f.settle(svid, w.Span)
}

// run waits for the lock, and tells the client.
func (w *wait) run() {
	f, h, svid := w.f, w.f.h, w.args.Svid
	err := f.SetLock(w.ctx, w.Lock(h.owner(svid)), true)
	h.mu.Lock()
	defer h.mu.Unlock()
	defer f.done()
	switch {
	case err != nil: // a deadlock, say: the client calls again, and is told
		w.end()
	case w.over: // while it came: what was noted since holds
		f.settle(svid, w.Span)
	default:
		w.before, w.granted = f.held[svid].Within(w.Span), true
		f.set(svid, f.held[svid].With(w.Span))
		h.mu.Unlock()
		taken := w.tell()
		h.mu.Lock()
		if taken {
			w.end()
		} else if w.ctx.Err() == nil {
			w.refuse()
		}
	}
}

// tell calls the client until it answers, and reports whether it takes the lock.
func (w *wait) tell() bool {
	d := w.f.h.d
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		s, err := d.grants.ask(w)
		if err == nil && s != nlm.GracePeriod {
			return s == nlm.Granted
		}
		if w.ctx.Err() != nil {
			return false
		}
		d.o.Log.Debug("nlm: a client does not hear that it has a lock", "client", w.to.addr, "err", err)
		if clock.Sleep(w.ctx, d.o.Clock, pause) != nil {
			return false
		}
	}
}

// grants are the GRANTED_MSG without an answer. Safe for concurrent use.
type grants struct {
	mu   sync.Mutex
	last uint64                     // guarded by mu
	open map[uint64]chan<- nlm.Stat // by cookie; guarded by mu
	from map[uint64]netip.Addr      // guarded by mu
}

// ask tells a client that it has a lock, and returns its answer.
func (g *grants) ask(w *wait) (nlm.Stat, error) {
	d := w.f.h.d
	answer := make(chan nlm.Stat, 1)
	g.mu.Lock()
	g.last++
	cookie := g.last
	if g.open == nil {
		g.open, g.from = map[uint64]chan<- nlm.Stat{}, map[uint64]netip.Addr{}
	}
	g.open[cookie], g.from[cookie] = answer, w.to.addr
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.open, cookie)
		delete(g.from, cookie)
	}()
	args := w.args
	args.Cookie = binary.BigEndian.AppendUint64(nil, cookie)
	if !w.message {
		res, err := d.call(w.ctx, w.to, nlm.ProcGranted, args.Append(nil, w.to.version))
		if err != nil {
			return 0, err
		}
		r := nlm.ReadRes(&res)
		return r.Stat, res.End()
	}
	ctx, cancel := context.WithTimeout(w.ctx, callTime)
	defer cancel()
	if _, err := d.call(ctx, w.to, nlm.ProcGrantedMsg, args.Append(nil, w.to.version)); err != nil {
		return 0, err
	}
	select {
	case s := <-answer:
		return s, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// answer takes a GRANTED_RES.
func (g *grants) answer(from netip.Addr, r nlm.Res) {
	if len(r.Cookie) != 8 {
		return
	}
	cookie := binary.BigEndian.Uint64(r.Cookie)
	g.mu.Lock()
	defer g.mu.Unlock()
	if to := g.open[cookie]; to != nil && g.from[cookie] == from {
		to <- r.Stat
		delete(g.open, cookie) // it is answered once
	}
}
