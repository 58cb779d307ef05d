package client

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// File is one version of a regular file, open for reading. It implements [fs.File], [io.Seeker] and [io.ReaderAt], and
// is safe for concurrent use.
//
// The server keeps no state for it. Sequential reads share one request; the first Read after a Seek, and each ReadAt,
// send another. Such a request fails with [ErrChanged] if the file or its attributes have changed since Open.
type File struct {
	volume *Volume
	name   string
	info   *FileInfo
	ctx    context.Context // ends with fs.ErrClosed at Close
	cancel context.CancelCauseFunc

	mu      sync.Mutex    // held during a Read
	off     int64         // of the next Read
	body    io.ReadCloser // the file from bodyOff to its end; nil: none
	bodyOff int64
}

var (
	_ fs.File           = (*File)(nil)
	_ io.ReadSeekCloser = (*File)(nil)
	_ io.ReaderAt       = (*File)(nil)
)

// Open opens a regular file for reading. ctx applies to all its reads. The caller must close the file.
func (v *Volume) Open(ctx context.Context, name string) (*File, error) {
	info, err := v.stat(ctx, "open", name, v.rest.Stat)
	if err != nil {
		return nil, err
	}
	if err := checkRegular(info); err != nil {
		return nil, pathError("open", name, err)
	}
	return v.newFile(ctx, name, info), nil
}

func checkRegular(info *FileInfo) error {
	switch {
	case info.IsDir():
		return syscall.EISDIR
	case !info.mode.IsRegular():
		return &classified{"not a regular file", []error{errors.ErrUnsupported}}
	}
	return nil
}

func (v *Volume) newFile(ctx context.Context, name string, info *FileInfo) *File {
	f := &File{volume: v, name: name, info: info}
	f.ctx, f.cancel = context.WithCancelCause(ctx)
	return f
}

// Info describes the version that was opened.
func (f *File) Info() *FileInfo { return f.info }

// Stat is Info for [fs.File]. It never fails.
func (f *File) Stat() (fs.FileInfo, error) { return f.info, nil }

// Read implements [io.Reader]. After a failure it can be called again, and continues where it stopped.
func (f *File) Read(p []byte) (n int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.ctx.Err() != nil:
		return 0, f.failure(f.ctx.Err())
	case len(p) == 0:
		return 0, nil
	case f.off >= f.info.size:
		return 0, io.EOF
	}
	if f.body == nil || f.bodyOff != f.off {
		f.closeBody()
		if f.body, err = f.openRange(f.off, f.info.size-f.off); err != nil {
			return 0, f.failure(err)
		}
	}
	n, err = f.body.Read(p)
	f.off += int64(n)
	if f.bodyOff = f.off; err != nil {
		f.closeBody()
	}
	if f.off >= f.info.size {
		return n, nil
	}
	return n, f.failure(err)
}

// ReadAt implements [io.ReaderAt], with one request for each call. Calls may run in parallel.
func (f *File) ReadAt(p []byte, off int64) (n int, err error) {
	switch {
	case f.ctx.Err() != nil:
		return 0, f.failure(f.ctx.Err())
	case off < 0:
		return 0, pathError("read", f.name, invalid("negative offset"))
	}
	if want := min(int64(len(p)), f.info.size-off); want > 0 {
		body, err := f.openRange(off, want)
		if err != nil {
			return 0, f.failure(err)
		}
		defer body.Close()
		if n, err = io.ReadFull(body, p[:want]); err != nil {
			return n, f.failure(err)
		}
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Seek implements [io.Seeker]. It sends no request.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		offset += f.off
	case io.SeekEnd:
		offset += f.info.size
	default:
		return 0, pathError("seek", f.name, invalid("invalid whence %d", whence))
	}
	if offset < 0 {
		return 0, pathError("seek", f.name, invalid("negative offset"))
	}
	f.off = offset
	return offset, nil
}

// Close ends the file's requests. Reads, also those in progress, then fail with [fs.ErrClosed]. It returns nil.
func (f *File) Close() error {
	f.cancel(fs.ErrClosed)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closeBody()
	return nil
}

// closeBody REQUIRES mu.
func (f *File) closeBody() {
	if f.body != nil {
		_ = f.body.Close() // it was only read
		f.body = nil
	}
}

func (f *File) openRange(off, n int64) (io.ReadCloser, error) {
	return f.volume.rest.OpenRange(f.ctx, f.volume.name, absolute(f.name), f.info.etag, off, n)
}

// failure converts the error of a read. nil stays nil.
func (f *File) failure(err error) error {
	switch {
	case err == nil:
	case errors.Is(context.Cause(f.ctx), fs.ErrClosed):
		err = fs.ErrClosed
	case errors.Is(err, fsapi.NotExist), errors.Is(err, fsapi.IsDir), errors.Is(err, fsapi.NotDir): // not so at Open
		err = ErrChanged
	default:
		err = readError(f.ctx, err)
	}
	return pathError("read", f.name, err)
}

// readError is classify for a download.
func readError(ctx context.Context, err error) error {
	if errors.Is(err, fsapi.Precondition) || errors.Is(err, fsapi.Conflict) {
		return ErrChanged
	}
	return classify(ctx, err)
}
