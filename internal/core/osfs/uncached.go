package osfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
)

// NoCache is a flag of OpenFile for a file that is opened only for reading. Its reads come from the device and not from this
// machine's memory, as far as the file system allows (D35). Unlike DirectIO it needs no alignment. There is no read-ahead, so
// read in large pieces.
const NoCache = 1 << 30

// Uncached returns fsys with NoCache added to every OpenFile that only reads.
func Uncached(fsys FS) FS { return uncachedFS{fsys} }

type uncachedFS struct{ FS }

// OpenFile implements FS.
func (u uncachedFS) OpenFile(name string, flag int, perm fs.FileMode) (File, error) {
	if flag == os.O_RDONLY {
		flag |= NoCache
	}
	return u.FS.OpenFile(name, flag, perm)
}

// uncachedFile is a file that was opened with NoCache.
type uncachedFile struct {
	File // not *osFile, whose WriteTo would make unaligned reads

	host   *osFile
	direct atomic.Bool
	pos    int64
}

// newUncachedFile both evicts the file and uses direct I/O. Another reader can undo the first, and some file systems silently
// ignore the second, as btrfs does for compressed extents.
func newUncachedFile(f *osFile) *uncachedFile {
	_ = f.control("evict", evict) // it is only advice
	u := &uncachedFile{File: f, host: f}
	u.direct.Store(u.setDirect(true) == nil)
	return u
}

func (u *uncachedFile) setDirect(on bool) error {
	return u.host.control("fcntl", func(fd int) error { return setDirect(fd, on) })
}

// bounceBytes holds a read of 1 MiB at any offset.
const bounceBytes = 1<<20 + DirectAlign

var bounceBuffers = sync.Pool{New: func() any { return (*[bounceBytes]byte)(DirectBuffer(bounceBytes)) }}

// Read implements io.Reader.
func (u *uncachedFile) Read(p []byte) (int, error) {
	n, err := u.ReadAt(p, u.pos)
	u.pos += int64(n)
	return n, err
}

// ReadAt implements io.ReaderAt.
func (u *uncachedFile) ReadAt(p []byte, off int64) (int, error) {
	if u.direct.Load() && off >= 0 {
		// Some file systems accept the flag, and refuse the read.
		if n, err := u.readDirect(p, off); !errors.Is(err, syscall.EINVAL) || u.setDirect(false) != nil {
			return n, err
		}
		u.direct.Store(false)
	}
	return u.host.ReadAt(p, off)
}

func (u *uncachedFile) readDirect(p []byte, off int64) (done int, err error) {
	buf := bounceBuffers.Get().(*[bounceBytes]byte)
	defer bounceBuffers.Put(buf)
	for done < len(p) {
		at := off + int64(done)
		skip, n := int(at%DirectAlign), 0
		want := min((skip+len(p)-done+DirectAlign-1)/DirectAlign*DirectAlign, len(buf))
		err = u.host.control("read", func(fd int) (err error) {
			n, err = pread(fd, buf[:want], at-int64(skip)) // os.File would go on at the unaligned end of the file
			return err
		})
		if err != nil {
			return done, err
		}
		if n <= skip {
			return done, io.EOF
		}
		done += copy(p[done:], buf[skip:n])
	}
	return done, nil
}
