package webdav

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// mediaType is what a file is, by its name: to look into each would make lists of files slow.
func mediaType(name string) string {
	return cmp.Or(httpdoor.MediaType(name), "application/octet-stream")
}

// get answers GET and HEAD; http.ServeContent does ranges and conditions.
func (q *request) get() error {
	p, f, err := q.open()
	if err != nil {
		return err
	}
	defer release(f)
	if err := q.checkIf(); err != nil {
		return err
	}
	a, err := f.Attr(q.ctx)
	if err != nil {
		return err
	}
	h := q.w.Header()
	httpdoor.SetType(h, mediaType(p.name))
	h.Set("ETag", httpdoor.ETag(&a))
	if q.r.Method == http.MethodHead { // which has no parts (RFC 9110, 14.2)
		q.r.Header.Del("Range")
	}
	c := httpdoor.NewContent(q.ctx, f, a.Size)
	sent, err := c.Serve(q.w, q.r, p.name, api.NearTime(a.Mtime))
	if !sent {
		return err
	}
	return cut(err)
}

// cut is an error after part of an answer was sent.
func cut(err error) error {
	if err == nil {
		return nil
	}
	return &cutError{err}
}

// open opens the file that the request is about. One that another takes the place of
// meanwhile is looked for again, as there was one at every moment.
func (q *request) open() (*place, vfs.File, error) {
	for try := 1; ; try++ {
		p, err := q.existing(true)
		if err != nil {
			return nil, nil, err
		}
		if p.isDir() {
			if err := p.fs.MayDescribe(q.ctx, p.path, true); err != nil && !p.isRoot() {
				return nil, nil, err
			}
			return nil, nil, refuse(http.StatusMethodNotAllowed, "%s is a directory: open this address with a WebDAV client, such as a file manager", q.shownPath(p))
		}
		if p.attr.Type != fsapi.TypeRegular {
			return nil, nil, fsapi.Errorf(fsapi.NotPermitted, "%s is not a regular file", q.shownPath(p))
		}
		if f, err := p.fs.Open(q.ctx, cred, p.attr.Ino, vfs.OpenRead); !errors.Is(err, fsapi.Stale) || try == mostTries {
			return p, f, err
		}
	}
}

// release closes a file that was only read: nothing can be lost.
func release(f vfs.File) { _ = f.Close() }
