package meta

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// PartialRevert takes a volume back to an earlier state, except for what was promised to stay: directories and files with
// ack=remote in either state, and files under retention. It compares the two trees by path. A later file moves to lost+found, or is
// deleted if it is not whole, and an earlier one is created again: in lost+found, if its place stays taken. Snapshots and the trash
// stay as they are. Not for concurrent use.
type PartialRevert struct {
	Volume fsapi.VolumeID
	// LaterDir and EarlierDir are directories in lost+found.
	LaterDir, EarlierDir string
	// IsVersioned reports whether a directory is a bucket with versions. Below it, the entries for which IsVersion is true stay as they are.
	IsVersioned, IsVersion func(*Tx, *Inode) (bool, error)
	// OnLater is told of each later file that has left its place.
	OnLater func(path string, rescued bool)
	// OnDisplaced is told of each earlier file or directory that is in EarlierDir.
	OnDisplaced func(path string)

	x         *Incomplete
	now, then volumeAt
	created   map[fsapi.Ino]fsapi.Ino // the copies of earlier files with several names
}

// volumeAt reads a volume in one state, with caches of its own.
type volumeAt struct {
	s   *Store
	vol fsapi.VolumeID
	r   kv.Reader
}

func newVolumeAt(vol fsapi.VolumeID, r kv.Reader) volumeAt {
	return volumeAt{newStore(nil, Options{}), vol, r}
}

// tx returns a new Tx, because each holds every inode that it has loaded.
func (s volumeAt) tx() *Tx { return s.s.newReadTx(s.vol, s.r) }

// place is a path, with what the two states have there. Either may be nil.
type place struct {
	names     []string
	parent    fsapi.Ino // in Incomplete.Store
	now, then *Inode
	versioned bool // it is in such a bucket
}

func (p *place) name() string { return p.names[len(p.names)-1] }
func (p *place) path() string { return "/" + path.Join(p.names...) }

// Run changes x.Store, of which now is a snapshot.
func (r *PartialRevert) Run(ctx context.Context, x *Incomplete, now, then kv.Reader) error {
	r.x, r.now, r.then, r.created = x, newVolumeAt(r.Volume, now), newVolumeAt(r.Volume, then), map[fsapi.Ino]fsapi.Ino{}
	later, err := r.now.tx().Inode(fsapi.RootIno)
	if err != nil {
		return err
	}
	earlier, err := r.then.tx().Inode(fsapi.RootIno)
	if err != nil {
		return err
	}
	return r.revertDir(ctx, fsapi.RootIno, place{now: later, then: earlier})
}

// KeepDeleted copies a file of the earlier state to EarlierDir if it has been deleted, and no other has its path. It does not need Run.
func (r *PartialRevert) KeepDeleted(ctx context.Context, x *Incomplete, then kv.Reader, f *RemainingFile) error {
	if r.x == nil {
		r.x, r.then, r.created = x, newVolumeAt(r.Volume, then), map[fsapi.Ino]fsapi.Ino{}
	}
	p, deleted := place{names: append(slices.Clip(f.Dirs), f.Name), parent: fsapi.RootIno, then: f.Inode}, false
	err := x.Store.View(ctx, r.Volume, func(tx *Tx) error {
		in, err := tx.Inode(f.Ino)
		if err := ignoreKind(err, fsapi.Stale); err != nil || in != nil && in.Nlink > 0 {
			return err
		}
		if in, err = tx.Inode(fsapi.RootIno); err != nil {
			return err
		}
		for i := 0; i < len(p.names) && err == nil; i++ {
			in, err = tx.Lookup(in.Ino, p.names[i])
		}
		deleted = err != nil
		return ignoreKind(err, fsapi.NotExist, fsapi.NotDir)
	})
	if err == nil && deleted {
		if err = x.checkContent(ctx, r.then.tx(), f.Inode); err == nil {
			return r.displaceEarlier(ctx, p)
		}
	}
	return ignoreKind(err, fsapi.Lost, fsapi.Stale, fsapi.NotExist) // the last two: its volume is deleted, too
}

