package webdav

import (
	"errors"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// transfer is a COPY or a MOVE.
type transfer struct {
	*request
	move     bool
	flat     bool // a directory without what is in it
	src, dst *place
}

func (q *request) copy() error { return (&transfer{request: q}).run() }
func (q *request) move() error { return (&transfer{request: q, move: true}).run() }

// run checks everything, then makes the new tree beside the target, and then gives it the
// name, so that whoever looks sees the old tree or the new one.
func (t *transfer) run() (err error) {
	if t.src, err = t.existing(!t.move); err != nil {
		return err
	}
	if t.dst, err = t.destination(); err != nil {
		return err
	}
	if err := t.headers(); err != nil {
		return err
	}
	if err := t.apart(); err != nil {
		return err
	}
	if err := t.allowed(); err != nil {
		return err
	}
	if err := t.holdsFor(t.src); err != nil {
		return err
	}
	if err := t.free(); err != nil {
		return err
	}
	replaces := t.dst.there()
	if t.move && t.src.fs == t.dst.fs {
		err = t.settle(t.src.dir.Ino, t.src.name, t.src.path)
	} else {
		err = t.build()
	}
	if err != nil {
		return err
	}
	defer t.relock(t.dst) // after the source's lock has released the file
	if t.move {
		if done, err := t.leave(); !done {
			return err
		}
	}
	code := http.StatusCreated
	if replaces {
		code = http.StatusNoContent
	}
	t.w.WriteHeader(code)
	return nil
}

// destination is the place that the header Destination names.
func (t *transfer) destination() (*place, error) {
	text := t.r.Header.Get("Destination")
	u, err := url.Parse(text)
	if err != nil || text == "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "Destination: %q is not a URL", text)
	}
	if !t.mine(u) {
		return nil, refuse(http.StatusBadGateway, "%s is another server than %s: copy by way of your machine", u.Host, t.r.Host)
	}
	return t.find(u, false)
}

// headers reads Overwrite and Depth.
func (t *transfer) headers() error {
	switch t.r.Header.Get("Overwrite") {
	case "", "T", "t":
	case "F", "f":
		if t.dst.there() {
			return refuse(http.StatusPreconditionFailed, "%s is there already", t.shownPath(t.dst))
		}
	default:
		return fsapi.Errorf(fsapi.Invalid, "Overwrite is T or F")
	}
	switch d := t.r.Header.Get("Depth"); {
	case d == "" || strings.EqualFold(d, "infinity"):
	case d == "0" && (!t.move || !t.src.isDir()):
		t.flat = true
	default:
		return fsapi.Errorf(fsapi.Invalid, "the Depth of a %s cannot be %s", t.r.Method, d)
	}
	return nil
}

// apart refuses trees of which one is in the other.
func (t *transfer) apart() error {
	src, dst := t.src, t.dst
	switch {
	case t.move && src.isRoot() || dst.isRoot():
		return refuse(http.StatusForbidden, "a whole volume is neither moved nor replaced")
	case src.key() == dst.key():
		return refuse(http.StatusForbidden, "source and destination are the same")
	case dst.key().within(src.key()) && !t.flat:
		return refuse(http.StatusForbidden, "%s is in %s", t.shownPath(dst), t.shownPath(src))
	case dst.there() && src.key().within(dst.key()):
		return refuse(http.StatusForbidden, "%s would be replaced, and %s is in it", t.shownPath(dst), t.shownPath(src))
	}
	return t.mayMake(dst)
}

// allowed refuses early what would fail only after the copy was made. The views decide about the rest.
func (t *transfer) allowed() error {
	src, dst := t.src, t.dst
	if t.move && src.fs == dst.fs {
		return nil
	}
	if t.move {
		if err := t.may(src, access.DeleteObject); err != nil {
			return err
		}
	}
	if src.isDir() { // its attributes are copied even where its content is not
		if err := t.may(src, access.ListBucket); err != nil {
			return err
		}
	}
	if dst.there() && (dst.isDir() || src.isDir()) {
		return dst.fs.MayDiscard(t.ctx, cred, dst.dir.Ino, dst.name)
	}
	return nil
}

