package meta

import (
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The layouts of a dentry value. A changed layout needs a new number.
const (
	dentryInode = 1 // embeds the record of an inode that has no other name
	dentryRef   = 2 // refers to a hard-linked inode in the inode table
)

// dentry is a decoded directory entry. An inode with exactly one name is embedded in its dentry, so that a lookup or
// listing needs no second read. Otherwise only Ino, Type and cookie are set. target aliases the stored value.
type dentry struct {
	fsapi.Attr
	cookie   uint64
	embedded bool
	flags    Flags
	target   []byte
}

// appendDentry encodes a dentry that embeds in.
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
	d := decoder{b: v}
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
		return e, corrupt(key, "unknown format version")
	}
	if !d.done() || e.Ino == 0 {
		return e, corrupt(key, "bad dentry")
	}
	return e, nil
}

// inode returns the embedded inode.
func (d *dentry) inode(dir fsapi.Ino, name string) *Inode {
	in := &Inode{
		Attr: d.Attr, Parent: dir, Name: name, Target: string(d.target),
		Flags: d.flags, embedded: true, cookie: d.cookie,
	}
	in.accounted = in.accountedState()
	return in
}

// missingName is the error of a failed lookup. It formats its message lazily, because such lookups are common.
type missingName struct {
	dir  fsapi.Ino
	name string
}

func (m *missingName) Error() string {
	return fmt.Sprintf("%q in directory %d: %v", m.name, m.dir, fsapi.NotExist)
}
func (m *missingName) Unwrap() error { return fsapi.NotExist }

// ErrMissing returns the fsapi.NotExist error for dir/name.
func ErrMissing(dir fsapi.Ino, name string) error { return &missingName{dir, name} }

// AssumeAbsent declares that dir/name does not exist, so that creating it next skips the lookup. The caller must
// exclude concurrent creation.
func (tx *Tx) AssumeAbsent(dir fsapi.Ino, name string) { tx.knownAbsent = missingName{dir, name} }

func (tx *Tx) readDentry(dir fsapi.Ino, name string) (e dentry, ok bool, err error) {
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	return getRecord(tx.r, tx.key, decodeDentry)
}

// Lookup returns the inode of dir/name, or fsapi.NotExist.
func (tx *Tx) Lookup(dir fsapi.Ino, name string) (*Inode, error) {
	e, ok, err := tx.readDentry(dir, name)
	if err != nil {
		return nil, err
	}
	if !ok {
		tx.knownAbsent = missingName{dir, name}
		return nil, &missingName{dir, name}
	}
	if in := tx.loaded.find(e.Ino); in != nil {
		return in, nil
	}
	if !e.embedded {
		return tx.Inode(e.Ino)
	}
	in := e.inode(dir, name)
	tx.loaded.add(in)
	return in, nil
}

// checkNameFree returns fsapi.Exist if dir/name exists.
func (tx *Tx) checkNameFree(dir fsapi.Ino, name string) error {
	if tx.knownAbsent.dir == dir && tx.knownAbsent.name == name {
		return nil
	}
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	_, ok, err := tx.r.Get(tx.key)
	if ok {
		return fsapi.Errorf(fsapi.Exist, "%q exists in directory %d", name, dir)
	}
	return err
}

// putLinkDentry writes a dentry that refers to an inode in the inode table.
func (tx *Tx) putLinkDentry(dir fsapi.Ino, name string, in *Inode, cookie uint64) {
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	tx.val = appendDentryRef(tx.val[:0], in.Type, in.Ino, cookie)
	tx.w.Put(tx.key, tx.val)
	tx.knownAbsent = missingName{}
}

func (tx *Tx) deleteDentry(dir fsapi.Ino, name string) {
	tx.key = dentryKey(tx.key, tx.vol, dir, name)
	tx.w.Delete(tx.key)
}

// IsEmptyDir reports whether a directory has no names.
func (tx *Tx) IsEmptyDir(dir fsapi.Ino) (bool, error) {
	tx.key = inoKey(tx.key, tabDentry, tx.vol, dir)
	found, err := hasPrefix(tx.r, tx.key)
	return !found, err
}

// ReadDir returns up to limit entries that sort after afterName, with attributes and cookies. "" starts at the beginning.
func (tx *Tx) ReadDir(dir fsapi.Ino, afterName string, limit int) ([]fsapi.Dirent, error) {
	p, err := tx.readDirPage(dir, afterName, limit)
	if err != nil {
		return nil, err
	}
	return p.entries, nil
}

