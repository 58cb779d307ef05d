package nfs

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"runtime"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/nfs4c"
	"github.com/strakefs/strake/test/stack"
)

func reclaiming(access, deny nfs4.Share, had nfs4.DelegationType) *nfs4.OpenArgs {
	return &nfs4.OpenArgs{Access: access, Deny: deny, Claim: nfs4.ClaimPrevious, Had: had}
}

// relock reclaims an open, and returns the reclaim of its lock.
func (c *client4) relock(fh []byte) *nfs4.LockArgs {
	c.Helper()
	a := locking(c.open(fh, reclaiming(nfs4.ShareBoth, 0, nfs4.DelegateNone)).State, 0)
	a.Reclaim = true
	return a
}

// gets repeats a request until it succeeds.
func (s *site) gets(c *client4, ops ...nfs4.Args) {
	s.Helper()
	s.until("a request succeeds", func() bool { return c.try(ops...).Status == nfs4.OK })
}

// passRenewing lets more than a time pass, in which clients keep their leases.
func (s *site) passRenewing(d time.Duration, clients ...*client4) {
	s.Helper()
	for ; d >= 0; d -= lease / 2 {
		s.pass(lease / 2)
		for _, c := range clients {
			c.do()
		}
	}
}

// lockLocally tries to lock the first bytes of a file as another door does, and unlocks them.
func (s *site) lockLocally(path string) error {
	s.Helper()
	f, err := s.st.Local.Open(s.Context(), fsapi.Root, s.stat(path).Ino, vfs.OpenRead|vfs.OpenWrite)
	ok(s, err)
	owner := vfs.LockOwner{Door: "test", Owner: 1}
	err = f.SetLock(s.Context(), vfs.Lock{Owner: owner, Type: vfs.LockWrite, End: 9}, false)
	ok(s, errors.Join(f.Flush(s.Context(), owner), f.Close()))
	return err
}

func TestV4Locks(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f := c.file(c.root, "f", "")
	mine, theirs := c.use(f), d.use(f)
	held := c.lock(f, locking(mine, 0))
	by := nfs4c.Last[nfs4.LockDenied](d.want(nfs4.ErrDenied, put(f), locking(theirs, 9)))
	same(t, "the range in the way", [2]uint64{by.Offset, by.Length}, [2]uint64{0, 10})
	same(t, "another door", fsapi.KindOf(s.lockLocally("/f")), fsapi.WouldBlock)
	d.want(nfs4.ErrBadStateID, put(f), &nfs4.LockUArgs{Type: nfs4.WriteLock, State: held, Length: 10})
	c.want(nfs4.ErrLocksHeld, &nfs4.FreeStateIDArgs{State: held})

	waiting := locking(theirs, 0)
	waiting.Type = nfs4.WriteLockWait
	d.want(nfs4.ErrDenied, put(f), waiting)
	c.do(put(f), &nfs4.LockUArgs{Type: nfs4.WriteLock, State: held, Length: nfs4.ToEnd})
	same(t, "who is notified", d.callback(nfs4.CBNotifyLock, f).Owner, nfs4.Owner{Client: d.Session().Exchanged.Client, Name: "locker"})
	d.lock(f, waiting)
	d.do(put(f), &nfs4.CloseArgs{State: theirs})
	ok(t, s.lockLocally("/f"))
}

func TestV4ShareReservations(t *testing.T) {
	s := newSite(t)
	c, d, v3 := s.client(), s.client(), s.door.mount(t, "/")
	f := c.file(c.root, "f", "text")
	writer := d.use(f)
	c.want(nfs4.ErrShareDenied, put(f), opening(nfs4.ShareRead, nfs4.ShareWrite))
	d.do(put(f), &nfs4.CloseArgs{State: writer})
	v3.want("write", v3.write(f, 0, []byte("t"), 0).Status, 0) // the door keeps the file open, which must not count
	held := c.open(f, opening(nfs4.ShareRead, nfs4.ShareWrite)).State

	truncating := creating("f")
	truncating.Mode, truncating.Attrs = nfs4.Unchecked, withSize(0)
	d.want(nfs4.ErrShareDenied, put(d.root), truncating)
	d.want(nfs4.ErrLocked, put(f), writing(nfs4.StateID{}, 0, "x"))
	d.want(nfs4.ErrLocked, put(f), &nfs4.SetattrArgs{Attrs: withSize(0)})
	c.want(nfs4.ErrOpenMode, put(f), writing(held, 0, "x"))
	if v3.write(f, 0, []byte("x"), 0).Status == 0 {
		t.Error("version 3 writes")
	}
	same(t, "the content", d.content(f), "text")
	c.do(put(f), &nfs4.OpenDowngradeArgs{State: held, Access: nfs4.ShareRead})
	d.use(f)
}

