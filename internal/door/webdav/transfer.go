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

// transfer holds the state of one COPY or MOVE.
type transfer struct {
	*request
	move     bool
	flat     bool // Depth: 0, which copies a collection without its members
	src, dst *resource
	copier   *httpdoor.Copier // nil for a rename
	resumes  bool             // an earlier MOVE made dst, and left a part of src behind

	merged map[fsapi.Ino]bool  // the source directories that resume has entered
	stays  map[fsapi.Ino]error // why resume did not copy an entry
}

func (q *request) copy() error { return (&transfer{request: q}).run() }
func (q *request) move() error { return (&transfer{request: q, move: true}).run() }

// run validates and performs the transfer. A MOVE within a volume is a rename. Otherwise the source is copied
// to a temporary name, synced and renamed, so readers see either the old destination or the complete new one. A
// MOVE between volumes deletes its source only after that. Files that other clients have created or written since
// they were copied stay in the source, and the response reports them. Repeating such a MOVE resumes it.
func (t *transfer) run() (err error) {
	if t.src, err = t.existingTarget(!t.move); err != nil {
		return err
	}
	if t.dst, err = t.destination(); err != nil {
		return err
	}
	if err := t.checkHeaders(); err != nil {
		return err
	}
	if err := t.checkPaths(); err != nil {
		return err
	}
	t.resumes = t.isResumed()
	if err := t.checkPermissions(); err != nil {
		return err
	}
	if err := t.checkPreconditions(t.src); err != nil {
		return err
	}
	if err := t.checkAllLocks(); err != nil {
		return err
	}
	replaces := t.dst.exists()
	switch {
	case t.move && t.src.fs == t.dst.fs:
		err = t.publish(t.src.dir.Ino, t.src.name, t.src.path)
	case t.resumes:
		err = t.resume()
	default:
		err = t.copyAndPublish()
	}
	if err != nil {
		return err
	}
	defer t.relock(t.dst) // after the source's lock has released the file
	if t.copier != nil && len(t.copier.NotKept()) > 0 {
		t.w.Header().Set(notKeptHeader, headerList(t.copier.NotKept()))
	}
	if t.move {
		if done, err := t.finishMove(); !done {
			return err
		}
	} else if len(t.copier.Omitted) > 0 {
		return t.reportOmitted()
	}
	code := http.StatusCreated
	if replaces {
		code = http.StatusNoContent
	}
	t.w.WriteHeader(code)
	return nil
}

// notKeptHeader lists the kinds of metadata that a COPY or MOVE could not give the destination.
const notKeptHeader = "Strake-Not-Kept"

// headerList joins the first items, percent-encoded, since users choose the names of attributes.
func headerList(items []string) string {
	const maxItems = 16
	items = items[:min(len(items), maxItems)]
	for i, item := range items {
		items[i] = url.PathEscape(item)
	}
	return strings.Join(items, ", ")
}

// reportOmitted answers a COPY with the members that its result lacks (RFC 4918, 9.8.3).
func (t *transfer) reportOmitted() error {
	var failures []failure
	for _, o := range t.copier.Omitted[:min(len(t.copier.Omitted), maxFailures)] {
		failures = append(failures, failure{t.dst.href + escape("/"+o.Path), o.Err})
	}
	return t.reportFailures(failures)
}

// destination resolves the Destination header.
func (t *transfer) destination() (*resource, error) {
	text := t.r.Header.Get("Destination")
	u, err := url.Parse(text)
	if err != nil || text == "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "Destination: %q is not a URL", text)
	}
	if !t.sameHost(u) {
		return nil, refuse(http.StatusBadGateway, "%s is another server than %s: copy by way of your machine", u.Host, t.r.Host)
	}
	return t.resolve(u, false)
}

