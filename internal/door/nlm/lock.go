package nlm

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/vfs"
)

// target is the file and byte range of a request.
type target struct {
	fs  vfs.FS
	key fileKey
	vfs.Span
}

// find resolves the filehandle and range of l. Any status other than Granted is an error.
func (c *call) find(l *nlm.Lock, write bool) (t target, s nlm.Stat) {
	var ok bool
	if t.Span, ok = spanOf(l.Offset, l.Length, write); !ok {
		return t, nlm.TooBig
	}
	var err error
	t.fs, t.key.volume, t.key.ino, err = c.d.o.Find(c, c.r, l.Handle)
	c.unauthorized = fsapi.KindOf(err) == fsapi.Access
	return t, statOf(err)
}

func (c *call) lock() []byte {
	a := nlm.ReadLock(&c.r.Args, c.r.Version)
	if c.malformed() {
		return nil
	}
	t, s := c.find(&a.Lock, a.Exclusive)
	if s == nlm.Granted {
		s = c.execOnce(a.Caller, func(h *host) nlm.Stat { return c.acquire(h, t, &a) })
	}
	return c.res(a.Cookie, s)
}

// acquire takes or reclaims a lock, or queues a blocking request. Except for NLM_NM_LOCK, the host's record
// is made durable first, so that the lock can be reclaimed after a crash. REQUIRES h.mu.
func (c *call) acquire(h *host, t target, a *nlm.LockArgs) nlm.Stat {
	monitored := c.r.Procedure != nlm.ProcNMLock
	if monitored {
		h.observeState(a.State)
	}
	if h.locks >= maxLocks {
		return nlm.NoLocks
	}
	if monitored {
		if err := h.ensureRecord(c, t.key.volume); err != nil {
			c.d.o.Log.Warn("nlm: refused a lock because its owner could not be recorded", "client", h.addr, "err", err)
			return nlm.NoLocks
		}
	}
	f, err := h.open(c, t.fs, t.key)
	if err != nil {
		return statOf(err)
	}
	defer f.unref()
	w := f.findBlocked(a.Svid, t.Span)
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
		f.setHeld(a.Svid, f.held[a.Svid].With(t.Span))
		if w != nil { // the client's retry has overtaken the NLM_GRANTED callback
			w.end()
		}
		return nlm.Granted
	case fsapi.KindOf(err) != fsapi.WouldBlock || !a.Block:
		return f.statOf(err)
	case w != nil:
		return nlm.Blocked
	}
	return f.block(c, t.Span, a)
}

// statOf maps an error of f to a status. A file with locks is never reopened, so if its volume was closed,
// the client must not be told to retry. REQUIRES h.mu.
func (f *file) statOf(err error) nlm.Stat {
	if len(f.held) > 0 && fsapi.KindOf(err) == fsapi.Closed {
		return nlm.NoLocks
	}
	return statOf(err)
}

// cancelledCtx makes a blocking SetLock check for a deadlock and return without waiting.
var cancelledCtx = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// block queues a blocking request, unless it would deadlock or the lock has become free. REQUIRES h.mu.
func (f *file) block(c *call, s vfs.Span, a *nlm.LockArgs) nlm.Stat {
	h := f.h
	if h.waits >= maxWaits {
		return nlm.NoLocks
	}
	if err := f.SetLock(cancelledCtx, s.Lock(h.owner(a.Svid)), true); fsapi.KindOf(err) != fsapi.Interrupted {
		if err == nil {
			f.setHeld(a.Svid, f.held[a.Svid].With(s))
		}
		return statOf(err)
	}
	w := newBlockedLock(f, s, a, peerOf(c.r), c.r.Procedure == nlm.ProcLockMsg)
	if !h.d.spawn(w.run) {
		w.end()
		f.refs--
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
		s = c.execOnce(a.Caller, func(h *host) nlm.Stat {
			c.d.grace.resolveRange(h.hostKey, t.key, a.Svid, t.Span)
			if f := h.files[t.key]; f != nil {
				f.refs++
				f.release(a.Svid, t.Span)
				f.unref()
			}
			return nlm.Granted
		})
	}
	return c.res(a.Cookie, s)
}

// release unlocks a range. It also ends the owner's waits that the unlock makes obsolete: a granted one that
// overlaps the range, and any for exactly that range. REQUIRES h.mu.
func (f *file) release(svid uint32, r vfs.Span) {
	for _, w := range f.waits {
		if w.args.Svid == svid && (w.granted && w.Overlaps(r) || w.Start == r.Start && w.End == r.End) {
			w.end()
		}
	}
	f.setHeld(svid, f.held[svid].Without(r))
	f.applyHeld(svid, r)
}

func (c *call) cancel() []byte {
	a := nlm.ReadCancel(&c.r.Args, c.r.Version)
	if c.malformed() {
		return nil
	}
	t, s := c.find(&a.Lock, a.Exclusive)
	if s == nlm.Granted {
		s = c.execOnce(a.Caller, func(h *host) nlm.Stat {
			f := h.files[t.key]
			if f == nil {
				return nlm.Denied // there is no request to cancel
			}
			w := f.findBlocked(a.Svid, t.Span)
			if w == nil {
				return nlm.Denied
			}
			f.refs++
			w.rollBack()
			f.unref()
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
		r.Stat, r.Holder = c.findConflict(t, &a)
	}
	r.Stat = r.Stat.In(c.r.Version)
	return r.Append(nil, c.r.Version)
}

// findConflict implements NLM_TEST: it returns Denied and the holder of a conflicting lock, if there is one.
func (c *call) findConflict(t target, a *nlm.TestArgs) (nlm.Stat, nlm.Holder) {
	h := c.d.lockHost(hostKey{c.r.Client.Addr(), a.Caller})
	if h == nil {
		return nlm.NoLocks, nlm.Holder{}
	}
	defer h.mu.Unlock()
	f, err := h.open(c, t.fs, t.key)
	if err != nil {
		return statOf(err), nlm.Holder{}
	}
	defer f.unref()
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
	holder := nlm.Holder{
		Exclusive: held.Write, Svid: l.Pid, Owner: []byte(l.Owner.Door), Offset: uint64(held.Start), Length: lengthOf(held),
	}
	if l.Owner.Door == door {
		holder.Svid = uint32(l.Owner.Owner)
	}
	return nlm.Denied, holder
}
