package webdav

import (
	"bytes"
	"errors"
	"io"
	"net/http"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// mostFailures is how many failures an answer lists.
const mostFailures = 1000

// failure is one thing in a tree that could not be changed.
type failure struct {
	href string
	err  error
}

// remover deletes trees, and goes on where something refuses.
type remover struct {
	q        *request
	copied   bool // after a copy, which has left out the names of S3
	failures []failure
	failed   int
}

func (r *remover) fail(href string, err error) bool {
	if err == nil || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) { // somebody else was faster
		return true
	}
	if r.failed++; len(r.failures) < mostFailures {
		r.failures = append(r.failures, failure{href, err})
	}
	return false
}

// remove deletes what p is with everything below it. It reports whether it is gone.
func (r *remover) remove(p *place) bool {
	if r.copied && httpdoor.OfS3(p.name) {
		return true // its directory stays, and the answer says so
	}
	if !p.isDir() {
		return r.fail(p.href, p.fs.Unlink(r.q.ctx, cred, p.dir.Ino, p.name))
	}
	empty := true
	err := httpdoor.EachEntry(r.q.ctx, p.fs, cred, p.attr.Ino, func(e *fsapi.Dirent) error {
		if !r.remove(p.removed(e)) {
			empty = false
		}
		return r.q.ctx.Err()
	})
	if !empty {
		return false // the answer names what is left in it
	}
	if err != nil && !errors.Is(err, fsapi.Access) { // an empty directory need not be readable
		return r.fail(p.shown(), err)
	}
	return r.fail(p.shown(), p.fs.Rmdir(r.q.ctx, cred, p.dir.Ino, p.name))
}

// maxFailureHref bounds the paths that a removal builds, in bytes. It holds one for each level, so
// that their memory would grow with the square of the depth.
const maxFailureHref = 4 << 10

// removed is member for a removal: a failure far down is reported for a directory above it.
func (p *place) removed(e *fsapi.Dirent) *place {
	if len(p.href) < maxFailureHref {
		return p.member(e)
	}
	return &place{fs: p.fs, volume: p.volume, path: p.path, href: p.href, dir: p.attr, name: e.Name, attr: e.Attr}
}

// member is the place of an entry of a directory.
func (p *place) member(e *fsapi.Dirent) *place {
	return &place{
		fs: p.fs, volume: p.volume, path: p.path + "/" + e.Name, href: p.href + escape("/"+e.Name),
		dir: p.attr, name: e.Name, attr: e.Attr,
	}
}

// delete answers DELETE.
func (q *request) delete() error {
	p, err := q.existing(false)
	if err != nil {
		return err
	}
	if p.isRoot() {
		return refuse(http.StatusForbidden, "%s is a whole volume: strake volume remove deletes it", q.shownPath(p))
	}
	if err := q.may(p, access.DeleteObject); err != nil {
		return err
	}
	if d := q.r.Header.Get("Depth"); p.isDir() && d != "" && d != "infinity" && d != "Infinity" {
		return fsapi.Errorf(fsapi.Invalid, "the Depth of a DELETE is infinity")
	}
	if p.slash && !p.isDir() {
		return fsapi.Errorf(fsapi.NotExist, "%s is a file, and not a directory", q.shownPath(p))
	}
	if err := q.holdsFor(p); err != nil {
		return err
	}
	if err := q.unlocked(p, allOfIt); err != nil {
		return err
	}
	if !p.isDir() { // a remover would report success for a file that somebody has just renamed
		if err := p.fs.Unlink(q.ctx, cred, p.dir.Ino, p.name); err != nil {
			return err
		}
	}
	r := &remover{q: q}
	if !p.isDir() || r.remove(p) {
		q.d.locks.release(q.ctx, p.key())
	}
	if err := p.fs.SyncDir(q.ctx, cred, p.dir.Ino); err != nil {
		return err
	}
	return q.removed(p, r)
}

// removed answers what came of a removal: 207 where only a part went.
func (q *request) removed(p *place, r *remover) error {
	if r.failed == 0 {
		q.w.WriteHeader(http.StatusNoContent)
		return nil
	}
	if r.failed == 1 && r.failures[0].href == p.shown() {
		return r.failures[0].err
	}
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(http.StatusMultiStatus)
	x := &writer{w: q.w}
	x.raw(xmlHead + `<D:multistatus xmlns:D="DAV:">`)
	for _, f := range r.failures {
		x.raw("<D:response>")
		x.element("href", f.href)
		x.status(status(f.err))
		x.element("responsedescription", says(f.err))
		x.raw("</D:response>\n")
	}
	x.raw("</D:multistatus>")
	return cut(x.err)
}

// mkcol answers MKCOL.
func (q *request) mkcol() error {
	p, err := q.here(true)
	if err != nil {
		return err
	}
	if start, err := io.ReadAll(io.LimitReader(q.r.Body, 64)); err != nil || len(bytes.TrimSpace(start)) > 0 {
		return refuse(http.StatusUnsupportedMediaType, "a MKCOL has no body here")
	}
	if p.there() {
		return refuse(http.StatusMethodNotAllowed, "%s is there already", q.shownPath(p))
	}
	if err := q.mayMake(p); err != nil {
		return err
	}
	if err := q.holdsFor(p); err != nil {
		return err
	}
	if err := q.unlocked(p, names); err != nil {
		return err
	}
	_, err = p.fs.Mknod(q.ctx, cred, p.dir.Ino, p.name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: q.d.o.Access.DirMode()})
	if errors.Is(err, fsapi.Exist) {
		return refuse(http.StatusMethodNotAllowed, "%s is there already", q.shownPath(p))
	}
	if err != nil {
		return err
	}
	if err := p.fs.SyncDir(q.ctx, cred, p.dir.Ino); err != nil {
		return err
	}
	q.w.WriteHeader(http.StatusCreated)
	return nil
}
