package webdav

import (
	"cmp"
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// mediaType derives the Content-Type from a file name. Sniffing the content would make listings slow.
func mediaType(name string) string {
	return cmp.Or(httpdoor.MediaType(name), "application/octet-stream")
}

// get handles GET and HEAD. http.ServeContent evaluates ranges and preconditions. If the file is replaced
// before the first byte is sent, get starts over with the new version.
func (q *request) get() error {
	var p *resource
	var failed error // after the header was sent
	err := vfs.ReadCurrent(q.ctx, func() (_ fsapi.Attr, err error) {
		if p, err = q.regularTarget(); err != nil {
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
	return cmp.Or(err, abortResponse(failed))
}

// sendFile sends one consistent version of a file. Its results are those of httpdoor.Content.Serve.
func sendFile(q *request, p *resource) (sent bool, err error) {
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
	if q.r.Method == http.MethodHead { // ranges are defined only for GET (RFC 9110, 14.2)
		q.r.Header.Del("Range")
	}
	return httpdoor.NewContent(q.ctx, f, a.Size).Serve(q.w, q.r, p.name, api.ClampTime(a.Mtime))
}

// abortResponse wraps a non-nil err in an abortError.
func abortResponse(err error) error {
	if err == nil {
		return nil
	}
	return &abortError{err}
}

// regularTarget resolves the request URL, and fails unless it names a regular file.
func (q *request) regularTarget() (*resource, error) {
	p, err := q.existingTarget(true)
	if err != nil {
		return nil, err
	}
	if p.isDir() {
		if err := p.fs.MayDescribe(q.ctx, p.path, true); err != nil && !p.isRoot() {
			return nil, err
		}
		return nil, refuse(http.StatusMethodNotAllowed,
			"%s is a directory: open this address with a WebDAV client, such as a file manager", q.displayPath(p))
	}
	if p.attr.Type != fsapi.TypeRegular {
		return nil, fsapi.Errorf(fsapi.NotPermitted, "%s is not a regular file", q.displayPath(p))
	}
	return p, nil
}

// release closes a file that was not written, so an error cannot mean lost data.
func release(f vfs.File) { _ = f.Close() }
