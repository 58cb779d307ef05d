package rest

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Pages of a listing, in entries.
const (
	pageDefault = 1000
	pageMax     = 10000
)

// serveList returns one page of a directory. The continuation token is a position, so concurrent changes do not make
// the listing skip or repeat other entries.
func (d *Door) serveList(w http.ResponseWriter, r *http.Request, q apiv1.ListQuery) error {
	t, err := d.resolveTarget(r, q.Volume)
	if err != nil {
		return err
	}
	limit, err := pageLimit(q.Limit)
	if err != nil {
		return err
	}
	ctx := r.Context()
	dir, err := t.resolveDir(ctx)
	if err != nil {
		return err
	}
	dh, err := t.fs.OpenDir(ctx, cred, dir)
	if err != nil {
		return err
	}
	defer dh.Close()
	p, err := readPage(ctx, dh, q.Order, q.After, limit)
	if err != nil {
		return err
	}
	page := api.Listing{Entries: make([]api.Meta, len(p.entries)), Next: p.next, Order: p.order, Total: p.total}
	for i := range p.entries {
		e, m := &p.entries[i], &page.Entries[i]
		removed, err := vfs.ReadEntry(ctx, t.fs, cred, dir, e, func(a *fsapi.Attr) (err error) {
			if *m, err = t.entryMeta(ctx, &fsapi.Dirent{Name: e.Name, Attr: *a}); err == nil && q.Xattrs && (!e.NoXattrs || a.Ino != e.Ino) {
				m.Xattrs, err = readXattrs(ctx, t.fs, a.Ino)
			}
			return err
		})
		if err != nil && !removed {
			return err
		}
	}
	if r.Header.Get("Prefer") == "return=minimal" { // not a parameter, which earlier releases in a cluster would refuse
		w.Header().Set("Cache-Control", "no-store")
		return writeJSON(w, http.StatusOK, minimalListingOf(page))
	}
	if r.Header.Get("Accept") != api.PackedListing {
		return writeJSON(w, http.StatusOK, page)
	}
	w.Header().Set("Content-Type", api.PackedListing)
	w.Header().Set("Cache-Control", "no-store") // a cache would not tell it from the JSON
	_, err = w.Write(page.Pack())
	return err
}

// minimalListing is an api.Listing with only the columns of a file manager, which takes a quarter of the bytes.
type minimalListing struct {
	api.Listing
	Entries []minimalEntry `json:"entries"`
}

type minimalEntry struct {
	Name    string    `json:"name"`
	RawName []byte    `json:"raw_name,omitempty"`
	Type    string    `json:"type"`
	Size    int64     `json:"size"`
	Mtime   time.Time `json:"mtime"`
	Target  string    `json:"target,omitempty"`
}

func minimalListingOf(page api.Listing) minimalListing {
	out := minimalListing{page, make([]minimalEntry, len(page.Entries))}
	for i := range page.Entries {
		m := &page.Entries[i]
		out.Entries[i] = minimalEntry{m.Name, m.RawName, m.Type, m.Size, api.ClampTime(m.Mtime).Truncate(time.Millisecond), m.Target}
	}
	return out
}

// resolveDir returns the target's inode number, or fsapi.NotDir.
func (t *target) resolveDir(ctx context.Context) (fsapi.Ino, error) {
	a, err := vfs.Walk(ctx, t.fs, cred, t.path, true)
	if err == nil && a.Type != fsapi.TypeDirectory {
		err = fsapi.Errorf(fsapi.NotDir, "%s is not a directory", t.path)
	}
	return a.Ino, err
}

// entryMeta converts an entry for the API, including the target of a symlink.
func (t *target) entryMeta(ctx context.Context, e *fsapi.Dirent) (m api.Meta, err error) {
	if m = metaOf(e.Name, &e.Attr); e.Attr.Type == fsapi.TypeSymlink {
		m.Target, err = t.fs.Readlink(ctx, e.Attr.Ino)
		m.RawTarget = api.RawIfNotUTF8(m.Target)
	}
	return m, err
}

// dirPage is some entries of a directory, with the fields of api.Listing.
type dirPage struct {
	entries     []fsapi.Dirent
	next, order string
	total       int
}

func readPage(ctx context.Context, dh vfs.Dir, order, token string, limit int) (p dirPage, err error) {
	switch order {
	case "", api.OrderName:
	case api.OrderNatural:
		if p, ok, err := naturalPage(ctx, dh, token, limit); ok || err != nil {
			return p, err
		}
		p.order = api.OrderName
	default:
		return p, fsapi.Errorf(fsapi.Invalid, "order=%s is not known: there are %s and %s", order, api.OrderName, api.OrderNatural)
	}
	var cookie uint64
	if token != "" {
		if cookie, err = strconv.ParseUint(token, 10, 64); err != nil {
			return p, badToken(token)
		}
	}
	err = dh.Read(ctx, cookie, true, func(e fsapi.Dirent) bool {
		if e.Name == "." || e.Name == ".." {
			return true
		}
		if len(p.entries) == limit {
			p.next = strconv.FormatUint(p.entries[limit-1].Cookie, 10)
			return false
		}
		p.entries = append(p.entries, e)
		return true
	})
	return p, err
}

func badToken(token string) error {
	return fsapi.Errorf(fsapi.Invalid, "after=%.100s is not a token that a page gave as next", token)
}

func pageLimit(given *int) (int, error) {
	if given == nil {
		return pageDefault, nil
	}
	if *given < 1 || *given > pageMax {
		return 0, fsapi.Errorf(fsapi.Invalid, "limit=%d is not a number from 1 to %d", *given, pageMax)
	}
	return *given, nil
}
