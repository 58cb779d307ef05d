package meta

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// DiffKind says how a path differs between two states of a volume.
type DiffKind string

// The kinds of difference.
const (
	DiffCreated  DiffKind = "created"
	DiffRemoved  DiffKind = "removed"
	DiffModified DiffKind = "modified" // content or attributes, except atime
	DiffRenamed  DiffKind = "renamed"
)

// Difference is one path that differs. Paths are from the volume's root, with
// a leading slash.
type Difference struct {
	Kind DiffKind
	Ino  fsapi.Ino
	Type fsapi.FileType
	Path string // in the newer state; for DiffRemoved, in the older
	From string // DiffRenamed: in the older state
}

// Diff calls fn for each path that differs between snapshot from and the newer snapshot to (0 for the live tree). It
// reads only the history between them and new directories, not the whole tree. A directory is modified only if its own
// attributes changed. Diff returns fsapi.NotExist for an unknown snapshot, and Invalid if to is not newer.
func (s *Store) Diff(ctx context.Context, vol fsapi.VolumeID, from, to fsapi.SnapshotID, fn func(Difference) error) (err error) {
	if from == 0 || to != 0 && to <= from {
		return fsapi.Errorf(fsapi.Invalid, "snapshot %d is not newer than %d", to, from)
	}
	snap, err := s.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	d, live := &differ{ctx: ctx, fn: fn, live: snap}, s.newReadTx(vol, snap)
	if d.older, err = live.AtSnapshot(from); err != nil {
		return err
	}
	if d.newer, err = live.AtSnapshot(to); err != nil {
		return err
	}
	for _, ref := range live.volume.snaps {
		switch {
		case ref.id == from:
			d.inoLimit = ref.inoLimit
			fallthrough
		case ref.id > from && (to == 0 || ref.id < to):
			d.histories = append(d.histories, ref.id)
		}
	}
	if err := d.diffTable(tabDentry, d.diffDentry); err != nil {
		return err
	}
	return d.diffTable(tabInode, d.diffInode)
}

// differ holds the state of one Diff.
type differ struct {
	ctx          context.Context
	fn           func(Difference) error
	live         kv.Reader
	older, newer *Tx
	histories    []fsapi.SnapshotID
	inoLimit     fsapi.Ino // inodes from this number up were created after older
}

// diffTable calls fn, in order, for each key of an old inode that may have changed between the two states.
func (d *differ) diffTable(tab byte, fn func(k []byte) error) error {
	vol := d.older.vol
	return eachChangedKey(d.live, d.histories, volKey(nil, tab, vol), inoKey(nil, tab, vol, d.inoLimit), func(k []byte) error {
		if err := interrupted(d.ctx); err != nil {
			return err
		}
		d.older.loaded.reset()
		d.newer.loaded.reset()
		return fn(k)
	})
}

// diffDentry reports how the dentry with key k changed.
func (d *differ) diffDentry(k []byte) error {
	dir, name := keyIno(k), string(k[inoKeyLen:])
	was, had, err := d.older.readDentry(dir, name)
	if err != nil {
		return err
	}
	is, has, err := d.newer.readDentry(dir, name)
	switch {
	case err != nil:
		return err
	case had && has && was.Ino == is.Ino:
		if !was.embedded && !is.embedded {
			return nil // handled by diffInode
		}
		return d.compareInos(was.Ino, was.Ino)
	case had && has && was.Type == is.Type && is.Type != fsapi.TypeDirectory:
		replaced, err := d.isReplacement(was.Ino, is.Ino)
		if err != nil {
			return err
		}
		if replaced {
			return d.compareInos(was.Ino, is.Ino)
		}
	}
	if had {
		if err := d.reportOldName(was.Ino, dir, name); err != nil {
			return err
		}
	}
	if has {
		return d.reportNewName(&is, dir, name)
	}
	return nil
}

