package meta

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// An inode with exactly one name is embedded in its dentry, and the inode table points there. Any other inode is
// standalone: the table holds its record. Either way the record exists once.

// The layouts of a value in the inode table. A changed layout needs a new number.
const (
	inodePointer = 1 // directory and name of the dentry that holds the record
	inodeRecord  = 2 // the record itself
)

// appendAttr encodes the attributes, which embedded and standalone inodes share. Times are relative to the second of Btime.
func appendAttr(b []byte, in *Inode) []byte {
	b = putUint(b, uint64(in.Flags))
	b = putUint(b, uint64(in.Mode))
	b = putUint(b, uint64(in.Uid))
	b = putUint(b, uint64(in.Gid))
	b = putUint(b, uint64(in.Nlink))
	if in.Type == fsapi.TypeRegular { // reuses the field of Rdev, which older releases preserve
		b = putUint(b, uint64(in.Skew))
	} else {
		b = putUint(b, uint64(in.Rdev))
	}
	b = putUint(b, uint64(in.Size))
	b = putUint(b, uint64(in.Used))
	b = putUint(b, in.Change)
	born := in.Btime.Unix()
	b = putTime(b, 0, in.Btime)
	b = putTime(b, born, in.Atime)
	b = putTime(b, born, in.Mtime)
	b = putTime(b, born, in.Ctime)
	if in.Type == fsapi.TypeSymlink {
		b = putStr(b, in.Target)
	}
	return b
}

// attr decodes the output of appendAttr. The caller must have set a.Type.
func (d *decoder) attr(a *fsapi.Attr) (fl Flags, target []byte) {
	fl = Flags(d.u32())
	a.Mode = d.u32()
	a.Uid = d.u32()
	a.Gid = d.u32()
	a.Nlink = d.u32()
	a.Rdev, a.Skew = d.u32(), 0
	if a.Type == fsapi.TypeRegular {
		a.Rdev, a.Skew = 0, fsapi.ContentSkew(a.Rdev)
	}
	a.Size = d.size()
	a.Used = d.size()
	a.Change = d.uint()
	a.Btime = d.time(0)
	born := a.Btime.Unix()
	a.Atime = d.time(born)
	a.Mtime = d.time(born)
	a.Ctime = d.time(born)
	if a.Type == fsapi.TypeSymlink {
		target = d.bytes()
	}
	if a.Mode&^fsapi.ModeMask != 0 {
		d.fail()
	}
	return fl, target
}

func (d *decoder) fileType() fsapi.FileType {
	t := fsapi.FileType(d.byte())
	if t < fsapi.TypeRegular || t > fsapi.TypeSocket {
		d.fail()
	}
	return t
}

// appendPointer writes the inode value that points to a dentry.
func appendPointer(b []byte, dir fsapi.Ino, name string) []byte {
	return append(putUint(append(b, inodePointer), uint64(dir)), name...)
}

// appendInode writes the inode value that is the record itself.
func appendInode(b []byte, in *Inode) []byte {
	b = appendAttr(append(b, inodeRecord, byte(in.Type)), in)
	b = putStr(putUint(b, uint64(in.Parent)), in.Name)
	if in.Flags&Trashed != 0 {
		b = putInt(putInt(b, in.deletedAt), in.expiresAt)
	}
	return b
}

// inodeValue is a decoded value of the inode table. Every inode has one: a pointer to the dentry that embeds it if it
// has exactly one name (in is nil), or else the standalone record.
type inodeValue struct {
	dir  fsapi.Ino
	name []byte
	in   *Inode
}

func decodeInode(key, v []byte, ino fsapi.Ino) (inodeValue, error) {
	d := decoder{b: v}
	switch layout := d.byte(); layout {
	case inodePointer:
		p := inodeValue{dir: fsapi.Ino(d.uint())}
		p.name = d.rest()
		if d.bad || len(p.name) == 0 {
			return p, corrupt(key, "bad pointer")
		}
		return p, nil
	case inodeRecord:
		in := &Inode{}
		in.Ino, in.Type = ino, d.fileType()
		var target []byte
		in.Flags, target = d.attr(&in.Attr)
		in.Target = string(target)
		in.Parent = fsapi.Ino(d.uint())
		in.Name = d.str()
		if in.Flags&Trashed != 0 {
			in.deletedAt, in.expiresAt = d.int(), d.int()
		}
		if !d.done() {
			return inodeValue{}, corrupt(key, "bad inode")
		}
		in.accounted = in.accountedState()
		return inodeValue{in: in}, nil
	default:
		return inodeValue{}, corrupt(key, "unknown format version")
	}
}

// Inode returns an inode, or fsapi.Stale if it does not exist. Repeated calls in one transaction return the same pointer.
func (tx *Tx) Inode(ino fsapi.Ino) (*Inode, error) {
	if in := tx.loaded.find(ino); in != nil {
		return in, nil
	}
	in, err := tx.loadInode(ino)
	if err == nil {
		tx.loaded.add(in)
	}
	return in, err
}

