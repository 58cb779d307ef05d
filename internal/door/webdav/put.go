package webdav

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// smallPut is the size up to which a PUT is one transaction, in bytes.
const smallPut = 256 << 10

// maxAttempts bounds the retries of an operation that races with changes by other clients.
const maxAttempts = 100

// upload holds the state of one PUT. The file is replaced atomically, and only after the whole body has arrived
// and been verified. Success is reported only when the new file is durable.
type upload struct {
	*request
	p           *resource
	old         fsapi.Attr // the file to replace; Ino is 0 if there is none
	mode        uint32
	mtime       *time.Time // nil: now
	conditional bool       // the request has preconditions or an If header
	body        io.Reader
	sums        *digest // of the body; nil: the client sent no checksum
}

// put handles PUT. A small body is buffered and stored in one transaction. A large one is written to a
// temporary file in the same directory, synced, and renamed over the target.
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

// prepare validates the request before the body is read. Checks that depend on the target are repeated when a
// temporary file is published, and when a commit finds the target changed.
func (u *upload) prepare() (err error) {
	h := u.r.Header
	if h.Get("Content-Range") != "" {
		return fsapi.Errorf(fsapi.Invalid, "a PUT has the whole file, without Content-Range") // RFC 9110, 14.5
	}
	if e := h.Get("Content-Encoding"); e != "" && e != "identity" {
		return refuse(http.StatusUnsupportedMediaType, "files are taken as they are, not encoded with %s", e)
	}
	if text := h.Get("X-OC-Mtime"); text != "" { // an ownCloud extension that rclone uses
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
	u.conditional = given.any() || len(u.cond) > 0
	return u.checkTarget()
}

// checkTarget resolves the URL into u.p and u.old, and checks permissions, preconditions and locks.
func (u *upload) checkTarget() (err error) {
	if u.p, err = u.target(true); err != nil {
		return err
	}
	p := u.p
	if err := u.may(p, access.PutObject); err != nil {
		return err
	}
	if p.isDir() || p.slash {
		return refuse(http.StatusMethodNotAllowed, "%s is a directory, or is to be one: MKCOL makes them", u.displayPath(p))
	}
	if err := u.checkParent(p); err != nil {
		return err
	}
	u.old, u.mode = p.attr, u.d.o.Access.FileMode()
	if err := u.checkPreconditions(p); err != nil {
		return err
	}
	if !p.exists() {
		return u.checkLocks(p, scopeParent)
	}
	if err := u.checkLocks(p, scopeSelf); err != nil {
		return err
	}
	if p.attr.Type != fsapi.TypeRegular {
		return fsapi.Errorf(fsapi.NotPermitted, "%s is not a regular file", u.displayPath(p))
	}
	// View.Inherit handles the other mode bits.
	u.mode = p.attr.Mode & 0o777
	// Only the owner and root may set a file's times (utimensat(2)).
	if who := u.caller.grant.User; who != nil && who.Cred.Uid != 0 && who.Cred.Uid != p.attr.Uid {
		u.mtime = nil
	}
	return u.checkWritable()
}

// checkWritable fails if the caller may not write the existing file, or another door's client has locked it.
func (u *upload) checkWritable() error {
	f, err := u.p.fs.OpenToLock(u.ctx, cred, u.p.attr.Ino)
	if err != nil {
		return err
	}
	defer release(f)
	return u.d.locks.checkForeignLocks(u.ctx, u.p.key(), f)
}

func (u *upload) store() (fsapi.Attr, error) {
	// With a leader of release 0.21 or earlier, storeBuffered would also change the file's other hard links.
	if n := u.r.ContentLength; n >= 0 && n <= smallPut && u.old.Nlink <= 1 {
		// A replacement is buffered even when memory is short. Streaming needs quota for both the old and the
		// new file, and a quota error must not depend on the server's load.
		if release, ok := httpdoor.Reserve(u.r.Context(), n); ok || u.old.Ino != 0 {
			defer release()
			return u.storeBuffered(n)
		}
	}
	return u.storeStreamed()
}

func (u *upload) storeBuffered(n int64) (fsapi.Attr, error) {
	data := make([]byte, n+1) // the extra byte lets Fill reach io.EOF
	if _, err := httpdoor.Fill(u.body, data); !errors.Is(err, io.EOF) {
		return fsapi.Attr{}, httpdoor.BodyError(err)
	}
	if err := u.verifyBody(n); err != nil {
		return fsapi.Attr{}, err
	}
	for range maxAttempts {
		a, err := u.commit(vfs.Op{Kind: vfs.OpPut, Path: u.p.path, Data: data[:n], Mode: u.mode, IfAbsent: u.old.Ino == 0})
		if !errors.Is(err, fsapi.Precondition) {
			return a, err
		}
		if err := u.checkTarget(); err != nil {
			return a, err
		}
	}
	return fsapi.Attr{}, u.contended()
}

// contended returns the error for a PUT that lost maxAttempts races.
func (u *upload) contended() error {
	return refuse(http.StatusConflict, "others change %s all the time: send the file again", u.displayPath(u.p))
}

// commit runs op, which replaces the target, in one transaction with setting the checksums and mtime, and syncs
// the directory. For a conditional request it returns fsapi.Precondition if the file has changed since
// checkTarget.
func (u *upload) commit(op vfs.Op) (fsapi.Attr, error) {
	ops := []vfs.Op{op}
	if u.old.Ino != 0 && u.conditional {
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

// storeStreamed writes the body to a temporary file and publishes it. On failure it deletes that file.
func (u *upload) storeStreamed() (fsapi.Attr, error) {
	fs, dir := u.p.fs, u.p.dir.Ino
	tmp := fs.RewriteName(u.p.name)
	_, f, err := fs.Create(u.ctx, cred, dir, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: u.mode}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return fsapi.Attr{}, err
	}
	n, err := httpdoor.Receive(u.ctx, f, 0, u.body, httpdoor.ExpectedLength(u.r))
	if err == nil {
		err = u.verifyBody(n)
	}
	if err == nil {
		err = f.Sync(u.ctx, false)
	}
	var a fsapi.Attr
	if err == nil {
		a, err = u.publish(f.Ino(), tmp)
	}
	if err != nil {
		err = errors.Join(err, fs.Discard(u.ctx, cred, dir, tmp))
	}
	return a, errors.Join(err, f.Close())
}

// publish renames the temporary file to the target. The target may have changed or been locked while the body
// arrived, so each attempt checks it again.
func (u *upload) publish(ino fsapi.Ino, tmp string) (a fsapi.Attr, err error) {
	for range maxAttempts {
		dir, name := u.p.dir.Ino, u.p.name
		if err := u.checkTarget(); err != nil {
			return a, err
		}
		if u.p.dir.Ino != dir || u.p.name != name {
			return a, refuse(http.StatusConflict, "the directory of %s was replaced meanwhile: send the file again", u.displayPath(u.p))
		}
		if u.old.Ino == 0 {
			if a, err = u.publishNew(ino, tmp); !errors.Is(err, fsapi.Exist) {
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

// publishNew renames the temporary file to an unused name. It returns fsapi.Exist if it lost the race.
func (u *upload) publishNew(ino fsapi.Ino, tmp string) (a fsapi.Attr, err error) {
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

// verifyBody checks a body of n bytes against OC-Checksum, and against X-Expected-Entity-Length, which Finder
// sends with chunked uploads.
func (u *upload) verifyBody(n int64) error {
	text := u.r.Header.Get(api.ExpectedLengthHeader)
	if want, err := strconv.ParseInt(text, 10, 64); text != "" && u.r.ContentLength < 0 && (err != nil || want != n) {
		return fsapi.Errorf(fsapi.Invalid, "%d bytes came, and X-Expected-Entity-Length is %s: send the file again", n, text)
	}
	if u.sums != nil {
		return u.sums.verify()
	}
	return nil
}
