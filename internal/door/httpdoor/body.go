package httpdoor

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Fill reads until buf is full or r returns an error, which it passes on unchanged. io.EOF thus always means a
// complete body, and io.ErrUnexpectedEOF a truncated one. io.ReadFull would report both in the same way.
func Fill(r io.Reader, buf []byte) (n int, err error) {
	for n < len(buf) && err == nil {
		var m int
		m, err = r.Read(buf[n:])
		n += m
	}
	return n, err
}

// BodyError returns the error to report when Fill returned err instead of the expected io.EOF. A nil err means
// that the body is longer than announced.
func BodyError(err error) error {
	switch {
	case err == nil:
		return fsapi.Errorf(fsapi.Invalid, "the body is longer than Content-Length says")
	case errors.Is(err, fsapi.Invalid), fsapi.KindOf(err) == fsapi.Interrupted, fsapi.KindOf(err) == fsapi.TimedOut:
		return err
	}
	return fsapi.Errorf(fsapi.Invalid, "the body broke off: %w", err)
}

// CheckQuota returns fsapi.Quota if the n bytes that a request announces for f, from an offset on, would exceed a quota.
// Called before the body is read, it spares a client that expects "100 Continue" from sending it. It reserves nothing,
// and leaves all other errors to the writes, but keeps the trash from giving way to a body that cannot fit.
// A negative n is an unknown length.
func CheckQuota(ctx context.Context, f vfs.File, off, n int64) error {
	if n <= receiveBuffer { // the first write checks the quota for the whole body
		return nil
	}
	if err := f.Allocate(ctx, vfs.AllocCheckQuota, off, n); errors.Is(err, fsapi.Quota) {
		return err
	}
	return nil
}

// ExpectedLength returns the size that a request announces for its body, or -1. A body in chunks may have an estimate.
func ExpectedLength(r *http.Request) int64 {
	if n, err := strconv.ParseInt(r.Header.Get(api.ExpectedLengthHeader), 10, 64); r.ContentLength < 0 && err == nil && n >= 0 {
		return n
	}
	return r.ContentLength
}

// receiveBuffer is the size in bytes of the largest write that Receive makes.
const receiveBuffer = 1 << 20

// Receive copies body into f at off, and returns the number of bytes written. A truncated body is an error.
// length is the announced size, used only for CheckQuota. Receive does not sync f.
func Receive(ctx context.Context, f vfs.File, off int64, body io.Reader, length int64) (n int64, err error) {
	if err := CheckQuota(ctx, f, off, length); err != nil {
		return 0, err
	}
	buf, release := Borrow(ctx, receiveBuffer)
	defer release()
	for {
		m, err := Fill(body, buf)
		if m > 0 {
			if _, werr := f.WriteAt(ctx, buf[:m], off+n); werr != nil {
				return n, werr
			}
			n += int64(m)
		}
		switch {
		case errors.Is(err, io.EOF):
			return n, nil
		case err != nil:
			return n, BodyError(err)
		}
	}
}
