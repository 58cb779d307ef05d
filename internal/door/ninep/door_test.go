package ninep

import (
	"bytes"
	"context"
	"errors"
	"math"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

func TestVersion(t *testing.T) {
	r := newRig(t, Options{})
	for _, c := range []struct {
		msize   uint32
		version string
		want    ninep.Message
	}{
		{8192, ninep.Version, &ninep.Rversion{Msize: 8192, Version: ninep.Version}},
		{math.MaxUint32, ninep.Version, &ninep.Rversion{Msize: MaxMessage, Version: ninep.Version}},
		{8192, "9P2000.u", &ninep.Rversion{Msize: 8192, Version: ninep.Unknown}},
		{100, ninep.Version, &ninep.Rlerror{Errno: ninep.EINVAL}},
	} {
		p := r.dial("unix", r.unix)
		p.say(ninep.Append(nil, ninep.NoTag, &ninep.Tversion{Msize: c.msize, Version: c.version}))
		want := ninep.Append(nil, ninep.NoTag, c.want)
		if got := p.hear(c.want.Type(), ninep.NoTag); !bytes.Equal(got, want[ninep.HeaderSize:]) {
			t.Errorf("%d bytes of %s: %x, want %x", c.msize, c.version, got, want)
		}
	}
}

// A new session knows nothing of the last one.
func TestVersionAgain(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f := p.create(root, "f", 0o644)
	p.must(&ninep.Tlock{Fid: f, Kind: ninep.LockWrite, ProcID: 1}, &ninep.Rlock{})
	reply := &ninep.Rversion{}
	p.must(&ninep.Tversion{Msize: 4096, Version: ninep.Version}, reply)
	if reply.Msize != 4096 {
		t.Errorf("the second session has messages of %d bytes", reply.Msize)
	}
	p.refused(ninep.EBADF, &ninep.Tgetattr{Fid: root}, &ninep.Rgetattr{})
	q := r.session(8192)
	g := q.open(q.attach("", 0), ninep.OpenReadWrite, "f")
	if s := q.lock(g, ninep.LockWrite, 1, 0); s != ninep.LockSuccess {
		t.Errorf("a lock of the session before is held: %d", s)
	}
}

func (p *peer) lock(fid uint32, kind ninep.LockType, process uint32, flags ninep.LockFlags) ninep.LockStatus {
	p.Helper()
	var s ninep.Rlock
	p.must(&ninep.Tlock{Fid: fid, Kind: kind, Flags: flags, ProcID: process, ClientID: "host"}, &s)
	return s.Status
}

// What is no 9P ends the connection, or has an error for an answer.
func TestMalformed(t *testing.T) {
	r := newRig(t, Options{})
	good := ninep.Append(nil, 1, &ninep.Tclunk{Fid: 1})
	for what, b := range map[string][]byte{
		"a length below the header's": {6, 0, 0, 0, 120, 1, 0},
		"a message over the limit":    {1, 32, 0, 0, 120, 1, 0},
		"a write without a header":    {8, 0, 0, 0, 118, 1, 0, 9},
		"a write of another length":   append([]byte{24, 0, 0, 0, 118, 1, 0}, append(make([]byte, 12), 9, 0, 0, 0, 1)...),
		"HTTP":                        []byte("GET / HTTP/1.1\r\n\r\n"),
	} {
		p := r.dial("unix", r.unix)
		p.say(ninep.Append(nil, ninep.NoTag, &ninep.Tversion{Msize: 8192, Version: ninep.Version}))
		p.hear(ninep.TypeRversion, ninep.NoTag)
		p.say(b)
		t.Log(what)
		p.ended()
	}
	early := r.dial("unix", r.unix)
	early.say(good)
	early.ended()

	p := r.dial("unix", r.unix)
	p.say(ninep.Append(nil, ninep.NoTag, &ninep.Tversion{Msize: 1 << 20, Version: ninep.Version}))
	p.hear(ninep.TypeRversion, ninep.NoTag)
	long := append(ninep.Append(nil, 5, &ninep.Tmkdir{}), make([]byte, maxControlMessage)...)
	long[0], long[1], long[2] = byte(len(long)), byte(len(long)>>8), byte(len(long)>>16)
	for _, c := range []struct {
		b    []byte
		want ninep.Errno
	}{
		{ninep.Append(nil, 2, &ninep.Rclunk{}), ninep.EOPNOTSUPP},
		{[]byte{7, 0, 0, 0, 124, 3, 0}, ninep.EOPNOTSUPP}, // Tstat of 9P2000
		{[]byte{8, 0, 0, 0, 120, 4, 0, 1}, ninep.EINVAL},
		{long, ninep.ENAMETOOLONG},
		{ninep.Append(nil, 6, &ninep.Tauth{}), ninep.EOPNOTSUPP},
	} {
		p.say(c.b)
		var e ninep.Rlerror
		r.ok(ninep.Parse(p.hear(ninep.TypeRlerror, uint16(c.b[5])), &e))
		if e.Errno != c.want {
			t.Errorf("%.20x: %v, want %v", c.b, e.Errno, c.want)
		}
	}
}

// Two requests with one tag could not be told apart.
func TestDuplicateTag(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	f := p.create(p.attach("", 0), "f", 0o644)
	g := p.open(p.attach("", 0), ninep.OpenReadWrite, "f")
	if s := p.lock(f, ninep.LockWrite, 1, 0); s != ninep.LockSuccess {
		t.Fatal(s)
	}
	tag, done := p.start(&ninep.Tlock{Fid: g, Kind: ninep.LockWrite, Flags: ninep.LockBlock, ProcID: 2}, &ninep.Rlock{})
	p.waits()
	p.say(ninep.Append(nil, tag, &ninep.Tclunk{Fid: f}))
	if err := <-done; err == nil {
		t.Error("the connection goes on")
	}
}

// waits returns when a request of some connection waits for a lock.
func (r *rig) waits() {
	for {
		for _, c := range r.door.net.All() {
			c.mu.Lock()
			n := c.waiting
			c.mu.Unlock()
			if n > 0 {
				return
			}
		}
	}
}

func TestFlush(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f, g := p.create(root, "f", 0o644), p.open(root, ninep.OpenReadWrite, "f")
	p.lock(f, ninep.LockWrite, 1, 0)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- p.do(ctx, &ninep.Tlock{Fid: g, Kind: ninep.LockWrite, Flags: ninep.LockBlock, ProcID: 2}, &ninep.Rlock{})
	}()
	r.waits()
	cancel()
	if err := <-done; !errors.Is(err, ninep.EINTR) {
		t.Errorf("a lock that was flushed: %v, want EINTR", err)
	}
	p.must(&ninep.Tflush{OldTag: 12345}, &ninep.Rflush{}) // of nothing
	if s := p.lock(f, ninep.LockNone, 1, 0); s != ninep.LockSuccess {
		t.Error(s)
	}
	if s := p.lock(f, ninep.LockWrite, 3, 0); s != ninep.LockSuccess {
		t.Errorf("the flushed request has the lock: %d", s)
	}
}

