package fuseconn

import (
	"bytes"
	"encoding/binary"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// TestHandshake agrees with old and new kernels.
func TestHandshake(t *testing.T) {
	for _, v := range []struct {
		minor uint32
		says  uint32
		size  int
	}{{45, 28, 64}, {28, 28, 64}, {23, 23, 64}, {22, 22, 24}} {
		k, c, err := greet(t, newFiles(), testOptions(), hello(7, v.minor, fuse.CAP_ASYNC_READ|fuse.CAP_DIRECT_IO_ALLOW_MMAP|fuse.CAP_WRITEBACK_CACHE))
		if err != nil {
			t.Fatal(err)
		}
		_, b := k.answer()
		a := fuse.InitOut{}
		copy(bytesOf(&a), b)
		if len(b) != v.size || a.Major != 7 || a.Minor != v.says || a.MaxWrite != 64<<10 || a.Flags&fuse.CAP_ASYNC_READ == 0 {
			t.Errorf("a kernel with 7.%d is answered with %d bytes: %+v", v.minor, len(b), a)
		}
		if c.Capabilities() != fuse.CAP_ASYNC_READ|fuse.CAP_DIRECT_IO_ALLOW_MMAP {
			t.Errorf("agreed on %#x", c.Capabilities())
		}
		k.end()
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}
	for _, h := range []*fuse.InitIn{hello(8, 1, 0), hello(7, 11, 0)} {
		k, _, err := greet(t, newFiles(), testOptions(), h)
		if err == nil || !strings.Contains(err.Error(), "7.12 or newer is needed") {
			t.Errorf("a kernel with %d.%d: %v", h.Major, h.Minor, err)
		}
		k.end()
	}
}

// TestUsed tells of a request once.
func TestUsed(t *testing.T) {
	k, c := serve(t, answering{newFiles()}, testOptions())
	k.ask(opReadlink, 1)
	if first, second := c.Used(), c.Used(); !first || second {
		t.Errorf("after a request it says %v, then %v", first, second)
	}
}

// answering answers what TestAnswers asks.
type answering struct{ files }

func (answering) Lookup(_ <-chan struct{}, h *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if name == "panic" {
		panic(name)
	}
	out.NodeId = h.NodeId + uint64(len(name))
	return fuse.OK
}

func (answering) Rename(_ <-chan struct{}, in *fuse.RenameIn, from, to string) fuse.Status {
	if in.Newdir != 9 || in.Flags != 0 || in.Padding != 0 || from != "old" || to != "new" {
		return fuse.EINVAL
	}
	return fuse.OK
}

func (answering) SetXAttr(_ <-chan struct{}, in *fuse.SetXAttrIn, name string, value []byte) fuse.Status {
	if in.Size != 5 || in.SetXAttrFlags != 0 || name != "user.a" || string(value) != "value" {
		return fuse.EINVAL
	}
	return fuse.OK
}

func (answering) GetXAttr(_ <-chan struct{}, _ *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if len(dest) < len(name) {
		return uint32(len(name)), fuse.ERANGE
	}
	return uint32(copy(dest, name)), fuse.OK
}

func (answering) Readlink(<-chan struct{}, *fuse.InHeader) ([]byte, fuse.Status) {
	return []byte("target"), fuse.OK
}

func (answering) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if in.Offset > 0 { // bytes of its own
		return fuse.ReadResultData([]byte("elsewhere")), fuse.OK
	}
	return fuse.ReadResultData(buf[:copy(buf, "in place")]), fuse.OK
}

func (answering) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	return uint32(bytes.Count(data, []byte("x"))), fuse.OK
}

func (answering) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	for out.AddDirEntry(fuse.DirEntry{Name: "name", Ino: 5}) {
	}
	return fuse.OK
}

