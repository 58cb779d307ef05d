package nfs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/compound"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/nfs4c"
	"github.com/strakefs/strake/test/stack"
)

// These pass only when a test says so.
const (
	lease       = 10 * time.Minute
	grace       = 2 * lease
	testTimeout = time.Minute // of a test, in real time
)

// skewClock is the machine's clock, plus what a test has let pass. Waits of up to a second are those of loops that look again,
// and are cut short. Longer ones end only by pass.
type skewClock struct {
	mu     sync.Mutex
	ahead  time.Duration                // guarded by mu
	timers map[chan time.Time]time.Time // guarded by mu
}

func (c *skewClock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Add(c.ahead)
}

func (c *skewClock) After(d time.Duration) <-chan time.Time {
	if d <= time.Second {
		return time.After(min(d, 5*time.Millisecond))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	fired := make(chan time.Time, 1)
	c.timers[fired] = time.Now().Add(c.ahead + d)
	return fired
}

func (c *skewClock) pass(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ahead += d
	now := time.Now().Add(c.ahead)
	for fired, due := range c.timers {
		if !due.After(now) {
			fired <- now
			delete(c.timers, fired)
		}
	}
}

// site is a store on a simulated disk, with a door for versions 3 and 4. Its second volume is a model.
type site struct {
	testing.TB
	*skewClock
	disk    *osfstest.Mem
	st      *stack.Stack
	other   vfs.FS
	exports []export.Export
	wrap    func(vfs.FS) vfs.FS // the main volume for the next doors; nil: nothing does
	names   []string            // of the volumes that are listed
	door    *server             // that clients connect to
	clients int
}

func newSite(t testing.TB) *site {
	t.Helper()
	s := &site{
		TB: t, skewClock: &skewClock{timers: map[chan time.Time]time.Time{}}, disk: osfstest.NewMem(osfstest.MemOptions{}),
		other: model.New(model.Options{Volume: otherVolume}), exports: []export.Export{open},
	}
	s.st = stack.Start(t, stack.Options{FS: s.disk, Clock: s.skewClock})
	s.up(0)
	return s
}

// up opens a door, to which new connections go.
func (s *site) up(host vfs.HostID) {
	s.Helper()
	v, log := volumes{mainVolume: s.st.Local, otherVolume: s.other}, slog.New(slog.DiscardHandler)
	if s.wrap != nil {
		v[mainVolume] = s.wrap(s.st.Local)
	}
	d, err := New(Options{
		Volumes: v, Exports: s.exports, Key: []byte("the key of the test's server"), Log: log,
		V4: &compound.Options{Host: host, Lease: lease, Grace: grace, Delegations: true, Clock: s.skewClock,
			Names: func() []string { return slices.Clone(s.names) }},
	})
	ok(s, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ok(s, err)
	door := &server{Door: d, addr: l.Addr().String(), rpc: oncrpc.NewServer(oncrpc.Options{
		Name: "NFS", Programs: d.Programs(), MaxRecord: MaxTransfer + 64<<10, MaxConnections: 64, Log: log,
	})}
	door.rpc.Serve(l)
	s.Cleanup(func() { ok(s, door.close()) })
	s.door = door
}

func (s *site) export(list ...export.Export) {
	s.Helper()
	s.exports = list
	ok(s, s.door.SetExports(list))
}

func (s *site) restart() {
	s.Helper()
	ok(s, s.door.close())
	ok(s, s.st.Restart())
	s.up(0)
}

// crashed is the disk as a power cut would leave it now.
func (s *site) crashed() *osfstest.Mem {
	return s.disk.CrashClone(rand.New(rand.NewPCG(1, 2)), osfstest.CrashLose)
}

func (s *site) powerCut() {
	s.Helper()
	s.disk = s.crashed()
	ok(s, s.door.close())
	ok(s, s.st.Close())
	s.st = stack.Start(s, stack.Options{FS: s.disk, Clock: s.skewClock})
	s.up(0)
}

// eachServerFailure runs a test for each way in which clients lose their door.
func eachServerFailure(t *testing.T, test func(s *site, lose func())) {
	t.Helper()
	for name, lose := range map[string]func(*site){
		"restart": (*site).restart, "power cut": (*site).powerCut,
		"another host": func(s *site) {
			ok(s, s.door.close())
			s.up(1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			test(s, func() { lose(s) })
		})
	}
}

// image is all that users see of the main volume. It opens the files, so it recalls write delegations.
func (s *site) image() map[string]string {
	s.Helper()
	m, err := stack.Image(context.Background(), s.st.Local, fsapi.RootIno)
	ok(s, err)
	return m
}

// stat finds a path in the main volume, without the door.
func (s *site) stat(path string) fsapi.Attr {
	s.Helper()
	a, err := vfs.Walk(context.Background(), s.st.Local, fsapi.Root, path, false)
	ok(s, err)
	return a
}

func (s *site) until(what string, cond func() bool) {
	s.Helper()
	harness.Until(s, what, cond)
}

// options are those of a new client.
func (s *site) options() nfs4c.Options {
	s.clients++
	return nfs4c.Options{Owner: fmt.Sprint("client ", s.clients), Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", s.door.addr)
	}}
}

// client4 is one user of a client of version 4. Its methods end the test at an answer that they do not expect.
type client4 struct {
	testing.TB
	*nfs4c.Client
	who    rpcmsg.Sys
	called chan nfs4.Callback
	root   []byte
}

func (s *site) client() *client4 { s.Helper(); return s.mount(s.options()) }

func (s *site) mount(o nfs4c.Options) *client4 {
	s.Helper()
	c := &client4{TB: s.TB, called: make(chan nfs4.Callback, 1000)}
	o.Called = func(m nfs4.Callback) { c.called <- m }
	var err error
	c.Client, err = nfs4c.Mount(context.Background(), o)
	ok(s, err)
	s.Cleanup(c.Close)
	c.root = c.find("/")
	return c
}

func (c *client4) as(uid uint32) *client4 {
	u := *c
	u.who = rpcmsg.Sys{Uid: uid, Gid: uid}
	return &u
}

func (c *client4) prepare(ops ...nfs4.Args) *nfs4c.Request {
	c.Helper()
	q, err := c.Prepare(context.Background(), c.who, ops...)
	ok(c, err)
	return q
}

// send is the reply to a request, whatever its status.
func (c *client4) send(q *nfs4c.Request) nfs4.Reply {
	c.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	defer cancel()
	r, err := q.Send(ctx)
	if !errors.Is(err, r.Status) {
		ok(c, err)
	}
	return r
}

func (c *client4) try(ops ...nfs4.Args) nfs4.Reply { c.Helper(); return c.send(c.prepare(ops...)) }

func (c *client4) ends(want nfs4.Status, r nfs4.Reply) nfs4.Reply {
	c.Helper()
	if r.Status != want {
		c.Fatalf("status %d, want %d: %+v", r.Status, want, r.Results)
	}
	return r
}

func (c *client4) want(status nfs4.Status, ops ...nfs4.Args) nfs4.Reply {
	c.Helper()
	return c.ends(status, c.try(ops...))
}

func (c *client4) do(ops ...nfs4.Args) nfs4.Reply { c.Helper(); return c.want(nfs4.OK, ops...) }

// recoverSession makes a session at the present door, after the old one was refused there.
func (c *client4) recoverSession() {
	c.Helper()
	ok(c, c.Connect(context.Background()))
	c.want(nfs4.ErrDeadSession)
	ok(c, c.Establish(context.Background()))
}

func (c *client4) reclaimComplete() { c.Helper(); c.do(&nfs4.ReclaimCompleteArgs{}) }

// flags are what SEQUENCE says now. That renews the lease.
func (c *client4) flags() uint32 { c.Helper(); return nfs4c.Last[nfs4.SequenceRes](c.do()).Flags }

func (c *client4) callback(op nfs4.CallbackOp, fh []byte) (m nfs4.Callback) {
	c.Helper()
	select {
	case m = <-c.called:
	case <-time.After(testTimeout):
	}
	if m.Op != op || !slices.Equal(m.Handle, fh) {
		c.Fatalf("callback %+v, want %d of %x", m, op, fh)
	}
	return m
}

// Operations without arguments.
const (
	getFH   = nfs4.Bare(nfs4.OpGetFH)
	saveFH  = nfs4.Bare(nfs4.OpSaveFH)
	putRoot = nfs4.Bare(nfs4.OpPutRootFH)
	lookupP = nfs4.Bare(nfs4.OpLookupP)
)

func put(fh []byte) nfs4.Args { return &nfs4.PutFHArgs{Handle: fh} }

func walkTo(path string) []nfs4.Args {
	ops := []nfs4.Args{putRoot}
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		ops = append(ops, &nfs4.LookupArgs{Name: name})
	}
	return ops
}