// What waits for locks keeps nothing else from running, however much it is.
func TestManyBlockedLocks(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f, g := p.create(root, "f", 0o644), p.open(root, ninep.OpenReadWrite, "f")
	p.lock(f, ninep.LockWrite, 1, 0)
	var all []chan error
	for i := range 300 {
		_, done := p.start(&ninep.Tlock{Fid: g, Kind: ninep.LockRead, Flags: ninep.LockBlock, ProcID: uint32(i + 2)}, &ninep.Rlock{})
		all = append(all, done)
	}
	p.lock(f, ninep.LockNone, 1, 0)
	for _, done := range all {
		r.ok(<-done)
	}
}

// A client that goes leaves no locks, not even those that it waited for.
func TestLocksEnd(t *testing.T) {
	r := newRig(t, Options{})
	p, q := r.session(8192), r.session(8192)
	f, g := p.create(p.attach("", 0), "f", 0o644), q.open(q.attach("", 0), ninep.OpenReadWrite, "f")
	p.lock(f, ninep.LockWrite, 1, 0)
	if s := q.lock(g, ninep.LockWrite, 1, 0); s != ninep.LockBlocked {
		t.Fatalf("two clients with the same name and process have a lock: %d", s)
	}
	got := &ninep.Rgetlock{}
	q.must(&ninep.Tgetlock{Fid: g, Kind: ninep.LockRead, ProcID: 1}, got)
	if want := (ninep.Rgetlock{Kind: ninep.LockWrite, ProcID: 1, ClientID: "host"}); *got != want {
		t.Errorf("the lock is %+v, want %+v", *got, want)
	}
	_, done := q.start(&ninep.Tlock{Fid: g, Kind: ninep.LockWrite, Flags: ninep.LockBlock, ProcID: 2}, &ninep.Rlock{})
	r.waits()
	p.Close()
	r.ok(<-done)
	q.must(&ninep.Tclunk{Fid: g}, &ninep.Rclunk{})
	s := r.session(8192)
	if s := s.lock(s.open(s.attach("", 0), ninep.OpenReadWrite, "f"), ninep.LockWrite, 1, 0); s != ninep.LockSuccess {
		t.Errorf("the lock outlives its file: %d", s)
	}
}