// TestAnswers has requests decoded and answers encoded whose form differs from most.
func TestAnswers(t *testing.T) {
	o := testOptions()
	o.Capabilities &^= fuse.CAP_SETXATTR_EXT // the struct is shorter
	k, _ := serve(t, answering{newFiles()}, o)
	size := func(n uint32) []byte { return bytesOf(&fuse.GetXAttrOut{Size: n}) }
	read := func(off uint64) []byte { return rest(fuse.ReadIn{Offset: off, Size: 100}) }
	for name, c := range map[string]struct {
		op     uint32
		parts  [][]byte
		status unix.Errno
		want   string
	}{
		"rename without flags": {opRename, [][]byte{{9, 0, 0, 0, 0, 0, 0, 0}, []byte("old\x00new\x00")}, 0, ""},
		"one name only":        {opRename, [][]byte{{9, 0, 0, 0, 0, 0, 0, 0}, []byte("old\x00")}, unix.EIO, ""},
		"old setxattr":         {opSetxattr, [][]byte{size(5), []byte("user.a\x00value")}, 0, ""},
		"size of xattr":        {opGetxattr, [][]byte{size(0), []byte("user.a\x00")}, 0, string(size(6))},
		"xattr":                {opGetxattr, [][]byte{size(6), []byte("user.a\x00")}, 0, "user.a"},
		"no room for xattr":    {opGetxattr, [][]byte{size(5), []byte("user.a\x00")}, unix.ERANGE, ""},
		"readlink":             {opReadlink, nil, 0, "target"},
		"read in place":        {opRead, [][]byte{read(0)}, 0, "in place"},
		"read elsewhere":       {opRead, [][]byte{read(1)}, 0, "elsewhere"},
		"read too much":        {opRead, [][]byte{rest(fuse.ReadIn{Size: 1 << 30})}, unix.EIO, ""},
		"write":                {opWrite, [][]byte{rest(fuse.WriteIn{}), bytes.Repeat([]byte("x"), 60000)}, 0, string(bytesOf(&fuse.WriteOut{Size: 60000}))},
		"readdir":              {opReaddir, [][]byte{rest(fuse.ReadIn{Size: 40})}, 0, "\x05\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00name\x00\x00\x00\x00"},
		"unknown":              {4000, nil, unix.ENOSYS, ""},
		"not implemented":      {opStatfs, nil, unix.ENOSYS, ""},
		"panic":                {opLookup, [][]byte{[]byte("panic\x00")}, unix.EIO, ""},
		"poll":                 {40, [][]byte{make([]byte, 24)}, unix.ENOSYS, ""},
	} {
		st, b := k.ask(c.op, 1, c.parts...)
		if st != -int32(c.status) || string(b) != c.want {
			t.Errorf("%s: %v, %q", name, unix.Errno(-st), b)
		}
	}
}

// TestExtensions has what follows the names cut off (struct fuse_ext_header). A request that is not to be understood is
// answered nevertheless.
func TestExtensions(t *testing.T) {
	k, _ := serve(t, answering{newFiles()}, testOptions())
	for _, c := range []struct {
		units  uint16
		status unix.Errno
	}{{2, 0}, {100, unix.EIO}} {
		k.id += 2
		id := k.sendHeader(fuse.InHeader{Opcode: opLookup, Unique: k.id, NodeId: 1, TotalExtlen: c.units}, []byte("name\x00"), make([]byte, 16))
		if h, b := k.answer(); h.Unique != id || h.Status != -int32(c.status) || h.Status == 0 && b[0] != 5 {
			t.Errorf("%d units: %+v, %q", c.units, h, b)
		}
	}
}

// waiting answers LOOKUP at once, and others when told.
type waiting struct {
	answering
	begun   chan struct{}
	release chan struct{}
	now     atomic.Int32
	most    atomic.Int32
}

func newWaiting() *waiting {
	return &waiting{answering: answering{newFiles()}, begun: make(chan struct{}, 1000), release: make(chan struct{})}
}

func (w *waiting) wait(cancel <-chan struct{}) fuse.Status {
	now := w.now.Add(1)
	defer w.now.Add(-1)
	for m := w.most.Load(); now > m && !w.most.CompareAndSwap(m, now); m = w.most.Load() {
	}
	w.begun <- struct{}{}
	select {
	case <-cancel:
		return fuse.EINTR
	case <-w.release:
		return fuse.OK
	}
}

func (w *waiting) GetAttr(cancel <-chan struct{}, _ *fuse.GetAttrIn, _ *fuse.AttrOut) fuse.Status {
	return w.wait(cancel)
}
func (w *waiting) SetLk(<-chan struct{}, *fuse.LkIn) fuse.Status           { return fuse.EAGAIN }
func (w *waiting) SetLkw(cancel <-chan struct{}, _ *fuse.LkIn) fuse.Status { return w.wait(cancel) }
func (w *waiting) Write(cancel <-chan struct{}, _ *fuse.WriteIn, _ []byte) (uint32, fuse.Status) {
	return 0, w.wait(cancel)
}

// TestWaitingStopsNobody has one request answered while many wait, and the readers that came for them go again.
func TestWaitingStopsNobody(t *testing.T) {
	for _, r := range []struct {
		op   uint32
		body []byte
	}{{opGetattr, rest(fuse.GetAttrIn{})}, {opSetlkw, rest(fuse.LkIn{})}} {
		w := newWaiting()
		o := testOptions()
		o.MaxMemory = 1 // one buffer
		k, c := serve(t, w, o)
		const n = 100
		for range n {
			k.send(r.op, 5, r.body)
		}
		for range n {
			<-w.begun
		}
		if st, _ := k.ask(opLookup, 1, []byte("name\x00")); st != 0 {
			t.Errorf("a request beside those that wait: %v", unix.Errno(-st))
		}
		close(w.release)
		for range n {
			if h, _ := k.answer(); h.Status != 0 {
				t.Errorf("one that waited: %v", unix.Errno(-h.Status))
			}
		}
		for c.workers.size.Load() > 3 {
			k.ask(opLookup, 1, []byte("name\x00"))
		}
	}
}

