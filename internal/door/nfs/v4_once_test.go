package nfs

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/nfs4c"
)

func TestV4RetryOnLiveSlot(t *testing.T) {
	s := newSite(t)
	c := s.client()
	for _, ch := range c.furnish(c.root) {
		q := c.prepare(ch.ops...)
		first, after := c.ends(nfs4.OK, c.send(q)), s.image()
		ok(t, c.Connect(t.Context()))
		same(t, ch.what+" again", c.send(q), first)
		same(t, "the volume after "+ch.what, s.image(), after)
	}

	q := c.prepare(put(c.root), mkdir("one"))
	c.ends(nfs4.OK, c.send(q))
	q.Who.Uid++
	c.ends(nfs4.ErrSeqFalseRetry, c.send(q))
	q.Who.Uid, q.Ops[1] = 0, mkdir("two")
	c.ends(nfs4.ErrSeqFalseRetry, c.send(q))
	q.Sequence.Sequence += 2
	c.ends(nfs4.ErrSeqMisordered, c.send(q))
	c.want(nfs4.ErrNoEnt, walkTo("/two")...)
}

// Each change is durable before its reply, and the next server can repeat that reply.
func TestV4ReplayAfterRestart(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		c := s.client()
		for _, ch := range c.furnish(c.root) {
			q := c.prepare(ch.ops...)
			first, after := c.ends(nfs4.OK, c.send(q)), s.image()
			lose()
			ok(s, c.Connect(s.Context()))
			if again := c.send(q); ch.once {
				same(s, ch.what+" again", again.Status, nfs4.OK)
				same(s, "the results of "+ch.what, len(again.Results), len(first.Results))
				same(s, "the file of "+ch.what, nfs4c.Last[nfs4.GetFHRes](again), nfs4c.Last[nfs4.GetFHRes](first))
			} else {
				same(s, ch.what+" again", again.Results, []nfs4.OpResult{{Op: nfs4.OpSequence, Status: nfs4.ErrDeadSession}})
			}
			same(s, "the volume after "+ch.what, s.image(), after)
			c.recoverSession()
			c.reclaimComplete()
		}
	})
}

func TestV4ReplayOfUnexecutedRequest(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		o := s.options()
		o.Fore = nfs4.Channel{MaxRequest: 4096, MaxResponse: 4096, MaxOps: 16, Slots: 1} // so that the slot has an earlier change
		c := s.mount(o)
		changes, before := c.furnish(c.root), s.image()
		lose()
		ok(s, c.Connect(s.Context()))
		for _, ch := range changes {
			same(s, ch.what, c.try(ch.ops...).Results, []nfs4.OpResult{{Op: nfs4.OpSequence, Status: nfs4.ErrDeadSession}})
		}
		same(s, "the volume", s.image(), before)
	})
}

// A replay must not undo what others have done since.
func TestV4ReplayAfterOthers(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f := c.file(c.root, "gone", "")
	c.file(c.root, "from", "")
	emptying := creating("made")
	emptying.Mode, emptying.Attrs = nfs4.Unchecked, withSize(0)
	requests := []*nfs4c.Request{
		c.prepare(put(f), &nfs4.SetattrArgs{Attrs: withMode(0o600)}),
		c.prepare(put(c.root), &nfs4.RemoveArgs{Name: "gone"}),
		c.prepare(put(c.root), saveFH, &nfs4.RenameArgs{From: "from", To: "to"}),
		c.prepare(put(c.root), emptying, getFH),
		c.prepare(put(c.root), creating("brief"), getFH),
	}
	d.do(put(f), saveFH, put(d.root), &nfs4.LinkArgs{Name: "kept"})
	for _, q := range requests {
		c.ends(nfs4.OK, c.send(q))
	}
	d.do(put(f), &nfs4.SetattrArgs{Attrs: withMode(0o640)})
	d.file(d.root, "gone", "new")
	d.file(d.root, "from", "new")
	d.do(put(d.find("/made")), writing(nfs4.StateID{}, 0, "new"))
	d.do(put(d.root), &nfs4.RemoveArgs{Name: "brief"})
	before := s.image()
	s.powerCut()
	ok(t, c.Connect(t.Context()))
	for _, q := range requests {
		c.ends(nfs4.OK, c.send(q))
	}
	same(t, "the volume", s.image(), before)
}

