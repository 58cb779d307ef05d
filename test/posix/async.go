package posix

import (
	"os"
	"runtime"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// asyncTests are about io_submit(2), by which databases and virtual machines write.
func asyncTests() map[string]func(e env) {
	return map[string]func(e env){"AsyncDirectWrite": asyncDirectWrite}
}

// iocb is struct iocb of linux/aio_abi.h on a little-endian machine.
type iocb struct {
	_      uint64 // aio_data
	_      uint32 // aio_key
	_      int32  // aio_rw_flags
	opcode uint16
	_      int16 // aio_reqprio
	fd     uint32
	buf    uint64
	bytes  uint64
	off    int64
	_      uint64
	_, _   uint32 // aio_flags, aio_resfd
}

// ioEvent is struct io_event.
type ioEvent struct {
	data, obj uint64
	res, res2 int64
}

const iocbPwrite = 1 // IOCB_CMD_PWRITE

// asyncQueue is a context of io_setup(2) for one request at a time.
type asyncQueue struct{ ctx uintptr }

func newAsyncQueue(e env) *asyncQueue {
	q := new(asyncQueue)
	if _, _, n := unix.Syscall(unix.SYS_IO_SETUP, 1, uintptr(unsafe.Pointer(&q.ctx)), 0); n != 0 {
		e.Skipf("io_setup: %v", n)
	}
	e.Cleanup(func() { _, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, q.ctx, 0, 0) })
	return q
}

// write submits a write of p at off and waits for its completion.
func (q *asyncQueue) write(f *os.File, p []byte, off int64) (int64, error) {
	cb := &iocb{
		opcode: iocbPwrite, fd: uint32(f.Fd()), off: off,
		buf: uint64(uintptr(unsafe.Pointer(&p[0]))), bytes: uint64(len(p)),
	}
	var pin runtime.Pinner
	defer pin.Unpin()
	pin.Pin(cb)
	pin.Pin(&p[0])
	if _, _, n := unix.Syscall(unix.SYS_IO_SUBMIT, q.ctx, 1, uintptr(unsafe.Pointer(&cb))); n != 0 {
		return 0, n
	}
	for {
		ev := new(ioEvent)
		_, _, n := unix.Syscall6(unix.SYS_IO_GETEVENTS, q.ctx, 1, 1, uintptr(unsafe.Pointer(ev)), 0, 0)
		switch {
		case n == unix.EINTR:
		case n != 0:
			return 0, n
		case ev.res < 0:
			return 0, unix.Errno(-ev.res)
		default:
			return ev.res, nil
		}
	}
}

// asyncDirectWrite writes past the page cache while others fill it by reading the
// same bytes: what is read after a write has completed is what it wrote, by a file
// opened before, by one opened after, and in a mapping.
func asyncDirectWrite(e env) {
	const size = 640 << 10
	p := e.path("f")
	e.ok(os.WriteFile(p, make([]byte, size), 0o644))
	before := e.open(p, os.O_RDONLY, 0)
	mapped, err := unix.Mmap(int(before.Fd()), 0, size, unix.PROT_READ, unix.MAP_SHARED)
	e.ok(err)
	defer func() { _ = unix.Munmap(mapped) }()
	f, err := os.OpenFile(p, os.O_RDWR|unix.O_DIRECT, 0)
	if errnoOf(err) == unix.EINVAL {
		e.Skip("O_DIRECT is not supported here")
	}
	e.ok(err)
	defer func() { _ = f.Close() }()
	after := e.open(p, os.O_RDONLY, 0)
	q := newAsyncQueue(e)

	stop := make(chan struct{})
	var readers sync.WaitGroup
	defer readers.Wait()
	defer close(stop)
	for range 2 {
		readers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if _, err := os.ReadFile(p); err != nil {
					e.Errorf("a reader beside it: %v", err)
					return
				}
			}
		})
	}

	wrote, got := aligned(size), make([]byte, size)
	for i := range e.rounds {
		fill := byte(i%250 + 1)
		for j := range wrote {
			wrote[j] = fill
		}
		if n, err := q.write(f, wrote, 0); n != size || err != nil {
			e.Fatalf("write %d: %d bytes, %v", i, n, err)
		}
		for _, r := range []struct {
			name string
			read func() error
		}{
			{"a file opened before", func() error { _, err := before.ReadAt(got, 0); return err }},
			{"a file opened after", func() error { _, err := after.ReadAt(got, 0); return err }},
			{"a mapping", func() error { copy(got, mapped); return nil }},
		} {
			e.ok(r.read())
			for at, b := range got {
				if b != fill {
					e.Fatalf("after write %d, %s shows %d at byte %d, which is %d", i, r.name, b, at, fill)
				}
			}
		}
	}
}