// The entry slice grows in two steps, because most directories are small.
const (
	fewEntries  = 16
	manyEntries = 256
)

// readDirPage implements ReadDir with a single scan.
func (tx *Tx) readDirPage(dir fsapi.Ino, afterName string, limit int) (*dirPage, error) {
	p := new(dirPage)
	if limit <= 0 {
		return p, nil
	}
	list := make([]fsapi.Dirent, 0, min(limit, fewEntries))
	var names []byte // concatenated, so that all names share one allocation
	ends := make([]int, 0, min(limit, 64))
	tx.end = prefixEnd(tx.end, inoKey(tx.key, tabDentry, tx.vol, dir))
	tx.key = dentryKey(tx.key, tx.vol, dir, afterName)
	if afterName != "" {
		tx.key = append(tx.key, 0)
	}
	from := append([]byte(nil), tx.key...) // loadLinkedAttr uses tx.key
	err := tx.r.Scan(from, tx.end, func(k, v []byte) (bool, error) {
		e, err := decodeDentry(k, v)
		if err != nil {
			return false, err
		}
		if !e.embedded {
			p.hasHardLink = true
			if err := tx.loadLinkedAttr(&e); err != nil {
				return false, err
			}
		}
		if len(list) == fewEntries {
			list = slices.Grow(list, min(limit, manyEntries)-fewEntries)
		}
		noXattrs := e.flags&(HasXattr|HasACL|HasDefACL|HasRetention|HasPolicy) == 0
		names = append(names, k[inoKeyLen:]...)
		ends = append(ends, len(names))
		list = append(list, fsapi.Dirent{Ino: e.Ino, Type: e.Type, Cookie: e.cookie, Attr: e.Attr, NoXattrs: noXattrs})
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
	p.entries, p.isLast, p.bytes = list, len(list) < limit, len(all)
	return p, nil
}

// loadLinkedAttr fills in the attributes of a dentry from the inode table.
func (tx *Tx) loadLinkedAttr(e *dentry) error {
	p, err := tx.readInodeValue(e.Ino)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Stale {
			err = corrupt(tx.key, "a name refers to this inode, which does not exist")
		}
		return err
	}
	if p.in == nil {
		return corrupt(tx.key, "a name refers to this inode, which is stored under another name")
	}
	e.Attr, e.flags = p.in.Attr, p.in.Flags
	return nil
}

// NameAtCookie returns the name that has, or recently had, a readdir cookie, so that a listing can resume there. For a name
// created by link or rename it scans the directory. It returns fsapi.NotExist for an unknown cookie.
func (tx *Tx) NameAtCookie(dir fsapi.Ino, cookie uint64) (string, error) {
	name, err := tx.findOriginalName(dir, cookie)
	if err != nil || name != "" {
		return name, err
	}
	if name, err = tx.findTombstone(dir, cookie); err != nil || name != "" {
		return name, err
	}
	prefix := inoKey(nil, tabDentry, tx.vol, dir)
	err = scanPrefix(tx.peek, prefix, func(k, v []byte) (bool, error) {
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

// maxCookieLead is how far the cookie of a file created by an older release usually exceeds its inode number, at most.
const maxCookieLead = 8

// findOriginalName resolves a cookie through the inode numbers at or just below it. That works if the file still has
// the name it was created with; otherwise it returns "".
func (tx *Tx) findOriginalName(dir fsapi.Ino, cookie uint64) (string, error) {
	for n := cookie; n > 0 && n+maxCookieLead >= cookie; n-- {
		p, err := tx.readInodeValue(fsapi.Ino(n))
		if fsapi.KindOf(err) == fsapi.Stale || err == nil && (p.in != nil || p.dir != dir) {
			continue
		}
		if err != nil {
			return "", err
		}
		name := string(p.name)
		if e, ok, err := tx.readDentry(dir, name); err != nil || ok && e.cookie == cookie {
			return name, err
		}
	}
	return "", nil
}

// Links calls fn for each name of a hard-linked inode, until fn returns false.
func (tx *Tx) Links(ino fsapi.Ino, fn func(dir fsapi.Ino, name string) bool) error {
	return scanPrefix(tx.peek, inoKey(nil, tabLink, tx.vol, ino), func(k, _ []byte) (bool, error) {
		if len(k) <= inoKeyLen+8 {
			return false, corrupt(k, "bad key")
		}
		return fn(fsapi.Ino(keyU64(k, inoKeyLen)), string(k[inoKeyLen+8:])), nil
	})
}
