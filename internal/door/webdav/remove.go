package webdav

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// maxFailures limits the failures listed in a multistatus response.
const maxFailures = 1000

// failure records a member of a tree that could not be deleted.
type failure struct {
	href string
	err  error
}

// remover deletes a tree. It continues after errors, and collects them for the multistatus response.
type remover struct {
	q *request
	// moved is set if the tree is the source of a MOVE. An entry for which it returns an error stays.
	moved    func(name string, a *fsapi.Attr) error
	failures []failure
	failed   int
}

// record notes the result of one deletion, and reports whether the resource is gone.
func (r *remover) record(href string, err error) bool {
	if err == nil || errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) { // or another client deleted it
		return true
	}
	if r.failed++; len(r.failures) < maxFailures {
		r.failures = append(r.failures, failure{href, err})
	}
	return false
}

// remove deletes p and its descendants, and reports whether p is gone.
func (r *remover) remove(p *resource) bool {
	if r.moved != nil && httpdoor.ReservedForS3(p.name) && !httpdoor.IsContent(p.name) {
		return true // if it keeps its directory from being removed, the response reports that
	}
	if moved := r.moved; moved != nil && vfs.IsUploadTemp(p.name) { // unfinished, so it is deleted without a copy
		r.moved = nil
		defer func() { r.moved = moved }()
	}
	if !p.isDir() {
		return r.record(p.href, r.unlink(p))
	}
	if r.moved != nil {
		if err := r.moved(p.name, &p.attr); err != nil {
			return r.record(p.responseHref(), err)
		}
	}
	empty := true
	err := httpdoor.EachEntry(r.q.ctx, p.fs, cred, p.attr.Ino, func(e *fsapi.Dirent) error {
		if !r.remove(p.memberToRemove(e)) {
			empty = false
		}
		return r.q.ctx.Err()
	})
	if !empty {
		return false // the remaining members have been recorded
	}
	if err != nil && !errors.Is(err, fsapi.Access) { // an empty directory need not be readable
		return r.record(p.responseHref(), err)
	}
	err = p.fs.Rmdir(r.q.ctx, cred, p.dir.Ino, p.name)
	if errors.Is(err, fsapi.NotEmpty) && r.moved != nil {
		err = refuse(http.StatusConflict, "%q stays, with new files, unfinished S3 uploads, or S3 keys that are not valid paths: "+
			"move it again, or move those with an S3 client", p.name)
	}
	return r.record(p.responseHref(), err)
}

// unlink deletes a non-directory. In a MOVE it deletes only the version that was copied.
func (r *remover) unlink(p *resource) error {
	ctx := r.q.ctx
	if r.moved == nil {
		return p.fs.Unlink(ctx, cred, p.dir.Ino, p.name)
	}
	a, err := p.fs.Lookup(ctx, cred, p.dir.Ino, p.name) // deleting another hard link has outdated p.attr.Change
	if err == nil {
		err = r.moved(p.name, &a)
	}
	switch {
	case err != nil:
		return err
	case len(p.href) >= maxFailureHref: // a conditional deletion needs the whole path
		return p.fs.Unlink(ctx, cred, p.dir.Ino, p.name)
	}
	_, err = p.fs.Batch(ctx, cred, []vfs.Op{{Kind: vfs.OpRemove, Path: p.path, IfIno: a.Ino, IfChange: a.Change}})
	if errors.Is(err, fsapi.Precondition) {
		return errChangedDuringMove(p.name)
	}
	return err
}

// maxFailureHref bounds the paths that a removal builds, in bytes. It holds one path per level, so without a
// bound its memory would grow with the square of the depth.
const maxFailureHref = 4 << 10

// memberToRemove is like member, but stops extending the path at maxFailureHref. A failure below that depth is
// reported for an ancestor.
func (p *resource) memberToRemove(e *fsapi.Dirent) *resource {
	if len(p.href) < maxFailureHref {
		return p.member(e)
	}
	return &resource{fs: p.fs, volume: p.volume, path: p.path, href: p.href, dir: p.attr, name: e.Name, attr: e.Attr}
}

