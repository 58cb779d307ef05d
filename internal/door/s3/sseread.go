package s3

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/vfs"
)

func needsKey(what string) error {
	return refuse("InvalidRequest", "The %s is encrypted with a customer-provided key (SSE-C): send that key with the request", what)
}

func needsNoKey(what string) error {
	return refuse("InvalidRequest", "The encryption parameters are not applicable to this %s: it is not encrypted with a customer-provided key", what)
}

func wrongKey(what string) error {
	return refuse("InvalidArgument", "The customer-provided key is not the one that the %s is encrypted with", what)
}

// unlockNamed is unlock for the object that a request reads.
func (o *object) unlockNamed(q *request) error {
	if q.r.Header[sseHeader] != nil {
		return refuse("InvalidArgument", "The header %s is for requests that write an object: leave it out", sseHeader)
	}
	key, err := objectKeyOf(q.r)
	if err != nil {
		return err
	}
	return o.unlock(q, key)
}

// unlock checks the key that a request brings for an object, or that it needs none. The object then describes
// its plaintext, and its record must not be saved. With a key the file decides, whatever the record says: so
// a request with a key gets authenticated bytes or an error. It may open the object.
func (o *object) unlock(q *request, key clientKey) error {
	if key == nil {
		if _, encrypted := o.rec.plainSize(&o.attr); encrypted {
			return needsKey("object")
		}
		return nil
	}
	if o.rec.Folder { // which has no content, and which clients ask for with the key of their files
		return nil
	}
	opened, err := o.readHeader(q, key)
	switch {
	case errors.Is(err, ssec.ErrWrongKey):
		return wrongKey("object")
	case errors.Is(err, ssec.ErrNotEncrypted):
		return needsNoKey("object")
	case err != nil:
		return asCorrupt(err)
	}
	o.encrypted = opened
	o.rec.mark(o.attr.Size, opened.Size)
	o.rec.reveal(&objectKey{opened.Key, key})
	if asOne(o.rec.Parts)[0].Size != opened.Size { // the ciphertext was uploaded as an ordinary object
		o.rec.Parts = nil
	}
	return nil
}

func (o *object) readHeader(q *request, key clientKey) (*ssec.Object, error) {
	if err := o.open(q.ctx, q); err != nil {
		return nil, err
	}
	return ssec.Open(fileReader{vfs.WithReadEnd(q.ctx, ssec.HeaderSize(1)), o.content}, o.attr.Size, key)
}

func asCorrupt(err error) error {
	if errors.Is(err, ssec.ErrDamaged) {
		return fsapi.Errorf(fsapi.Corrupt, "%w: restore it from a version or a snapshot, or upload it again", err)
	}
	return err
}

// plaintext returns the open file of an object as its client sees it, for reading a span.
func (o *object) plaintext(wanted span) vfs.File {
	if o.encrypted == nil {
		return o.content
	}
	return &decryptedFile{File: o.content, reader: o.encrypted.NewReader(), end: o.encrypted.StoredEnd(wanted.off + wanted.n)}
}

// decryptedFile is a file whose ReadAt, alone, is about the plaintext. It is for one goroutine.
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