// isReplacement reports whether one inode replaced another without either having been renamed. Diff shows that as a
// modification of the path.
func (d *differ) isReplacement(was, is fsapi.Ino) (bool, error) {
	_, _, gone, err := d.detectRename(was)
	if err != nil || gone {
		return false, err
	}
	_, _, came, err := d.detectRename(is)
	return !came, err
}

// diffInode compares a hard-linked inode or the root.
func (d *differ) diffInode(k []byte) error {
	ino := keyIno(k)
	for _, tx := range []*Tx{d.older, d.newer} {
		p, err := tx.readInodeValue(ino)
		if err != nil && fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
		if err != nil || p.in == nil || p.in.Nlink == 0 {
			return nil
		}
	}
	return d.compareInos(ino, ino)
}

// linkedInode returns an inode, or nil if it is missing or has no name.
func linkedInode(tx *Tx, ino fsapi.Ino) (*Inode, error) {
	in, err := tx.Inode(ino)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Stale {
			return nil, nil
		}
		return nil, err
	}
	if in.Nlink == 0 {
		return nil, nil
	}
	return in, nil
}

// detectRename reports whether an inode lost its old primary name and has a new one that it did not have before. was
// and is are nil if it has no name in that state.
func (d *differ) detectRename(ino fsapi.Ino) (was, is *Inode, moved bool, err error) {
	if ino >= d.inoLimit || ino == fsapi.RootIno {
		return nil, nil, false, nil
	}
	if was, err = linkedInode(d.older, ino); err != nil || was == nil {
		return nil, nil, false, err
	}
	if is, err = linkedInode(d.newer, ino); err != nil || is == nil {
		return was, nil, false, err
	}
	e, ok, err := d.newer.readDentry(was.Parent, was.Name)
	if err != nil || ok && e.Ino == ino {
		return was, is, false, err
	}
	e, ok, err = d.older.readDentry(is.Parent, is.Name)
	return was, is, !ok || e.Ino != ino, err
}

// reportOldName reports a name that an inode no longer has as removed or renamed.
func (d *differ) reportOldName(ino, dir fsapi.Ino, name string) error {
	was, is, moved, err := d.detectRename(ino)
	if err != nil || was == nil {
		return err
	}
	from, err := d.older.pathOf(dir, name)
	if err != nil {
		return err
	}
	if !moved || was.Parent != dir || was.Name != name {
		return d.fn(Difference{Kind: DiffRemoved, Ino: ino, Type: was.Type, Path: from})
	}
	to, err := d.newer.pathOf(is.Parent, is.Name)
	if err != nil {
		return err
	}
	if err := d.fn(Difference{Kind: DiffRenamed, Ino: ino, Type: is.Type, Path: to, From: from}); err != nil {
		return err
	}
	return d.reportIfModified(was, is)
}

// reportNewName reports a created name and, for a new directory, its whole subtree.
func (d *differ) reportNewName(e *dentry, dir fsapi.Ino, name string) error {
	_, is, moved, err := d.detectRename(e.Ino)
	if err != nil || moved && is.Parent == dir && is.Name == name {
		return err // reportOldName reports the rename
	}
	path, err := d.newer.pathOf(dir, name)
	if err != nil {
		return err
	}
	if err := d.fn(Difference{Kind: DiffCreated, Ino: e.Ino, Type: e.Type, Path: path}); err != nil {
		return err
	}
	if e.Type != fsapi.TypeDirectory || e.Ino < d.inoLimit {
		return nil
	}
	for last := ""; d.ctx.Err() == nil; {
		page, err := d.newer.ReadDir(e.Ino, last, 256)
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			last = page[i].Name
			if err := d.reportNewName(&dentry{Attr: page[i].Attr}, e.Ino, last); err != nil {
				return err
			}
		}
		d.older.loaded.reset()
		d.newer.loaded.reset()
	}
	return d.ctx.Err()
}