// flock(2) asks for a lock for writing by a file that is open for reading.
func TestLockOfReader(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f := p.create(root, "f", 0o644)
	if s := p.lock(p.open(root, ninep.OpenReadOnly, "f"), ninep.LockWrite, 1, 0); s != ninep.LockSuccess {
		t.Error(s)
	}
	if s := p.lock(f, ninep.LockRead, 2, 0); s != ninep.LockBlocked {
		t.Error(s)
	}
}

func TestWalk(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	p.must(&ninep.Tmkdir{Fid: root, Name: "a", Mode: 0o755}, &ninep.Rmkdir{})
	a := p.walk(root, "a")
	p.create(a, "f", 0o644)
	got := &ninep.Rwalk{}
	p.must(&ninep.Twalk{Fid: root, NewFid: 1000, Names: []string{"a", "x", "y"}}, got)
	if len(got.Qids) != 1 {
		t.Errorf("%d of three names were found, want one", len(got.Qids))
	}
	p.refused(ninep.EBADF, &ninep.Tgetattr{Fid: 1000}, &ninep.Rgetattr{})
	p.refused(ninep.ENOENT, &ninep.Twalk{Fid: root, NewFid: 1000, Names: []string{"x"}}, got)
	p.refused(ninep.EINVAL, &ninep.Twalk{Fid: root, NewFid: a, Names: nil}, got) // in use
	p.must(&ninep.Twalk{Fid: a, NewFid: a, Names: []string{"f"}}, got)
	p.refused(ninep.ENOTDIR, &ninep.Tlopen{Fid: a, Flags: ninep.OpenDirectory}, &ninep.Rlopen{})
	p.must(&ninep.Tlopen{Fid: a}, &ninep.Rlopen{})
	p.refused(ninep.EINVAL, &ninep.Tlopen{Fid: a}, &ninep.Rlopen{})
	p.refused(ninep.EINVAL, &ninep.Twalk{Fid: a, NewFid: a}, got) // it is open
}

// What a client attaches to is all that it can reach.
func TestAttach(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("/", 0)
	p.must(&ninep.Tmkdir{Fid: root, Name: "a", Mode: 0o755}, &ninep.Rmkdir{})
	p.must(&ninep.Tmkdir{Fid: root, Name: "b", Mode: 0o755}, &ninep.Rmkdir{})
	a := p.attach("/a", 0)
	up, self := &ninep.Rwalk{}, &ninep.Rgetattr{}
	p.must(&ninep.Twalk{Fid: a, NewFid: p.fid(), Names: []string{"..", ".."}}, up)
	if p.must(&ninep.Tgetattr{Fid: a, Mask: ninep.AttrBasic}, self); up.Qids[1].Path != self.Qid.Path {
		t.Error("there is something above what was attached")
	}
	d := p.open(a, ninep.OpenDirectory)
	list := &ninep.Rreaddir{}
	p.must(&ninep.Treaddir{Fid: d, Count: 4000}, list)
	if es, err := ninep.ParseDirents(list.Data); err != nil || len(es) != 2 || es[1].Name != ".." || es[1].Qid.Path != self.Qid.Path {
		t.Errorf("entries %+v (%v)", es, err)
	}
	p.refused(ninep.EINVAL, &ninep.Treaddir{Fid: d, Count: 10}, list)

	// Clients make links: they must not lead out of what is exported.
	p.must(&ninep.Tsymlink{Fid: a, Name: "out", Target: "/b"}, &ninep.Rsymlink{})
	p.refused(ninep.ENOTDIR, &ninep.Tattach{Fid: p.fid(), Afid: ninep.NoFid, Aname: "/a/out"}, &ninep.Rattach{})

	other := p.attach("/other", 0)
	p.create(other, "there", 0o644)
	if _, err := r.other.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "there"); err != nil {
		t.Errorf("the other volume has no file: %v", err)
	}
	if got, want := r.door.Clients(), []Client{{Mounts: []string{"/", "/a", "/other"}}}; !reflect.DeepEqual(got, want) {
		t.Errorf("the clients are %+v, want %+v", got, want)
	}
	p.refused(ninep.EXDEV, &ninep.Trenameat{OldDir: other, OldName: "there", NewDir: root, NewName: "here"}, &ninep.Rrenameat{})
	p.refused(ninep.ENOENT, &ninep.Tattach{Fid: 999, Afid: ninep.NoFid, Aname: "/nowhere"}, &ninep.Rattach{})
	p.refused(ninep.EINVAL, &ninep.Tattach{Fid: 999, Afid: 5}, &ninep.Rattach{})
	p.refused(ninep.EINVAL, &ninep.Tattach{Fid: root, Afid: ninep.NoFid}, &ninep.Rattach{})
}