func fattr(a nfs4.Attrs, mask ...nfs4.Attr) nfs4.Fattr {
	a.Mask = nfs4.BitmapOf(mask...)
	return a.Fattr()
}

func withMode(mode uint32) nfs4.Fattr { return fattr(nfs4.Attrs{Mode: mode}, nfs4.AttrMode) }

func withSize(size uint64) nfs4.Fattr { return fattr(nfs4.Attrs{Size: size}, nfs4.AttrSize) }

func mkdir(name string) *nfs4.CreateArgs {
	return &nfs4.CreateArgs{Type: nfs4.Directory, Name: name, Attrs: withMode(0o777)}
}

func creating(name string) *nfs4.OpenArgs {
	return &nfs4.OpenArgs{Access: nfs4.ShareBoth, Create: true, Mode: nfs4.Guarded, Attrs: withMode(0o666), Name: name}
}

// opening is an OPEN of the current file that asks for no delegation.
func opening(access, deny nfs4.Share) *nfs4.OpenArgs {
	return &nfs4.OpenArgs{Access: access, Deny: deny, Want: nfs4.WantNone, Claim: nfs4.ClaimFH}
}

func writing(id nfs4.StateID, off uint64, text string) *nfs4.WriteArgs {
	return &nfs4.WriteArgs{State: id, Offset: off, Stable: nfs4.FileSync, Data: []byte(text)}
}

