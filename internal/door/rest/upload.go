package rest

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// servePut creates or replaces a file atomically. A small body is committed in one transaction. A large one is written
// to a temporary file, which is renamed into place once it is durable.
func (d *Door) servePut(w http.ResponseWriter, r *http.Request, q apiv1.PutQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	if strings.HasSuffix(t.path, "/") {
		return fsapi.Errorf(fsapi.Invalid, "%s ends in a slash, as directories do: leave it out to write a file", t.path)
	}
	p := &upload{target: t, ctx: r.Context(), r: r, modeParam: q.Mode, mode: d.o.Access.FileMode()}
	if err := p.prepare(); err != nil {
		if p.part != nil && errors.Is(err, fsapi.Range) { // tell the client where to resume
			w.Header().Set("Content-Range", "bytes */"+strconv.FormatInt(p.old.Size, 10))
		}
		return err
	}
	a, err := p.storeRecorded()
	if err != nil {
		return err
	}
	w.Header().Set("ETag", httpdoor.ETag(&a))
	status := http.StatusOK
	if !p.replaces {
		status = http.StatusCreated
	}
	return writeJSON(w, status, metaOf(baseName(t.path), &a))
}

// upload is one PUT or PATCH.
type upload struct {
	target
	ctx       context.Context
	r         *http.Request
	cond      preconditions
	part      *bodyRange // nil: the body is the whole file
	dir       fsapi.Attr
	name      string
	modeParam string // the mode query parameter; may be empty
	mode      uint32 // of the new file
	old       fsapi.Attr
	replaces  bool
	mtime     *time.Time // nil: now
}

// smallPutBytes is the size up to which a PUT is one transaction, in bytes.
const smallPutBytes = 256 << 10

// prepare parses the request, creates missing parents, and checks the preconditions before the body is read. The
// transaction checks them again.
func (u *upload) prepare() (err error) {
	if err := refuseEncoded(u.r); err != nil {
		return err
	}
	if !coversWholeFile(u.r) {
		if u.part, err = parseContentRange(u.r); err != nil {
			return err
		}
	}
	if err := checkDigests(u.r, u.part == nil); err != nil {
		return err
	}
	if u.cond, err = parsePreconditions(u.r.Header); err != nil {
		return err
	}
	if u.modeParam != "" {
		v, err := strconv.ParseUint(u.modeParam, 8, 32)
		if err != nil || v > 0o7777 {
			return fsapi.Errorf(fsapi.Invalid, "mode=%s is not an octal mode", u.modeParam)
		}
		u.mode = uint32(v)
	}
	if err := u.parseMtime(); err != nil {
		return err
	}
	if err := u.makeParents(); err != nil {
		return err
	}
	if err := u.checkExisting(); err != nil {
		return err
	}
	if u.part == nil {
		return nil
	}
	if err := u.refuseResume(); err != nil {
		return err
	}
	return u.part.checkFileSize(u.path, u.old.Size)
}

// checkExisting looks up the file to replace and checks the preconditions against it.
func (u *upload) checkExisting() error {
	u.old, u.replaces = fsapi.Attr{}, false
	old, err := u.fs.Lookup(u.ctx, cred, u.dir.Ino, u.name)
	switch {
	case errors.Is(err, fsapi.NotExist):
	case err != nil:
		return err
	case old.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "%s is a directory", u.path)
	default:
		u.old, u.replaces = old, true
		if u.modeParam == "" && old.Type == fsapi.TypeRegular {
			u.mode = old.Mode & 0o777 // Inherit decides about the other bits
		}
	}
	return u.cond.check(u.path, u.existing())
}

// existing returns the file to replace, or nil.
func (u *upload) existing() *fsapi.Attr {
	if !u.replaces {
		return nil
	}
	return &u.old
}

// parseMtime reads the modification time. It is a header because older servers reject unknown query parameters.
func (u *upload) parseMtime() error {
	text := u.r.Header.Get(api.MtimeHeader)
	if text == "" {
		return nil
	}
	t, err := api.ParseTime(text)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "%s: %q is not a time of RFC 3339, as in 2027-01-31T15:04:05Z, nor SECONDS.NANOSECONDS since 1970",
			api.MtimeHeader, text)
	}
	u.mtime = &t
	return nil
}

