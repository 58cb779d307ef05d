package meta

import (
	"cmp"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dirPage is a page of directory entries. It is immutable once cached.
type dirPage struct {
	entries     []fsapi.Dirent
	isLast      bool // last page of the directory
	hasHardLink bool // has a hard link, whose attributes can change without its dentry: not cacheable
	bytes       int  // size of the names; once cached, of the whole page
	mark        kv.CacheToken
}

// ListDir is like ReadDir, and also returns each entry's value of one xattr (nil if it has none), unless xattr is "". It serves
// unchanged data from the read cache. The entries are shared and must not be modified; the caller owns the values.
func (tx *Tx) ListDir(dir fsapi.Ino, afterName string, limit int, xattr string) (entries []fsapi.Dirent, values [][]byte, err error) {
	c, key := tx.cachedReads(xattr), pageKey{tx.vol, dir, afterName}
	p := tx.s.reads.getPage(key)
	if p == nil || len(p.entries) < limit && !p.isLast || !c.unchanged(tabDentry, dir, p.mark) {
		if p, err = tx.readDirPage(dir, afterName, limit); err != nil {
			return nil, nil, err
		}
		if p.mark = c.mark; c.marker != nil && !p.hasHardLink {
			tx.s.reads.putPage(key, p)
		}
	}
	entries = p.entries[:min(limit, len(p.entries))]
	if xattr != "" {
		values, err = c.xattrsOf(entries)
	}
	return entries, values, err
}

// xattrWanted is an entry whose attribute must be read.
type xattrWanted struct {
	ino   fsapi.Ino
	value *[]byte
}

// xattrsOf returns each entry's xattr, copied into one allocation.
func (c *cachedReads) xattrsOf(entries []fsapi.Dirent) ([][]byte, error) {
	values := make([][]byte, len(entries))
	var wanted []xattrWanted
	for i := range entries {
		ok := entries[i].NoXattrs
		if !ok {
			values[i], ok = c.get(entries[i].Ino)
		}
		if !ok {
			wanted = append(wanted, xattrWanted{entries[i].Ino, &values[i]})
		}
	}
	if err := c.readXattrs(wanted); err != nil {
		return nil, err
	}
	for _, w := range wanted {
		c.put(w.ino, *w.value)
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

// nearInodes is roughly how many keys a scan skips in the time of one point lookup.
const nearInodes = 8

// readXattrs sorts wanted and reads one xattr of each inode. Files created together have nearby numbers, so one scan
// serves many.
func (c *cachedReads) readXattrs(wanted []xattrWanted) (err error) {
	tx, name := c.tx, c.xattr
	slices.SortFunc(wanted, func(a, b xattrWanted) int { return cmp.Compare(a.ino, b.ino) })
	for len(wanted) > 0 && err == nil {
		n := 1
		for n < len(wanted) && wanted[n].ino-wanted[n-1].ino <= nearInodes {
			n++
		}
		if n == 1 {
			*wanted[0].value, err = tx.storedXattr(wanted[0].ino, name)
		} else {
			n, err = c.scanXattrs(wanted[:n])
		}
		wanted = wanted[n:]
	}
	return err
}

// scanXattrs reads the xattrs with one scan, and returns how many inodes it completed, at least one. It stops early if
// it has to skip many other keys.
func (c *cachedReads) scanXattrs(wanted []xattrWanted) (done int, err error) {
	tx, name := c.tx, c.xattr
	tx.key = xattrKey(tx.key, tx.vol, wanted[0].ino, name)
	tx.end = append(xattrKey(tx.end, tx.vol, wanted[len(wanted)-1].ino, name), 0)
	skipped, gaveUp := 0, false
	err = tx.r.Scan(tx.key, tx.end, func(k, v []byte) (bool, error) {
		if len(k) < inoKeyLen {
			return false, corrupt(k, "bad key")
		}
		ino, of := keyIno(k), k[inoKeyLen:]
		skipped++
		for ; done < len(wanted) && (wanted[done].ino < ino || wanted[done].ino == ino && name <= string(of)); done++ {
			if skipped = 0; wanted[done].ino == ino && name == string(of) {
				*wanted[done].value = append([]byte{}, v...)
			}
		}
		gaveUp = skipped > 2*nearInodes
		return !gaveUp, nil
	})
	if !gaveUp {
		done = len(wanted)
	}
	return done, err
}
