package nfs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/state"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/nfs4c"
)

// The numbers in this file are those of docs/reference/limits.md.

func TestV4LimitsOfASession(t *testing.T) {
	s := newSite(t)
	c := s.client()
	same(t, "the limits", c.Session().Fore, nfs4.Channel{MaxRequest: 1040 << 10, MaxResponse: 1040 << 10, MaxCached: 8 << 10,
		MaxOps: 128, Slots: 64})
	f, before := c.file(c.root, "f", noise(MaxTransfer)), s.image()
	roots := slices.Repeat([]nfs4.Args{putRoot}, 127)
	c.do(roots...)
	c.want(nfs4.ErrTooManyOps, append([]nfs4.Args{putRoot, mkdir("d")}, roots[1:]...)...)
	c.want(nfs4.ErrReqTooBig, put(f), writing(nfs4.StateID{}, 0, strings.Repeat("x", 1040<<10)))
	_, err := c.Raw(t.Context(), c.who, &nfs4.SequenceArgs{Session: c.Session().Session, Sequence: 1, Slot: 64}, putRoot, mkdir("d"))
	same(t, "slot 64", err, error(nfs4.ErrBadSlot))

	all := &nfs4.ReadArgs{Count: 2 * MaxTransfer}
	same(t, "the longest read", len(nfs4c.Last[nfs4.ReadRes](c.do(put(f), all)).Data), MaxTransfer)
	c.want(nfs4.ErrRepTooBig, put(f), all, all, putRoot, mkdir("d"))
	q := c.prepare(put(f), all)
	c.ends(nfs4.OK, c.send(q))
	c.ends(nfs4.ErrRetryUncachedRep, c.send(q))
	q = c.prepare(put(f), all, putRoot, mkdir("d"))
	q.Sequence.CacheThis = true
	c.ends(nfs4.ErrRepTooBigToCache, c.send(q))
	same(t, "the volume", s.image(), before)

	for range 15 {
		ok(t, c.Establish(t.Context()))
	}
	same(t, "session 17", c.Establish(t.Context()), error(nfs4.ErrNoSpc))
	c.do(&nfs4.DestroySessionArgs{Session: c.Session().Session})
	ok(t, c.Establish(t.Context()))
}

func TestV4LimitOfClients(t *testing.T) {
	if testing.Short() {
		t.Skip("it makes thousands of clients")
	}
	s := newSite(t)
	c := s.client()
	f := c.file(c.root, "f", "")
	held := c.lock(f, locking(c.use(f), 0))
	add := func(i int) (slots uint32, err error) {
		r, err := c.Raw(t.Context(), c.who, &nfs4.ExchangeIDArgs{Owner: fmt.Sprint(i)})
		if err != nil {
			return 0, err
		}
		limits := c.Session().Fore
		r, err = c.Raw(t.Context(), c.who, &nfs4.CreateSessionArgs{Client: nfs4c.Last[nfs4.ExchangeIDRes](r).Client, Sequence: 1,
			Fore: limits, Back: limits})
		ok(t, err)
		return nfs4c.Last[nfs4.CreateSessionRes](r).Fore.Slots, nil
	}
	sessions := map[uint32]int{64: 1}
	for i := range 4095 {
		slots, err := add(i)
		ok(t, err)
		sessions[slots]++
	}
	same(t, "sessions by their slots", sessions, map[uint32]int{64: 256, 4: 3840})
	_, err := add(-1)
	same(t, "one more", err, error(nfs4.ErrDelay))
	s.passRenewing(lease, c)
	_, err = add(-1)
	ok(t, err)
	c.do(put(f), writing(held, 0, "x"))
}

// times makes n operations on a file, in few compounds.
func (c *client4) times(n int, fh []byte, op func(i int) nfs4.Args) {
	c.Helper()
	var ops []nfs4.Args
	for i := range n {
		ops = append(ops, op(i))
	}
	for some := range slices.Chunk(ops, state.MaxOps-2) {
		c.do(append([]nfs4.Args{put(fh)}, some...)...)
	}
}

func TestV4LimitsOfAClient(t *testing.T) {
	if testing.Short() {
		t.Skip("it makes tens of thousands of calls")
	}
	s := newSite(t)
	c, d := s.client(), s.client()
	for i := range 4097 {
		_, err := s.st.Local.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, fmt.Sprint(i), vfs.NewNode{Type: fsapi.TypeRegular})
		ok(t, err)
	}
	files := slices.Collect(maps.Values(c.list(c.root)))
	spare := files[4096]

	for _, f := range files[:4096] {
		c.delegation(f, nfs4.DelegateWrite)
	}
	last := c.open(spare, &nfs4.OpenArgs{Access: nfs4.ShareBoth, Claim: nfs4.ClaimFH})
	same(t, "delegation 4097", last.Delegation.Type, nfs4.DelegateNone)

	for _, f := range files[:256] {
		opened := c.use(f)
		c.times(64, f, func(i int) nfs4.Args { return locking(opened, 20*uint64(i)) })
	}
	c.want(nfs4.ErrNoSpc, put(spare), locking(last.State, 0))
	d.lock(spare, locking(d.use(spare), 0))

	owner := func(i int) nfs4.Args {
		a := opening(nfs4.ShareRead, 0)
		a.Owner.Name = fmt.Sprint(i)
		return a
	}
	for i, left := 0, 65536-4096-4097-256; left > 0; i, left = i+1, left-100 {
		c.times(min(left, 100), files[i], owner)
	}
	c.want(nfs4.ErrNoSpc, put(spare), owner(0))
	c.do(put(spare), &nfs4.CloseArgs{State: last.State}, owner(0))
}

