package rest

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// checkOffset refuses what is no offset in a file.
func checkOffset(n int64) error {
	if n < 0 || n > fsapi.MaxFileSize {
		return fsapi.Errorf(fsapi.Invalid, "%d is not an offset in a file", n)
	}
	return nil
}

// release closes a handle: what went wrong was said by the calls before.
func release(f vfs.File) { _ = f.Close() }

// patch writes into a file, which others see change as it does.
func (d *Door) patch(w http.ResponseWriter, r *http.Request, q patchQuery) error {
	t, err := d.target(r, q.Volume)
	if err != nil {
		return err
	}
	into, err := partOfPatch(r, q.Offset)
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
	if p.cond, err = conditionsOf(r.Header); err != nil {
		return err
	}
	if err := p.cond.check(t.path, &a); err != nil {
		return err
	}
	if !p.cond.none() && p.single() {
		return p.patchWhole(w)
	}
	f, err := t.fs.Open(ctx, cred, a.Ino, vfs.OpenWrite)
	if err != nil {
		return err
	}
	defer release(f)
	if err := p.copyBody(f, into.first); err != nil {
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
	return writeJSON(w, http.StatusOK, metaOf(lastName(t.path), &a))
}

// partOfPatch is where the body goes, by offset or by Content-Range.
func partOfPatch(r *http.Request, offset *int64) (*part, error) {
	if err := refuseEncoded(r); err != nil {
		return nil, err
	}
	named, err := partOf(r)
	if err != nil || offset == nil && named != nil {
		return named, err
	}
	off := int64(0)
	if offset != nil {
		off = *offset
	}
	if named == nil {
		return &part{first: off, bytes: -1, all: -1}, checkOffset(off)
	}
	if off != named.first {
		return nil, fsapi.Errorf(fsapi.Invalid, "offset=%d and Content-Range name different places", off)
	}
	return named, nil
}

// single finds what the path ends in, and reports whether it is a file with one name:
// neither a symlink to it nor one of several links.
func (p *upload) single() bool {
	var err error
	if p.dir, p.name, err = vfs.WalkParent(p.ctx, p.fs, cred, p.path); err != nil {
		return false
	}
	a, err := p.fs.Lookup(p.ctx, cred, p.dir.Ino, p.name)
	return err == nil && a.Type == fsapi.TypeRegular && a.Nlink == 1
}

// patchWhole writes into a copy of the file, which takes its place if the conditions
// still hold then. A file with other
// names is written in place instead, for these to see it, after they were checked.
func (p *upload) patchWhole(w http.ResponseWriter) error {
	if err := p.look(); err != nil {
		return err
	}
	if !p.replaces {
		return fsapi.Errorf(fsapi.NotExist, "%s was removed meanwhile", p.path)
	}
	a, err := p.large()
	if err != nil {
		return err
	}
	w.Header().Set("ETag", httpdoor.ETag(&a))
	return writeJSON(w, http.StatusOK, metaOf(p.name, &a))
}

// rangesMax is how many ranges one answer holds.
const rangesMax = 4096

func (d *Door) ranges(w http.ResponseWriter, r *http.Request, q rangesQuery) error {
	t, err := d.target(r, q.Volume)
	if err != nil {
		return err
	}
	from := q.From
	if err := checkOffset(from); err != nil {
		return err
	}
	return t.current(r.Context(), true, func(a *fsapi.Attr) error { return t.sendRanges(r.Context(), w, a.Ino, from) })
}

func (t *target) sendRanges(ctx context.Context, w http.ResponseWriter, ino fsapi.Ino, from int64) error {
	f, a, err := httpdoor.OpenContent(ctx, t.fs, cred, ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer release(f)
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

func (d *Door) setXattr(w http.ResponseWriter, r *http.Request, q xattrQuery) error {
	if err := refuseEncoded(r); err != nil {
		return err
	}
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxXattr))
	if err != nil {
		return fsapi.Wrap(fsapi.TooBig, err, "the value of an extended attribute")
	}
	return d.xattr(w, r, q, func(t target, ino fsapi.Ino) error {
		return t.fs.Setxattr(r.Context(), cred, ino, q.Name, value, 0)
	})
}

func (d *Door) removeXattr(w http.ResponseWriter, r *http.Request, q xattrQuery) error {
	return d.xattr(w, r, q, func(t target, ino fsapi.Ino) error {
		return t.fs.Removexattr(r.Context(), cred, ino, q.Name)
	})
}

// xattr finds what a request names and makes the change durable.
func (d *Door) xattr(w http.ResponseWriter, r *http.Request, q xattrQuery, change func(t target, ino fsapi.Ino) error) error {
	t, err := d.target(r, q.Volume)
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
	cond, err := conditionsOf(r.Header)
	if err != nil {
		return err
	}
	if err := cond.check(t.path, &a); err != nil {
		return err
	}
	if err := change(t, a.Ino); err != nil {
		return err
	}
	if err := syncRoot(r.Context(), t.fs); err != nil {
		return err
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}
