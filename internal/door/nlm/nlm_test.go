package nlm

import (
	"context"
	"errors"
	"math"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

func TestLocks(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	r.want("a lock", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
	r.want("the same again", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
	r.want("another's", r.lock(nlm.LockArgs{Lock: of(f, 2)}), nlm.Denied)
	if err := r.local(f, vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("a program on the server: %v", err)
	}
	beyond := of(f, 2)
	beyond.Offset, beyond.Length = 10, 0
	r.want("what lies behind", r.lock(nlm.LockArgs{Exclusive: true, Lock: beyond}), nlm.Granted)
	r.want("giving back what one does not have", r.unlock(of(f, 3)), nlm.Granted)
	r.want("giving back", r.unlock(of(f, 1)), nlm.Granted)
	r.want("the other now", r.lock(nlm.LockArgs{Lock: of(f, 2)}), nlm.Granted)
	all := of(f, 2)
	all.Length = 0
	r.want("giving back all", r.unlock(all), nlm.Granted)
	must(t, r.local(f, vfs.LockWrite))
	r.want("a lock that a program on the server has", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.Denied)

	for name, l := range map[string]nlm.Lock{"a forged handle": {Handle: []byte("x")},
		"a file that is gone": {Handle: []byte{0, 0, 0, 0, 0, 0, 99, 99}}} {
		r.want(name, r.lock(nlm.LockArgs{Lock: l}), nlm.StaleHandle)
	}
	far := of(f, 1)
	far.Offset = math.MaxInt64 + 1
	r.want("an offset that no file has", r.lock(nlm.LockArgs{Lock: far}), nlm.TooBig)
	if st := r.fs.Stats(); st.Locks != 1 {
		t.Errorf("%d locks are left, want that of the program", st.Locks)
	}
}

func TestTest(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	ask := func(version uint32) nlm.TestRes {
		a := nlm.TestArgs{Cookie: []byte("c"), Lock: of(f, 5)}
		d := r.callProgram("udp", rpcmsg.Call{Program: nlm.Program, Version: version, Procedure: nlm.ProcTest}, a.Append(nil, version))
		res := nlm.ReadTestRes(&d, version)
		must(t, d.End())
		return res
	}
	if got := ask(nlm.Version4); got.Stat != nlm.Granted {
		t.Errorf("a free file: %+v", got)
	}
	r.want("a lock", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
	want := nlm.TestRes{
		Res: nlm.Res{Cookie: []byte("c"), Stat: nlm.Denied}, Holder: nlm.Holder{Exclusive: true, Svid: 1, Owner: []byte(door), Length: 10},
	}
	for _, version := range []uint32{nlm.Version1, nlm.Version3, nlm.Version4} {
		if diff := cmp.Diff(want, ask(version)); diff != "" {
			t.Errorf("version %d (-want +got):\n%s", version, diff)
		}
	}
	r.unlock(of(f, 1))
	must(t, r.local(f, vfs.LockWrite))
	if got := ask(nlm.Version4).Holder; got.Svid != 77 || string(got.Owner) != "fuse" || got.Length != 0 {
		t.Errorf("the lock of a program: %+v", got)
	}
}

// Clients that call by messages get the results by calls.
func TestMessages(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	for _, c := range []struct {
		proc, res uint32
		args      []byte
		want      nlm.Stat
	}{
		{nlm.ProcLockMsg, nlm.ProcLockRes, (&nlm.LockArgs{Cookie: []byte("1"), Exclusive: true, Lock: of(f, 1)}).Append(nil, 4),
			nlm.Granted},
		{nlm.ProcTestMsg, nlm.ProcTestRes, (&nlm.TestArgs{Cookie: []byte("2"), Lock: of(f, 2)}).Append(nil, 4), nlm.Denied},
		{nlm.ProcLockMsg, nlm.ProcLockRes, (&nlm.LockArgs{Cookie: []byte("3"), Block: true, Lock: of(f, 2)}).Append(nil, 4), nlm.Blocked},
		{nlm.ProcCancelMsg, nlm.ProcCancelRes, (&nlm.CancelArgs{Cookie: []byte("4"), Block: true, Lock: of(f, 2)}).Append(nil, 4),
			nlm.Granted},
		{nlm.ProcLockMsg, nlm.ProcLockRes, (&nlm.LockArgs{Cookie: []byte("5"), Block: true, Lock: of(f, 2)}).Append(nil, 4), nlm.Blocked},
	} {
		r.call("udp", c.proc, c.args)
		if got := <-r.heard; got.proc != c.res || got.res.Stat != c.want || string(got.res.Cookie) != string(c.args[4:5]) {
			t.Errorf("procedure %d: %+v", c.proc, got)
		}
	}
	a := nlm.UnlockArgs{Lock: of(f, 1)}
	r.call("udp", nlm.ProcUnlockMsg, a.Append(nil, 4))
	got := map[uint32]bool{(<-r.heard).proc: true, (<-r.heard).proc: true}
	if !got[nlm.ProcUnlockRes] || !got[nlm.ProcGrantedMsg] {
		t.Errorf("after giving back what another waits for: %v", got)
	}
	if err := r.local(f, vfs.LockWrite); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("the lock that was waited for: %v", err)
	}
}

func TestBlocked(t *testing.T) {
	for name, c := range map[string]struct {
		answer func(n int) (nlm.Stat, bool) // to the call with a number
		calls  int
		held   bool
	}{
		"taken":              {func(int) (nlm.Stat, bool) { return nlm.Granted, true }, 1, true},
		"refused":            {func(int) (nlm.Stat, bool) { return nlm.Denied, true }, 1, false},
		"the answer is lost": {func(n int) (nlm.Stat, bool) { return nlm.Granted, n > 0 }, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			f := r.file("f")
			calls := 0
			r.answers(func(uint32, nlm.TestArgs) (nlm.Stat, bool) { calls++; return c.answer(calls - 1) })
			must(t, r.local(f, vfs.LockWrite))
			// The owner has a part already, elsewhere, that must stay whatever happens.
			other := r.file("other")
			r.want("another file", r.lock(nlm.LockArgs{Lock: of(other, 1)}), nlm.Granted)
			for range 2 { // clients ask again
				r.want("a lock that a program has", r.lock(nlm.LockArgs{Block: true, Exclusive: true, Lock: of(f, 1)}), nlm.Blocked)
			}
			must(t, r.local(f, vfs.LockNone))
			for range c.calls {
				if got := <-r.heard; got.proc != nlm.ProcGranted || got.test.Svid != 1 || !got.test.Exclusive ||
					got.test.Length != 10 || string(got.test.Handle) != string(f) {
					t.Errorf("the client is called with %+v", got)
				}
			}
			if c.held {
				if err := r.local(f, vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
					t.Errorf("a program gets the lock, too: %v", err)
				}
				return
			}
			for r.local(f, vfs.LockRead) != nil { // it is given back when the answer has come
			}
		})
	}
}

// A client that asks again has the lock, though it never hears a callback.
func TestLostCallback(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	r.answers(func(uint32, nlm.TestArgs) (nlm.Stat, bool) { return 0, false })
	must(t, r.local(f, vfs.LockWrite))
	wait := nlm.LockArgs{Block: true, Exclusive: true, Lock: of(f, 1)}
	r.want("a lock that a program has", r.lock(wait), nlm.Blocked)
	must(t, r.local(f, vfs.LockNone))
	<-r.heard
	r.want("the second call", r.lock(wait), nlm.Granted)
	r.want("giving back", r.unlock(of(f, 1)), nlm.Granted)
	must(t, r.local(f, vfs.LockWrite))
}

// What a client waited for and does not want any more becomes what it was.
func TestCancel(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	r.answers(func(uint32, nlm.TestArgs) (nlm.Stat, bool) { return 0, false })
	r.want("a shared lock", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.Granted)
	must(t, r.local(f, vfs.LockRead))
	wait := nlm.LockArgs{Block: true, Exclusive: true, Lock: of(f, 1)}
	cancel := nlm.CancelArgs{Block: true, Exclusive: true, Lock: of(f, 1)}
	r.want("making it exclusive", r.lock(wait), nlm.Blocked)
	r.want("not waiting for it", r.stat("tcp", nlm.ProcCancel, cancel.Append(nil, 4)), nlm.Granted)
	r.want("nor for nothing", r.stat("tcp", nlm.ProcCancel, cancel.Append(nil, 4)), nlm.Denied)
	r.want("making it exclusive", r.lock(wait), nlm.Blocked)
	must(t, r.local(f, vfs.LockNone))
	<-r.heard // it is exclusive now, which the client does not know
	if err := r.local(f, vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("a program gets a shared lock beside an exclusive one: %v", err)
	}
	r.want("not wanting it", r.stat("tcp", nlm.ProcCancel, cancel.Append(nil, 4)), nlm.Granted)
	must(t, r.local(f, vfs.LockRead))
	if err := r.local(f, vfs.LockWrite); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("the shared lock is gone: %v", err)
	}
}

func TestDeadlock(t *testing.T) {
	r := newRig(t)
	a, b := r.file("a"), r.file("b")
	r.want("a", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(a, 1)}), nlm.Granted)
	r.want("b", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(b, 2)}), nlm.Granted)
	r.want("b for who has a", r.lock(nlm.LockArgs{Block: true, Exclusive: true, Lock: of(b, 1)}), nlm.Blocked)
	// Clients ask again until they know: which of the two is told depends on who waited first.
	for s := nlm.Blocked; s != nlm.Deadlock; {
		if s = r.lock(nlm.LockArgs{Block: true, Exclusive: true, Lock: of(a, 2)}); s == nlm.Blocked {
			s = r.lock(nlm.LockArgs{Block: true, Exclusive: true, Lock: of(b, 1)})
		}
	}
}

