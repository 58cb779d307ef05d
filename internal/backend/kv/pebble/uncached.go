package pebble

import (
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fromDevice makes fsAdapter.Open return a deviceFile. Other file systems ignore it.
type fromDevice struct{}

// Apply implements vfs.OpenOption.
func (fromDevice) Apply(vfs.File) {}

// deviceReadBytes is the least that a deviceFile reads at a time.
const deviceReadBytes = 1 << 20

// deviceFile is a file with osfs.NoCache. It reads ahead, since Pebble asks for one block of a few KiB at a time. Not for
// concurrent use.
type deviceFile struct {
	vfs.File
	buf []byte // the result of the last read from File
	off int64  // of buf
}

// ReadAt implements vfs.File.
func (f *deviceFile) ReadAt(p []byte, off int64) (int, error) {
	if len(p) > deviceReadBytes {
		return f.File.ReadAt(p, off)
	}
	if f.buf == nil {
		f.buf = make([]byte, 0, deviceReadBytes)
	}
	if off < f.off || off+int64(len(p)) > f.off+int64(len(f.buf)) {
		n, err := f.File.ReadAt(f.buf[:deviceReadBytes], off)
		if f.buf, f.off = f.buf[:n], off; err != nil && (n < len(p) || !errors.Is(err, io.EOF)) {
			return copy(p, f.buf), err
		}
	}
	return copy(p, f.buf[off-f.off:]), nil
}