// locking is a LOCK of ten bytes for writing, through an open.
func locking(open nfs4.StateID, off uint64) *nfs4.LockArgs {
	return &nfs4.LockArgs{Type: nfs4.WriteLock, Offset: off, Length: 10, NewOwner: true, State: open, Owner: nfs4.Owner{Name: "locker"}}
}

func (c *client4) handle(ops ...nfs4.Args) []byte {
	c.Helper()
	return nfs4c.Last[nfs4.GetFHRes](c.do(append(ops, getFH)...)).Handle
}

func (c *client4) find(path string) []byte { c.Helper(); return c.handle(walkTo(path)...) }

func (c *client4) dir(in []byte, name string) []byte {
	c.Helper()
	return c.handle(put(in), mkdir(name))
}

// file makes a file that everybody may change, and closes it.
func (c *client4) file(in []byte, name, content string) []byte {
	c.Helper()
	return c.handle(put(in), creating(name), writing(nfs4.Current(), 0, content), &nfs4.CloseArgs{State: nfs4.Current()})
}

func (c *client4) open(fh []byte, a *nfs4.OpenArgs) *nfs4.OpenRes {
	c.Helper()
	return nfs4c.Last[nfs4.OpenRes](c.do(put(fh), a))
}

// use opens a file for reading and writing.
func (c *client4) use(fh []byte) nfs4.StateID {
	c.Helper()
	return c.open(fh, opening(nfs4.ShareBoth, 0)).State
}

func (c *client4) lock(fh []byte, a *nfs4.LockArgs) nfs4.StateID {
	c.Helper()
	return *nfs4c.Last[nfs4.StateID](c.do(put(fh), a))
}

// delegation opens a file so that it is delegated.
func (c *client4) delegation(fh []byte, kind nfs4.DelegationType) *nfs4.OpenRes {
	c.Helper()
	a := &nfs4.OpenArgs{Access: nfs4.ShareRead, Claim: nfs4.ClaimFH}
	if kind == nfs4.DelegateWrite {
		a.Access = nfs4.ShareBoth
	}
	res := c.open(fh, a)
	if res.Delegation.Type != kind {
		c.Fatalf("delegation %+v, want type %d", res.Delegation, kind)
	}
	return res
}

func (c *client4) content(fh []byte) string {
	c.Helper()
	return string(nfs4c.Last[nfs4.ReadRes](c.do(put(fh), &nfs4.ReadArgs{Count: MaxTransfer})).Data)
}

// usual are the attributes of stat(2).
func usual() nfs4.Bitmap {
	return nfs4.BitmapOf(nfs4.AttrType, nfs4.AttrChange, nfs4.AttrSize, nfs4.AttrFSID, nfs4.AttrFilehandle, nfs4.AttrFileID, nfs4.AttrMode,
		nfs4.AttrNumLinks, nfs4.AttrOwner, nfs4.AttrOwnerGroup, nfs4.AttrRawDev, nfs4.AttrSpaceUsed, nfs4.AttrTimeAccess,
		nfs4.AttrTimeCreate,
		nfs4.AttrTimeMetadata, nfs4.AttrTimeModify)
}

// attrs are some attributes of a file; none: the usual ones.
func (c *client4) attrs(fh []byte, want ...nfs4.Attr) nfs4.Attrs {
	c.Helper()
	a, err := nfs4c.Last[nfs4.Fattr](c.do(put(fh), &nfs4.GetattrArgs{Want: cmp.Or(nfs4.BitmapOf(want...), usual())})).Attrs()
	ok(c, err)
	return a
}

// list is the filehandles in a directory, read by small pages.
func (c *client4) list(dir []byte) map[string][]byte {
	c.Helper()
	all, a := map[string][]byte{}, &nfs4.ReaddirArgs{MaxCount: 200, Want: nfs4.BitmapOf(nfs4.AttrFilehandle)}
	for eof := false; !eof; {
		page := nfs4c.Last[nfs4.ReaddirRes](c.do(put(dir), a))
		for _, e := range page.Entries {
			attrs, err := e.Attrs.Attrs()
			ok(c, err)
			all[e.Name], a.Cookie = attrs.Filehandle, e.Cookie
		}
		eof = page.EOF
	}
	return all
}
