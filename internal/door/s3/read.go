package s3

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/door/s3/ssec"
	"github.com/strakefs/strake/internal/transport/wire/s3import"
	"github.com/strakefs/strake/internal/vfs"
)

// objectReader reads the content of one version, and decrypts it if it uses SSE-C.
type objectReader struct {
	*keyspace.Object
	content   vfs.File     // set by open
	encrypted *ssec.Object // set by applyCustomerKey, for SSE-C
	sseKey    *objectKey   // likewise
}

// readObject looks up and authorizes the requested object and calls read, which may open it. It starts over if the
// object is replaced during the call (vfs.ReadCurrent).
func readObject(q *request, action string, read func(*objectReader) error) error {
	var found *keyspace.Object
	return vfs.ReadCurrent(q.ctx, func() (_ fsapi.Attr, err error) {
		if found, err = q.findAuthorized(action, nil); err != nil {
			return fsapi.Attr{}, err
		}
		return found.Attr, nil
	}, func(*fsapi.Attr) error {
		o := &objectReader{Object: found}
		defer o.close()
		return read(o)
	})
}

// open sets o.content, unless it is set or o is a folder. It fails with fsapi.Stale if the file no longer has the
// content that o describes.
func (o *objectReader) open(ctx context.Context, q *request) error {
	_, err := o.openAndRead(ctx, q, nil, 0)
	return err
}

// openAndRead is like open, but may also read n stored bytes at off into p in the same round trip.
func (o *objectReader) openAndRead(ctx context.Context, q *request, p []byte, off int64) (n int, err error) {
	if o.content != nil || o.Attr.Type == fsapi.TypeDirectory {
		return 0, nil
	}
	var f vfs.File
	if q.sig != nil && q.r.Header.Get(s3import.UncachedHeader) != "" { // anonymous readers must not run up a provider's bill
		f, err = q.bucket.fs.Open(ctx, q.cred, o.Attr.Ino, vfs.OpenRead|vfs.OpenStable|vfs.OpenUncached)
	} else {
		f, n, err = vfs.OpenAndRead(ctx, q.bucket.fs, q.cred, o.Attr.Ino, p, off)
	}
	if err != nil {
		return 0, err
	}
	o.content = f
	a, err := f.Attr(ctx)
	if err == nil && !vfs.SameContent(&a, &o.Attr) {
		err = o.ReplacedError()
	}
	if err != nil {
		o.close()
	}
	return n, err
}

func (o *objectReader) close() {
	if o.content != nil {
		_ = o.content.Close() // it was only read
		o.content = nil
	}
}