// checkHeaders applies the Overwrite and Depth headers.
func (t *transfer) checkHeaders() error {
	switch t.r.Header.Get("Overwrite") {
	case "", "T", "t":
	case "F", "f":
		if t.dst.exists() {
			return refuse(http.StatusPreconditionFailed, "%s is there already", t.displayPath(t.dst))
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

// checkPaths refuses volume roots, overlapping trees, and a destination without a parent.
func (t *transfer) checkPaths() error {
	src, dst := t.src, t.dst
	switch {
	case t.move && src.isRoot() || dst.isRoot():
		return refuse(http.StatusForbidden, "a whole volume is neither moved nor replaced")
	case src.key() == dst.key():
		return refuse(http.StatusForbidden, "source and destination are the same")
	case dst.key().within(src.key()) && !t.flat:
		return refuse(http.StatusForbidden, "%s is in %s", t.displayPath(dst), t.displayPath(src))
	case dst.exists() && src.key().within(dst.key()):
		return refuse(http.StatusForbidden, "%s would be replaced, and %s is in it", t.displayPath(dst), t.displayPath(src))
	case dst.exists() && src.attr.Type == fsapi.TypeSymlink:
		// A client sees the link as a copy of its target, and does not expect this MOVE to destroy the content.
		if to, err := t.existingTarget(true); err == nil && to.key().within(dst.key()) {
			return refuse(http.StatusForbidden, "%s is a symbolic link, and replacing %s would delete its target: choose another destination",
				t.displayPath(src), t.displayPath(dst))
		}
	}
	return t.checkParent(dst)
}

// checkPermissions detects the denials that would otherwise occur only after the copy was made. The views
// enforce all other permissions as the transfer proceeds.
func (t *transfer) checkPermissions() error {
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
	if dst.exists() && (dst.isDir() || src.isDir()) && !t.resumes {
		return dst.fs.MayDiscard(t.ctx, cred, dst.dir.Ino, dst.name)
	}
	return nil
}

// checkAllLocks fails with 423 if a lock protects the destination, or the source of a MOVE.
func (t *transfer) checkAllLocks() error {
	if t.move {
		if err := t.checkLocks(t.src, scopeTree); err != nil {
			return err
		}
	}
	if !t.dst.exists() {
		return t.checkLocks(t.dst, scopeParent)
	}
	sameFile := t.dst.fs == t.src.fs && t.dst.attr.Ino == t.src.attr.Ino
	if err := t.checkLocks(t.dst, scopeTree); err != nil || t.dst.attr.Type != fsapi.TypeRegular || sameFile {
		return err
	}
	// Many programs save by moving a new file over the old one, so the locks of other doors apply as for PUT. A
	// rename needs no write permission on the old file, so failing to open it is not an error.
	f, err := t.dst.fs.OpenToLock(t.ctx, cred, t.dst.attr.Ino)
	if err != nil {
		return nil // the rename checks permissions
	}
	defer release(f)
	return t.d.locks.checkForeignLocks(t.ctx, t.dst.key(), f)
}

// copyAndPublish copies the source to a temporary name, syncs it, and renames it to the destination.
func (t *transfer) copyAndPublish() error {
	dst := t.dst
	tmp := dst.fs.TempName("copy", dst.name)
	c := &httpdoor.Copier{Cred: cred, From: t.src.fs, To: dst.fs, Flat: t.flat, Move: t.move, Sync: !t.src.isDir()}
	if !t.src.isDir() {
		c.Admit = func(a *fsapi.Attr) error { // the file may have changed since the preconditions were checked
			t.src.attr = *a
			return t.checkPreconditions(t.src)
		}
	}
	if t.move && t.src.isDir() {
		c.Mark = t.mark()
	}
	t.copier = c
	_, err := c.Copy(t.ctx, t.src.dir.Ino, t.src.entry(), dst.dir.Ino, tmp)
	if err == nil && t.src.isDir() {
		err = dst.fs.Syncfs(t.ctx)
	}
	if err == nil && t.move && t.src.isDir() {
		err = t.checkAllCopied(t.src.attr.Ino)
	}
	if err == nil {
		err = t.publish(dst.dir.Ino, tmp, parentOf(dst.path)+"/"+tmp)
	}
	if err != nil {
		t.discard(tmp)
	}
	return err
}

// checkAllCopied fails with 409 if the tree at dir has content that the copy lacks. Failing before the copy is
// published keeps the tree in one piece, so that the client can simply repeat the MOVE.
func (t *transfer) checkAllCopied(dir fsapi.Ino) error {
	return httpdoor.EachEntry(t.ctx, t.src.fs, cred, dir, func(e *fsapi.Dirent) error {
		switch {
		case !httpdoor.IsContent(e.Name), httpdoor.ReservedForS3(e.Name) && !t.copier.HasCopied(&e.Attr):
		case !t.copier.HasCopied(&e.Attr):
			return errChangedDuringMove(e.Name)
		case e.Attr.Type == fsapi.TypeDirectory:
			return t.checkAllCopied(e.Attr.Ino)
		}
		return nil
	})
}

func errChangedDuringMove(name string) error {
	return refuse(http.StatusConflict, "another client has written %q during the move, so it stays where it was: move it again", name)
}

// discard deletes a temporary tree in the destination's directory, even if the request was cancelled.
func (t *transfer) discard(tmp string) {
	if err := t.dst.fs.Discard(t.ctx, cred, t.dst.dir.Ino, tmp); err != nil {
		t.d.o.Log.Warn("webdav: a tree that was replaced could not be deleted whole: delete the rest",
			"path", parentOf(t.dst.path)+"/"+tmp, "err", err)
	}
}

// publish atomically renames a file or tree to the destination, and syncs both directories. If a directory is
// involved, the old destination is renamed aside in the same transaction and then deleted. Like any deleted
// file, it goes to the trash if the volume has one.
func (t *transfer) publish(dir fsapi.Ino, name, path string) error {
	dst := t.dst
	var aside string
	var err error
	switch {
	case !dst.exists():
		err = dst.fs.Rename(t.ctx, cred, dir, name, dst.dir.Ino, dst.name, vfs.RenameNoReplace)
		if errors.Is(err, fsapi.Exist) {
			err = refuse(http.StatusConflict, "another client has just created %s: try again", t.displayPath(dst))
		}
	case !dst.isDir() && !t.src.isDir():
		err = dst.fs.Rename(t.ctx, cred, dir, name, dst.dir.Ino, dst.name, 0)
	default:
		aside = dst.fs.TempName("replaced-"+dst.name, dst.name) // users see this name in the trash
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

// finishMove deletes the source of a MOVE if it still exists, and releases its locks. If it returns false, it
// has either sent a 207 response or returns the error.
func (t *transfer) finishMove() (bool, error) {
	src := t.src
	if src.fs != t.dst.fs || src.attr.Ino == t.dst.attr.Ino { // rename(2) between hard links of one file leaves both
		r := &remover{q: t.request}
		if t.copier != nil {
			r.moved = t.checkMoved
		}
		if !r.remove(src) {
			return false, t.reportRemoval(src, r)
		}
		if err := src.fs.SyncDir(t.ctx, cred, src.dir.Ino); err != nil {
			return false, err
		}
		t.unmark()
	}
	t.d.locks.release(t.ctx, src.key())
	return true, nil
}

// checkMoved returns nil if the destination has the source's entry name, whose attributes are a. For a directory it
// says nothing about the entries.
func (t *transfer) checkMoved(name string, a *fsapi.Attr) error {
	switch {
	case t.stays[a.Ino] != nil:
		return t.stays[a.Ino]
	case t.merged[a.Ino], t.copier.HasCopied(a):
		return nil
	case httpdoor.ReservedForS3(name):
		return refuse(http.StatusConflict, "%q holds S3 objects or uploads that WebDAV cannot move: move or delete them with an S3 client", name)
	}
	return errChangedDuringMove(name)
}