// compareInos reports a modification if inode is of the newer state differs from inode was of the older.
func (d *differ) compareInos(was, is fsapi.Ino) error {
	a, err := d.older.Inode(was)
	if err != nil {
		return err
	}
	b, err := d.newer.Inode(is)
	if err != nil {
		return err
	}
	return d.reportIfModified(a, b)
}

func (d *differ) reportIfModified(was, is *Inode) error {
	same, err := d.sameInode(was, is)
	if err != nil || same {
		return err
	}
	path, err := d.newer.pathOf(is.Parent, is.Name)
	if err != nil {
		return err
	}
	return d.fn(Difference{Kind: DiffModified, Ino: is.Ino, Type: is.Type, Path: path})
}

// recordFlags are the flags that indicate separate records of an inode.
const recordFlags = HasACL | HasDefACL | HasPolicy | HasQuota

func (d *differ) sameInode(was, is *Inode) (bool, error) {
	switch {
	case was.Mode != is.Mode || was.Uid != is.Uid || was.Gid != is.Gid || was.Rdev != is.Rdev || was.Flags&recordFlags != is.Flags&recordFlags:
		return false, nil
	case was.Change == is.Change && was.Ctime.Equal(is.Ctime) && was.Ino == is.Ino:
		return true, nil
	case was.Type != fsapi.TypeDirectory && (was.Size != is.Size || !was.Mtime.Equal(is.Mtime) || was.Target != is.Target):
		return false, nil
	}
	// Times do not decide: mtime can be set, and rename and link change ctime.
	same, err := d.sameXattrsAndPolicy(was.Ino, is.Ino)
	if err != nil || !same || was.Type != fsapi.TypeRegular {
		return same, err
	}
	return d.sameContent(was.Ino, is.Ino)
}

func (d *differ) sameXattrsAndPolicy(was, is fsapi.Ino) (bool, error) {
	a, err := d.older.encodeXattrsAndPolicy(was)
	if err != nil {
		return false, err
	}
	b, err := d.newer.encodeXattrsAndPolicy(is)
	return bytes.Equal(a, b), err
}

// diffPage is how many extents are compared at a time.
const diffPage = 512

// sameContent reports whether two files map the same chunks at the same offsets.
func (d *differ) sameContent(was, is fsapi.Ino) (bool, error) {
	for at := int64(0); d.ctx.Err() == nil; {
		a, err := d.older.Extents(was, at, fsapi.MaxFileSize, diffPage)
		if err != nil {
			return false, err
		}
		b, err := d.newer.Extents(is, at, fsapi.MaxFileSize, diffPage)
		if err != nil || !slices.EqualFunc(a, b, sameExtent) {
			return false, err
		}
		if len(a) < diffPage {
			return true, nil
		}
		at = a[diffPage-1].End()
	}
	return false, d.ctx.Err()
}

func sameExtent(a, b fsapi.Extent) bool {
	return a.Off == b.Off && a.Len == b.Len && a.Kind == b.Kind && a.Chunk == b.Chunk && a.ChunkOff == b.ChunkOff
}

// encodeXattrsAndPolicy serializes both for comparison.
func (tx *Tx) encodeXattrsAndPolicy(ino fsapi.Ino) ([]byte, error) {
	p, err := tx.Policy(ino)
	if err != nil {
		return nil, err
	}
	all := appendPolicy(nil, p)
	err = scanPrefix(tx.peek, inoKey(nil, tabXattr, tx.vol, ino), func(k, v []byte) (bool, error) {
		if name := string(k[inoKeyLen:]); name != formerPathsXattr {
			all = putStr(putStr(all, name), string(v))
		}
		return true, nil
	})
	return all, err
}

// pathOf returns the absolute path of dir/name.
func (tx *Tx) pathOf(dir fsapi.Ino, name string) (string, error) {
	if dir == 0 {
		return "/", nil
	}
	path, err := tx.relativePath(dir, name)
	return "/" + path, err
}