// loadInode reads an inode through the store's cache, without adding it to the transaction's loaded set.
func (tx *Tx) loadInode(ino fsapi.Ino) (*Inode, error) {
	if h := tx.s.inodes.get(tx.vol, ino); h != nil {
		if in := tx.useCachedValue(h); in != nil {
			return in, nil
		}
		if in := tx.readAtCachedLocation(h); in != nil {
			return in, nil
		}
	}
	p, err := tx.readInodeValue(ino)
	if err != nil || p.in != nil {
		return p.in, err
	}
	in, err := tx.followPointer(ino, p)
	if err == nil && !tx.inSnapshotView {
		tx.s.inodes.put(tx.vol, in, 0)
	}
	return in, err
}

// readAtCachedLocation returns nil if the cached dentry no longer embeds the inode or cannot be read.
func (tx *Tx) readAtCachedLocation(h *cachedInode) *Inode {
	if !h.in.embedded {
		return nil
	}
	e, ok, err := tx.readDentry(h.in.Parent, h.in.Name)
	if err != nil || !ok || !e.embedded || e.Ino != h.in.Ino {
		return nil
	}
	return e.inode(h.in.Parent, h.in.Name)
}

// readInodeValue reads the inode table. It returns fsapi.Stale for a missing inode.
func (tx *Tx) readInodeValue(ino fsapi.Ino) (inodeValue, error) {
	tx.key = inoKey(tx.key, tabInode, tx.vol, ino)
	v, ok, err := tx.r.Get(tx.key)
	if err != nil {
		return inodeValue{}, err
	}
	if !ok {
		return inodeValue{}, fsapi.Errorf(fsapi.Stale, "inode %d of volume %d is gone", ino, tx.vol)
	}
	return decodeInode(tx.key, v, ino)
}

// followPointer reads the inode embedded in the dentry that p points to.
func (tx *Tx) followPointer(ino fsapi.Ino, p inodeValue) (*Inode, error) {
	name := string(p.name)
	e, ok, err := tx.readDentry(p.dir, name)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, corrupt(tx.key, "an inode points to this name, which does not exist")
	}
	if !e.embedded || e.Ino != ino {
		return nil, corrupt(tx.key, "an inode points to this name, which holds another")
	}
	return e.inode(p.dir, name), nil
}

// parentOf returns the directory of an inode's primary name, or 0 for the root and orphans. It is cheaper than Inode.
func (tx *Tx) parentOf(ino fsapi.Ino) (fsapi.Ino, error) {
	if in := tx.loaded.find(ino); in != nil {
		return in.Parent, nil
	}
	p, err := tx.readInodeValue(ino)
	if err != nil {
		return 0, err
	}
	if p.in != nil {
		tx.loaded.add(p.in)
		return p.in.Parent, nil
	}
	return p.dir, nil
}

// putInode writes an inode's record and updates the ledger.
func (tx *Tx) putInode(in *Inode) {
	tx.acct.accountInode(in, in.accountedState())
	tx.extentEnds.stamp(in)
	tx.val = appendStored(tx.val[:0], in)
	tx.key = tx.recordKey(tx.key, in)
	tx.w.Put(tx.key, tx.val)
	tx.rememberWritten(in)
}

// appendStored encodes the value stored under recordKey.
func appendStored(b []byte, in *Inode) []byte {
	if in.embedded {
		return appendDentry(b, in)
	}
	return appendInode(b, in)
}

// embedInode stores an inode in the dentry dir/name and points the inode table to it.
func (tx *Tx) embedInode(in *Inode, dir fsapi.Ino, name string, cookie uint64) {
	in.embedded, in.Parent, in.Name, in.cookie = true, dir, name, cookie
	tx.key = inoKey(tx.key, tabInode, tx.vol, in.Ino)
	tx.val = appendPointer(tx.val[:0], dir, name)
	tx.w.Put(tx.key, tx.val)
	tx.putInode(in)
}

// touchCtime sets Ctime and advances the change counter.
func (tx *Tx) touchCtime(in *Inode) {
	in.Ctime = tx.Now()
	in.Change = max(in.Change, MinChange(fsapi.Ino(tx.numbers.changeEpochStart.Load()), in.Ino)) + 1
}

// SetInode stores Mode, Uid, Gid, Rdev, Skew, Size, the times and Flags of an inode read in this transaction, and
// increments Change. The caller must not modify Nlink, Used, Parent or Name.
func (tx *Tx) SetInode(in *Inode) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if in.Size < 0 || in.Size > fsapi.MaxFileSize {
		return fsapi.Errorf(fsapi.FileTooBig, "inode %d: size %d is not within 0 to %d", in.Ino, in.Size, int64(fsapi.MaxFileSize))
	}
	in.Mode &= fsapi.ModeMask
	in.Change++
	tx.putInode(in)
	return nil
}

// IsAncestor reports whether a is ino or above it, by primary names.
func (tx *Tx) IsAncestor(a, ino fsapi.Ino) (bool, error) {
	for depth := 0; ino != 0; depth++ {
		if ino == a {
			return true, nil
		}
		if depth == maxDepth {
			return false, errDepth(ino)
		}
		var err error
		if ino, err = tx.parentOf(ino); err != nil {
			return false, err
		}
	}
	return false, nil
}

// maxDepth limits walks towards the root, so that a cycle in damaged metadata cannot hang them.
const maxDepth = 1 << 20

func errDepth(ino fsapi.Ino) error {
	return fsapi.Errorf(fsapi.Corrupt, "inode %d does not reach the root within %d steps; run strake fsck", ino, maxDepth)
}

func timeOf(nanos int64) time.Time { return time.Unix(0, nanos).UTC() }