func TestV4Reclaim(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		c := s.client()
		locked, denied, delegated, free := c.file(c.root, "locked", ""), c.file(c.root, "denied", ""), c.file(c.root, "delegated",
			""), c.file(c.root, "free", "")
		old := c.lock(locked, locking(c.use(locked), 0))
		c.open(denied, opening(nfs4.ShareRead, nfs4.ShareWrite))
		c.delegation(delegated, nfs4.DelegateWrite)
		lose()

		d := s.client()
		theirs := d.use(locked)
		d.want(nfs4.ErrGrace, put(locked), locking(theirs, 0))
		d.want(nfs4.ErrGrace, put(free), opening(nfs4.ShareRead, nfs4.ShareWrite))
		same(s, "another door", fsapi.KindOf(s.lockLocally("/locked")), fsapi.WouldBlock)

		c.recoverSession()
		c.want(nfs4.ErrBadStateID, put(locked), writing(old, 0, "x"))
		c.want(nfs4.ErrGrace, put(free), opening(nfs4.ShareRead, 0))
		c.lock(locked, c.relock(locked))
		c.open(denied, reclaiming(nfs4.ShareRead, nfs4.ShareWrite, nfs4.DelegateNone))
		same(s, "the delegation", c.open(delegated, reclaiming(nfs4.ShareBoth, 0, nfs4.DelegateWrite)).Delegation.Type, nfs4.DelegateWrite)
		c.reclaimComplete()
		c.want(nfs4.ErrNoGrace, put(free), reclaiming(nfs4.ShareRead, 0, nfs4.DelegateNone))

		d.lock(locked, locking(theirs, 10)) // no time has passed
		d.want(nfs4.ErrDenied, put(locked), locking(theirs, 0))
		d.want(nfs4.ErrShareDenied, put(denied), opening(nfs4.ShareWrite, 0))
		d.want(nfs4.ErrDelay, put(delegated), opening(nfs4.ShareRead, 0))
		c.callback(nfs4.CBRecall, delegated)
	})
}

// What another may have had, a client must not reclaim: also not after a further loss (RFC 8881, 8.4.3).
func TestV4ReclaimTooLate(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		c := s.client()
		f := c.file(c.root, "f", "")
		c.lock(f, locking(c.use(f), 0))
		lose()
		s.pass(grace + time.Minute)
		s.until("the grace period ends", func() bool { return s.lockLocally("/f") == nil })
		for range 2 {
			c.recoverSession()
			c.want(nfs4.ErrNoGrace, put(f), c.relock(f))
			c.want(nfs4.ErrNoGrace, put(f), reclaiming(nfs4.ShareRead, nfs4.ShareWrite, nfs4.DelegateNone))
			c.want(nfs4.ErrNoGrace, put(f), reclaiming(nfs4.ShareRead, 0, nfs4.DelegateRead))
			lose()
		}
	})
}

func TestV4LossWhileReclaiming(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		c := s.client()
		f, g := c.file(c.root, "f", ""), c.file(c.root, "g", "")
		c.lock(f, locking(c.use(f), 0))
		c.lock(g, locking(c.use(g), 0))
		lose()
		c.recoverSession()
		c.lock(f, c.relock(f))
		lose()
		same(s, "another door", fsapi.KindOf(s.lockLocally("/g")), fsapi.WouldBlock)
		c.recoverSession()
		c.lock(f, c.relock(f))
		c.lock(g, c.relock(g))
	})
}

