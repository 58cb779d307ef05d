package meta

import (
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The forms of a dentry value. A changed layout takes a new number.
const (
	dentryInode = 1 // with the record of the inode, which has no other name
	dentryRef   = 2 // the inode has several names and is kept by number
)

// dentry is a decoded dentry value. flags, target (aliasing the value) and the
// rest of Attr are set where the inode is embedded.
type dentry struct {
	fsapi.Attr
	cookie   uint64
	embedded bool
	flags    Flags
	target   []byte
}

// appendDentry writes the dentry that holds in.
func appendDentry(b []byte, in *Inode) []byte {
	b = append(b, dentryInode, byte(in.Type))
	b = putUint(putUint(b, uint64(in.Ino)), in.cookie)
	return appendAttr(b, in)
}

func appendDentryRef(b []byte, t fsapi.FileType, ino fsapi.Ino, cookie uint64) []byte {
	return putUint(putUint(append(b, dentryRef, byte(t)), uint64(ino)), cookie)
}

func decodeDentry(key, v []byte) (dentry, error) {
	var e dentry
	d := dec{b: v}
	form := d.byte()
	e.Type = d.fileType()
	e.Ino = fsapi.Ino(d.uint())
	e.cookie = d.uint()
	switch form {
	case dentryInode:
		e.embedded = true
		e.flags, e.target = d.attr(&e.Attr)
	case dentryRef:
	default:
		return e, corrupt(key, "unknown form")
	}
	if !d.done() || e.Ino == 0 {
		return e, corrupt(key, "bad dentry")
	}
	return e, nil
}

// inode is the embedded inode.
func (e *dentry) inode(dir fsapi.Ino, name string) *Inode {
	in := &Inode{
		Attr: e.Attr, Parent: dir, Name: name, Target: string(e.target),
		Flags: e.flags, embedded: true, cookie: e.cookie,
	}
	in.booked = in.booking()
	return in
}

// missing says that a directory does not have a name. It is not built by
// fsapi.Errorf because looking for what is not there is common.
type missing struct {
	dir  fsapi.Ino
	name string
}

func (m *missing) Error() string {
	return fmt.Sprintf("%q in directory %d: %v", m.name, m.dir, fsapi.NotExist)
}
func (m *missing) Unwrap() error { return fsapi.NotExist }

// Missing is the error of a name that a directory does not have.
func Missing(dir fsapi.Ino, name string) error { return &missing{dir, name} }

// Lacks says that a directory does not have a name: the next change of it is not to look.
func (tx *Tx) Lacks(dir fsapi.Ino, name string) { tx.missed = missing{dir, name} }

// dentry reads a dentry, or ok false.
func (tx *Tx) dentry(dir fsapi.Ino, name string) (e dentry, ok bool, err error) {
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	v, ok, err := tx.r.Get(tx.key)
	if err != nil || !ok {
		return e, false, err
	}
	e, err = decodeDentry(tx.key, v)
	return e, err == nil, err
}

// Lookup finds a name: fsapi.NotExist.
func (tx *Tx) Lookup(dir fsapi.Ino, name string) (*Inode, error) {
	e, ok, err := tx.dentry(dir, name)
	if err != nil {
		return nil, err
	}
	if !ok {
		tx.missed = missing{dir, name}
		return nil, &missing{dir, name}
	}
	if in := tx.known(e.Ino); in != nil {
		return in, nil
	}
	if !e.embedded {
		return tx.Inode(e.Ino)
	}
	in := e.inode(dir, name)
	tx.know(in)
	return in, nil
}

// free fails with fsapi.Exist where a directory has a name already.
func (tx *Tx) free(dir fsapi.Ino, name string) error {
	if tx.missed.dir == dir && tx.missed.name == name {
		return nil
	}
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	_, ok, err := tx.r.Get(tx.key)
	if ok {
		return fsapi.Errorf(fsapi.Exist, "%q exists in directory %d", name, dir)
	}
	return err
}

// putRef writes a dentry that refers to an inode kept by number.
func (tx *Tx) putRef(dir fsapi.Ino, name string, in *Inode, cookie uint64) {
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	tx.val = appendDentryRef(tx.val[:0], in.Type, in.Ino, cookie)
	tx.w.Put(tx.key, tx.val)
	tx.missed = missing{}
}

func (tx *Tx) deleteDentry(dir fsapi.Ino, name string) {
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	tx.w.Delete(tx.key)
}

// Empty reports whether a directory has no names.
func (tx *Tx) Empty(dir fsapi.Ino) (bool, error) {
	tx.key = inoKey(tx.key, tabDentry, tx.vol, dir)
	tx.end = after(tx.end, tx.key)
	empty := true
	err := tx.r.Scan(tx.key, tx.end, func(_, _ []byte) (bool, error) {
		empty = false
		return false, nil
	})
	return empty, err
}

// ReadDir returns up to limit entries of a directory sorted by name after
// `after` ("" from the start), with attributes. Cookies are set.
func (tx *Tx) ReadDir(dir fsapi.Ino, afterName string, limit int) ([]fsapi.Dirent, error) {
	p, err := tx.readPage(dir, afterName, limit)
	if err != nil {
		return nil, err
	}
	return p.entries, nil
}

// Room for entries is made in two steps, since most directories are small.
const (
	fewEntries  = 16
	manyEntries = 256
)

// readPage is ReadDir by one scan.
func (tx *Tx) readPage(dir fsapi.Ino, afterName string, limit int) (*dirPage, error) {
	p := new(dirPage)
	if limit <= 0 {
		return p, nil
	}
	list := make([]fsapi.Dirent, 0, min(limit, fewEntries))
	var names []byte // of all entries, so that one string holds them
	ends := make([]int, 0, min(limit, 64))
	tx.end = after(tx.end, inoKey(tx.key, tabDentry, tx.vol, dir))
	tx.key = dentryKey(tx.key, tx.vol, dir, afterName)
	if afterName != "" {
		tx.key = append(tx.key, 0)
	}
	from := append([]byte(nil), tx.key...) // attrOf uses tx.key
	err := tx.r.Scan(from, tx.end, func(k, v []byte) (bool, error) {
		e, err := decodeDentry(k, v)
		if err != nil {
			return false, err
		}
		if !e.embedded {
			p.linked = true
			if err := tx.attrOf(&e); err != nil {
				return false, err
			}
		}
		if len(list) == fewEntries {
			list = slices.Grow(list, min(limit, manyEntries)-fewEntries)
		}
		p.bare = append(p.bare, e.embedded && e.flags&(HasXattr|HasACL|HasDefACL|HasRetention) == 0)
		names = append(names, k[inoKeyLen:]...)
		ends = append(ends, len(names))
		list = append(list, fsapi.Dirent{Ino: e.Ino, Type: e.Type, Cookie: e.cookie, Attr: e.Attr})
		return len(list) < limit, nil
	})
	if err != nil {
		return nil, err
	}
	all, at := string(names), 0
	for i, end := range ends {
		list[i].Name = all[at:end]
		at = end
	}
	p.entries, p.end, p.bytes = list, len(list) < limit, len(all)
	return p, nil
}

// attrOf completes a dentry whose inode is kept by number.
func (tx *Tx) attrOf(e *dentry) error {
	p, err := tx.inodeValue(e.Ino)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Stale {
			err = corrupt(tx.key, "a name refers to this inode, which is not there")
		}
		return err
	}
	if p.in == nil {
		return corrupt(tx.key, "a name refers to this inode, which is stored under another name")
	}
	e.Attr = p.in.Attr
	return nil
}

