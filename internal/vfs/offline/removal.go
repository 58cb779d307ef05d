package offline

import (
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A program removes a file after it has written what takes its place, as gzip and a rename over a file do. A replay keeps that
// order (D2), although an entry does not say which new file belongs to which old one:
//
//   - If a file of the batch takes the old one's name, one transaction replaces it when that successor is complete on the server.
//   - Other files are removed last, unless their name or their directory's name is needed.
//   - If a new file does not arrive, the old ones stay.

// newNames returns what a batch creates or renames, by its last name.
func newNames(all []*delivery) map[vfs.HardLink]*delivery {
	byName := map[vfs.HardLink]*delivery{}
	for _, d := range all {
		if len(d.Names) > 0 && !d.Removed && !d.Deleted && (d.Made != nil || d.renames()) {
			byName[d.Names[len(d.Names)-1]] = d
		}
	}
	return byName
}

// beginRemoval decides when the existing file is removed.
func (d *delivery) beginRemoval() (done bool, err error) {
	at, err := d.currentName(d.Names)
	if at == nil {
		return true, err
	}
	switch next := d.byNewName[*at]; {
	case d.hasForeignContent():
	case next != nil && (next.Made == nil || next.Made.Type == fsapi.TypeRegular):
		d.successor = next
		return false, nil
	case next == nil && !d.needsNameOf(at.Dir):
		d.removeLast = true
		return false, nil
	}
	return true, d.unlink()
}

// needsNameOf reports whether the batch removes a directory, and gives its name or that of a removed parent to another inode.
func (r *replay) needsNameOf(dir fsapi.Ino) bool {
	for d := r.byIno[dir]; d != nil && d.Removed; d = r.byIno[d.Names[0].Dir] {
		if r.byNewName[d.Names[0]] != nil {
			return true
		}
	}
	return false
}

// removeLast makes the removals that have waited for all new content, and those of the directories that they empty.
func (r *replay) removeLast(all, childrenFirst []*delivery) {
	var failed *delivery // preferably one that will be tried again
	for _, d := range all {
		if d.failure != nil && !d.Removed && d.changesContent() && (failed == nil || isRefusal(failed.failure)) {
			failed = d
		}
	}
	for _, d := range all {
		switch waits := d.removeLast || d.Removed && d.isDir(); {
		case d.ended || !waits:
		case failed != nil && isRefusal(failed.failure):
			d.drop("was not removed, since the server has refused %q, which may have been meant to take its place", failed.path())
			d.end(nil)
		case failed != nil:
			d.end(failed.failure)
		default:
			d.removeLast = false
		}
	}
	r.step(all, parallelDeliveries, func(d *delivery) (done bool, err error) {
		if d.isDir() {
			return false, nil
		}
		return true, d.unlink()
	})
	r.removeDirs(childrenFirst)
}

// predecessor returns the delivery of an inode that waits for d to replace it, or nil.
func (d *delivery) predecessor(ino fsapi.Ino) *delivery {
	if old := d.byIno[ino]; old != nil && old.successor == d {
		return old
	}
	return nil
}

// move renames a file whose content is durable. It replaces nothing but the entry's predecessor.
func (d *delivery) move(from, to vfs.HardLink) error {
	occupant, _ := d.session.Lookup(d.ctx, d.cred, to.Dir, to.Name) // after an error the rename itself decides
	old := d.predecessor(occupant.Ino)
	if old == nil {
		return d.session.Rename(d.ctx, d.cred, from.Dir, from.Name, to.Dir, to.Name, vfs.RenameNoReplace)
	}
	source, errSource := d.pathOf(from)
	target, errTarget := d.pathOf(to)
	if err := errors.Join(errSource, errTarget); err != nil {
		return err
	}
	err := d.removeDurably(&to, old.removal(), vfs.Op{Kind: vfs.OpRename, Path: source, To: target})
	if errors.Is(err, fsapi.Precondition) || gone(err) {
		return d.errChanged()
	}
	old.replaced = err == nil
	return err
}

// finishReplaced ends the delivery of a removed file whose successor has ended. It makes no call.
func (d *delivery) finishReplaced() {
	if d.successor == nil || !d.successor.ended {
		return
	}
	d.lacksWrites = d.lacksWrites || d.existing.Nlink == 1 && d.changesContent()
	failure := d.successor.failure
	switch {
	case d.replaced:
		failure = nil
	case failure == nil || isRefusal(failure):
		failure = nil
		d.drop("was not replaced, since its new version could not take the name")
	}
	d.end(failure)
}