// By name: "root" is known, 1000 is a number, and nobody is called Mallory.
func TestUsers(t *testing.T) {
	r := newRig(t, Options{User: func(name string) (uint32, bool) { return 0, name == "root" }})
	p := r.session(8192)
	for name, want := range map[string]uint32{"root": 0, "1000": 1000, "mallory": export.Nobody} {
		root := p.fid()
		p.must(&ninep.Tattach{Fid: root, Afid: ninep.NoFid, Uname: name, NUname: ninep.NoUid}, &ninep.Rattach{})
		mode := uint32(0o777)
		_, err := r.main.Setattr(t.Context(), fsapi.Root, fsapi.RootIno, vfs.SetAttr{Mode: &mode})
		r.ok(err)
		p.must(&ninep.Tmkdir{Fid: root, Name: name, Mode: 0o755, Gid: 77}, &ninep.Rmkdir{})
		a, err := r.main.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, name)
		if err != nil || a.Uid != want || a.Gid != 77 {
			t.Errorf("%s is %d, of the group %d, want %d of 77 (%v)", name, a.Uid, a.Gid, want, err)
		}
	}
}

// The client knows the groups of its users: the server takes them for members where that is what
// lets them in, and lets nobody do what no group may.
func TestGroups(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root, alice := p.attach("", 0), p.attach("", 1000)
	set := func(name string, mode uint32) {
		f := p.create(root, name, 0o600)
		p.must(&ninep.Tsetattr{Fid: f, Mask: ninep.SetMode | ninep.SetGid, Mode: mode, Gid: 50}, &ninep.Rsetattr{})
	}
	open := func(name string, flags ninep.OpenFlags) error {
		n := p.walk(alice, name)
		defer p.must(&ninep.Tclunk{Fid: n}, &ninep.Rclunk{})
		return p.do(t.Context(), &ninep.Tlopen{Fid: n, Flags: flags}, &ninep.Rlopen{})
	}
	set("group", 0o640)
	set("others", 0o604)
	f := p.create(root, "others of nobody", 0o604)
	p.must(&ninep.Tsetattr{Fid: f, Mask: ninep.SetGid, Gid: export.Nobody}, &ninep.Rsetattr{})
	set("nobody", 0o600)
	set("run", 0o611)
	for _, c := range []struct {
		name  string
		flags ninep.OpenFlags
		ok    bool
	}{
		{"group", ninep.OpenReadOnly, true}, {"group", ninep.OpenReadWrite, false}, {"others", ninep.OpenReadOnly, true},
		{"others of nobody", ninep.OpenReadOnly, true},
		{"nobody", ninep.OpenReadOnly, false}, {"run", ninep.OpenReadOnly, true}, {"run", ninep.OpenWriteOnly, false},
	} {
		if err := open(c.name, c.flags); (err == nil) != c.ok || err != nil && !errors.Is(err, ninep.EACCES) {
			t.Errorf("open %s with %d: %v", c.name, c.flags, err)
		}
	}
	acl := vfs.ACL{
		{Tag: vfs.ACLUserObj, Perm: 6}, {Tag: vfs.ACLGroupObj}, {Tag: vfs.ACLGroup, Perm: 4, ID: 60}, {Tag: vfs.ACLMask, Perm: 7},
		{Tag: vfs.ACLOther},
	}
	a, err := r.main.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "nobody")
	r.ok(err)
	r.ok(r.main.Setxattr(t.Context(), fsapi.Root, a.Ino, "system.posix_acl_access", acl.Bytes(), 0))
	if err := open("nobody", ninep.OpenReadOnly); err != nil {
		t.Errorf("a member of a group that the ACL names: %v", err)
	}
	p.refused(ninep.EPERM, &ninep.Tsetattr{Fid: p.walk(alice, "group"), Mask: ninep.SetMode, Mode: 0o666}, &ninep.Rsetattr{})
}

