package webdav

import (
	"cmp"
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
	var p *place
	var failed error // after the header was sent
	err := vfs.ReadCurrent(q.ctx, func() (_ fsapi.Attr, err error) {
		if p, err = q.regular(); err != nil {
			return fsapi.Attr{}, err
		}
		return p.attr, nil
	}, func(*fsapi.Attr) error {
		sent, err := sendFile(q, p)
		if sent {
			failed, err = err, nil
		}
		return err
	})
	return cmp.Or(err, cut(failed))
}

// sendFile answers with one version of a file. Its results are those of httpdoor.Content.Serve.
func sendFile(q *request, p *place) (sent bool, err error) {
	f, a, err := httpdoor.OpenContent(q.ctx, p.fs, cred, p.attr.Ino, vfs.OpenRead)
	if err != nil {
		return false, err
	}
	defer release(f)
	if err := q.checkIf(); err != nil {
		return false, err
	}
	h := q.w.Header()
	httpdoor.SetType(h, mediaType(p.name))
	h.Set("ETag", httpdoor.ETag(&a))
	if q.r.Method == http.MethodHead { // which has no parts (RFC 9110, 14.2)
		q.r.Header.Del("Range")
	}
	return httpdoor.NewContent(q.ctx, f, a.Size).Serve(q.w, q.r, p.name, api.ClampTime(a.Mtime))
}

// cut is an error after part of an answer was sent.
func cut(err error) error {
	if err == nil {
		return nil
	}
	return &cutError{err}
}

// regular finds the regular file that the request is about.
func (q *request) regular() (*place, error) {
	p, err := q.existing(true)
	if err != nil {
		return nil, err
	}
	if p.isDir() {
		if err := p.fs.MayDescribe(q.ctx, p.path, true); err != nil && !p.isRoot() {
			return nil, err
		}
		return nil, refuse(http.StatusMethodNotAllowed, "%s is a directory: open this address with a WebDAV client, such as a file manager", q.shownPath(p))
	}
	if p.attr.Type != fsapi.TypeRegular {
		return nil, fsapi.Errorf(fsapi.NotPermitted, "%s is not a regular file", q.shownPath(p))
	}
	return p, nil
}

// release closes a file that was only read: nothing can be lost.
func release(f vfs.File) { _ = f.Close() }