// slow takes longer for GETATTR than a computation does, and is soon enough for no look to find that all wait.
type slow struct{ files }

func (slow) GetAttr(<-chan struct{}, *fuse.GetAttrIn, *fuse.AttrOut) fuse.Status {
	time.Sleep(200 * time.Microsecond)
	return fuse.OK
}

// TestSlowRequestsAreServedTogether has many programs ask for what takes a while, as from another machine.
func TestSlowRequestsAreServedTogether(t *testing.T) {
	k, c := serve(t, slow{newFiles()}, testOptions())
	for range 20 {
		k.send(opGetattr, 5, rest(fuse.GetAttrIn{}))
	}
	for c.workers.size.Load() < 16 {
		k.answer()
		k.send(opGetattr, 5, rest(fuse.GetAttrIn{}))
	}
	for range 20 {
		k.answer()
	}
}

// TestFreeLock gets a lock that nobody has without waiting for it.
func TestFreeLock(t *testing.T) {
	k, _ := serve(t, free{newFiles()}, testOptions())
	if st, _ := k.ask(opSetlkw, 5, rest(fuse.LkIn{})); st != 0 {
		t.Error(unix.Errno(-st))
	}
}

type free struct{ files }

func (free) SetLk(<-chan struct{}, *fuse.LkIn) fuse.Status { return fuse.OK }

// TestNamesStay has many readers look up names, each of which the answer must be about.
func TestNamesStay(t *testing.T) {
	k, c := serve(t, parsing{newFiles()}, testOptions())
	k.ask(opLookup, 1, []byte("1\x00")) // Serve has set up its crew once it answers
	c.workers.minSize.Store(8)
	c.startWorkers(7)
	ask := func() {
		id := k.id + 2
		k.send(opLookup, 1, []byte(strconv.FormatUint(id, 10)+"\x00"))
	}
	const asked, n = 20, 3000
	for i := range n + asked {
		if i < n {
			ask()
		}
		if i < asked {
			continue
		}
		h, b := k.answer()
		if node := binary.NativeEndian.Uint64(b); node != h.Unique {
			t.Fatalf("%d was looked up, not %d", node, h.Unique)
		}
	}
}

// parsing takes names for the numbers of inodes.
type parsing struct{ files }

func (parsing) Lookup(_ <-chan struct{}, _ *fuse.InHeader, name string, out *fuse.EntryOut) (st fuse.Status) {
	out.NodeId, _ = strconv.ParseUint(name, 10, 64)
	return fuse.OK
}

// TestMemoryIsBounded sends more data than there may be buffers for.
func TestMemoryIsBounded(t *testing.T) {
	w := newWaiting()
	o := testOptions()
	o.MaxMemory = 3 * int64(len(*newBufferPool(o.MaxWrite, 1).free.Get().(*requestBuffer)))
	k, _ := serve(t, w, o)
	var sent sync.WaitGroup
	sent.Go(func() {
		for range 20 {
			k.send(opWrite, 5, rest(fuse.WriteIn{}), make([]byte, 60000))
		}
	})
	for range 20 {
		w.release <- struct{}{}
		k.answer()
	}
	sent.Wait()
	if m := w.most.Load(); m > 3 {
		t.Errorf("%d buffers were in use, not 3", m)
	}
}

// TestFullMemoryStopsNobody has all buffers in use for requests that wait. Others are served, and so are the interrupts of those.
func TestFullMemoryStopsNobody(t *testing.T) {
	w := newWaiting()
	defer close(w.release)
	o := testOptions()
	o.MaxMemory = 1 // one buffer
	k, _ := serve(t, w, o)
	if err := unix.SetsockoptTimeval(k.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: 20}); err != nil {
		t.Fatal(err)
	}
	id := k.send(opWrite, 5, rest(fuse.WriteIn{}), make([]byte, 60000))
	<-w.begun
	if st, _ := k.ask(opLookup, 1, []byte("name\x00")); st != 0 {
		t.Errorf("a request beside one that has all the memory: %v", unix.Errno(-st))
	}
	k.sendHeader(fuse.InHeader{Opcode: opInterrupt, Unique: id + 1}, bytesOf(&id))
	if h, _ := k.answer(); h.Unique != id || h.Status != -int32(unix.EINTR) {
		t.Errorf("the one that was interrupted: %+v", h)
	}
}

