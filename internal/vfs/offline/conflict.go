package offline

import (
	"errors"
	"fmt"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namesake"
	"github.com/strakefs/strake/internal/vfs"
)

// partialMark is in the name of a copy that has the unsent writes, but not the rest of the version that they changed.
const partialMark = "partial"

// copyBeside puts the entry's version of an existing file into a conflict copy. ours means that no other client has
// written to the file.
func (d *delivery) copyBeside(ours bool) error {
	dir, name, err := d.session.Parent(d.ctx, d.Ino)
	if len(d.Names) == 0 && (gone(err) || isRefusal(err)) {
		name = d.name()
		dir, err = d.makeParents()
	}
	if err != nil {
		return err
	}
	if d.renames() {
		name = d.name()
	}
	if !d.needsServer() {
		return d.create(dir, name, nil, false)
	}
	// The kernel has not checked that the writer may read what the file has now.
	reader := *d.cred
	reader.KernelChecked = false
	if err := d.session.Access(d.ctx, &reader, d.Ino, readAccess); isRefusal(err) {
		return d.create(dir, name, nil, false)
	} else if err != nil {
		return err
	}
	return d.create(dir, name, d.existing, ours)
}

const readAccess = 4 // R_OK

// create writes the entry's bytes into a new file, on top of a copy of base unless that is nil. ours means that base is
// the version that they were written against. The file is built under a temporary name and renamed once it is durable.
// It is named as a conflict copy, unless it is a new file that nothing keeps from its own name.
func (d *delivery) create(dir fsapi.Ino, name string, base *fsapi.Attr, ours bool) error {
	partial := d.Damaged || d.Unfinished || d.needsServer() && !ours
	to, ino, err := d.chooseName(dir, name, partial)
	if err != nil {
		return err
	}
	if ino == 0 {
		n := vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600} // the user has not allowed others to read a conflict copy
		if to == name {
			n = *d.Made
		}
		if ino, err = d.publish(dir, to, n, base); err != nil {
			return err
		}
	}
	d.holder = ino
	if d.Damaged {
		d.drop("has lost writes that this computer's disk has damaged. %q has the others", to)
	} else if partial && (base == nil || d.Lineage.WentBack(base)) {
		d.drop("is no longer on the server in the version that this computer changed. %q has the changes, but the rest of it is older or zeros", to)
	}
	if to != name {
		at, _ := vfs.PathOf(d.ctx, d.session, dir) // the path is only for messages
		d.conflict = path.Join(at, to)
	}
	return nil
}

// chooseName returns the first name for a new file that is free or waits to be replaced, or at which an earlier attempt has left it as
// the inode existing.
func (d *delivery) chooseName(dir fsapi.Ino, name string, partial bool) (to string, existing fsapi.Ino, err error) {
	attempt := 1
	if d.Made != nil && d.existing == nil && !d.Locked && !partial {
		attempt = 0
	}
	for ; ; attempt++ {
		to = d.conflictName(name, attempt, partial)
		a, err := d.session.Lookup(d.ctx, d.cred, dir, to)
		if errors.Is(err, fsapi.NotExist) {
			return to, 0, nil
		} else if err != nil {
			return "", 0, err
		}
		if attempt == 0 && d.predecessor(a.Ino) != nil {
			return to, 0, nil
		}
		same, err := d.isAppliedTo(&a)
		if err != nil && !isRefusal(err) {
			return "", 0, err
		}
		if same && (d.Made == nil || a.Size == d.Size) {
			return to, a.Ino, nil
		}
	}
}

func (d *delivery) publish(dir fsapi.Ino, name string, n vfs.NewNode, base *fsapi.Attr) (_ fsapi.Ino, err error) {
	a, f, err := d.createTemp(dir, n, vfs.OpenWrite)
	if err != nil {
		return 0, err
	}
	defer func() {
		if err != nil {
			_ = d.removeTemp(dir) // on failure the next attempt removes it
		}
	}()
	if err = d.copyBase(base, f); err == nil {
		err = d.write(f)
	}
	if err != nil {
		d.emptyTemp(f)
	}
	_ = f.Close() // setAttributes reports lost writes
	if err != nil {
		return 0, err
	}
	if err := d.setAttributes(&a); err != nil {
		return 0, err
	}
	return a.Ino, d.move(vfs.HardLink{Dir: dir, Name: d.tempName()}, vfs.HardLink{Dir: dir, Name: name})
}

// copyBase writes the content on which the entry's writes are applied: the entry's own Base if it has one, and
// otherwise that of the server's file base, which may be nil.
func (d *delivery) copyBase(base *fsapi.Attr, to vfs.File) error {
	if base == nil {
		_, err := to.WriteAt(d.ctx, d.Base, 0)
		return err
	}
	size := base.Size
	if d.Truncated {
		size = min(size, d.Floor)
	}
	from, err := d.session.Open(d.ctx, d.cred, base.Ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }()
	for off, n := int64(0), int64(1); err == nil && off < size && n > 0; off += n {
		n, err = from.CopyRange(d.ctx, off, to, off, size-off)
	}
	return err
}

// conflictName returns name for attempt 0, and a name like "essay (conflict HOST 2006-01-02 1504).txt" for
// attempt 1. Later attempts add their number.
func (d *delivery) conflictName(name string, attempt int, partial bool) string {
	if attempt == 0 {
		return name
	}
	host, _, _ := strings.Cut(strings.ReplaceAll(d.host, "/", "-"), ".")
	mark := fmt.Sprintf("conflict %.40s %s", host, d.batch.At.Format("2006-01-02 1504"))
	if attempt > 1 {
		mark += fmt.Sprint(" ", attempt)
	}
	if partial {
		mark += " " + partialMark
	}
	return namesake.Mark(name, mark)
}
