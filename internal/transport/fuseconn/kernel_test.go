package fuseconn

import (
	"log/slog"
	"os"
	"testing"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// kernel takes the kernel's place at the other end of a connection.
type kernel struct {
	t  testing.TB
	fd int
	id uint64 // of the last request
}

// files is a file system that has only what a test gives it.
type files struct {
	fuse.RawFileSystem
	unmounted chan struct{}
}

func newFiles() files { return files{fuse.NewDefaultRawFileSystem(), make(chan struct{})} }

func (f files) OnUnmount() { close(f.unmounted) }

func testOptions() Options {
	return Options{
		Capabilities: fuse.CAP_ASYNC_READ | fuse.CAP_SETXATTR_EXT | fuse.CAP_DIRECT_IO_ALLOW_MMAP,
		MaxWrite:     64 << 10, MaxReadAhead: 64 << 10, MaxBackground: 8, MaxMemory: 64 << 20,
		OnPanic: func(any) fuse.Status { return fuse.OK },
		Log:     slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
}

// hello is the first request of a kernel.
func hello(major, minor uint32, can uint64) *fuse.InitIn {
	return &fuse.InitIn{Major: major, Minor: minor, MaxReadAhead: 1 << 20, Flags: uint32(can) | fuse.CAP_INIT_EXT, Flags2: uint32(can >> 32)}
}

// greet opens a connection to a kernel that says hello.
func greet(t testing.TB, fs fuse.RawFileSystem, o Options, h *fuse.InitIn) (*kernel, *Conn, error) {
	t.Helper()
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	k := &kernel{t: t, fd: pair[0]}
	k.send(opInit, 0, bytesOf(h)[inHeaderSize:])
	c, err := Open(pair[1], fs, o)
	return k, c, err
}

// serve is greet with a new kernel, and serves its requests until the end of the test.
func serve(t testing.TB, fs fuse.RawFileSystem, o Options) (*kernel, *Conn) {
	t.Helper()
	k, c, err := greet(t, fs, o, hello(7, 45, ^uint64(0)))
	if err != nil {
		t.Fatal(err)
	}
	k.answer()
	served := make(chan struct{})
	go func() { defer close(served); c.Serve() }()
	t.Cleanup(func() {
		k.end()
		<-served
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return k, c
}

// end is an unmount.
func (k *kernel) end() {
	if k.fd >= 0 {
		_ = unix.Shutdown(k.fd, unix.SHUT_RDWR)
		_ = unix.Close(k.fd)
		k.fd = -1
	}
}

// send sends a request and returns its id.
func (k *kernel) send(op uint32, node uint64, parts ...[]byte) uint64 {
	k.id += 2
	return k.sendHeader(fuse.InHeader{Opcode: op, Unique: k.id, NodeId: node}, parts...)
}

func (k *kernel) sendHeader(h fuse.InHeader, parts ...[]byte) uint64 {
	k.t.Helper()
	msg := append([]byte(nil), bytesOf(&h)...)
	for _, p := range parts {
		msg = append(msg, p...)
	}
	*(*uint32)(unsafe.Pointer(&msg[0])) = uint32(len(msg))
	if _, err := unix.Write(k.fd, msg); err != nil {
		k.t.Fatal(err)
	}
	return h.Unique
}

// answer is the next answer, whose size must be the one that it says.
func (k *kernel) answer() (fuse.OutHeader, []byte) {
	k.t.Helper()
	b := make([]byte, 1<<20)
	n, err := unix.Read(k.fd, b)
	if err != nil || n < outHeaderSize {
		k.t.Fatalf("an answer of %d bytes, %v", n, err)
	}
	h := *(*fuse.OutHeader)(unsafe.Pointer(&b[0]))
	if int(h.Length) != n {
		k.t.Fatalf("an answer of %d bytes says that it has %d", n, h.Length)
	}
	return h, b[outHeaderSize:n]
}

// ask sends a request and returns the answer, which must be the next.
func (k *kernel) ask(op uint32, node uint64, parts ...[]byte) (int32, []byte) {
	k.t.Helper()
	id := k.send(op, node, parts...)
	h, b := k.answer()
	if h.Unique != id {
		k.t.Fatalf("the answer is that of %d, not %d", h.Unique, id)
	}
	return h.Status, b
}

// rest is a struct without the header.
func rest[T any](v T) []byte { return bytesOf(&v)[inHeaderSize:] }
