package meta

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dirPage is some entries of a directory. It is not changed once it is in the cache.
type dirPage struct {
	entries []fsapi.Dirent
	bare    []bool // by entry: it certainly has no extended attributes
	end     bool   // nothing comes after entries
	linked  bool   // the attributes of some entry are kept outside the directory
	bytes   int    // of the names; in the cache, of all
	mark    kv.Mark
}

// ListDir is ReadDir with an extended attribute of each entry: nil where it has none. With an empty xattr
// there are no values. What has not changed since it was last read so comes from memory: the entries
// are shared and must not be changed. The values are the caller's.
func (tx *Tx) ListDir(dir fsapi.Ino, afterName string, limit int, xattr string) (entries []fsapi.Dirent, values [][]byte, err error) {
	c, key := tx.cachedReads(xattr), pageKey{tx.vol, dir, afterName}
	p := tx.s.reads.page(key)
	if p == nil || len(p.entries) < limit && !p.end || !c.unchanged(tabDentry, dir, p.mark) {
		if p, err = tx.readPage(dir, afterName, limit); err != nil {
			return nil, nil, err
		}
		if p.mark = c.mark; c.marker != nil && !p.linked {
			tx.s.reads.keepPage(key, p)
		}
	}
	entries = p.entries[:min(limit, len(p.entries))]
	if xattr != "" {
		values, err = c.xattrsOf(entries, p.bare)
	}
	return entries, values, err
}

// xattrWanted is an entry whose attribute must be read.
type xattrWanted struct {
	ino   fsapi.Ino
	value *[]byte
}

// xattrsOf is the attribute of each of some entries, copied into one allocation.
func (c *cachedReads) xattrsOf(entries []fsapi.Dirent, bare []bool) ([][]byte, error) {
	values := make([][]byte, len(entries))
	var wanted []xattrWanted
	for i := range entries {
		ok := bare[i]
		if !ok {
			values[i], ok = c.get(entries[i].Ino)
		}
		if !ok {
			wanted = append(wanted, xattrWanted{entries[i].Ino, &values[i]})
		}
	}
	if err := c.tx.readXattrs(wanted, c.xattr); err != nil {
		return nil, err
	}
	for _, w := range wanted {
		c.keep(w.ino, *w.value)
	}
	size := 0
	for _, v := range values {
		size += len(v)
	}
	all := make([]byte, 0, size)
	for i, v := range values {
		if v != nil {
			all = append(all, v...)
			values[i] = all[len(all)-len(v) : len(all) : len(all)]
		}
	}
	return values, nil
}

// nearInodes is how many keys a scan passes in about the time of one lookup.
const nearInodes = 8

// readXattrs reads an attribute of some inodes, which it sorts. Files that were made together have
// close numbers, so one scan finds those of many.
func (tx *Tx) readXattrs(wanted []xattrWanted, name string) (err error) {
	slices.SortFunc(wanted, func(a, b xattrWanted) int { return cmp.Compare(a.ino, b.ino) })
	for len(wanted) > 0 && err == nil {
		n := 1
		for n < len(wanted) && wanted[n].ino-wanted[n-1].ino <= nearInodes {
			n++
		}
		if n == 1 {
			*wanted[0].value, err = tx.storedXattr(wanted[0].ino, name)
		} else {
			n, err = tx.scanXattrs(wanted[:n], name)
		}
		wanted = wanted[n:]
	}
	return err
}

// scanXattrs is readXattrs by one scan, and returns for how many inodes it is done: at least one.
// It gives up where the inodes have many other attributes.
func (tx *Tx) scanXattrs(wanted []xattrWanted, name string) (done int, err error) {
	tx.key = xattrKey(tx.key, tx.vol, wanted[0].ino, name)
	tx.end = append(xattrKey(tx.end, tx.vol, wanted[len(wanted)-1].ino, name), 0)
	passed, left := 0, false
	err = tx.r.Scan(tx.key, tx.end, func(k, v []byte) (bool, error) {
		if len(k) < inoKeyLen {
			return false, corrupt(k, "bad key")
		}
		ino, of := keyIno(k), k[inoKeyLen:]
		passed++
		for ; done < len(wanted) && (wanted[done].ino < ino || wanted[done].ino == ino && name <= string(of)); done++ {
			if passed = 0; wanted[done].ino == ino && name == string(of) {
				*wanted[done].value = append([]byte{}, v...)
			}
		}
		left = passed > 2*nearInodes
		return !left, nil
	})
	if !left {
		done = len(wanted)
	}
	return done, err
}