// free says whether locks let the transfer happen.
func (t *transfer) free() error {
	if t.move {
		if err := t.unlocked(t.src, allOfIt); err != nil {
			return err
		}
	}
	if !t.dst.there() {
		return t.unlocked(t.dst, names)
	}
	if err := t.unlocked(t.dst, allOfIt); err != nil || t.dst.attr.Type != fsapi.TypeRegular || t.dst.attr.Ino == t.src.attr.Ino && t.dst.fs == t.src.fs {
		return err
	}
	// Many programs save by moving a new file over the old one. That needs no right to write the old one.
	f, err := t.dst.fs.OpenToLock(t.ctx, cred, t.dst.attr.Ino)
	if err != nil {
		return nil //nolint:nilerr // the rename decides
	}
	defer release(f)
	return t.d.locks.free(t.ctx, t.dst.key(), f)
}

// build copies the source beside the target and gives the copy its name.
func (t *transfer) build() error {
	dst := t.dst
	tmp := dst.fs.TempName("copy", dst.name)
	c := &httpdoor.Copier{Cred: cred, From: t.src.fs, To: dst.fs, Flat: t.flat, Move: t.move, Sync: !t.src.isDir()}
	if !t.src.isDir() {
		c.Admit = func(a *fsapi.Attr) error { // it may be newer than the one that the conditions held for
			t.src.attr = *a
			return t.holdsFor(t.src)
		}
	}
	_, err := c.Copy(t.ctx, t.src.dir.Ino, t.src.entry(), dst.dir.Ino, tmp)
	if err == nil && t.src.isDir() {
		err = dst.fs.Syncfs(t.ctx)
	}
	if err == nil {
		err = t.settle(dst.dir.Ino, tmp, parentOf(dst.path)+"/"+tmp)
	}
	if err != nil {
		t.discard(tmp)
	}
	return err
}

// discard deletes a tree beside the destination, whatever became of the request.
func (t *transfer) discard(tmp string) {
	if err := t.dst.fs.Discard(t.ctx, cred, t.dst.dir.Ino, tmp); err != nil {
		t.d.o.Log.Warn("webdav: a tree that was replaced could not be deleted whole: delete the rest", "path", parentOf(t.dst.path)+"/"+tmp, "err", err)
	}
}

// settle gives a file or tree the name of the destination, in one transaction. What had it
// goes to the trash, or wherever deleted files go.
func (t *transfer) settle(dir fsapi.Ino, name, path string) error {
	dst := t.dst
	var aside string
	var err error
	switch {
	case !dst.there():
		err = dst.fs.Rename(t.ctx, cred, dir, name, dst.dir.Ino, dst.name, vfs.RenameNoReplace)
		if errors.Is(err, fsapi.Exist) {
			err = refuse(http.StatusConflict, "another client has just created %s: try again", t.shownPath(dst))
		}
	case !dst.isDir() && !t.src.isDir():
		err = dst.fs.Rename(t.ctx, cred, dir, name, dst.dir.Ino, dst.name, 0)
	default:
		aside = dst.fs.TempName("replaced-"+dst.name, dst.name) // the trash shows it
		_, err = dst.fs.Batch(t.ctx, cred, []vfs.Op{
			{Kind: vfs.OpRename, Path: dst.path, To: parentOf(dst.path) + "/" + aside, IfIno: dst.attr.Ino},
			{Kind: vfs.OpRename, Path: path, To: dst.path},
		})
	}
	if err != nil {
		return err
	}
	if aside != "" {
		t.discard(aside)
	}
	if dir != dst.dir.Ino {
		if err := dst.fs.SyncDir(t.ctx, cred, dir); err != nil {
			return err
		}
	}
	return dst.fs.SyncDir(t.ctx, cred, dst.dir.Ino)
}

// leave ends a MOVE at its source: it has no locks any more, and is deleted where the
// destination is a copy. false: the answer says what is left, or err does.
func (t *transfer) leave() (bool, error) {
	src := t.src
	if src.fs != t.dst.fs || src.attr.Ino == t.dst.attr.Ino { // two names of one file: rename(2) leaves both
		r := &remover{q: t.request, copied: true}
		if !r.remove(src) {
			return false, t.removed(src, r)
		}
		if err := src.fs.SyncDir(t.ctx, cred, src.dir.Ino); err != nil {
			return false, err
		}
	}
	t.d.locks.release(t.ctx, src.key())
	return true, nil
}