// TestInterrupt interrupts requests that are being served, and one that is not known yet.
func TestInterrupt(t *testing.T) {
	w := newWaiting()
	k, _ := serve(t, w, testOptions())
	for _, r := range []struct {
		op   uint32
		body []byte
	}{{opGetattr, rest(fuse.GetAttrIn{})}, {opSetlkw, rest(fuse.LkIn{})}} {
		for _, early := range []bool{false, true} {
			id := k.id + 2
			stop := func() { k.sendHeader(fuse.InHeader{Opcode: opInterrupt, Unique: id + 1}, bytesOf(&id)) }
			if early {
				stop()
			}
			k.send(r.op, 5, r.body)
			if <-w.begun; !early {
				stop()
			}
			if h, _ := k.answer(); h.Unique != id || h.Status != -int32(unix.EINTR) {
				t.Errorf("early %v: %+v", early, h)
			}
		}
	}
}

// TestUnmountEndsRequests ends a connection while requests wait.
func TestUnmountEndsRequests(t *testing.T) {
	w := newWaiting()
	k, _ := serve(t, w, testOptions())
	for range 3 {
		k.send(opGetattr, 5, rest(fuse.GetAttrIn{}))
		k.send(opSetlkw, 5, rest(fuse.LkIn{}))
	}
	for range 6 {
		<-w.begun
	}
	k.end()
	<-w.unmounted
	if n := w.now.Load(); n != 0 {
		t.Errorf("%d requests are still being served", n)
	}
}

// TestNotifications reads what the kernel is told.
func TestNotifications(t *testing.T) {
	k, c := serve(t, newFiles(), testOptions())
	for code, send := range map[int32]func() fuse.Status{
		2: func() fuse.Status { return c.InodeNotify(5, 0, 10) },
		3: func() fuse.Status { return c.EntryNotify(5, "name") },
		6: func() fuse.Status { return c.DeleteNotify(5, 6, "name") },
		8: c.EpochNotify,
	} {
		if st := send(); !st.Ok() {
			t.Error(st)
		}
		h, b := k.answer()
		if h.Unique != 0 || h.Status != code || strings.Contains(string(b), "name") != strings.HasSuffix(string(b), "name\x00") {
			t.Errorf("%+v, %q", h, b)
		}
	}
}

// quick answers GETATTR with nothing.
type quick struct{ files }

func (quick) GetAttr(<-chan struct{}, *fuse.GetAttrIn, *fuse.AttrOut) fuse.Status { return fuse.OK }

// served returns a function that has one request read and answered.
func served(t testing.TB) func() {
	k, c, err := greet(t, quick{newFiles()}, testOptions(), hello(7, 45, ^uint64(0)))
	if err != nil {
		t.Fatal(err)
	}
	k.answer()
	t.Cleanup(func() { k.end(); c.Close() })
	s := c.newSlot()
	msg := make([]byte, sizeOf[fuse.GetAttrIn]())
	in := (*fuse.GetAttrIn)(unsafe.Pointer(&msg[0]))
	in.Opcode, in.Unique, in.NodeId = opGetattr, 2, 5
	answer := make([]byte, 1000)
	return func() {
		_, err := unix.Write(k.fd, msg)
		if err != nil || !c.serveNext(s) {
			t.Fatal(err)
		}
		if _, err := unix.Read(k.fd, answer); err != nil {
			t.Fatal(err)
		}
	}
}

// TestNoGarbage has the memory of requests used again.
func TestNoGarbage(t *testing.T) {
	if n := testing.AllocsPerRun(1000, served(t)); n != 0 {
		t.Errorf("a request takes %v allocations", n)
	}
}

// BenchmarkRequest is the cost of one request, with two system calls of each side.
func BenchmarkRequest(b *testing.B) {
	one := served(b)
	b.ReportAllocs()
	for b.Loop() {
		one()
	}
}

// A process that is killed with a file of its own mount open can exit only if closing it needs no reply.
func TestProbeClosesWithoutFlush(t *testing.T) {
	k, _ := serve(t, newFiles(), testOptions())
	k.send(opOpen, probeNode, bytesOf(&fuse.OpenIn{})[inHeaderSize:])
	var opened fuse.OpenOut
	h, reply := k.answer()
	if copy(bytesOf(&opened), reply); h.Status != 0 || opened.OpenFlags&fuse.FOPEN_NOFLUSH == 0 {
		t.Errorf("status %d, flags %#x", h.Status, opened.OpenFlags)
	}
}