// A call that arrives twice does nothing the second time, whatever came in between.
func TestRetransmission(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	c, err := net.Dial("udp", r.server("udp"))
	must(t, err)
	defer c.Close()
	send := func(xid, proc uint32, args []byte) nlm.Stat {
		m := rpcmsg.Call{XID: xid, Program: nlm.Program, Version: 4, Procedure: proc}
		_, err := c.Write(append(m.Append(nil), args...))
		must(t, err)
		b := make([]byte, 1<<10)
		n, err := c.Read(b)
		must(t, err)
		_, d, err := rpcmsg.ParseReply(b[:n])
		must(t, err)
		return nlm.ReadRes(&d).Stat
	}
	lock, unlock := nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}, nlm.UnlockArgs{Lock: of(f, 1)}
	r.want("a lock", send(1, nlm.ProcLock, lock.Append(nil, 4)), nlm.Granted)
	r.want("giving it back", send(2, nlm.ProcUnlock, unlock.Append(nil, 4)), nlm.Granted)
	r.want("the first call, late", send(1, nlm.ProcLock, lock.Append(nil, 4)), nlm.Granted)
	must(t, r.local(f, vfs.LockWrite))
	must(t, r.local(f, vfs.LockNone))
	r.want("a new lock", send(3, nlm.ProcLock, lock.Append(nil, 4)), nlm.Granted)
	r.want("the second call, late", send(2, nlm.ProcUnlock, unlock.Append(nil, 4)), nlm.Granted)
	if err := r.local(f, vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
		t.Errorf("the new lock is gone: %v", err)
	}
}