// Who writes to a file takes setuid from it, which a kernel asks for in his name.
func TestSetuidIsDropped(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root, alice := p.attach("", 0), p.attach("", 1000)
	p.create(root, "f", 0o4766)
	p.create(root, "g", 0o4744)
	set := func(name string, mode uint32) ninep.Message {
		return &ninep.Tsetattr{Fid: p.walk(alice, name), Mask: ninep.SetMode, Mode: mode}
	}
	p.refused(ninep.EPERM, set("f", 0o777), &ninep.Rsetattr{})
	p.refused(ninep.EPERM, set("f", 0o6766), &ninep.Rsetattr{})
	p.must(set("f", 0o766), &ninep.Rsetattr{})
	p.refused(ninep.EPERM, set("g", 0o744), &ninep.Rsetattr{})
}

func TestExports(t *testing.T) {
	r := newRig(t, Options{Token: "sesame", Exports: []export.Export{
		{Path: "/", AnyPort: true, ReadOnly: true, Uid: 65534, Gid: 65534},
		{Path: "/pub", AnyPort: true, Squash: export.SquashAll, Uid: 99, Gid: 98},
		{Path: "/far", Clients: []string{"192.0.2.1"}},
	}})
	for _, name := range []string{"pub", "far"} {
		a, err := r.main.Mknod(t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o777})
		r.ok(err)
		_, err = r.main.Mknod(t.Context(), fsapi.Root, a.Ino, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
		r.ok(err)
	}
	p := r.dial("tcp", r.tcp).begin(8192)
	attach := func(aname string) ninep.Message { return &ninep.Tattach{Fid: 999, Afid: ninep.NoFid, Aname: aname} }
	for _, aname := range []string{"/pub", "wrong@/pub", "@/pub", "sesame@/far", ""} {
		p.refused(ninep.EACCES, attach(aname), &ninep.Rattach{})
	}
	pub := p.attach("sesame@/pub", 0)
	p.create(pub, "mine", 0o600)
	a := &ninep.Rgetattr{}
	p.must(&ninep.Tgetattr{Fid: p.walk(pub, "mine"), Mask: ninep.AttrBasic}, a)
	if a.Uid != 99 || a.Gid != 98 {
		t.Errorf("the anonymous user is %d of %d", a.Uid, a.Gid)
	}
	p.refused(ninep.EPERM, &ninep.Txattrcreate{Fid: p.walk(pub), Name: access.PolicyXattr, Size: 2}, &ninep.Rxattrcreate{})
	root := p.attach("sesame@", 0)
	f := p.walk(root, "pub", "f")
	for _, m := range []struct{ in, out ninep.Message }{
		{&ninep.Tlcreate{Fid: root, Name: "x"}, &ninep.Rlcreate{}}, {&ninep.Tmkdir{Fid: root, Name: "x"}, &ninep.Rmkdir{}},
		{&ninep.Tsymlink{Fid: root, Name: "x", Target: "y"}, &ninep.Rsymlink{}}, {&ninep.Tmknod{Fid: root, Name: "x"}, &ninep.Rmknod{}},
		{&ninep.Tlink{Dir: root, Fid: f, Name: "x"}, &ninep.Rlink{}}, {&ninep.Tunlinkat{Fid: root, Name: "pub"}, &ninep.Runlinkat{}},
		{&ninep.Trenameat{OldDir: root, OldName: "pub", NewDir: root, NewName: "x"}, &ninep.Rrenameat{}},
		{&ninep.Trename{Fid: f, Dir: root, Name: "x"}, &ninep.Rrename{}},
		{&ninep.Tsetattr{Fid: f, Mask: ninep.SetMode}, &ninep.Rsetattr{}},
		{&ninep.Txattrcreate{Fid: f, Name: "user.x"}, &ninep.Rxattrcreate{}},
		{&ninep.Tlopen{Fid: f, Flags: ninep.OpenWriteOnly}, &ninep.Rlopen{}},
		{&ninep.Tlopen{Fid: f, Flags: ninep.OpenTrunc}, &ninep.Rlopen{}},
		{&ninep.Tremove{Fid: p.walk(root, "pub", "f")}, &ninep.Rremove{}},
	} {
		p.refused(ninep.EROFS, m.in, m.out)
	}
	p.must(&ninep.Tlopen{Fid: f}, &ninep.Rlopen{})
}