// revertDir reverts the entries of the directories at a place. dir is the one in Incomplete.Store.
func (r *PartialRevert) revertDir(ctx context.Context, dir fsapi.Ino, at place) error {
	promised, err := r.isPromised(at)
	if err == nil && !at.versioned && at.now != nil {
		at.versioned, err = r.IsVersioned(r.now.tx(), at.now)
	}
	if err != nil {
		return err
	}
	visit := func(name string, onlyEarlier bool) error {
		p := place{names: append(slices.Clip(at.names), name), parent: dir, versioned: at.versioned}
		var nowErr, thenErr error
		p.now, nowErr = r.now.entry(at.now, name)
		p.then, thenErr = r.then.entry(at.then, name)
		version, versionErr := r.isVersion(p)
		switch err := cmp.Or(nowErr, thenErr, versionErr, ctx.Err()); {
		case err != nil || version || onlyEarlier && p.now != nil || dir == fsapi.RootIno && name == LostAndFoundName:
			return err
		case isDirectory(p.now) && p.then != nil && p.now.Ino == p.then.Ino: // it may have a policy of its own
			return r.revertDir(ctx, p.now.Ino, p)
		case promised || isUnchanged(p.now, p.then):
			return nil
		}
		return r.revertEntry(ctx, p)
	}
	if err := r.now.eachName(at.now, func(name string) error { return visit(name, false) }); err != nil {
		return err
	}
	return r.then.eachName(at.then, func(name string) error { return visit(name, true) })
}

func (r *PartialRevert) isVersion(p place) (bool, error) {
	switch {
	case p.versioned && p.now != nil:
		return r.IsVersion(r.now.tx(), p.now)
	case p.versioned && p.then != nil:
		return r.IsVersion(r.then.tx(), p.then)
	}
	return false, nil
}

func isDirectory(in *Inode) bool { return in != nil && in.Type == fsapi.TypeDirectory }

func isUnchanged(now, then *Inode) bool {
	return now != nil && then != nil && now.Ino == then.Ino && now.Size == then.Size && now.Mtime.Equal(then.Mtime) && now.Ctime.Equal(then.Ctime)
}

// entry is Lookup, with nil for a missing directory or name.
func (s volumeAt) entry(dir *Inode, name string) (*Inode, error) {
	if dir == nil {
		return nil, nil
	}
	in, err := s.tx().Lookup(dir.Ino, name)
	if errors.Is(err, fsapi.NotExist) {
		return nil, nil
	}
	return in, err
}

// eachName calls fn for the names in a directory, which may be nil.
func (s volumeAt) eachName(dir *Inode, fn func(name string) error) error {
	for after := ""; dir != nil; {
		page, err := s.tx().ReadDir(dir.Ino, after, filesPage)
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			if err := fn(page[i].Name); err != nil {
				return err
			}
		}
		after = page[len(page)-1].Name
	}
	return nil
}

// isPromised reports whether a place has ack=remote or retention, or its later inode had ack=remote elsewhere.
func (r *PartialRevert) isPromised(p place) (bool, error) {
	earlier := []*Inode{p.then}
	if p.now != nil {
		if remote, err := r.now.tx().acksRemote(p.now); err != nil || remote || p.now.Flags&HasRetention != 0 {
			return true, err
		}
		same, err := r.then.tx().Inode(p.now.Ino)
		if err := ignoreKind(err, fsapi.Stale, fsapi.NotExist); err != nil {
			return true, err
		}
		earlier = append(earlier, same)
	}
	for _, in := range earlier {
		if in == nil || in.Nlink == 0 {
			continue
		}
		if remote, err := r.then.tx().acksRemote(in); err != nil || remote {
			return true, err
		}
	}
	return false, nil
}