func (u *upload) makeParents() error {
	i := strings.LastIndexByte(strings.TrimRight(u.path, "/"), '/')
	if i > 0 {
		if _, err := vfs.Walk(u.ctx, u.fs, cred, u.path[:i], true); errors.Is(err, fsapi.NotExist) {
			if err := u.cond.check(u.path, nil); err != nil { // a request that fails with 412 changes nothing
				return err
			}
			if _, err := u.fs.Batch(u.ctx, cred, []vfs.Op{{Kind: vfs.OpMkdir, Path: u.path[:i], Parents: true}}); err != nil {
				return err
			}
		}
	}
	var err error
	u.dir, u.name, err = vfs.WalkParent(u.ctx, u.fs, cred, u.path)
	return err
}

// isExclusiveCreate reports whether the upload must fail if another client creates the file meanwhile.
func (u *upload) isExclusiveCreate() bool {
	return !u.replaces && (u.cond.noneMatch != nil || u.part != nil)
}

// needsRename reports whether vfs.OpPut cannot replace the existing file as the request asks.
func (u *upload) needsRename() bool {
	who := UserOf(u.ctx)
	return u.old.Type != fsapi.TypeRegular ||
		u.old.Nlink > 1 || // a leader of release 0.21 or earlier would overwrite its other names, too
		u.modeParam != "" && u.mode != u.old.Mode&0o7777 ||
		u.mtime != nil && who != nil && who.Cred.Uid != 0 && who.Cred.Uid != u.old.Uid // only the owner may set the time afterwards
}

func (u *upload) store() (fsapi.Attr, error) {
	if n := u.r.ContentLength; n >= 0 && n <= smallPutBytes && u.part == nil && (!u.replaces || !u.needsRename()) {
		// A small overwrite stays one transaction even without a memory reservation. A temporary file needs quota for
		// both versions, and whether an upload fits must not depend on the load.
		if release, ok := httpdoor.Reserve(u.r.Context(), n); ok || u.old.Ino != 0 {
			defer release()
			return u.storeSmall(n)
		}
	}
	return u.storeLarge()
}

func (u *upload) storeSmall(n int64) (fsapi.Attr, error) {
	data := make([]byte, n+1) // one more byte, to read up to io.EOF
	if _, err := httpdoor.Fill(u.r.Body, data); !errors.Is(err, io.EOF) {
		return fsapi.Attr{}, httpdoor.BodyError(err)
	}
	return u.commit(vfs.Op{Kind: vfs.OpPut, Path: u.path, Data: data[:n], Mode: u.mode, IfAbsent: u.isExclusiveCreate()})
}

// commit applies op in one transaction with the check of the preconditions, and makes it durable.
func (u *upload) commit(op vfs.Op) (fsapi.Attr, error) {
	for {
		ops := []vfs.Op{op}
		if u.replaces && (u.part != nil || !u.cond.isEmpty()) {
			guard := vfs.Op{Kind: vfs.OpSetattr, Path: u.path}
			u.cond.guardOp(&guard, &u.old)
			if u.part != nil { // the rest of the file was cloned from this version
				guard.IfIno, guard.IfChange = u.old.Ino, u.old.Change
			}
			ops = []vfs.Op{guard, op}
		}
		if u.mtime != nil {
			ops = append(ops, vfs.Op{Kind: vfs.OpSetattr, Path: u.path, Set: vfs.SetAttr{Mtime: u.mtime}})
		}
		attrs, err := u.fs.Batch(u.ctx, cred, ops)
		if err == nil {
			return attrs[len(attrs)-1], vfs.SyncDir(u.ctx, u.fs, cred, u.dir.Ino)
		}
		if !errors.Is(err, fsapi.Precondition) {
			return fsapi.Attr{}, err
		}
		if err := u.recheckAfterRace(); err != nil {
			return fsapi.Attr{}, err
		}
		if op.IfAbsent && u.replaces {
			return fsapi.Attr{}, fsapi.Errorf(fsapi.Precondition, "%s exists already", u.path)
		}
	}
}

// recheckAfterRace evaluates the preconditions again after a concurrent change. A partial upload fails with
// fsapi.Conflict, because it was based on the old content.
func (u *upload) recheckAfterRace() error {
	if err := u.checkExisting(); err != nil {
		return err
	}
	if u.part != nil {
		return fsapi.Errorf(fsapi.Conflict, "%s was changed by another client meanwhile: check it, and send the part again", u.path)
	}
	return nil
}