func TestV4LimitOfNotifications(t *testing.T) {
	s := newSite(t)
	c, d := s.client(), s.client()
	f := c.file(c.root, "f", "")
	opened, theirs := c.use(f), d.use(f)
	c.lock(f, locking(opened, 0))
	wait := func(i int) {
		a := locking(theirs, 0)
		a.Type, a.Owner.Name = nfs4.WriteLockWait, fmt.Sprint(i)
		d.want(nfs4.ErrDenied, put(f), a)
	}
	for i := range 257 {
		wait(i)
	}
	c.do(put(f), &nfs4.CloseArgs{State: opened})
	for range 256 {
		if d.callback(nfs4.CBNotifyLock, f).Owner.Name == "256" {
			t.Fatal("owner 257 is called")
		}
	}
}

func TestV4UnsupportedFeatures(t *testing.T) {
	s := newSite(t)
	c := s.client()
	const layoutGet, setClientID = nfs4.Bare(50), nfs4.Bare(35)
	for _, minor := range []uint32{0, 3} {
		r, _ := c.Call(t.Context(), c.who, (&nfs4.Compound{Minor: minor, Ops: []nfs4.Args{setClientID}}).Append(nil))
		c.ends(nfs4.ErrMinorVersMismatch, r)
	}
	c.want(nfs4.ErrNotSupp, putRoot, layoutGet)
	c.want(nfs4.ErrNotSupp, setClientID)
	c.want(nfs4.ErrOpIllegal, nfs4.Bare(1000))
	o := s.options()
	o.Minor = 1
	s.mount(o).want(nfs4.ErrOpIllegal, putRoot, &nfs4.GetXattrArgs{Name: "k"})
	_, err := c.Raw(t.Context(), c.who, putRoot, mkdir("d"))
	same(t, "without a session", err, error(nfs4.ErrOpNotInSession))
}

// FuzzCompound sends any bytes after a valid SEQUENCE. The door must answer, with a reply that can be read. A compound that
// cannot be read must change nothing.
func FuzzCompound(f *testing.F) {
	const header = 12 // bytes of a compound without a tag, before its operations
	prepare := func(t testing.TB) (*site, *client4, []change) {
		s := newSite(t)
		c := s.client()
		return s, c, c.furnish(c.root)
	}
	s, c, changes := prepare(f)
	fh, now := c.find("/f"), nfs4.Current()
	seeds := [][]nfs4.Args{
		{put(fh), opening(nfs4.ShareBoth, nfs4.ShareWrite), locking(now, 0), &nfs4.ReadArgs{State: now, Count: 9},
			&nfs4.LockUArgs{Type: nfs4.ReadLock, State: now, Length: 1}, &nfs4.FreeStateIDArgs{State: now}},
		{put(fh), &nfs4.OpenArgs{Access: nfs4.ShareBoth, Claim: nfs4.ClaimFH},
			&nfs4.OpenDowngradeArgs{State: now, Access: nfs4.ShareRead}, &nfs4.CloseArgs{State: now}},
		{put(fh), &nfs4.SeekArgs{}, &nfs4.CommitArgs{}, &nfs4.LockTArgs{Type: nfs4.ReadLock, Length: 1},
			&nfs4.ListXattrsArgs{MaxCount: 99}, &nfs4.GetXattrArgs{Name: "old"}},
		{putRoot, &nfs4.ReaddirArgs{MaxCount: 999, Want: usual()}, &nfs4.AccessArgs{Want: 1},
			&nfs4.NVerifyArgs{Attrs: withMode(0)}, &nfs4.LookupArgs{Name: "other"}, lookupP, &nfs4.SecinfoNoNameArgs{}},
		{&nfs4.ExchangeIDArgs{Owner: "client 1", Verifier: 1}, &nfs4.TestStateIDArgs{States: []nfs4.StateID{now}},
			&nfs4.BackchannelCtlArgs{}, &nfs4.CreateSessionArgs{}},
	}
	for _, ch := range changes {
		seeds = append(seeds, ch.ops)
	}
	for _, ops := range seeds {
		b := (&nfs4.Compound{Ops: ops}).Append(nil)[header:]
		f.Add(uint8(len(ops)), b)
		f.Add(uint8(len(ops)+1), xdr.AppendUint32(b, uint32(nfs4.OpWrite)))
	}
	ok(f, errors.Join(s.door.close(), s.st.Close()))

	f.Fuzz(func(t *testing.T, count uint8, b []byte) {
		if len(b) > 4096 {
			t.Skip()
		}
		s, c, _ := prepare(t)
		same(t, "the filehandle of the seeds", c.find("/f"), fh)
		before := s.image()
		call := (&nfs4.Compound{Minor: 2, Ops: []nfs4.Args{&c.prepare().Sequence}}).Append(nil)
		_ = xdr.AppendUint32(call[:header-4], 1+uint32(count))
		call = append(call, b...)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		r, err := c.Call(ctx, rpcmsg.Sys{}, call)
		if !errors.Is(err, r.Status) {
			ok(t, err)
		}
		if _, malformed := nfs4.ReadCompound(xdr.NewDecoder(call), state.MaxOps); malformed != nil {
			c.ends(nfs4.ErrBadXDR, r)
			same(t, "the volume", s.image(), before)
		}
		ok(t, s.door.close())
		same(t, "open files", s.st.Local.Stats().Handles, 0)
	})
}