func TestV4ChangedFileIsNotDelegatedAgain(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		c := s.client()
		f := c.file(c.root, "f", "old")
		c.delegation(f, nfs4.DelegateRead)
		lose()
		if s.client().try(put(f), writing(nfs4.StateID{}, 0, "new")).Status == nfs4.OK {
			c.recoverSession()
			c.want(nfs4.ErrReclaimConflict, put(f), reclaiming(nfs4.ShareRead, 0, nfs4.DelegateRead))
		}
	})
}

// The address has moved, and the old door still runs.
func TestV4ClientFailsOver(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f := c.file(c.root, "f", "")
	c.lock(f, locking(c.use(f), 0))
	s.up(1)
	c.recoverSession()
	held := c.lock(f, c.relock(f))
	c.reclaimComplete()
	same(t, "another door", fsapi.KindOf(s.lockLocally("/f")), fsapi.WouldBlock)
	c.do(put(f), &nfs4.LockUArgs{Type: nfs4.WriteLock, State: held, Length: 10})
	ok(t, s.lockLocally("/f"))
}

func TestV4NoGraceWithoutLocks(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f := c.file(c.root, "f", "")
	c.use(f)
	opened := d.use(f)
	d.lock(f, locking(opened, 0))
	d.do(put(f), &nfs4.CloseArgs{State: opened})
	s.passRenewing(lease, c, d)
	s.until("a power cut would start no grace period", func() bool {
		after := stack.Start(t, stack.Options{FS: s.crashed()})
		defer func() { ok(t, after.Close()) }()
		return !after.Local.Locks().HasReservations()
	})
	s.powerCut()
	ok(t, s.lockLocally("/f"))
	c.recoverSession()
	c.do(put(f), writing(c.open(f, reclaiming(nfs4.ShareBoth, 0, nfs4.DelegateNone)).State, 0, "x"))
}

func TestV4RestartedClientLosesLocks(t *testing.T) {
	for _, serverToo := range []bool{false, true} {
		s := newSite(t)
		o := s.options()
		c := s.mount(o)
		f := c.file(c.root, "f", "")
		c.lock(f, locking(c.use(f), 0))
		if serverToo {
			s.powerCut()
		}
		o.Verifier++
		s.mount(o)
		ok(t, s.lockLocally("/f"))
	}
}

func TestV4LeaseExpiry(t *testing.T) {
	for name, c := range map[string]struct {
		hold func(c *client4, f []byte)
		want func(s *site, f []byte)
	}{
		"a lock that another client wants": {
			func(c *client4, f []byte) { c.lock(f, locking(c.use(f), 0)) },
			func(s *site, f []byte) { d := s.client(); d.lock(f, locking(d.use(f), 0)) },
		},
		"a lock that another door wants": {
			func(c *client4, f []byte) { c.lock(f, locking(c.use(f), 0)) },
			func(s *site, _ []byte) { s.until("it is free", func() bool { return s.lockLocally("/f") == nil }) },
		},
		"a lock that nobody wants for a day": {
			func(c *client4, f []byte) { c.lock(f, locking(c.use(f), 0)) },
			func(s *site, _ []byte) {
				s.pass(24 * time.Hour)
				s.until("it is free", func() bool { return s.st.Local.Stats().Locks == 0 })
			},
		},
		"a share reservation": {
			func(c *client4, f []byte) { c.open(f, opening(nfs4.ShareRead, nfs4.ShareWrite)) },
			func(s *site, f []byte) { s.client().use(f) },
		},
		"a delegation": {
			func(c *client4, f []byte) { c.delegation(f, nfs4.DelegateWrite) },
			func(s *site, f []byte) { s.gets(s.client(), put(f), opening(nfs4.ShareBoth, 0)) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			silent := s.client()
			f := silent.file(silent.root, "f", "")
			c.hold(silent, f)
			s.pass(5 * lease)
			forgotten := s.client()
			forgotten.use(forgotten.file(forgotten.root, "g", ""))
			open := s.st.Local.Stats().Handles
			s.pass(5 * lease)
			s.until("a client without locks is forgotten", func() bool { return s.st.Local.Stats().Handles < open })
			silent.do()

			s.pass(lease + time.Minute)
			c.want(s, f)
			silent.want(nfs4.ErrDeadSession)
			s.powerCut()
			silent.recoverSession()
			silent.want(nfs4.ErrNoGrace, put(f), silent.relock(f))
		})
	}
}