// Programs get no error from a volume that moves to another store: their client asks again.
func TestVolumeMoves(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	r.fs.SetFrozenError(fsapi.Errorf(fsapi.Closed, "it moves"))
	must(t, r.fs.Freeze(t.Context()))
	r.want("a lock meanwhile", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.GracePeriod)
	must(t, r.fs.Thaw(t.Context()))
	r.want("the same again", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.Granted)
}

// In the grace period of an NFSv4 client, programs get no error either.
func TestGraceOfVersion4(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	e := vfs.Enrollment{Client: 1, Grace: time.Hour}
	h, err := r.fs.Enroll(t.Context(), e)
	must(t, err)
	h.Abandon()
	r.want("a lock meanwhile", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.GracePeriod)
	r.want("one that would wait", r.lock(nlm.LockArgs{Lock: of(f, 1), Block: true}), nlm.GracePeriod)
	must(t, r.fs.ReclaimComplete(t.Context(), e))
	r.want("the same again", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.Granted)
}

func TestShares(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	share := func(proc uint32, owner string, deny, access nlm.Sharing) nlm.Stat {
		a := nlm.ShareArgs{Caller: "ship", Handle: f, Owner: []byte(owner), Deny: deny, Access: access}
		d := r.call("tcp", proc, a.Append(nil))
		res := nlm.ReadShareRes(&d)
		must(t, d.End())
		return res.Stat
	}
	r.want("unsharing before any share", share(nlm.ProcUnshare, "a", 0, 0), nlm.Granted)
	r.want("reading, and nobody may write", share(nlm.ProcShare, "a", nlm.ShareWrite, nlm.ShareRead), nlm.Granted)
	r.want("reading", share(nlm.ProcShare, "b", 0, nlm.ShareRead), nlm.Granted)
	r.want("writing", share(nlm.ProcShare, "c", 0, nlm.ShareWrite), nlm.Denied)
	r.want("refusing readers", share(nlm.ProcShare, "c", nlm.ShareRead, nlm.ShareRead), nlm.Denied)
	r.want("the end of the first", share(nlm.ProcUnshare, "a", 0, 0), nlm.Granted)
	r.want("writing", share(nlm.ProcShare, "c", 0, nlm.ShareWrite), nlm.Granted)
}