// Clients that do not know names ask by fids.
func TestRenameAndRemoveByFid(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f := p.create(root, "f", 0o644)
	p.must(&ninep.Trename{Fid: f, Dir: root, Name: "g"}, &ninep.Rrename{})
	p.must(&ninep.Tlink{Dir: root, Fid: f, Name: "h"}, &ninep.Rlink{})
	p.refused(ninep.EOPNOTSUPP, &ninep.Tremove{Fid: f}, &ninep.Rremove{}) // which of them?
	p.refused(ninep.EBADF, &ninep.Tclunk{Fid: f}, &ninep.Rclunk{})
	p.must(&ninep.Tunlinkat{Fid: root, Name: "h"}, &ninep.Runlinkat{})
	p.must(&ninep.Tremove{Fid: p.walk(root, "g")}, &ninep.Rremove{})
	p.must(&ninep.Tmkdir{Fid: root, Name: "d", Mode: 0o755}, &ninep.Rmkdir{})
	p.must(&ninep.Tremove{Fid: p.walk(root, "d")}, &ninep.Rremove{})
	p.refused(ninep.EBUSY, &ninep.Tremove{Fid: p.walk(root)}, &ninep.Rremove{})
	p.refused(ninep.EINVAL, &ninep.Tunlinkat{Fid: root, Name: "."}, &ninep.Runlinkat{})
}

// Writes and reads larger than there is memory for are done all the same.
func TestFullPool(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(MaxMessage)
	root := p.attach("", 0)
	f := p.create(root, "f", 0o644)
	for r.door.pool.Used() < 60<<20 { // others have it
		w := r.door.pool.Window()
		b := w.Take(4 << 20)
		defer w.Put(b)
	}
	want := bytes.Repeat([]byte("0123456789abcdef-"), 400_000)
	w := &ninep.Rwrite{}
	p.must(&ninep.Twrite{Fid: f, Offset: 5, Data: want}, w)
	if int(w.Count) != len(want) {
		t.Fatalf("%d of %d bytes were written", w.Count, len(want))
	}
	var got []byte
	for len(got) < len(want) {
		part := &ninep.Rread{}
		p.must(&ninep.Tread{Fid: f, Offset: 5 + uint64(len(got)), Count: uint32(len(want))}, part)
		if len(part.Data) == 0 {
			break
		}
		got = append(got, part.Data...)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%d bytes came back, or others", len(got))
	}
}

func TestXattr(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	p.create(root, "f", 0o644)
	set := func(value string, flags uint32) uint32 {
		n := p.walk(root, "f")
		p.must(&ninep.Txattrcreate{Fid: n, Name: "user.a", Size: uint64(len(value)), Flags: flags}, &ninep.Rxattrcreate{})
		return n
	}
	n := set("value", 0)
	p.must(&ninep.Twrite{Fid: n, Data: []byte("va")}, &ninep.Rwrite{})
	p.refused(ninep.EINVAL, &ninep.Twrite{Fid: n, Offset: 4, Data: []byte("e")}, &ninep.Rwrite{})
	p.must(&ninep.Twrite{Fid: n, Offset: 2, Data: []byte("lue")}, &ninep.Rwrite{})
	p.must(&ninep.Tclunk{Fid: n}, &ninep.Rclunk{})
	n = set("other", uint32(vfs.XattrCreate))
	p.refused(ninep.EEXIST, &ninep.Twrite{Fid: n, Data: []byte("other")}, &ninep.Rwrite{})
	p.refused(ninep.EINVAL, &ninep.Tclunk{Fid: n}, &ninep.Rclunk{}) // it was never written
	get := func() string {
		v := p.fid()
		p.must(&ninep.Txattrwalk{Fid: p.walk(root, "f"), NewFid: v, Name: "user.a"}, &ninep.Rxattrwalk{})
		b := &ninep.Rread{}
		p.must(&ninep.Tread{Fid: v, Count: 100}, b)
		return string(b.Data)
	}
	if got := get(); got != "value" {
		t.Errorf("the attribute is %q", got)
	}
	set("", 0)
	if got := get(); got != "" {
		t.Errorf("the attribute is %q, want nothing", got)
	}
	set("", uint32(vfs.XattrReplace)) // removes it
	p.refused(ninep.ENODATA, &ninep.Txattrwalk{Fid: p.walk(root, "f"), NewFid: p.fid(), Name: "user.a"}, &ninep.Rxattrwalk{})
	p.refused(ninep.E2BIG, &ninep.Txattrcreate{Fid: p.walk(root, "f"), Name: "user.a", Size: 1 << 40}, &ninep.Rxattrcreate{})
}

