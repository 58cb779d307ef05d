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
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// servePut creates or replaces a file atomically. A small body is committed in one transaction. A large one is written
// to a temporary file, which is renamed into place once it is durable.
func (d *Door) servePut(w http.ResponseWriter, r *http.Request, q putQuery) error {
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
	a, err := p.store()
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
func (p *upload) prepare() (err error) {
	if err := refuseEncoded(p.r); err != nil {
		return err
	}
	if !coversWholeFile(p.r) {
		if p.part, err = parseContentRange(p.r); err != nil {
			return err
		}
	}
	if err := checkDigests(p.r, p.part == nil); err != nil {
		return err
	}
	if p.cond, err = parsePreconditions(p.r.Header); err != nil {
		return err
	}
	if p.modeParam != "" {
		v, err := strconv.ParseUint(p.modeParam, 8, 32)
		if err != nil || v > 0o7777 {
			return fsapi.Errorf(fsapi.Invalid, "mode=%s is not an octal mode", p.modeParam)
		}
		p.mode = uint32(v)
	}
	if err := p.parseMtime(); err != nil {
		return err
	}
	if err := p.makeParents(); err != nil {
		return err
	}
	if err := p.checkExisting(); err != nil {
		return err
	}
	if p.part != nil {
		return p.part.checkFileSize(p.path, p.old.Size)
	}
	return nil
}

// checkExisting looks up the file to replace and checks the preconditions against it.
func (p *upload) checkExisting() error {
	p.old, p.replaces = fsapi.Attr{}, false
	old, err := p.fs.Lookup(p.ctx, cred, p.dir.Ino, p.name)
	switch {
	case errors.Is(err, fsapi.NotExist):
	case err != nil:
		return err
	case old.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "%s is a directory", p.path)
	default:
		p.old, p.replaces = old, true
		if p.modeParam == "" && old.Type == fsapi.TypeRegular {
			p.mode = old.Mode & 0o777 // Inherit decides about the other bits
		}
	}
	return p.cond.check(p.path, p.existing())
}

// existing returns the file to replace, or nil.
func (p *upload) existing() *fsapi.Attr {
	if !p.replaces {
		return nil
	}
	return &p.old
}

// parseMtime reads the modification time. It is a header because older servers reject unknown query parameters.
func (p *upload) parseMtime() error {
	text := p.r.Header.Get(api.MtimeHeader)
	if text == "" {
		return nil
	}
	t, err := api.ParseTime(text)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "%s: %q is not a time of RFC 3339, as in 2027-01-31T15:04:05Z, nor SECONDS.NANOSECONDS since 1970", api.MtimeHeader, text)
	}
	p.mtime = &t
	return nil
}

func (p *upload) makeParents() error {
	i := strings.LastIndexByte(strings.TrimRight(p.path, "/"), '/')
	if i > 0 {
		if _, err := vfs.Walk(p.ctx, p.fs, cred, p.path[:i], true); errors.Is(err, fsapi.NotExist) {
			if _, err := p.fs.Batch(p.ctx, cred, []vfs.Op{{Kind: vfs.OpMkdir, Path: p.path[:i], Parents: true}}); err != nil {
				return err
			}
		}
	}
	var err error
	p.dir, p.name, err = vfs.WalkParent(p.ctx, p.fs, cred, p.path)
	return err
}

// isExclusiveCreate reports whether the upload must fail if another client creates the file meanwhile.
func (p *upload) isExclusiveCreate() bool {
	return !p.replaces && (p.cond.noneMatch != nil || p.part != nil)
}

func (p *upload) store() (fsapi.Attr, error) {
	// storeSmall overwrites the existing inode, which would change its other hard links too.
	if n := p.r.ContentLength; n >= 0 && n <= smallPutBytes && p.part == nil && p.old.Nlink <= 1 {
		// Whether a file keeps its inode must not depend on the load.
		if release, ok := httpdoor.Reserve(p.r.Context(), n); ok || p.old.Ino != 0 {
			defer release()
			return p.storeSmall(n)
		}
	}
	return p.storeLarge()
}

func (p *upload) storeSmall(n int64) (fsapi.Attr, error) {
	data := make([]byte, n+1) // one more byte, to read up to io.EOF
	if _, err := httpdoor.Fill(p.r.Body, data); !errors.Is(err, io.EOF) {
		return fsapi.Attr{}, httpdoor.Unfinished(err)
	}
	return p.commit(vfs.Op{Kind: vfs.OpPut, Path: p.path, Data: data[:n], Mode: p.mode, IfAbsent: p.isExclusiveCreate()})
}

