package s3

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// readObject looks up and authorizes the requested object and calls read, which may open it. It starts over if the
// object is replaced during the call (vfs.ReadCurrent).
func readObject(q *request, action string, read func(*object) error) error {
	var o *object
	return vfs.ReadCurrent(q.ctx, func() (_ fsapi.Attr, err error) {
		if o, err = q.findAuthorized(action); err != nil {
			return fsapi.Attr{}, err
		}
		return o.attr, nil
	}, func(*fsapi.Attr) error {
		defer o.close()
		return read(o)
	})
}

// open sets o.content, unless it is set or o is a folder. It fails with fsapi.Stale if the file no longer has the
// content that o describes.
func (o *object) open(ctx context.Context, q *request) error {
	_, err := o.openAndRead(ctx, q, nil, 0)
	return err
}

// openAndRead is open that may also read n stored bytes at off into p: see vfs.Combiner.
func (o *object) openAndRead(ctx context.Context, q *request, p []byte, off int64) (n int, err error) {
	if o.content != nil || o.attr.Type == fsapi.TypeDirectory {
		return 0, nil
	}
	f, n, err := vfs.OpenAndRead(ctx, q.b.fs, q.cred, o.attr.Ino, p, off)
	if err != nil {
		return 0, err
	}
	o.content = f
	a, err := f.Attr(ctx)
	if err == nil && !vfs.SameContent(&a, &o.attr) {
		err = o.errReplaced()
	}
	if err != nil {
		o.close()
	}
	return n, err
}

func (o *object) close() {
	if o.content != nil {
		_ = o.content.Close() // it was only read
		o.content = nil
	}
}

func (o *object) errReplaced() error {
	return fsapi.Errorf(fsapi.Stale, "%s was replaced meanwhile", o.path)
}