func TestV4Recalls(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	for _, kind := range []nfs4.DelegationType{nfs4.DelegateRead, nfs4.DelegateWrite} {
		for what, ops := range map[string]func(dir, f []byte) []nfs4.Args{
			"open":     func(_, f []byte) []nfs4.Args { return []nfs4.Args{put(f), opening(nfs4.ShareWrite, 0)} },
			"write":    func(_, f []byte) []nfs4.Args { return []nfs4.Args{put(f), writing(nfs4.StateID{}, 0, "x")} },
			"truncate": func(_, f []byte) []nfs4.Args { return []nfs4.Args{put(f), &nfs4.SetattrArgs{Attrs: withSize(0)}} },
			"chmod":    func(_, f []byte) []nfs4.Args { return []nfs4.Args{put(f), &nfs4.SetattrArgs{Attrs: withMode(0o600)}} },
			"setxattr": func(_, f []byte) []nfs4.Args { return []nfs4.Args{put(f), &nfs4.SetXattrArgs{Name: "k"}} },
			"link": func(dir, f []byte) []nfs4.Args {
				return []nfs4.Args{put(f), saveFH, put(dir), &nfs4.LinkArgs{Name: "l"}}
			},
			"remove": func(dir, _ []byte) []nfs4.Args { return []nfs4.Args{put(dir), &nfs4.RemoveArgs{Name: "f"}} },
			"rename": func(dir, _ []byte) []nfs4.Args {
				return []nfs4.Args{put(dir), saveFH, &nfs4.RenameArgs{From: "f", To: "h"}}
			},
			"replace": func(dir, _ []byte) []nfs4.Args {
				return []nfs4.Args{put(dir), saveFH, &nfs4.RenameArgs{From: "g", To: "f"}}
			},
		} {
			t.Log(what, kind)
			dir := c.dir(c.root, fmt.Sprint(what, kind))
			f := c.file(dir, "f", "text")
			c.file(dir, "g", "")
			held, before := c.delegation(f, kind).Delegation.State, d.attrs(f)
			d.want(nfs4.ErrDelay, ops(dir, f)...)
			same(t, "what is recalled", c.callback(nfs4.CBRecall, f).State, held)
			same(t, "the file", c.attrs(f), before)
			c.do(put(f), &nfs4.DelegReturnArgs{State: held})
			d.do(ops(dir, f)...)
		}
	}
}

func TestV4DelegationAgainstOtherDoors(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f := c.file(c.root, "f", "old")
	held, ino := c.delegation(f, nfs4.DelegateWrite).Delegation.State, s.stat("/f").Ino
	read := make(chan string, 1)
	go func() {
		b := make([]byte, 3)
		file, err := s.st.Local.Open(t.Context(), fsapi.Root, ino, vfs.OpenRead)
		if err == nil {
			_, err = file.ReadAt(t.Context(), b, 0)
			err = errors.Join(err, file.Close())
		}
		read <- fmt.Sprint(string(b), err)
	}()
	c.callback(nfs4.CBRecall, f)
	c.do(put(f), writing(held, 0, "new"), &nfs4.DelegReturnArgs{State: held})
	same(t, "what the other door reads", <-read, "new<nil>")
}

func TestV4WhenNothingIsDelegated(t *testing.T) {
	s := newSite(t)
	o := s.options()
	o.Deaf = true
	c, d, deaf := s.client(), s.client(), s.mount(o)
	f, reading := c.file(c.root, "f", ""), &nfs4.OpenArgs{Access: nfs4.ShareRead, Claim: nfs4.ClaimFH}
	same(t, "without a back channel", deaf.open(f, reading).Delegation.Type, nfs4.DelegateNone)
	same(t, "for writing beside a reader", c.open(f, &nfs4.OpenArgs{Access: nfs4.ShareBoth, Claim: nfs4.ClaimFH}).Delegation.Type,
		nfs4.DelegateNone)
	same(t, "for reading beside a writer", d.open(f, reading).Delegation.Type, nfs4.DelegateNone)
	g := c.file(c.root, "g", "")
	c.delegation(g, nfs4.DelegateRead)
	d.delegation(g, nfs4.DelegateRead)
}

