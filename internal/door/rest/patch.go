package rest

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// checkOffset returns fsapi.Invalid unless n is a valid file offset.
func checkOffset(n int64) error {
	if n < 0 || n > fsapi.MaxFileSize {
		return fsapi.Errorf(fsapi.Invalid, "%d is not an offset in a file", n)
	}
	return nil
}

// closeFile closes a handle whose errors the earlier calls have already reported.
func closeFile(f vfs.File) { _ = f.Close() }

// servePatch writes the body into a file in place, so readers may see a partial write. A conditional request is atomic
// if possible: see patchAtomically.
func (d *Door) servePatch(w http.ResponseWriter, r *http.Request, q apiv1.PatchQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	into, err := patchRange(r, q.Offset)
	if err != nil {
		return err
	}
	ctx := r.Context()
	a, err := vfs.Walk(ctx, t.fs, cred, t.path, true)
	if err != nil {
		return err
	}
	if err := checkDigests(r, false); err != nil {
		return err
	}
	p := &upload{target: t, ctx: ctx, r: r, part: into}
	if p.cond, err = parsePreconditions(r.Header); err != nil {
		return err
	}
	if err := p.cond.check(t.path, &a); err != nil {
		return err
	}
	if !p.cond.isEmpty() && p.isSoleLink() {
		return p.patchAtomically(w)
	}
	f, err := t.fs.Open(ctx, cred, a.Ino, vfs.OpenWrite)
	if err != nil {
		return err
	}
	defer closeFile(f)
	if err := p.writeVerified(f); err != nil {
		return err
	}
	if q.Sync {
		if err := f.Sync(ctx, false); err != nil {
			return err
		}
	}
	if a, err = f.Attr(ctx); err != nil {
		return err
	}
	w.Header().Set("ETag", httpdoor.ETag(&a))
	return writeJSON(w, http.StatusOK, metaOf(baseName(t.path), &a))
}

// patchRange returns the range to write, from the offset parameter or Content-Range.
func patchRange(r *http.Request, offset *int64) (*bodyRange, error) {
	if err := refuseEncoded(r); err != nil {
		return nil, err
	}
	named, err := parseContentRange(r)
	if err != nil || offset == nil && named != nil {
		return named, err
	}
	off := int64(0)
	if offset != nil {
		off = *offset
	}
	if named == nil {
		return &bodyRange{first: off, length: -1, fileSize: -1}, checkOffset(off)
	}
	if off != named.first {
		return nil, fsapi.Errorf(fsapi.Invalid, "offset=%d and Content-Range name different places", off)
	}
	return named, nil
}

// isSoleLink resolves the path's parent, and reports whether the path is the only hard link of a regular file.
func (u *upload) isSoleLink() bool {
	var err error
	if u.dir, u.name, err = vfs.WalkParent(u.ctx, u.fs, cred, u.path); err != nil {
		return false
	}
	a, err := u.fs.Lookup(u.ctx, cred, u.dir.Ino, u.name)
	return err == nil && a.Type == fsapi.TypeRegular && a.Nlink == 1
}

// patchAtomically writes into a clone of the file, and renames it into place if the preconditions still hold. It is not
// used for a file with other names, which would not see the change.
func (u *upload) patchAtomically(w http.ResponseWriter) error {
	if err := u.checkExisting(); err != nil {
		return err
	}
	if !u.replaces {
		return fsapi.Errorf(fsapi.NotExist, "%s was removed meanwhile", u.path)
	}
	a, err := u.storeLarge()
	if err != nil {
		return err
	}
	w.Header().Set("ETag", httpdoor.ETag(&a))
	return writeJSON(w, http.StatusOK, metaOf(u.name, &a))
}

// rangesMax bounds the ranges in one response.
const rangesMax = 4096

func (d *Door) serveRanges(w http.ResponseWriter, r *http.Request, q apiv1.RangesQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	from := q.From
	if err := checkOffset(from); err != nil {
		return err
	}
	return t.withCurrentAttr(r.Context(), true, func(a *fsapi.Attr) error { return t.sendRanges(r.Context(), w, a.Ino, from) })
}

func (t *target) sendRanges(ctx context.Context, w http.ResponseWriter, ino fsapi.Ino, from int64) error {
	f, a, err := httpdoor.OpenContent(ctx, t.fs, cred, ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer closeFile(f)
	out := api.Ranges{Size: a.Size, Ranges: []api.Range{}}
	for len(out.Ranges) < rangesMax {
		off, err := f.Seek(ctx, from, false)
		if errors.Is(err, fsapi.NoDevice) {
			return writeJSON(w, http.StatusOK, out)
		}
		if err != nil {
			return err
		}
		if from, err = f.Seek(ctx, off, true); err != nil {
			return err
		}
		out.Ranges = append(out.Ranges, api.Range{Off: off, Len: from - off})
	}
	out.Next = from
	return writeJSON(w, http.StatusOK, out)
}

// maxXattr is the largest value, in bytes: Linux's XATTR_SIZE_MAX.
const maxXattr = 64 << 10

func (d *Door) setXattr(w http.ResponseWriter, r *http.Request, q apiv1.XattrQuery) error {
	if err := refuseEncoded(r); err != nil {
		return err
	}
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxXattr))
	if err != nil {
		return fsapi.Wrap(fsapi.TooBig, err, "the value of an extended attribute")
	}
	return d.changeXattr(w, r, q, func(t target, ino fsapi.Ino) error {
		return t.fs.Setxattr(r.Context(), cred, ino, q.Name, value, 0)
	})
}

func (d *Door) removeXattr(w http.ResponseWriter, r *http.Request, q apiv1.XattrQuery) error {
	return d.changeXattr(w, r, q, func(t target, ino fsapi.Ino) error {
		return t.fs.Removexattr(r.Context(), cred, ino, q.Name)
	})
}

// changeXattr resolves the path, checks the preconditions, calls change and makes it durable.
func (d *Door) changeXattr(w http.ResponseWriter, r *http.Request, q apiv1.XattrQuery, change func(t target, ino fsapi.Ino) error) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	if q.Name == "" {
		return fsapi.Errorf(fsapi.Invalid, "name is missing: which extended attribute")
	}
	a, err := vfs.Walk(r.Context(), t.fs, cred, t.path, false)
	if err != nil {
		return err
	}
	cond, err := parsePreconditions(r.Header)
	if err != nil {
		return err
	}
	if err := cond.check(t.path, &a); err != nil {
		return err
	}
	if err := change(t, a.Ino); err != nil {
		return err
	}
	if err := syncParents(r.Context(), t.fs, t.path); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}