// Clients that are restarted lose their locks: by the word of their status monitor, or their own.
func TestClientRestarts(t *testing.T) {
	notify := func(name string, state uint32) []byte {
		n := nlm.Notify{Name: name, State: state}
		return n.Append(nil)
	}
	monitor := rpcmsg.Call{Program: nlm.MonitorProgram, Version: 1, Procedure: nlm.ProcRestarted}
	for name, c := range map[string]struct {
		proc uint32
		say  func(r *rig)
		free bool
	}{
		"status monitor":      {nlm.ProcLock, func(r *rig) { r.callProgram("udp", monitor, notify("SHIP.example.org", 7)) }, true},
		"late word":           {nlm.ProcLock, func(r *rig) { r.callProgram("udp", monitor, notify("ship", 5)) }, false},
		"another host's":      {nlm.ProcLock, func(r *rig) { r.callProgram("udp", monitor, notify("shipyard", 7)) }, false},
		"free all":            {nlm.ProcNMLock, func(r *rig) { r.call("udp", nlm.ProcFreeAll, notify("ship", 0)) }, true},
		"lock in a new state": {nlm.ProcLock, func(r *rig) { r.lock(nlm.LockArgs{Lock: of(r.file("g"), 1), State: 7}) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			f := r.file("f")
			a := nlm.LockArgs{Exclusive: true, Lock: of(f, 1), State: 5}
			r.want("a lock", r.stat("tcp", c.proc, a.Append(nil, 4)), nlm.Granted)
			c.say(r)
			if err := r.local(f, vfs.LockWrite); err == nil != c.free {
				t.Errorf("a program on the server: %v", err)
			}
		})
	}
}

// An administrator frees the locks of a client that never comes back.
func TestFree(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	r.want("a lock", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
	for _, locks := range r.fs.Locks().Held() {
		if c := r.door.Client(locks[0].Owner); c != "127.0.0.1" {
			t.Errorf("the lock is of %q", c)
		}
	}
	if n, ok := r.door.Free("127.0.0.9"); n != 0 || ok {
		t.Errorf("freed %d locks of a stranger", n)
	}
	if n, ok := r.door.Free("127.0.0.1"); n != 1 || !ok {
		t.Errorf("freed %d locks, %v", n, ok)
	}
	must(t, r.local(f, vfs.LockWrite))
}

func TestServerRestarts(t *testing.T) {
	for name, crash := range map[string]bool{"in peace": false, "by a crash": true} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			f, g := r.file("f"), r.file("g")
			r.want("a lock", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
			must(t, r.fs.Syncfs(t.Context()))
			if crash {
				r.crash()
			} else {
				r.stop()
			}
			r.start()
			if got := <-r.heard; got.proc != nlm.ProcRestarted || got.state.Name != "server" || got.state.State&1 == 0 {
				t.Errorf("the client hears %+v", got)
			}
			r.want("a new lock", r.lock(nlm.LockArgs{Lock: of(f, 2)}), nlm.GracePeriod)
			if err := r.local(f, vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
				t.Errorf("a program on the server: %v", err)
			}
			if err := r.local(g, vfs.LockRead); err != nil != crash {
				t.Errorf("a file that nobody had locked: %v", err)
			}
			r.want("the old lock", r.lock(nlm.LockArgs{Exclusive: true, Reclaim: true, Lock: of(f, 1)}), nlm.Granted)
			if crash { // there may have been others
				r.want("a new lock still", r.lock(nlm.LockArgs{Lock: of(g, 2)}), nlm.GracePeriod)
				r.door.grace.end()
			}
			r.want("a new lock after all", r.lock(nlm.LockArgs{Lock: of(g, 2)}), nlm.Granted)
			r.want("an old one, too late", r.lock(nlm.LockArgs{Reclaim: true, Lock: of(g, 3)}), nlm.GracePeriod)
			if err := r.local(f, vfs.LockRead); fsapi.KindOf(err) != fsapi.WouldBlock {
				t.Errorf("the old lock is gone: %v", err)
			}
		})
	}
}