func TestV4RecallAfterReconnecting(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f := c.file(c.root, "f", "")
	c.delegation(f, nfs4.DelegateRead)
	ok(t, c.Connect(t.Context()))
	s.until("the client is told", func() bool { return c.flags()&nfs4.SeqCBPathDown != 0 })
	d.want(nfs4.ErrDelay, put(f), opening(nfs4.ShareWrite, 0))
	ok(t, c.Bind(t.Context()))
	c.callback(nfs4.CBRecall, f)
	same(t, "the flags", c.flags(), 0)
}

func TestV4Revocation(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f, g := c.file(c.root, "f", "text"), c.file(c.root, "g", "")
	held, lock := c.delegation(f, nfs4.DelegateWrite).Delegation.State, c.lock(g, locking(c.use(g), 0))
	d.want(nfs4.ErrDelay, put(f), opening(nfs4.ShareBoth, 0))
	c.callback(nfs4.CBRecall, f)
	s.passRenewing(lease, c, d)
	s.gets(d, put(f), opening(nfs4.ShareBoth, 0))

	same(t, "the flags", c.flags(), nfs4.SeqRecallableStateRevoked)
	c.want(nfs4.ErrDelegRevoked, put(f), writing(held, 0, "late"))
	same(t, "what the client has", nfs4c.Last[nfs4.TestStateIDRes](c.do(&nfs4.TestStateIDArgs{States: []nfs4.StateID{held,
		lock}})).Status, []nfs4.Status{nfs4.ErrDelegRevoked, nfs4.OK})
	c.do(&nfs4.FreeStateIDArgs{State: held})
	same(t, "the flags", c.flags(), 0)
	same(t, "the content", d.content(f), "text")
}

func TestV4OpenFileOutlivesItsName(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f := c.file(c.root, "f", "old")
	opened := c.use(f)
	d.do(put(d.root), &nfs4.RemoveArgs{Name: "f"})
	r := c.do(put(f), writing(opened, 0, "new"), &nfs4.ReadArgs{State: opened, Count: 10}, &nfs4.CloseArgs{State: opened})
	same(t, "the content", string(nfs4c.Last[nfs4.ReadRes](r).Data), "new")
	c.want(nfs4.ErrStale, put(f))
}

func TestV4NothingOutlivesTheDoor(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	for _, ch := range c.furnish(c.root) {
		c.do(ch.ops...)
	}
	locked, delegated := c.file(c.root, "locked", ""), c.file(c.root, "delegated", "")
	c.lock(locked, locking(c.use(locked), 0))
	waiting := locking(d.use(locked), 0)
	waiting.Type = nfs4.WriteLockWait
	d.want(nfs4.ErrDenied, put(locked), waiting)
	c.delegation(delegated, nfs4.DelegateRead)
	c.Close()
	d.want(nfs4.ErrDelay, put(delegated), opening(nfs4.ShareWrite, 0))

	ok(t, s.door.close())
	left := s.st.Local.Stats()
	same(t, "open files and locks", [2]int64{left.Handles, left.Locks}, [2]int64{})
	s.until("the goroutines have ended", func() bool {
		stacks := make([]byte, 1<<22)
		return !regexp.MustCompile(`door/nfs/(state|compound|fsal)\.|transport/oncrpc\.`).Match(stacks[:runtime.Stack(stacks, true)])
	})
}

// The log names the client that new locks wait for after a restart.
func TestV4GraceIsLogged(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f := c.file(c.root, "f", "")
	c.lock(f, locking(c.use(f), 0))
	var said bytes.Buffer
	next := stack.Start(t, stack.Options{FS: s.crashed(), Log: slog.New(slog.NewTextHandler(&said, nil))})
	ok(t, next.Close())
	if !regexp.MustCompile(`may reclaim locks.* client=127.0.0.1`).Match(said.Bytes()) {
		t.Errorf("the log:\n%s", &said)
	}
}
