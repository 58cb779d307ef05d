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

// readdirOp is the state of one READDIR operation. It encodes entries directly into the reply until that is
// full: first the directory's stored entries, then the synthetic ones of the pseudo file system.
type readdirOp struct {
	*compound
	want     nfs4.Bitmap
	end      int   // offset in r.Results that entries must not pass
	nonEmpty bool  // at least one entry was added
	full     bool  // an entry did not fit
	err      error // the error that stopped the listing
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
	want, err := readableAttrs(c, a.Want)
	if err != nil {
		return err
	}
	space := min(int(min(a.MaxCount, fsal.MaxTransfer)), c.replySpace())
	l := readdirOp{compound: c, want: want, end: len(c.r.Results) + space - nfs4.EndSize}
	c.r.Results = xdr.AppendUint64(c.r.Results, 0) // the cookie verifier is unused, because cookies never expire
	err = l.list(a.Cookie)
	if err = cmp.Or(fsal.Stale(err), l.err); err != nil {
		return err
	}
	if !l.nonEmpty && (l.full || len(c.r.Results) > l.end) {
		return nfs4.ErrTooSmall
	}
	c.r.Results = nfs4.AppendEnd(c.r.Results, !l.full)
	return nil
}

// syntheticCookieBase is added to the cookies of syntheticNames, so that they sort after all stored entries.
const syntheticCookieBase = 1 << 62

// list adds the entries that follow the cookie after.
func (l *readdirOp) list(after uint64) error {
	dir := l.current.Target
	if dir == nil {
		names, err := pseudoNames(l.compound, l.current.pseudo)
		l.addSynthetic(names, 0, after)
		return err
	}
	mayHaveSynthetic := dir.Ino == fsapi.RootIno || dir.Ino == fsapi.FirstVirtualIno
	if after < syntheticCookieBase || !mayHaveSynthetic {
		inEntry := nfs4.BitmapOf(nfs4.AttrRdattrError, nfs4.AttrType, nfs4.AttrFileID, nfs4.AttrMountedOnFileID)
		if err := l.call.List(dir, after, l.want.Without(inEntry).Any(), l.addStored); err != nil || l.full || l.err != nil {
			return err
		}
	}
	l.addSynthetic(syntheticNames(l.compound, dir), syntheticCookieBase, after)
	return nil
}

// pseudoCookie depends on the name alone, so that it stays valid when the exports change.
func pseudoCookie(name string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(name))
	return fsal.AfterDots + 1 + h.Sum64()>>2 // clients use it as a signed offset
}

// addSynthetic adds entries that no volume stores, in cookie order. An entry's cookie is base plus
// pseudoCookie. Entries with cookies up to after are skipped.
func (l *readdirOp) addSynthetic(names []string, base, after uint64) {
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(pseudoCookie(a), pseudoCookie(b)) })
	for _, name := range names {
		cookie := base + pseudoCookie(name)
		if cookie <= after {
			continue
		}
		o, err := child(l.compound, &l.current, name)
		// Skip an export whose directory does not exist.
		if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) || errors.Is(err, nfs4.ErrNoEnt) {
			continue
		}
		// In a real directory, skip the name if a stored entry hides it or the user lacks search permission.
		if l.current.Target != nil && (err != nil || o.pseudo == "") {
			continue
		}
		if !l.add(cookie, name, &o, err) {
			return
		}
	}
}

// addStored adds an entry of the volume, and reports whether to continue. NFSv4 does not list "." and "..".
func (l *readdirOp) addStored(e fsapi.Dirent) bool {
	if e.Cookie <= fsal.AfterDots {
		return true
	}
	if e.Attr.Ino == 0 { // the directory was listed without attributes
		e.Attr = fsapi.Attr{Ino: e.Ino, Type: e.Type}
	}
	o := l.newObject(l.current.WithInode(&e.Attr))
	if x := junction(l.compound, l.current.Target, e.Name); x != nil { // return the same filehandle as LOOKUP would
		if top, err := exportRoot(l.compound, x, x.Path); err == nil {
			o = top
		}
	}
	return l.add(e.Cookie, e.Name, &o, nil)
}

// add appends an entry, and reports whether to continue. If the client asked for rdattr_error, an error is
// reported in the entry; otherwise it fails the listing.
func (l *readdirOp) add(cookie uint64, name string, o *object, err error) bool {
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
	l.nonEmpty = true
	return true
}
