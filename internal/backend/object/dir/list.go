package dir

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// pageSize is the maximum number of objects in a page of a listing.
const pageSize = 1000

// errFull ends a walk whose page is full.
var errFull = errors.New("page is full")

// List implements provider.API. Tokens are the last key of the page before.
func (b *bucket) List(ctx context.Context, prefix, after, token string) (provider.Page, error) {
	if err := b.checkMounted(); err != nil {
		return provider.Page{}, err
	}
	w := walk{b: b, ctx: ctx, prefix: prefix, after: max(after, token)}
	err := w.dir("")
	if errors.Is(err, errFull) {
		w.page.Next, err = w.page.Objects[pageSize-1].Key, nil
	}
	switch {
	case err != nil:
		return w.page, b.diagnose(err, "")
	case drive.IsUncached(ctx): // the kernel remembers the names on a disk that was pulled
		return w.page, b.probe("")
	}
	return w.page, b.checkMounted()
}

// walk visits objects in the order of their keys.
type walk struct {
	b             *bucket
	ctx           context.Context
	prefix, after string
	page          provider.Page
}

// dir visits the directory at, which is "" or ends with a slash. To yield keys in byte order, a subdirectory
// must sort with its trailing slash. The type of an entry is not known yet, so each is visited in both forms.
func (w *walk) dir(at string) error {
	if err := w.ctx.Err(); err != nil {
		return err
	}
	names, err := w.b.fs.ReadDir(w.b.file(at))
	if err != nil {
		if kindOf(err) == fsapi.NotExist {
			return w.b.checkMounted() // an object, gone meanwhile, or a new store
		}
		return classify(err, "list")
	}
	keys := make([]string, 0, 2*len(names))
	for _, name := range names {
		if key := at + name; !hidden(name) {
			keys = append(keys, key, key+"/")
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		if err := w.visit(key); err != nil {
			return err
		}
	}
	return nil
}

// visit adds key to the page if it is an object in the requested range. If key ends with a slash, it descends
// into that directory instead.
func (w *walk) visit(key string) error {
	if strings.HasSuffix(key, "/") {
		outsidePrefix := !strings.HasPrefix(key, w.prefix) && !strings.HasPrefix(w.prefix, key)
		beforeStart := key < w.after && !strings.HasPrefix(w.after, key)
		if outsidePrefix || beforeStart {
			return nil
		}
		switch info, err := w.b.fs.Stat(w.b.file(path.Clean(key))); {
		case err == nil && info.IsDir():
			return w.dir(key)
		case err == nil:
			return nil // an object
		case kindOf(err) == fsapi.NotExist:
			return w.b.checkMounted() // removed since ReadDir
		default:
			return classify(err, "stat "+key)
		}
	}
	if !strings.HasPrefix(key, w.prefix) || key <= w.after {
		return nil
	}
	o, err := w.b.entry(key)
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	if err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, key)
	}
	if len(w.page.Objects) == pageSize {
		return errFull
	}
	w.page.Objects = append(w.page.Objects, o)
	return nil
}