// TestOtherMachine: a client that knows the server by another machine's address is called from there, by that name.
func TestOtherMachine(t *testing.T) {
	r := newRig(t)
	f := r.file("f")
	r.want("a lock", r.lock(nlm.LockArgs{Exclusive: true, Lock: of(f, 1)}), nlm.Granted)
	r.stop()
	calls := make(chan string, 9)
	r.by = func(local netip.Addr) (func(context.Context, string) (net.Conn, error), string) {
		return func(ctx context.Context, address string) (net.Conn, error) {
			calls <- local.String()
			return (&net.Dialer{}).DialContext(ctx, "tcp", address)
		}, "other"
	}
	r.start()
	if got := <-r.heard; got.proc != nlm.ProcRestarted || got.state.Name != "other" {
		t.Errorf("the client hears %+v", got)
	}
	if at := <-calls; at != "127.0.0.1" {
		t.Errorf("it is called from the machine with the address %s", at)
	}
}

// Where nobody had locks, nobody waits.
func TestNoGrace(t *testing.T) {
	for name, crash := range map[string]bool{"in peace": false, "by a crash": true} {
		t.Run(name, func(t *testing.T) {
			hand := &hand{tick: make(chan time.Time)}
			r := newRigWith(t, hand)
			f := r.file("f")
			r.want("a lock", r.lock(nlm.LockArgs{Lock: of(f, 1)}), nlm.Granted)
			r.want("giving back", r.unlock(of(f, 1)), nlm.Granted)
			must(t, r.fs.Syncfs(t.Context()))
			if crash {
				hand.SetOffset(recordIdleTime)
				for range 2 { // the second is taken when all was done for the first
					hand.tick <- time.Time{}
				}
				r.crash()
			} else {
				r.stop()
			}
			r.start()
			must(t, r.local(f, vfs.LockWrite))
		})
	}
}

// hand is a clock that a test moves on. It ticks for what is done every now and then.
type hand struct {
	clocktest.Skewed
	tick chan time.Time
}

func (h *hand) After(d time.Duration) <-chan time.Time {
	if d == expireInterval {
		return h.tick
	}
	return time.After(d)
}

func TestInput(t *testing.T) {
	r := newRig(t)
	for name, c := range map[string]struct {
		c    rpcmsg.Call
		want rpcmsg.AcceptStat
	}{
		"no arguments":          {rpcmsg.Call{Version: 4, Procedure: nlm.ProcLock}, rpcmsg.GarbageArgs},
		"no such procedure":     {rpcmsg.Call{Version: 4, Procedure: 17}, rpcmsg.ProcUnavail},
		"far beyond":            {rpcmsg.Call{Version: 4, Procedure: 1 << 31}, rpcmsg.ProcUnavail},
		"SHARE in version 1":    {rpcmsg.Call{Version: 1, Procedure: nlm.ProcShare}, rpcmsg.ProcUnavail},
		"version 2":             {rpcmsg.Call{Version: 2, Procedure: nlm.ProcTest}, rpcmsg.ProcUnavail},
		"version 5":             {rpcmsg.Call{Version: 5, Procedure: nlm.ProcTest}, rpcmsg.ProgMismatch},
		"half a word of others": {rpcmsg.Call{Version: 4, Procedure: nlm.ProcNotify}, rpcmsg.GarbageArgs},
	} {
		c.c.Program = nlm.Program
		_, err := oncrpc.Call(t.Context(), "tcp", r.server("tcp"), c.c, nil)
		var got *rpcmsg.ReplyError
		if !errors.As(err, &got) || got.Stat != uint32(c.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestSpans compares ranges with a table of every byte.
func TestSpans(t *testing.T) {
	const size = 24
	state := uint64(1)
	rnd := func(n int64) int64 {
		state = state*6364136223846793005 + 1442695040888963407
		return int64(state>>33) % n
	}
	for range 300 {
		var ss vfs.Spans
		var bytes [size]int
		for range 20 {
			s := vfs.Span{Start: rnd(size), Write: rnd(2) == 0}
			s.End = s.Start + rnd(size-s.Start)
			kind := 1
			if s.Write {
				kind = 2
			}
			if rnd(3) == 0 {
				kind, ss = 0, ss.Without(s)
			} else {
				ss = ss.With(s)
			}
			for i := s.Start; i <= s.End; i++ {
				bytes[i] = kind
			}
			var got [size]int
			for i, s := range ss {
				if i > 0 && (ss[i-1].End >= s.Start || ss[i-1].End+1 == s.Start && ss[i-1].Write == s.Write) {
					t.Fatalf("%v are not in order, or not joined", ss)
				}
				for at := s.Start; at <= s.End; at++ {
					if got[at] = 1; s.Write {
						got[at] = 2
					}
				}
			}
			if got != bytes {
				t.Fatalf("%v are\n%v, want\n%v", ss, got, bytes)
			}
		}
	}
}