// A fid that is in use is closed when its last request ends, and only then.
func TestWrongUse(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f, d := p.create(root, "f", 0o644), p.open(root, ninep.OpenDirectory)
	closed := p.walk(root, "f")
	for _, m := range []struct {
		in, out ninep.Message
		want    ninep.Errno
	}{
		{&ninep.Tread{Fid: closed, Count: 1}, &ninep.Rread{}, ninep.EBADF},
		{&ninep.Tread{Fid: d, Count: 1}, &ninep.Rread{}, ninep.EISDIR},
		{&ninep.Tread{Fid: f, Offset: math.MaxUint64, Count: 1}, &ninep.Rread{}, ninep.EINVAL},
		{&ninep.Twrite{Fid: closed, Data: []byte("x")}, &ninep.Rwrite{}, ninep.EBADF},
		{&ninep.Twrite{Fid: d, Data: []byte("x")}, &ninep.Rwrite{}, ninep.EBADF},
		{&ninep.Twrite{Fid: 77, Data: nil}, &ninep.Rwrite{}, ninep.EBADF},
		{&ninep.Treaddir{Fid: f, Count: 100}, &ninep.Rreaddir{}, ninep.EBADF},
		{&ninep.Tfsync{Fid: closed}, &ninep.Rfsync{}, ninep.EBADF},
		{&ninep.Tlock{Fid: d, Kind: ninep.LockRead}, &ninep.Rlock{}, ninep.EBADF},
		{&ninep.Tlock{Fid: f, Kind: 9}, &ninep.Rlock{}, ninep.EINVAL},
		{&ninep.Tlock{Fid: f, Start: math.MaxInt64, Length: 2}, &ninep.Rlock{}, ninep.EINVAL},
		{&ninep.Tgetlock{Fid: closed}, &ninep.Rgetlock{}, ninep.EBADF},
		{&ninep.Tlcreate{Fid: f, Name: "g"}, &ninep.Rlcreate{}, ninep.EINVAL},
		{&ninep.Txattrcreate{Fid: f, Name: "user.x", Size: 1}, &ninep.Rxattrcreate{}, ninep.EINVAL},
		{&ninep.Tsetattr{Fid: f, Mask: ninep.SetSize, Size: math.MaxUint64}, &ninep.Rsetattr{}, ninep.EINVAL},
		{&ninep.Tmknod{Fid: root, Name: "g", Mode: ninep.ModeDir}, &ninep.Rmknod{}, ninep.EINVAL},
		{&ninep.Tunlinkat{Fid: root, Name: "f", Flags: 1}, &ninep.Runlinkat{}, ninep.EINVAL},
		{&ninep.Tunlinkat{Fid: root, Name: strings.Repeat("n", 300)}, &ninep.Runlinkat{}, ninep.ENAMETOOLONG},
	} {
		p.refused(m.want, m.in, m.out)
	}
	p.must(&ninep.Tfsync{Fid: d}, &ninep.Rfsync{})
}

// Shutdown ends clients that wait for a lock, and takes no other.
func TestShutdown(t *testing.T) {
	r := newRig(t, Options{})
	p := r.session(8192)
	root := p.attach("", 0)
	f, g := p.create(root, "f", 0o644), p.open(root, ninep.OpenReadWrite, "f")
	p.lock(f, ninep.LockWrite, 1, 0)
	_, done := p.start(&ninep.Tlock{Fid: g, Kind: ninep.LockWrite, Flags: ninep.LockBlock, ProcID: 2}, &ninep.Rlock{})
	r.waits()
	r.ok(r.door.Shutdown(t.Context()))
	if err := <-done; !errors.Is(err, ninep.EINTR) {
		t.Errorf("who waits for a lock hears %v", err)
	}
	if _, err := os.Stat(r.unix); err == nil {
		t.Error("the socket is there yet")
	}
}
