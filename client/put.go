package client

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"time"

	rest "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// PutOptions holds the options of [Volume.Put]. If a condition does not hold, Put fails with [ErrPrecondition].
type PutOptions struct {
	// Mode holds the permission bits. 0 keeps those of the replaced file, and gives a new one 0666 less the server's umask.
	Mode fs.FileMode
	// ModTime is the modification time. The zero value means now.
	ModTime time.Time
	// IfMatch, unless empty, is the [FileInfo.ETag] that the file must still have.
	IfMatch string
	// IfAbsent requires that the name does not exist.
	IfAbsent bool
}

// smallPut is the size in bytes up to which a body is sent with its length, so that the server stores it in one transaction.
const smallPut = 256 << 10

// Put creates or replaces a file with what r yields until [io.EOF], and creates missing parent directories. It streams
// the content, whose size need not be known. The file appears when it is complete and durable; if r fails, the file
// stays as it was and the error wraps that of r. A symbolic link at name is replaced, not followed. o may be nil.
//
// Put does not use r after it returns. The end of ctx does not interrupt a Read of r that blocks.
func (v *Volume) Put(ctx context.Context, name string, r io.Reader, o *PutOptions) (*FileInfo, error) {
	if err := checkName(name); err != nil {
		return nil, pathError("put", name, err)
	}
	var head bytes.Buffer
	if _, err := head.ReadFrom(io.LimitReader(r, smallPut+1)); err != nil {
		return nil, pathError("put", name, err)
	}
	var m api.Meta
	var err error
	if head.Len() <= smallPut {
		m, err = v.rest.Put(ctx, v.name, absolute(name), &head, o.upload())
		err = classify(ctx, err)
	} else {
		m, err = v.stream(ctx, absolute(name), io.MultiReader(&head, r), o.upload())
	}
	if err != nil {
		return nil, pathError("put", name, err)
	}
	return infoOf(name, &m), nil
}

func (o *PutOptions) upload() (u rest.Upload) {
	if o == nil {
		return u
	}
	u.IfMatch, u.IfAbsent = o.IfMatch, o.IfAbsent
	if o.Mode != 0 {
		u.Mode = unixMode(o.Mode)
	}
	if !o.ModTime.IsZero() {
		u.Mtime = &o.ModTime
	}
	return u
}

var errUploadEnded = errors.New("the upload has ended")

// stream uploads r in chunks. It reads r itself, through a pipe, because net/http may go on reading a body after the
// request has failed.
func (v *Volume) stream(ctx context.Context, path string, r io.Reader, u rest.Upload) (m api.Meta, err error) {
	body, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		u.Expect = true
		m, err = v.rest.Put(ctx, v.name, path, io.NopCloser(body), u)
		_ = body.CloseWithError(errUploadEnded) // it cannot fail
	}()
	// The transport waits for its read of the body before it gives up a request.
	defer context.AfterFunc(ctx, func() { _ = body.CloseWithError(errUploadEnded) })()
	defer w.CloseWithError(errUploadEnded) // in case r panics; it cannot fail

	_, copyErr := io.Copy(w, struct{ io.Reader }{r}) // not by WriteTo, which might hide the error of the pipe
	if copyErr == nil && ctx.Err() == nil {
		_ = w.Close()
	} else { // the request then lacks its last chunk, and the server discards it
		_ = w.CloseWithError(errUploadEnded)
	}
	<-done
	if copyErr != nil && (err == nil || !errors.Is(copyErr, errUploadEnded)) {
		return m, copyErr
	}
	return m, classify(ctx, err)
}