// member returns the resource for an entry of the directory p.
func (p *resource) member(e *fsapi.Dirent) *resource {
	return &resource{
		fs: p.fs, volume: p.volume, path: p.path + "/" + e.Name, href: p.href + escape("/"+e.Name),
		dir: p.attr, name: e.Name, attr: e.Attr,
	}
}

// delete handles DELETE.
func (q *request) delete() error {
	p, err := q.existingTarget(false)
	if err != nil {
		return err
	}
	if p.isRoot() {
		return refuse(http.StatusForbidden, "%s is a whole volume: strake volume remove deletes it", q.displayPath(p))
	}
	if err := q.may(p, access.DeleteObject); err != nil {
		return err
	}
	if p.leftBy != "" && !q.mayDeleteBehindLink(p) {
		return refuse(http.StatusForbidden, "%s is behind the symbolic link %s, which leads out of its folder: "+
			"delete the link, or delete this at its own path, %s", q.displayPath(p), p.leftBy, p.path)
	}
	if d := q.r.Header.Get("Depth"); p.isDir() && d != "" && d != "infinity" && d != "Infinity" {
		return fsapi.Errorf(fsapi.Invalid, "the Depth of a DELETE is infinity")
	}
	if p.slash && !p.isDir() {
		return fsapi.Errorf(fsapi.NotExist, "%s is a file, and not a directory", q.displayPath(p))
	}
	if err := q.checkPreconditions(p); err != nil {
		return err
	}
	if err := q.checkLocks(p, scopeTree); err != nil {
		return err
	}
	if !p.isDir() { // a remover would report success for a file that another client has just renamed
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
	return q.reportRemoval(p, r)
}

// reportRemoval reports a removal: 204 on success, the error if only p itself failed, and otherwise 207.
func (q *request) reportRemoval(p *resource, r *remover) error {
	if r.failed == 0 {
		q.w.WriteHeader(http.StatusNoContent)
		return nil
	}
	if r.failed == 1 && r.failures[0].href == p.responseHref() {
		return r.failures[0].err
	}
	return q.reportFailures(r.failures)
}

// reportFailures sends a 207 response.
func (q *request) reportFailures(failures []failure) error {
	q.w.Header().Set("Content-Type", xmlType)
	q.w.WriteHeader(http.StatusMultiStatus)
	x := &writer{w: q.w}
	x.raw(xmlHead + `<D:multistatus xmlns:D="DAV:">`)
	for _, f := range failures {
		x.raw("<D:response>")
		x.element("href", f.href)
		x.status(status(f.err))
		x.element("responsedescription", errorText(f.err))
		x.raw("</D:response>\n")
	}
	x.raw("</D:multistatus>")
	return abortResponse(x.err)
}

// mkcol handles MKCOL.
func (q *request) mkcol() error {
	p, err := q.target(true)
	if err != nil {
		return err
	}
	if start, err := io.ReadAll(io.LimitReader(q.r.Body, 64)); err != nil || len(bytes.TrimSpace(start)) > 0 {
		return refuse(http.StatusUnsupportedMediaType, "a MKCOL has no body here")
	}
	if p.exists() {
		return refuse(http.StatusMethodNotAllowed, "%s is there already", q.displayPath(p))
	}
	if err := q.checkParent(p); err != nil {
		return err
	}
	if err := q.checkPreconditions(p); err != nil {
		return err
	}
	if err := q.checkLocks(p, scopeParent); err != nil {
		return err
	}
	_, err = p.fs.Mknod(q.ctx, cred, p.dir.Ino, p.name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: q.d.o.Access.DirMode()})
	if errors.Is(err, fsapi.Exist) {
		return refuse(http.StatusMethodNotAllowed, "%s is there already", q.displayPath(p))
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

// mayDeleteBehindLink decides about a path that a symlink leads out of its folder. A client that empties a folder takes the link
// for a subfolder, but its request looks like that of a person, or of an editor that removes its lock file. So only a deletion
// that cannot be undone is refused, and one by rclone, whose sync empties folders unattended.
func (q *request) mayDeleteBehindLink(p *resource) bool {
	keeps := access.TrashOf(p.fs).Keeps(q.ctx, p.attr.Ino)
	return (keeps == "trash" || keeps == "versions") && !strings.HasPrefix(q.r.UserAgent(), "rclone/")
}
