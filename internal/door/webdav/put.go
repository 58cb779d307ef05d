package webdav

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// smallPut is the size up to which a PUT is one transaction, in bytes.
const smallPut = 256 << 10

// mostTries is how often a file is looked at again that somebody else has changed meanwhile.
const mostTries = 100

// upload is one PUT.
type upload struct {
	*request
	p     *place
	old   fsapi.Attr // Ino 0: there is nothing yet
	mode  uint32
	mtime *time.Time // nil: now
	given bool       // the request has conditions
	body  io.Reader
	sums  *digest // of the body; nil: the client sent no checksum
}

// put replaces a file. A small body goes with its name in one transaction; a large one is
// written beside the name and renamed over it when it is durable.
func (q *request) put() error {
	u := &upload{request: q, body: q.r.Body}
	if claimed := q.r.Header.Get("OC-Checksum"); claimed != "" {
		u.sums = newDigest(claimed)
		u.body = io.TeeReader(u.body, u.sums)
	}
	if err := u.prepare(); err != nil {
		return err
	}
	a, err := u.store()
	if err != nil {
		return err
	}
	q.relock(u.p)
	h := q.w.Header()
	h.Set("ETag", httpdoor.ETag(&a))
	if u.mtime != nil {
		h.Set("X-OC-Mtime", "accepted")
	}
	if u.old.Ino != 0 {
		q.w.WriteHeader(http.StatusNoContent)
	} else {
		q.w.WriteHeader(http.StatusCreated)
	}
	return nil
}

// prepare checks everything before any byte is taken. What can change meanwhile is checked
// again when the file gets its name.
func (u *upload) prepare() (err error) {
	h := u.r.Header
	if h.Get("Content-Range") != "" {
		return fsapi.Errorf(fsapi.Invalid, "a PUT has the whole file, without Content-Range") // RFC 9110, 14.5
	}
	if e := h.Get("Content-Encoding"); e != "" && e != "identity" {
		return refuse(http.StatusUnsupportedMediaType, "files are taken as they are, not encoded with %s", e)
	}
	if text := h.Get("X-OC-Mtime"); text != "" { // ownCloud's, which rclone sends
		s, err := strconv.ParseFloat(text, 64)
		if err != nil || s < -1e12 || s > 1e12 {
			return fsapi.Errorf(fsapi.Invalid, "X-OC-Mtime: %q is not a number of seconds since 1970", text)
		}
		t := time.Unix(int64(s), 0)
		u.mtime = &t
	}
	given, err := conditionsOf(h)
	if err != nil {
		return err
	}
	u.given = given.any() || len(u.cond) > 0
	return u.look()
}

// look finds what has the name now, and checks whether it may be written.
func (u *upload) look() (err error) {
	if u.p, err = u.here(true); err != nil {
		return err
	}
	p := u.p
	if err := u.may(p, access.PutObject); err != nil {
		return err
	}
	if p.isDir() || p.slash {
		return refuse(http.StatusMethodNotAllowed, "%s is a directory, or is to be one: MKCOL makes them", u.shownPath(p))
	}
	if err := u.mayMake(p); err != nil {
		return err
	}
	u.old, u.mode = p.attr, u.d.o.Access.FileMode()
	if err := u.holdsFor(p); err != nil {
		return err
	}
	if !p.there() {
		return u.unlocked(p, names)
	}
	if err := u.unlocked(p, itself); err != nil {
		return err
	}
	if p.attr.Type != fsapi.TypeRegular {
		return fsapi.Errorf(fsapi.NotPermitted, "%s is not a regular file", u.shownPath(p))
	}
	// Inherit decides about the other bits.
	u.mode = p.attr.Mode & 0o777
	if who := u.who.grant.User; who != nil && who.Cred.Uid != 0 && who.Cred.Uid != p.attr.Uid { // only its owner sets a file's time (utimensat(2))
		u.mtime = nil
	}
	return u.free()
}

// free says whether the file may be written, and no program at another door has locked it.
func (u *upload) free() error {
	f, err := u.p.fs.OpenToLock(u.ctx, cred, u.p.attr.Ino)
	if err != nil {
		return err
	}
	defer release(f)
	return u.d.locks.free(u.ctx, u.p.key(), f)
}

func (u *upload) store() (fsapi.Attr, error) {
	// With a leader of release 0.21 or earlier, small would change the file under its other names, too.
	if n := u.r.ContentLength; n >= 0 && n <= smallPut && u.old.Nlink <= 1 {
		// Whether a quota needs room for both files must not depend on the load.
		if release, ok := httpdoor.Reserve(u.r.Context(), n); ok || u.old.Ino != 0 {
			defer release()
			return u.small(n)
		}
	}
	return u.large()
}

func (u *upload) small(n int64) (fsapi.Attr, error) {
	data := make([]byte, n+1) // so that the end is seen
	if _, err := httpdoor.Fill(u.body, data); !errors.Is(err, io.EOF) {
		return fsapi.Attr{}, httpdoor.Unfinished(err)
	}
	if err := u.whole(n); err != nil {
		return fsapi.Attr{}, err
	}
	for range mostTries {
		a, err := u.commit(vfs.Op{Kind: vfs.OpPut, Path: u.p.path, Data: data[:n], Mode: u.mode, IfAbsent: u.old.Ino == 0})
		if !errors.Is(err, fsapi.Precondition) {
			return a, err
		}
		if err := u.look(); err != nil {
			return a, err
		}
	}
	return fsapi.Attr{}, u.contended()
}