// commit applies op in one transaction with the check of the preconditions, and makes it durable.
func (p *upload) commit(op vfs.Op) (fsapi.Attr, error) {
	for {
		ops := []vfs.Op{op}
		if p.replaces && (p.part != nil || !p.cond.isEmpty()) {
			guard := vfs.Op{Kind: vfs.OpSetattr, Path: p.path}
			p.cond.guardOp(&guard, &p.old)
			if p.part != nil { // the rest of the file was cloned from this version
				guard.IfIno, guard.IfChange = p.old.Ino, p.old.Change
			}
			ops = []vfs.Op{guard, op}
		}
		if p.mtime != nil {
			ops = append(ops, vfs.Op{Kind: vfs.OpSetattr, Path: p.path, Set: vfs.SetAttr{Mtime: p.mtime}})
		}
		attrs, err := p.fs.Batch(p.ctx, cred, ops)
		if err == nil {
			return attrs[len(attrs)-1], vfs.SyncDir(p.ctx, p.fs, cred, p.dir.Ino)
		}
		if !errors.Is(err, fsapi.Precondition) {
			return fsapi.Attr{}, err
		}
		if err := p.recheckAfterRace(); err != nil {
			return fsapi.Attr{}, err
		}
		if op.IfAbsent && p.replaces {
			return fsapi.Attr{}, fsapi.Errorf(fsapi.Precondition, "%s exists already", p.path)
		}
	}
}

// recheckAfterRace evaluates the preconditions again after a concurrent change. A partial upload fails with
// fsapi.Conflict, because it was based on the old content.
func (p *upload) recheckAfterRace() error {
	if err := p.checkExisting(); err != nil {
		return err
	}
	if p.part != nil {
		return fsapi.Errorf(fsapi.Conflict, "%s was changed by another client meanwhile: check it, and send the part again", p.path)
	}
	return nil
}

func (p *upload) storeLarge() (fsapi.Attr, error) {
	tmp := p.fs.RewriteName(p.name)
	tmpPath := p.path[:len(p.path)-len(p.name)] + tmp
	_, f, err := p.fs.Create(p.ctx, cred, p.dir.Ino, tmp, vfs.NewNode{Type: fsapi.TypeRegular, Mode: p.mode}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return fsapi.Attr{}, err
	}
	a, err := p.writeAndRename(f, tmpPath)
	if err != nil {
		return a, errors.Join(err, p.fs.Discard(p.ctx, cred, p.dir.Ino, tmp))
	}
	return a, nil
}

func (p *upload) writeAndRename(f vfs.File, tmpPath string) (a fsapi.Attr, err error) {
	defer func() { err = errors.Join(err, f.Close()) }()
	start := int64(0)
	if p.part != nil {
		if start = p.part.first; p.replaces {
			if err := p.cloneCurrent(f); err != nil {
				return fsapi.Attr{}, err
			}
		}
	}
	if err := p.copyBody(f, start); err != nil {
		return fsapi.Attr{}, err
	}
	if err := f.Sync(p.ctx, false); err != nil {
		return fsapi.Attr{}, err
	}
	for p.replaces && p.old.Type == fsapi.TypeRegular {
		var mode *uint32
		if p.modeParam != "" {
			mode = &p.mode
		}
		err := p.fs.Inherit(p.ctx, cred, &p.old, p.dir.Ino, baseName(tmpPath), mode)
		if err == nil {
			break
		}
		if errors.Is(err, fsapi.Stale) { // another file has taken its place
			err = p.recheckAfterRace()
		}
		if err != nil {
			return fsapi.Attr{}, err
		}
	}
	if p.isExclusiveCreate() {
		if p.mtime != nil {
			if _, err := p.fs.Setattr(p.ctx, cred, f.Ino(), vfs.SetAttr{Mtime: p.mtime}); err != nil {
				return fsapi.Attr{}, err
			}
		}
		return p.renameNoReplace(baseName(tmpPath))
	}
	return p.commit(vfs.Op{Kind: vfs.OpRename, Path: tmpPath, To: p.path})
}

// renameNoReplace durably renames the temporary file, or returns fsapi.Precondition if the name is taken.
func (p *upload) renameNoReplace(tmp string) (fsapi.Attr, error) {
	err := p.fs.Rename(p.ctx, cred, p.dir.Ino, tmp, p.dir.Ino, p.name, vfs.RenameNoReplace)
	if errors.Is(err, fsapi.Exist) {
		err = fsapi.Errorf(fsapi.Precondition, "%s exists already", p.path)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	if err := vfs.SyncDir(p.ctx, p.fs, cred, p.dir.Ino); err != nil {
		return fsapi.Attr{}, err
	}
	return p.fs.Lookup(p.ctx, cred, p.dir.Ino, p.name)
}

// copyBody writes the request body to f at offset start. It fails if the body is incomplete.
func (p *upload) copyBody(f vfs.File, start int64) error {
	n, err := httpdoor.Receive(p.ctx, f, start, p.r.Body)
	if err != nil {
		return err
	}
	return p.part.checkBodyLength(n)
}
