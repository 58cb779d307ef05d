package s3

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

func errKeyRequired(what string) error {
	return apiErrorf("InvalidRequest", "The %s is encrypted with a customer-provided key (SSE-C): send that key with the request", what)
}

func errKeyNotApplicable(what string) error {
	return apiErrorf("InvalidRequest",
		"The encryption parameters are not applicable to this %s: it is not encrypted with a customer-provided key", what)
}

func errWrongKey(what string) error {
	return apiErrorf("InvalidArgument", "The customer-provided key is not the one that the %s is encrypted with", what)
}

// applyRequestKey calls applyCustomerKey with the SSE-C key in the request's headers.
func (o *objectReader) applyRequestKey(q *request) error {
	if q.r.Header[sseHeader] != nil {
		return apiErrorf("InvalidArgument", "The header %s is for requests that write an object: leave it out", sseHeader)
	}
	key, err := objectKeyOf(q.r)
	if err != nil {
		return err
	}
	return o.applyCustomerKey(q, key)
}

// applyCustomerKey verifies the SSE-C key for o or, if key is nil, that o needs none. Afterwards o describes the plaintext, and
// its record must not be saved. With a key it trusts the file's header rather than the record, so the client gets
// authenticated bytes or an error. It may open o.
func (o *objectReader) applyCustomerKey(q *request, key customerKey) error {
	if key == nil {
		if _, encrypted := o.Record.PlainSize(&o.Attr); encrypted {
			return errKeyRequired("object")
		}
		return nil
	}
	if o.Record.IsFolder { // a folder has no content, but clients send their key for it too
		return nil
	}
	opened, err := o.readHeader(q, key)
	switch {
	case errors.Is(err, ssec.ErrWrongKey):
		return errWrongKey("object")
	case errors.Is(err, ssec.ErrNotEncrypted):
		return errKeyNotApplicable("object")
	case err != nil:
		return asCorrupt(err)
	}
	o.encrypted, o.sseKey = opened, &objectKey{opened.Key, key}
	o.Record.MarkSSEC(o.Attr.Size, opened.Size)
	decryptChecksums(&o.Record, o.sseKey)
	if objectmeta.TotalSize(o.Record.Parts) != opened.Size { // the ciphertext was uploaded as an ordinary object
		o.Record.Parts = nil
	}
	return nil
}

func (o *objectReader) readHeader(q *request, key customerKey) (*ssec.Object, error) {
	if err := o.open(q.ctx, q); err != nil {
		return nil, err
	}
	return ssec.Open(fileReader{vfs.WithReadEnd(q.ctx, ssec.HeaderSize(1)), o.content}, o.Attr.Size, key)
}

func asCorrupt(err error) error {
	if errors.Is(err, ssec.ErrDamaged) {
		return fsapi.Errorf(fsapi.Corrupt, "%w: restore it from a version or a snapshot, or upload it again", err)
	}
	return err
}

// plaintext returns a view of the open object that decrypts if needed. wanted is the range that will be read.
func (o *objectReader) plaintext(wanted byteRange) vfs.File {
	if o.encrypted == nil {
		return o.content
	}
	return &decryptedFile{File: o.content, reader: o.encrypted.NewReader(), end: o.encrypted.StoredEnd(wanted.off + wanted.n)}
}

// decryptedFile decrypts in ReadAt; its other methods see the ciphertext. Not safe for concurrent use.
type decryptedFile struct {
	vfs.File
	reader *ssec.Reader
	end    int64 // how far the file will be read
}

// ReadAt implements vfs.File.
func (f *decryptedFile) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	n, err := f.reader.Read(fileReader{vfs.WithReadEnd(ctx, f.end), f.File}, p, off)
	return n, asCorrupt(err)
}

type fileReader struct {
	ctx  context.Context
	file vfs.File
}

// ReadAt implements io.ReaderAt, also in a context that allows short reads.
func (r fileReader) ReadAt(p []byte, off int64) (int, error) {
	done := 0
	for done < len(p) {
		n, err := r.file.ReadAt(r.ctx, p[done:], off+int64(done))
		if err != nil {
			return done, err
		}
		if n == 0 {
			return done, io.EOF
		}
		done += n
	}
	return done, nil
}