func TestV4VolatileSessionIsNotReplayed(t *testing.T) {
	s := newSite(t)
	o := s.options()
	o.Volatile = true
	c := s.mount(o)
	q := c.prepare(put(c.root), mkdir("d"))
	c.ends(nfs4.OK, c.send(q))
	s.restart()
	ok(t, c.Connect(t.Context()))
	c.ends(nfs4.ErrBadSession, c.send(q))
}

// renameTimeout is a volume whose next rename times out, before or after it is executed.
type renameTimeout struct {
	vfs.FS
	executed bool
	spent    atomic.Bool
}

func (fs *renameTimeout) Rename(
	ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags,
) (err error) {
	first := !fs.spent.Swap(true)
	if !first || fs.executed {
		err = fs.FS.Rename(ctx, c, dir, from, toDir, to, flags)
	}
	if first {
		return fsapi.Errorf(fsapi.TimedOut, "no answer")
	}
	return err
}

func TestV4DisconnectsOnUnknownOutcome(t *testing.T) {
	for _, executed := range []bool{false, true} {
		s := newSite(t)
		s.wrap = func(fs vfs.FS) vfs.FS { return &renameTimeout{FS: fs, executed: executed} }
		s.restart()
		c := s.client()
		f := c.file(c.root, "f", "")
		q := c.prepare(put(c.root), saveFH, &nfs4.RenameArgs{From: "f", To: "g"})
		if _, err := q.Send(t.Context()); !errors.Is(err, nfs4c.ErrHungUp) {
			t.Fatalf("executed %v: %v", executed, err)
		}
		ok(t, c.Connect(t.Context()))
		c.ends(nfs4.OK, c.send(q))
		same(t, "the names", c.list(c.root), map[string][]byte{"g": f})
	}
}

// Each request is sent three times at once, on all slots.
func TestV4ConcurrentRetries(t *testing.T) {
	s := newSite(t)
	c := s.client()
	var requests []*nfs4c.Request
	for i := range c.Session().Fore.Slots {
		requests = append(requests, c.prepare(put(c.root), mkdir(fmt.Sprint(i))))
	}
	var sent sync.WaitGroup
	for _, q := range requests {
		for range 3 {
			sent.Go(func() {
				if _, err := c.Raw(t.Context(), q.Who, append([]nfs4.Args{&q.Sequence}, q.Ops...)...); err != nil {
					t.Errorf("slot %d: %v", q.Sequence.Slot, err)
				}
			})
		}
	}
	sent.Wait()
	same(t, "paths", len(s.image()), 1+len(requests))
}

// Clients see by the verifier that they must write again (N2).
func TestV4WriteVerifier(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f := c.file(c.root, "f", "old")
	write := func(text string) uint64 {
		return nfs4c.Last[nfs4.WriteRes](c.do(put(f), &nfs4.WriteArgs{State: c.use(f), Data: []byte(text)})).Verifier
	}
	commit := func() uint64 { return nfs4c.Last[nfs4.CommitRes](c.do(put(f), &nfs4.CommitArgs{})).Verifier }
	same(t, "the verifier", write("new"), commit())
	committed := s.image()
	verifier := write("lost")
	s.powerCut()
	c.recoverSession()
	same(t, "the volume", s.image(), committed)
	if commit() == verifier {
		t.Error("the verifier is the same after a power cut")
	}
}

// TestCreateWithDenyInGrace: an OPEN makes its file before it learns that share reservations must wait. The client must not be
// sent away to find its own file there.
func TestCreateWithDenyInGrace(t *testing.T) {
	s := newSite(t)
	absent := s.client()
	locked := absent.file(absent.root, "locked", "")
	absent.lock(locked, locking(absent.use(locked), 0))
	s.restart()

	c, open := s.client(), creating("new")
	open.Deny = nfs4.ShareWrite
	q := c.prepare(put(c.root), open)
	if r, err := q.Send(t.Context()); !errors.Is(err, nfs4c.ErrHungUp) {
		t.Fatalf("during the grace period: %+v, %v", r, err)
	}
	absent.recoverSession()
	absent.reclaimComplete()
	ok(t, c.Connect(t.Context()))
	c.ends(nfs4.OK, c.send(q))
}

