package nlm

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/vfs"
)

// target is what a call is about.
type target struct {
	fs  vfs.FS
	key fileKey
	vfs.Span
}

// find is the target of a call; a state other than Granted says why there is none.
func (c *call) find(l *nlm.Lock, write bool) (t target, s nlm.Stat) {
	var ok bool
	if t.Span, ok = spanOf(l.Offset, l.Length, write); !ok {
		return t, nlm.TooBig
	}
	var err error
	t.fs, t.key.volume, t.key.ino, err = c.d.o.Find(c, c.r, l.Handle)
	c.stranger = fsapi.KindOf(err) == fsapi.Access
	return t, statOf(err)
}

func (c *call) lock() []byte {
	a := nlm.ReadLock(&c.r.Args, c.r.Version)
	if c.malformed() {
		return nil
	}
	t, s := c.find(&a.Lock, a.Exclusive)
	if s == nlm.Granted {
		s = c.once(a.Caller, func(h *host) nlm.Stat { return c.take(h, t, &a) })
	}
	return c.res(a.Cookie, s)
}

// take gets a lock for a host, or begins to wait for it. REQUIRES h.mu.
func (c *call) take(h *host, t target, a *nlm.LockArgs) nlm.Stat {
	monitored := c.r.Procedure != nlm.ProcNMLock
	if monitored {
		h.in(a.State)
	}
	if h.locks >= maxLocks {
		return nlm.NoLocks
	}
	if monitored {
		if err := h.note(c, t.key.volume); err != nil {
			c.d.o.Log.Warn("nlm: refused a lock because its owner could not be recorded", "client", h.addr, "err", err)
			return nlm.NoLocks
		}
	}
	f, err := h.open(c, t.fs, t.key)
	if err != nil {
		return statOf(err)
	}
	defer f.done()
	w := f.waiting(a.Svid, t.Span)
	if a.Reclaim {
		err = c.d.grace.reclaim(h.hostKey, t.key, a.Svid, t.Span, func() error {
			l := t.Lock(h.owner(a.Svid))
			l.Reclaim = true
			return f.SetLock(c, l, false)
		})
	} else if c.d.grace.covers(t.key) {
		err = errGrace
	} else {
		err = f.SetLock(c, t.Lock(h.owner(a.Svid)), false)
	}
	switch {
	case errors.Is(err, errGrace), errors.Is(err, vfs.ErrGrace):
		return nlm.GracePeriod
	case err == nil:
		f.set(a.Svid, f.held[a.Svid].With(t.Span))
		if w != nil { // this call came before the one that says so
			w.end()
		}
		return nlm.Granted
	case fsapi.KindOf(err) != fsapi.WouldBlock || !a.Block:
		return f.statOf(err)
	case w != nil:
		return nlm.Blocked
	}
	return f.wait(c, t.Span, a)
}

// statOf is the answer for an error of the file. One with locks is not opened anew, so it is no use to ask again. REQUIRES h.mu.
func (f *file) statOf(err error) nlm.Stat {
	if len(f.held) > 0 && fsapi.KindOf(err) == fsapi.Closed {
		return nlm.NoLocks
	}
	return statOf(err)
}

// ended is a context in which a wait ends before it begins.
var ended = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// wait begins to wait for a lock, unless its holder waits for the caller. REQUIRES h.mu.
func (f *file) wait(c *call, s vfs.Span, a *nlm.LockArgs) nlm.Stat {
	h := f.h
	if h.waits >= maxWaits {
		return nlm.NoLocks
	}
	if err := f.SetLock(ended, s.Lock(h.owner(a.Svid)), true); fsapi.KindOf(err) != fsapi.Interrupted {
		if err == nil {
			f.set(a.Svid, f.held[a.Svid].With(s))
		}
		return statOf(err)
	}
	w := newWait(f, s, a, peerOf(c.r), c.r.Procedure == nlm.ProcLockMsg)
	if !h.d.run(w.run) {
		w.end()
		f.users--
		return nlm.NoLocks
	}
	return nlm.Blocked
}

func (c *call) unlock() []byte {
	a := nlm.ReadUnlock(&c.r.Args, c.r.Version)
	if c.malformed() {
		return nil
	}
	t, s := c.find(&a.Lock, false)
	if s == nlm.Granted {
		s = c.once(a.Caller, func(h *host) nlm.Stat {
			c.d.grace.forgive(h.hostKey, t.key, a.Svid, t.Span)
			if f := h.files[t.key]; f != nil {
				f.users++
				f.release(a.Svid, t.Span)
				f.done()
			}
			return nlm.Granted
		})
	}
	return c.res(a.Cookie, s)
}

// release gives back a range. Who gives back what it waited for has got it, or wants it no
// more. REQUIRES h.mu.
func (f *file) release(svid uint32, r vfs.Span) {
	for _, w := range f.waits {
		if w.args.Svid == svid && (w.granted && w.Overlaps(r) || w.Start == r.Start && w.End == r.End) {
			w.end()
		}
	}
	f.set(svid, f.held[svid].Without(r))
	f.settle(svid, r)
}

func (c *call) cancel() []byte {
	a := nlm.ReadCancel(&c.r.Args, c.r.Version)
	if c.malformed() {
		return nil
	}
	t, s := c.find(&a.Lock, a.Exclusive)
	if s == nlm.Granted {
		s = c.once(a.Caller, func(h *host) nlm.Stat {
			f := h.files[t.key]
			if f == nil {
				return nlm.Denied // nobody waits
			}
			w := f.waiting(a.Svid, t.Span)
			if w == nil {
				return nlm.Denied
			}
			f.users++
			w.refuse()
			f.done()
			return nlm.Granted
		})
	}
	return c.res(a.Cookie, s)
}

func (c *call) test() []byte {
	a := nlm.ReadTest(&c.r.Args, c.r.Version)
	if c.malformed() {
		return nil
	}
	r := nlm.TestRes{Res: nlm.Res{Cookie: a.Cookie}}
	t, s := c.find(&a.Lock, a.Exclusive)
	r.Stat = s
	if s == nlm.Granted {
		r.Stat, r.Holder = c.look(t, &a)
	}
	r.Stat = r.Stat.In(c.r.Version)
	return r.Append(nil, c.r.Version)
}

// look finds the lock that refuses one.
func (c *call) look(t target, a *nlm.TestArgs) (nlm.Stat, nlm.Holder) {
	h := c.d.host(hostKey{c.r.Client.Addr(), a.Caller})
	if h == nil {
		return nlm.NoLocks, nlm.Holder{}
	}
	defer h.mu.Unlock()
	f, err := h.open(c, t.fs, t.key)
	if err != nil {
		return statOf(err), nlm.Holder{}
	}
	defer f.done()
	l, err := f.GetLock(c, t.Lock(h.owner(a.Svid)))
	switch {
	case err != nil:
		return f.statOf(err), nlm.Holder{}
	case l.Type == vfs.LockNone && c.d.grace.covers(t.key):
		return nlm.GracePeriod, nlm.Holder{}
	case l.Type == vfs.LockNone:
		return nlm.Granted, nlm.Holder{}
	}
	held := vfs.Span{Start: l.Start, End: l.End, Write: l.Type == vfs.LockWrite}
	who := nlm.Holder{Exclusive: held.Write, Svid: l.Pid, Owner: []byte(l.Owner.Door), Offset: uint64(held.Start), Length: lengthOf(held)}
	if l.Owner.Door == door {
		who.Svid = uint32(l.Owner.Owner)
	}
	return nlm.Denied, who
}
