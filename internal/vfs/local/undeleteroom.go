package local

import (
	"context"
	"hash/maphash"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// checkRoom returns fsapi.Quota if what p restores does not fit. A plan that has begun is completed, so it would take
// whatever space is freed later, and until then keep the trash from expiring. The sum errs low: it must refuse nothing that fits.
func (tr *trashRestorer) checkRoom(ctx context.Context, fs *FS, p *undeletePlan) error {
	r := returning{
		dirs: map[fsapi.Ino]bool{}, names: map[uint64]bool{}, seed: maphash.MakeSeed(), byOwner: map[fsapi.Owner]fsapi.Usage{},
	}
	dir := p.Top
	if p.Dir != 0 {
		top, err := fs.TrashEntry(ctx, p.Top)
		if err != nil {
			return err
		}
		dir = p.Dir
		r.add(top)
	}
	err := tr.forEachEntry(ctx, fs, p, func(e *TrashEntry, below bool) (bool, error) {
		if e.Deleted.UnixNano() < p.Since {
			return false, nil
		}
		if !below || e.CopyOf != 0 && !p.WithCopies {
			return true, nil
		}
		ok, err := r.takeName(ctx, fs, e)
		if ok && !e.IsRemovedLink {
			r.add(e)
		}
		return true, err
	})
	if err != nil {
		return err
	}
	return fs.view(ctx, func(tx *meta.Tx) error {
		meta.SkipRestoredQuotas(tx, p.Quotas)
		return meta.CheckRoom(tx, dir, r.total, r.byOwner)
	})
}

// returning is what a plan would have restored so far.
type returning struct {
	dirs    map[fsapi.Ino]bool
	names   map[uint64]bool // hashes of directory and name, to save memory
	seed    maphash.Seed
	total   fsapi.Usage
	byOwner map[fsapi.Owner]fsapi.Usage
}

// takeName reports whether restoreInPlace would restore e. If so, older entries cannot have its name.
func (r *returning) takeName(ctx context.Context, fs *FS, e *TrashEntry) (bool, error) {
	type dentry struct {
		dir  fsapi.Ino
		name string
	}
	key := maphash.Comparable(r.seed, dentry{e.Parent, e.Name})
	if r.names[key] {
		return false, nil
	}
	r.names[key] = true
	if r.dirs[e.Parent] {
		return true, nil
	}
	if trashed, err := fs.isTrashed(e.Parent); err != nil || trashed {
		return false, err
	}
	err := fs.view(ctx, func(tx *meta.Tx) error {
		_, err := tx.Lookup(e.Parent, e.Name)
		return err
	})
	if fsapi.KindOf(err) == fsapi.NotExist {
		return true, nil
	}
	return false, err
}

func (r *returning) add(e *TrashEntry) {
	if e.Attr.Type == fsapi.TypeDirectory {
		r.dirs[e.Ino] = true
	}
	plus := func(u fsapi.Usage) fsapi.Usage {
		return fsapi.Usage{Bytes: u.Bytes + e.Attr.Used, Inodes: u.Inodes + 1}
	}
	r.total = plus(r.total)
	for _, o := range ownersOf(&e.Attr) {
		r.byOwner[o] = plus(r.byOwner[o])
	}
}