func ignoreKind(err error, kinds ...fsapi.Kind) error {
	if slices.Contains(kinds, fsapi.KindOf(err)) {
		return nil
	}
	return err
}

// revertEntry replaces the later entry at a place with the earlier one.
func (r *PartialRevert) revertEntry(ctx context.Context, p place) error {
	promised, err := r.isPromised(p)
	if err == nil && p.then != nil {
		err = r.x.checkContent(ctx, r.then.tx(), p.then)
	}
	if err != nil {
		return ignoreKind(err, fsapi.Lost) // the later file is all there is
	}
	if promised {
		return r.keepReplaced(ctx, p)
	}
	if p.now != nil {
		err = r.removeLater(ctx, p)
	}
	if err == nil && p.then != nil {
		err = r.createEarlier(ctx, p)
	}
	// The place stays taken if it holds something promised, if lost+found cannot take its path, or if a volume has its name now.
	if err == nil || ignoreKind(err, fsapi.NotEmpty, fsapi.Immutable, fsapi.Lost, fsapi.NameTooLong, fsapi.Exist, fsapi.NotDir, fsapi.NotPermitted) != nil {
		return err
	}
	return r.displaceEarlier(ctx, p)
}

// keepReplaced keeps the earlier file of a place whose later one is under retention and not whole.
func (r *PartialRevert) keepReplaced(ctx context.Context, p place) error {
	if p.now == nil || p.now.Flags&HasRetention == 0 {
		return nil
	}
	if whole, err := r.isWhole(ctx, p.now); err != nil || whole {
		return err
	}
	return r.displaceEarlier(ctx, p)
}

func (r *PartialRevert) isWhole(ctx context.Context, later *Inode) (bool, error) {
	return r.x.IsWhole(ctx, r.now.r, &RemainingFile{Inode: later, Volume: r.Volume})
}

// displaceEarlier copies the earlier entry of a place, if there is one, to lost+found.
func (r *PartialRevert) displaceEarlier(ctx context.Context, p place) error {
	if p.then == nil {
		return nil
	}
	err := r.update(ctx, p, func(tx *Tx, _ *Inode) error {
		dir, err := tx.LostAndFound(append([]string{r.EarlierDir}, p.names[:len(p.names)-1]...)...)
		if err == nil {
			p.parent = dir.Ino
		}
		return err
	})
	if err != nil {
		return err
	}
	r.OnDisplaced(p.path())
	return r.createEarlier(ctx, p)
}

// update runs a transaction on the parent of a place.
func (r *PartialRevert) update(ctx context.Context, p place, fn func(tx *Tx, parent *Inode) error) error {
	_, err := r.x.Store.Update(ctx, r.Volume, kv.UpdateOptions{}, func(tx *Tx) error {
		parent, err := tx.Inode(p.parent)
		if err != nil {
			return err
		}
		tx.SkipQuotas()
		tx.SkipQuotasOf(parent)
		tx.IgnoreVolumeQuota()
		tx.AllowAnyDepth()
		return fn(tx, parent)
	})
	return err
}

// removeLater empties a place. A directory goes file by file, since it could not be renamed across a quota.
func (r *PartialRevert) removeLater(ctx context.Context, p place) (err error) {
	whole := false
	if isDirectory(p.now) {
		err = r.revertDir(ctx, p.now.Ino, place{names: p.names, now: p.now, versioned: p.versioned})
	} else if whole, err = r.isWhole(ctx, p.now); err == nil && !whole {
		err = r.checkEarlierSelf(ctx, p.now)
	}
	if err != nil {
		return err
	}
	err = r.update(ctx, p, func(tx *Tx, parent *Inode) error {
		in, err := tx.Lookup(parent.Ino, p.name())
		switch {
		case err != nil:
			return err
		case isDirectory(in):
			return tx.Rmdir(parent, p.name(), in, UnlinkDelete)
		case !whole:
			return tx.Unlink(parent, p.name(), in, UnlinkDelete)
		}
		to, err := tx.LostAndFound(append([]string{r.LaterDir}, p.names[:len(p.names)-1]...)...)
		if err != nil {
			return err
		}
		return tx.Rename(parent, p.name(), in, to, p.name(), nil, false, UnlinkDelete)
	})
	if err == nil && !isDirectory(p.now) {
		r.OnLater(p.path(), whole)
	}
	return err
}