// failingRequests is a volume that fails Rename and CachedResult with the queued errors, one per call.
type failingRequests struct {
	vfs.FS
	errs chan error
}

func (fs *failingRequests) Rename(
	ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags,
) error {
	if len(fs.errs) > 0 {
		return <-fs.errs
	}
	return fs.FS.Rename(ctx, c, dir, from, toDir, to, flags)
}

func (fs *failingRequests) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	if len(fs.errs) > 0 {
		return fsapi.Attr{}, <-fs.errs
	}
	return fs.FS.CachedResult(ctx, r)
}

// A client may see NFS4ERR_DELAY only if no attempt at its request can have changed anything.
func TestV4DelayOrDisconnect(t *testing.T) {
	const disconnect = ^nfs4.Status(0)
	type attempt struct {
		restart bool  // restart the server first
		fail    error // the volume's response
		want    nfs4.Status
	}
	for name, test := range map[string]struct {
		mkdirFirst bool
		attempts   []attempt
	}{
		"would block":          {false, []attempt{{fail: fsapi.WouldBlock, want: nfs4.ErrDelay}}},
		"busy":                 {false, []attempt{{fail: fsapi.Busy, want: nfs4.ErrDelay}}},
		"conflict":             {false, []attempt{{fail: fsapi.Conflict, want: nfs4.ErrDelay}}},
		"grace":                {false, []attempt{{fail: vfs.ErrGrace, want: nfs4.ErrGrace}}},
		"busy after a change":  {true, []attempt{{fail: fsapi.Busy, want: disconnect}, {want: nfs4.OK}}},
		"grace after a change": {true, []attempt{{fail: vfs.ErrGrace, want: disconnect}, {want: nfs4.OK}}},
		"error after a change": {true, []attempt{{fail: fsapi.NoSpace, want: nfs4.ErrNoSpc}}},
		"busy after a timeout": {false, []attempt{
			{fail: fsapi.TimedOut, want: disconnect}, {fail: fsapi.Busy, want: disconnect}, {want: nfs4.OK},
		}},
		"grace after a timeout": {false, []attempt{
			{fail: fsapi.TimedOut, want: disconnect}, {fail: vfs.ErrGrace, want: nfs4.ErrGrace},
		}},
		"replay of an executed request": {false, []attempt{
			{want: nfs4.OK}, {restart: true, fail: fsapi.Busy, want: disconnect}, {want: nfs4.OK},
		}},
		"replay of a new request": {false, []attempt{
			{restart: true, fail: fsapi.TimedOut, want: disconnect}, {want: nfs4.ErrDeadSession},
		}},
		"replay of a partly executed request": {true, []attempt{
			{fail: fsapi.Busy, want: disconnect}, {restart: true, want: nfs4.OK},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s, errs := newSite(t), make(chan error, 1)
			s.wrap = func(fs vfs.FS) vfs.FS { return &failingRequests{fs, errs} }
			s.restart()
			c := s.client()
			c.file(c.root, "f", "")
			var ops []nfs4.Args
			if test.mkdirFirst {
				ops = append(ops, put(c.root), mkdir("d"))
			}
			q := c.prepare(append(ops, put(c.root), saveFH, &nfs4.RenameArgs{From: "f", To: "g"})...)
			for i, a := range test.attempts {
				if a.restart {
					s.restart()
				}
				if a.fail != nil {
					errs <- a.fail
				}
				ok(t, c.Connect(t.Context()))
				if a.want != disconnect {
					c.ends(a.want, c.send(q))
					_, err := vfs.Walk(t.Context(), s.st.Local, fsapi.Root, "/g", false)
					same(t, "renamed", err == nil, a.want == nfs4.OK)
				} else if r, err := q.Send(t.Context()); !errors.Is(err, nfs4c.ErrHungUp) {
					t.Fatalf("attempt %d: got %+v, %v; want a closed connection", i, r, err)
				}
			}
		})
	}
}