// contended is the error of a file that others change all the time.
func (u *upload) contended() error {
	return refuse(http.StatusConflict, "others change %s all the time: send the file again", u.shownPath(u.p))
}

// commit runs the last operation and makes it durable: fsapi.Precondition where the request
// has conditions, and the file is no longer as it was when they held.
func (u *upload) commit(op vfs.Op) (fsapi.Attr, error) {
	ops := []vfs.Op{op}
	if u.old.Ino != 0 && u.given {
		ops = []vfs.Op{{Kind: vfs.OpSetattr, Path: u.p.path, IfIno: u.old.Ino, IfChange: u.old.Change}, op}
	}
	if u.sums != nil {
		ops = append(ops, vfs.Op{Kind: vfs.OpXattr, Path: u.p.path, To: sumsXattr, Data: []byte(u.sums.record()), WithContentStamp: true})
	}
	if u.mtime != nil {
		ops = append(ops, vfs.Op{Kind: vfs.OpSetattr, Path: u.p.path, Set: vfs.SetAttr{Mtime: u.mtime}})
	}
	attrs, err := u.p.fs.Batch(u.ctx, cred, ops)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return attrs[len(attrs)-1], u.p.fs.SyncDir(u.ctx, cred, u.p.dir.Ino)
}

// large writes the body beside the name.
func (u *upload) large() (fsapi.Attr, error) {
	fs, dir := u.p.fs, u.p.dir.Ino
	tmp := fs.RewriteName(u.p.name)
	_, f, err := fs.Create(u.ctx, cred, dir, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: u.mode}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return fsapi.Attr{}, err
	}
	n, err := httpdoor.Receive(u.ctx, f, 0, u.body, u.r.ContentLength)
	if err == nil {
		err = u.whole(n)
	}
	if err == nil {
		err = f.Sync(u.ctx, false)
	}
	var a fsapi.Attr
	if err == nil {
		a, err = u.place(f.Ino(), tmp)
	}
	if err != nil {
		err = errors.Join(err, fs.Discard(u.ctx, cred, dir, tmp))
	}
	return a, errors.Join(err, f.Close())
}

// place gives the new file its name. What is there then may be newer than what was looked
// at before all of the body came, and is looked at again.
func (u *upload) place(ino fsapi.Ino, tmp string) (a fsapi.Attr, err error) {
	for range mostTries {
		dir, name := u.p.dir.Ino, u.p.name
		if err := u.look(); err != nil {
			return a, err
		}
		if u.p.dir.Ino != dir || u.p.name != name {
			return a, refuse(http.StatusConflict, "the directory of %s was replaced meanwhile: send the file again", u.shownPath(u.p))
		}
		if u.old.Ino == 0 {
			if a, err = u.claim(ino, tmp); !errors.Is(err, fsapi.Exist) {
				return a, err
			}
			continue
		}
		if err = u.p.fs.Inherit(u.ctx, cred, &u.old, ino, dir, tmp, nil); err == nil {
			a, err = u.commit(vfs.Op{Kind: vfs.OpRename, Path: parentOf(u.p.path) + "/" + tmp, To: u.p.path})
		}
		if !errors.Is(err, fsapi.Stale) && !errors.Is(err, fsapi.Precondition) {
			return a, err
		}
	}
	return a, u.contended()
}

// claim gives the file its name if nobody else has it.
func (u *upload) claim(ino fsapi.Ino, tmp string) (a fsapi.Attr, err error) {
	fs, dir := u.p.fs, u.p.dir.Ino
	if u.sums != nil {
		if a, err = fs.Getattr(u.ctx, ino); err != nil {
			return a, err
		}
		if err := fs.Setxattr(u.ctx, cred, ino, sumsXattr, u.sums.stamped(&a), 0); err != nil {
			return a, err
		}
	}
	if u.mtime != nil {
		if _, err := fs.Setattr(u.ctx, cred, ino, vfs.SetAttr{Mtime: u.mtime}); err != nil {
			return a, err
		}
	}
	if err := fs.Rename(u.ctx, cred, dir, tmp, dir, u.p.name, vfs.RenameNoReplace); err != nil {
		return a, err
	}
	if err := fs.SyncDir(u.ctx, cred, dir); err != nil {
		return a, err
	}
	return fs.Getattr(u.ctx, ino)
}

// whole compares a body of n bytes with its checksum, and with what Finder says of one that it sends in chunks.
func (u *upload) whole(n int64) error {
	text := u.r.Header.Get("X-Expected-Entity-Length")
	if want, err := strconv.ParseInt(text, 10, 64); text != "" && u.r.ContentLength < 0 && (err != nil || want != n) {
		return fsapi.Errorf(fsapi.Invalid, "%d bytes came, and X-Expected-Entity-Length is %s: send the file again", n, text)
	}
	if u.sums != nil {
		return u.sums.verify()
	}
	return nil
}