// storeLarge writes the body to a temporary file and renames that into place. It discards the file on failure.
func (u *upload) storeLarge() (fsapi.Attr, error) {
	if u.isExclusiveCreate() { // other uploads end with a Batch, which refuses links
		if err := u.refuseLinkedParents(); err != nil {
			return fsapi.Attr{}, err
		}
	}
	tmp := u.fs.RewriteName(u.name)
	tmpPath := u.path[:len(u.path)-len(u.name)] + tmp
	_, f, err := u.fs.Create(u.ctx, cred, u.dir.Ino, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: u.mode}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return fsapi.Attr{}, err
	}
	a, err := u.writeAndRename(f, tmpPath)
	if err != nil {
		return a, errors.Join(err, u.fs.Discard(u.ctx, cred, u.dir.Ino, tmp))
	}
	return a, nil
}

// refuseLinkedParents returns fsapi.NotDir if the path to the file leads through a symbolic link.
func (u *upload) refuseLinkedParents() error {
	dir := fsapi.RootIno
	for name := range strings.FieldsFuncSeq(strings.TrimSuffix(u.path, u.name), func(r rune) bool { return r == '/' }) {
		a, err := u.fs.Lookup(u.ctx, cred, dir, name)
		if err != nil {
			return err
		}
		if a.Type != fsapi.TypeDirectory {
			return fsapi.Errorf(fsapi.NotDir, "%s in %s is not a directory", name, u.path)
		}
		dir = a.Ino
	}
	return nil
}

// writeAndRename fills the temporary file f, syncs it, gives it the attributes of the file that it replaces, and
// only then renames it. It closes f.
func (u *upload) writeAndRename(f vfs.File, tmpPath string) (a fsapi.Attr, err error) {
	defer func() { err = errors.Join(err, f.Close()) }()
	start := int64(0)
	if u.part != nil {
		start = u.part.first
		if u.replaces {
			if err := u.cloneCurrent(f); err != nil {
				return fsapi.Attr{}, err
			}
		}
	}
	if err := u.copyBody(f, start); err != nil {
		return fsapi.Attr{}, err
	}
	if err := f.Sync(u.ctx, false); err != nil {
		return fsapi.Attr{}, err
	}
	for u.replaces && u.old.Type == fsapi.TypeRegular {
		var mode *uint32
		if u.modeParam != "" {
			mode = &u.mode
		}
		err := u.fs.Inherit(u.ctx, cred, &u.old, f.Ino(), u.dir.Ino, baseName(tmpPath), mode)
		if err == nil {
			break
		}
		if errors.Is(err, fsapi.Stale) { // another file has taken its place
			err = u.recheckAfterRace()
		}
		if err != nil {
			return fsapi.Attr{}, err
		}
	}
	if u.isExclusiveCreate() {
		if u.mtime != nil {
			if _, err := u.fs.Setattr(u.ctx, cred, f.Ino(), vfs.SetAttr{Mtime: u.mtime}); err != nil {
				return fsapi.Attr{}, err
			}
		}
		return u.renameNoReplace(baseName(tmpPath))
	}
	rename := vfs.Op{Kind: vfs.OpRename, Path: tmpPath, To: u.path}
	if u.part != nil && u.replaces && start >= u.old.Size {
		rename.Target = vfs.RenameContinues
	}
	return u.commit(rename)
}

// renameNoReplace durably renames the temporary file, or returns fsapi.Precondition if the name is taken.
func (u *upload) renameNoReplace(tmp string) (fsapi.Attr, error) {
	err := u.fs.Rename(u.ctx, cred, u.dir.Ino, tmp, u.dir.Ino, u.name, vfs.RenameNoReplace)
	if errors.Is(err, fsapi.Exist) {
		err = fsapi.Errorf(fsapi.Precondition, "%s exists already", u.path)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	if err := vfs.SyncDir(u.ctx, u.fs, cred, u.dir.Ino); err != nil {
		return fsapi.Attr{}, err
	}
	return u.fs.Lookup(u.ctx, cred, u.dir.Ino, u.name)
}

// copyBody writes the request body to f at offset start. It fails if the body is incomplete.
func (u *upload) copyBody(f vfs.File, start int64) error {
	n, err := httpdoor.Receive(u.ctx, f, start, u.r.Body, httpdoor.ExpectedLength(u.r))
	if err != nil {
		return err
	}
	return u.part.checkBodyLength(n)
}
