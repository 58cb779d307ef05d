package compound

import (
	"cmp"
	"errors"
	"hash/fnv"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// listing is a READDIR under way.
type listing struct {
	*compound
	want nfs4.Bitmap
	end  int   // of the room in r.Results for entries
	some bool  // an entry has fitted
	full bool  // one has not
	err  error // has ended it
}

func readdir(c *compound, a *nfs4.ReaddirArgs) error {
	dir := &c.current
	switch err := dir.mustBeDir(); {
	case errors.Is(err, nfs4.ErrSymlink):
		return nfs4.ErrNotDir
	case err != nil:
		return err
	case a.Cookie != 0 && a.Cookie <= fsal.AfterDots:
		return nfs4.ErrBadCookie
	}
	want, err := readable(c, a.Want)
	if err != nil {
		return err
	}
	space := min(int(min(a.MaxCount, fsal.MaxTransfer)), c.left())
	l := listing{compound: c, want: want, end: len(c.r.Results) + space - nfs4.EndSize}
	c.r.Results = xdr.AppendUint64(c.r.Results, 0) // cookies stay valid, and need no verifier
	err = l.list(a.Cookie)
	if err = cmp.Or(fsal.Stale(err), l.err); err != nil {
		return err
	}
	if !l.some && (l.full || len(c.r.Results) > l.end) {
		return nfs4.ErrTooSmall
	}
	c.r.Results = nfs4.AppendEnd(c.r.Results, !l.full)
	return nil
}

// addedCookies is added to the cookies of addedNames. They follow a directory's own names, whose cookies are lower.
const addedCookies = 1 << 62

// list adds the entries after a cookie.
func (l *listing) list(after uint64) error {
	dir := l.current.Target
	if dir == nil {
		names, err := pseudoNames(l.compound, l.current.pseudo)
		l.pseudo(names, 0, after)
		return err
	}
	mayHaveSynthetic := dir.Ino == fsapi.RootIno || dir.Ino == fsapi.FirstVirtualIno
	if after < addedCookies || !mayHaveSynthetic {
		inEntry := nfs4.BitmapOf(nfs4.AttrRdattrError, nfs4.AttrType, nfs4.AttrFileID, nfs4.AttrMountedOnFileID)
		if err := l.call.List(dir, after, l.want.Without(inEntry).Any(), l.real); err != nil || l.full || l.err != nil {
			return err
		}
	}
	l.pseudo(addedNames(l.compound, dir), addedCookies, after)
	return nil
}

// pseudoCookie depends on the name alone, so that it stays valid when the exports change.
func pseudoCookie(name string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return fsal.AfterDots + 1 + h.Sum64()>>2 // clients use it as a signed offset
}

// pseudo adds the names that no volume stores, if their cookies come after one. base is added to those.
func (l *listing) pseudo(names []string, base, after uint64) {
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(pseudoCookie(a), pseudoCookie(b)) })
	for _, name := range names {
		cookie := base + pseudoCookie(name)
		if cookie <= after {
			continue
		}
		o, err := child(l.compound, &l.current, name)
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) || errors.Is(err, nfs4.ErrNoEnt) { // the exported directory is missing
			continue
		}
		if l.current.Target != nil && (err != nil || o.pseudo == "") { // the directory has the name itself, or may not be searched
			continue
		}
		if !l.add(cookie, name, &o, err) {
			return
		}
	}
}

func (l *listing) real(e fsapi.Dirent) bool {
	if e.Cookie <= fsal.AfterDots {
		return true
	}
	if e.Attr.Ino == 0 { // only what an entry says is wanted
		e.Attr = fsapi.Attr{Ino: e.Ino, Type: e.Type}
	}
	o := l.at(l.current.Beside(&e.Attr))
	if x := junction(l.compound, l.current.Target, e.Name); x != nil { // clients take the filehandle for that of a LOOKUP
		if top, err := mount(l.compound, x, x.Path); err == nil {
			o = top
		}
	}
	return l.add(e.Cookie, e.Name, &o, nil)
}

// add appends an entry, and reports whether the listing goes on.
func (l *listing) add(cookie uint64, name string, o *object, err error) bool {
	var a nfs4.Attrs
	if err == nil {
		err = fillAttrs(l.compound, &a, o, l.want)
	}
	switch {
	case errors.Is(err, fsapi.Stale): // it was deleted meanwhile
		return true
	case err != nil && !l.want.Has(nfs4.AttrRdattrError):
		l.err = err
		return false
	case err != nil:
		a = nfs4.Attrs{Mask: nfs4.BitmapOf(nfs4.AttrRdattrError), RdattrError: statusOf(err)}
	}
	at := len(l.r.Results)
	l.r.Results = nfs4.AppendEntry(l.r.Results, cookie, name, &a)
	if len(l.r.Results) > l.end {
		l.r.Results, l.full = l.r.Results[:at], true
		return false
	}
	l.some = true
	return true
}
