package offline

import (
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// If a batch removes a file and gives its name to another, as a rename over it does, the old one stays until its successor is
// complete on the server. One transaction then replaces it, so the name has a whole version at every instant (D2). If the
// successor never gets the name, the old file is kept.

// newNames returns the files that a batch creates or renames, by their last names.
func newNames(all []*delivery) map[vfs.HardLink]*delivery {
	byName := map[vfs.HardLink]*delivery{}
	for _, d := range all {
		if len(d.Names) > 0 && !d.Removed && !d.Deleted && (d.Made == nil && d.renames() || d.Made != nil && d.Made.Type == fsapi.TypeRegular) {
			byName[d.Names[len(d.Names)-1]] = d
		}
	}
	return byName
}

// yieldName leaves the removal of the existing file to the successor that wants its name, and reports whether there is one.
func (d *delivery) yieldName(at vfs.HardLink) bool {
	if d.hasForeignContent() {
		return false
	}
	d.successor = d.byNewName[at]
	return d.successor != nil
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
	err := d.removeDurably(&to, vfs.Op{Kind: vfs.OpRemove, IfIno: old.Ino, IfChange: old.existing.Change}, vfs.Op{Kind: vfs.OpRename, Path: source, To: target})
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
	d.lacksWrites = d.changesContent()
	failure := d.successor.failure
	switch {
	case d.replaced:
		failure = nil
	case failure == nil || isRefusal(failure):
		failure = nil
		d.drop("was not replaced, since its new version could not take the name")
	}
	d.ended = true
	d.onEnd(d, failure)
}