// NameAt finds the name that has or recently had a cookie, for a listing that is read on from there.
// A name that was given to its file later is looked for in the whole directory.
// fsapi.NotExist.
func (tx *Tx) NameAt(dir fsapi.Ino, cookie uint64) (string, error) {
	name, err := tx.firstName(dir, cookie)
	if err != nil || name != "" {
		return name, err
	}
	if name, err = tx.removedName(dir, cookie); err != nil || name != "" {
		return name, err
	}
	prefix := inoKey(nil, tabDentry, tx.vol, dir)
	err = tx.scan(prefix, func(k, v []byte) (bool, error) {
		e, err := decodeDentry(k, v)
		if err == nil && e.cookie == cookie {
			name = string(k[inoKeyLen:])
		}
		return name == "", err
	})
	if err == nil && name == "" {
		err = fsapi.Errorf(fsapi.NotExist, "position %d in directory %d has expired or was never valid: list the directory from the start", cookie, dir)
	}
	return name, err
}

// cookieAhead is how far the cookie of a new file's name was ahead of the file's number
// at most, mostly, when the two were not the same.
const cookieAhead = 8

// firstName is the name that has a cookie where its file was made with it: the file's
// number leads there. "" where that is not so.
func (tx *Tx) firstName(dir fsapi.Ino, cookie uint64) (string, error) {
	for n := cookie; n > 0 && n+cookieAhead >= cookie; n-- {
		p, err := tx.inodeValue(fsapi.Ino(n))
		if fsapi.KindOf(err) == fsapi.Stale || err == nil && (p.in != nil || p.dir != dir) {
			continue
		}
		if err != nil {
			return "", err
		}
		name := string(p.name)
		if e, ok, err := tx.dentry(dir, name); err != nil || ok && e.cookie == cookie {
			return name, err
		}
	}
	return "", nil
}

// Links calls fn for the names of an inode that has several, until fn returns false.
func (tx *Tx) Links(ino fsapi.Ino, fn func(dir fsapi.Ino, name string) bool) error {
	return tx.scan(inoKey(nil, tabLink, tx.vol, ino), func(k, _ []byte) (bool, error) {
		if len(k) <= inoKeyLen+8 {
			return false, corrupt(k, "bad key")
		}
		return fn(fsapi.Ino(keyU64(k, inoKeyLen)), string(k[inoKeyLen+8:])), nil
	})
}
