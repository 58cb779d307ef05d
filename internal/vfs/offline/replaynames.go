package offline

import (
	"errors"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file has the steps of a replay that create, move and remove names.

// currentName returns the name among some that the entry's inode has at the server. If it has none of them, the change
// was made already, or another client has moved the file, and name is nil.
func (d *delivery) currentName(names []vfs.HardLink) (name *vfs.HardLink, err error) {
	for _, n := range names {
		a, err := d.session.Lookup(d.ctx, d.cred, n.Dir, n.Name)
		if err != nil && !gone(err) {
			return nil, err
		} else if err == nil && a.Ino == d.Ino {
			name = &n
		}
	}
	return name, nil
}

// unlink replays a removal, unless that would delete what another client has written.
func (d *delivery) unlink() error {
	at, err := d.currentName(d.Names)
	if at == nil {
		return err
	}
	if d.hasForeignContent() {
		d.drop("was not removed: it was changed on the server meanwhile")
		return nil
	}
	d.lacksWrites = d.lacksWrites || d.existing.Nlink == 1 && d.changesContent()
	if err = d.removeDurably(at, d.removal()); errors.Is(err, fsapi.Precondition) || gone(err) {
		return d.errChanged()
	}
	return err
}

// removal returns the operation that removes the existing inode's name, without its path.
func (d *delivery) removal() vfs.Op {
	op := vfs.Op{Kind: vfs.OpRemove, IfIno: d.Ino}
	if a := d.existing; a.Type == fsapi.TypeRegular && a.Nlink == 1 {
		op.IfChange = a.Change // the call may wait out another outage
	}
	return op
}

// hasForeignContent reports whether a removal would delete what another client has written.
func (d *delivery) hasForeignContent() bool {
	a := d.existing
	return a.Type == fsapi.TypeRegular && a.Nlink == 1 && a.Size > 0 && !d.Lineage.Includes(a)
}

func (d *delivery) pathOf(at vfs.HardLink) (string, error) {
	dir, err := vfs.PathOf(d.ctx, d.session, at.Dir)
	return path.Join(dir, at.Name), err
}

// removeDurably runs op on a name, and with it the operations that follow.
func (d *delivery) removeDurably(at *vfs.HardLink, op vfs.Op, then ...vfs.Op) (err error) {
	if op.Path, err = d.pathOf(*at); err != nil {
		return err
	}
	if _, synced, err := d.session.BatchAndSync(d.ctx, d.cred, append([]vfs.Op{op}, then...), at.Dir); err != nil || synced {
		return err
	}
	return d.session.Syncfs(d.ctx)
}

func (d *delivery) removeDirIfEmpty() (done bool, err error) {
	if !d.Removed || !d.isDir() {
		return false, nil
	}
	at, err := d.currentName(d.Names)
	if at != nil {
		err = d.session.Rmdir(d.ctx, d.cred, at.Dir, at.Name)
	}
	if errors.Is(err, fsapi.NotEmpty) {
		return false, nil
	}
	return true, err
}

// finishRename is the last step of a file that the server has.
func (d *delivery) finishRename() (done bool, err error) {
	if d.existing == nil || d.isDir() {
		return false, nil
	}
	at, err := d.rename()
	if at != nil && (isRefusal(err) || errors.Is(err, fsapi.Exist) || errors.Is(err, errIncomplete)) {
		d.drop("still has its old name %q: %v", at.Name, err)
		return true, nil
	}
	return true, err
}

var errIncomplete = errors.New("it lacks its latest writes")

// rename gives the file its last name. If another file of the batch has that, it moves that one first. It returns the
// name that the file had.
func (d *delivery) rename() (from *vfs.HardLink, err error) {
	// Where files have swapped names, one of them steps aside. It must be found there after an interruption.
	aside := vfs.HardLink{Dir: d.Names[0].Dir, Name: d.conflictName(d.name(), 1, false)}
	names := append(slices.Clone(d.Names[:len(d.Names)-1]), aside)
	if from, err = d.currentName(names); from == nil {
		return nil, err
	}
	moveTo := func(dir fsapi.Ino, name string) error {
		return d.move(*from, vfs.HardLink{Dir: dir, Name: name})
	}
	if d.keepsName {
		return from, errIncomplete
	} else if d.moving {
		return from, moveTo(aside.Dir, aside.Name)
	}
	d.moving = true
	defer func() { d.moving = false }()
	dir, err := d.makeParents()
	if err != nil {
		return from, err
	}
	occupant, _ := d.session.Lookup(d.ctx, d.cred, dir, d.name()) // after an error the rename itself decides
	if other := d.byIno[occupant.Ino]; other == d {
		return from, nil
	} else if other != nil && other.existing != nil && other.renames() && !other.ended {
		if _, err := other.rename(); err != nil {
			return from, err
		}
		if from, err = d.currentName(names); from == nil {
			return nil, err
		}
	}
	return from, moveTo(dir, d.name())
}

func (d *delivery) makeDir() (done bool, err error) {
	if d.existing != nil || !d.isDir() {
		return false, nil
	}
	err = d.mknod()
	return d.existing == nil, err
}

// makeFile is the last step of a file that the server does not have.
func (d *delivery) makeFile() (done bool, err error) {
	switch {
	case d.isDir():
		return false, nil
	case d.Made == nil && len(d.Ranges) == 0:
		if d.Truncated || d.HasMode || d.renames() {
			d.drop("was not changed: it was deleted or replaced on the server meanwhile, or the server refused")
		}
		return true, nil
	case d.Made != nil && d.Made.Type != fsapi.TypeRegular:
		return true, d.mknod()
	}
	dir, err := d.makeParents()
	if err != nil {
		return false, err
	}
	return true, d.create(dir, d.name(), nil, false)
}

// finishDir is the last step of a directory. Its times are set after its entries have changed them.
func (d *delivery) finishDir() (done bool, err error) {
	if d.Removed { // it has another client's files, or was made again
		return true, nil
	}
	return true, d.setAttributes(d.existing)
}

// mknod creates a directory, symlink or special file, and sets existing. Nothing is lost if an equivalent one has its
// name, as after an earlier attempt.
func (d *delivery) mknod() error {
	dir, err := d.makeParents()
	if err != nil {
		return err
	}
	a, err := d.session.Mknod(d.ctx, d.cred, dir, d.name(), *d.Made)
	if err == nil {
		d.existing = &a
		d.onBegin(d.entry)
		return d.setAttributes(&a)
	} else if !errors.Is(err, fsapi.Exist) {
		return err
	}
	a, err = d.session.Lookup(d.ctx, d.cred, dir, d.name())
	target := ""
	if err == nil && a.Type == fsapi.TypeSymlink {
		target, err = d.session.Readlink(d.ctx, a.Ino)
	}
	switch {
	case err != nil:
		return err
	case a.Type != d.Made.Type || target != d.Made.Target:
		d.drop("was not created: its name was taken on the server meanwhile")
	case d.begun:
		d.existing = &a
		return d.setAttributes(&a)
	default:
		d.dropMode(&a)
	}
	return nil
}

// makeParents returns the directory of the entry's path, and creates missing ancestors. Those that the batch does not
// describe get mode 0700, because their original permissions are unknown.
func (d *delivery) makeParents() (fsapi.Ino, error) {
	if parent := d.madeParent(); parent != nil {
		if parent.existing == nil && !parent.ended { // a rename needs it before its turn, in a step that is not parallel
			if err := parent.mknod(); err != nil {
				return 0, err
			}
		}
		if parent.existing != nil {
			return parent.existing.Ino, nil
		}
	}
	dir, names := fsapi.RootIno, d.Path
	if d.Anchor.Ino != 0 {
		a, err := d.session.Getattr(d.ctx, d.Anchor.Ino)
		if err == nil && a.Nlink > 0 && a.Btime.Equal(d.Anchor.Btime) {
			dir, names = a.Ino, d.Anchor.Below
		} else if err != nil && !gone(err) {
			return 0, err
		}
	}
	if len(names) == 0 {
		return 0, fsapi.Errorf(fsapi.NotDir, "its directory is not known")
	}
	for _, name := range names[:len(names)-1] {
		a, err := d.session.Lookup(d.ctx, d.cred, dir, name)
		if errors.Is(err, fsapi.NotExist) {
			a, err = d.session.Mknod(d.ctx, d.cred, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
		}
		if errors.Is(err, fsapi.Exist) { // another delivery was faster
			a, err = d.session.Lookup(d.ctx, d.cred, dir, name)
		}
		if err != nil {
			return 0, err
		}
		if dir = a.Ino; a.Type != fsapi.TypeDirectory {
			return 0, fsapi.Errorf(fsapi.NotDir, "%s is no longer a directory", name)
		}
	}
	return dir, nil
}

// madeParent returns the delivery of the entry's directory if the batch creates that, and otherwise nil.
func (d *delivery) madeParent() *delivery {
	if len(d.Names) == 0 || d.Removed {
		return nil
	}
	if parent := d.byIno[d.Names[len(d.Names)-1].Dir]; parent != nil && parent.Made != nil {
		return parent
	}
	return nil
}