// checkEarlierSelf returns fsapi.Lost if a file was not whole in the earlier state either, under whatever name. What is left of it must stay.
func (r *PartialRevert) checkEarlierSelf(ctx context.Context, later *Inode) error {
	old := r.then.tx()
	was, err := old.Inode(later.Ino)
	if err != nil {
		return ignoreKind(err, fsapi.Stale, fsapi.NotExist)
	}
	return r.x.checkContent(ctx, old, was)
}

// createEarlier copies the earlier entry to its empty place.
func (r *PartialRevert) createEarlier(ctx context.Context, p place) error {
	was := p.then
	if ino, made := r.created[was.Ino]; made {
		return r.update(ctx, p, func(tx *Tx, parent *Inode) error {
			in, err := tx.Inode(ino)
			if err != nil {
				return err
			}
			return tx.Link(parent, p.name(), in)
		})
	}
	var ino fsapi.Ino
	err := r.update(ctx, p, func(tx *Tx, parent *Inode) error {
		in, err := tx.Create(parent, p.name(), NewInode{
			Type: was.Type, Mode: was.Mode, Uid: was.Uid, Gid: was.Gid, Rdev: was.Rdev, Target: was.Target, Atime: &was.Atime, Mtime: &was.Mtime,
		})
		if err != nil {
			return err
		}
		ino = in.Ino
		if err := r.copySettings(tx, in, was); err != nil || in.Type != fsapi.TypeRegular {
			return err
		}
		return r.enlist(tx, in, was)
	})
	switch {
	case err != nil:
		return err
	case isDirectory(was):
		return r.revertDir(ctx, ino, place{names: p.names, then: was, versioned: p.versioned})
	case was.Nlink > 1:
		r.created[was.Ino] = ino
	}
	if was.Type != fsapi.TypeRegular {
		return nil
	}
	return r.x.setContent(ctx, ino, r.then.tx(), was)
}

// copySettings gives a new inode the extended attributes, policy and quota of an earlier one. A retention has ended, or the
// file would still be there, and the former paths belong to entries of the trash.
func (r *PartialRevert) copySettings(tx *Tx, in, was *Inode) error {
	err := (&RemainingFile{Inode: was, Volume: r.Volume}).Xattrs(r.then.r, func(name string, value []byte) error {
		if name == fsapi.RetentionXattr || name == formerPathsXattr {
			return nil
		}
		return tx.CopyXattr(in, name, value)
	})
	if err != nil {
		return err
	}
	own, err := r.then.tx().Policy(was.Ino)
	if err == nil && !own.IsZero() {
		err = tx.SetPolicy(in, own)
	}
	if err != nil || !isDirectory(was) {
		return err
	}
	quota, err := r.then.tx().Quota(was.Ino)
	if err != nil || quota == (Quota{}) {
		return err
	}
	return tx.SetQuota(in, quota)
}

// enlist puts a new file on the lists of upkeep: of the uploads to clean up, and of the files that are to come under retention.
func (r *PartialRevert) enlist(tx *Tx, in, was *Inode) error {
	_, isUpload, err := r.then.r.Get(be64(uploadsKey(nil, r.Volume), uint64(was.Ino)))
	if err != nil {
		return err
	}
	if isUpload {
		return AddUpload(tx, in.Ino)
	}
	p, err := tx.EffectivePolicy(in)
	if err != nil || !p.Retention.On() {
		return err
	}
	return tx.AddAutoCommit(AutoCommit{Ino: in.Ino, Due: tx.s.Ages().Trusted.Add(p.Retention.Grace)})
}
