package offline

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namesake"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// courier applies the entries of a batch to the server, which may have any part of them already. It changes a file in
// place only if that is the version which they were made against, and removes nothing.
// To deliver an entry again does no harm.
type courier struct {
	session *remote.FS
	places  *places
	cred    *fsapi.Cred
	host    string
	dir     Dir
}

// isRefusal reports whether another attempt would fail in the same way.
func isRefusal(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Access, fsapi.NotPermitted, fsapi.Immutable, fsapi.NotDir, fsapi.NameTooLong, fsapi.FileTooBig, fsapi.Invalid:
		return err != nil
	}
	return false
}

func gone(err error) bool { return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) }

// delivery is the state of one entry's delivery.
type delivery struct {
	*courier
	*entry
	ctx  context.Context
	b    *batch
	data io.ReaderAt // nil: no bytes were written
}

// deliver returns when the entry's changes are durable at the server. conflict is the path of a conflict copy, or "".
func (c *courier) deliver(ctx context.Context, b *batch, e *entry) (conflict string, err error) {
	d := &delivery{courier: c, entry: e, ctx: ctx, b: b}
	if len(e.Ranges) > 0 && !b.stored {
		d.data = e.writes
	} else if len(e.Ranges) > 0 {
		f, err := os.Open(b.dataPath(e))
		if err != nil {
			return "", fsapi.Wrap(fsapi.IO, err, "read it")
		}
		defer func() { _ = f.Close() }()
		d.data = f
	}
	discards := c.session.Unsaved.Discards()
	if conflict, err = d.run(); err == nil {
		err = c.session.Unsaved.Commit(ctx)
	}
	switch {
	case err == nil && discards != c.session.Unsaved.Discards():
		err = fsapi.Errorf(fsapi.Lost, "the session has ended meanwhile")
	case isRefusal(err): // unless the server refuses the whole session, which may change
		if _, whole := c.session.Statfs(ctx, fsapi.RootIno); whole != nil {
			err = fsapi.Errorf(fsapi.IO, "%s", whole.Error())
		}
	}
	return conflict, err
}

func (d *delivery) run() (conflict string, err error) {
	a, err := d.session.Getattr(d.ctx, d.Ino)
	switch {
	case err != nil && !gone(err) && !isRefusal(err):
		return "", err
	case err != nil || a.Nlink == 0 || d.Made == nil && !a.Btime.Equal(d.Btime) || d.Made != nil && !d.isMade(&a):
		return d.recreate()
	}
	changed := !d.appliesTo(&a)
	if err := d.finishRename(); err != nil {
		return "", err
	}
	if a.Type != fsapi.TypeRegular {
		if changed && a.Type != fsapi.TypeDirectory { // whose counter moves with its entries
			return "", nil
		}
		return "", d.setAttributes(&a)
	}
	same, err := d.isIn(&a)
	// A change of attributes after a partial flush hides that from Lineage.Includes.
	if err == nil && !same && changed && (d.Begun || d.Lineage.Base.Change < a.Change && a.Change <= d.Lineage.Change) {
		var resumes bool
		resumes, err = d.breaksOffIn(&a)
		changed = !resumes
	}
	switch {
	case err != nil && !isRefusal(err):
		return "", err
	case same && changed:
		return "", nil
	case same && a.Mtime.Equal(d.Mtime):
		return "", d.setAttributes(&a)
	case !changed:
		if err := d.update(&a); !isRefusal(err) {
			return "", err
		}
	}
	if d.data == nil {
		return "", nil
	}
	dir, name, err := d.session.Parent(d.ctx, d.Ino)
	if err != nil && (gone(err) || isRefusal(err)) {
		return d.recreate()
	} else if err != nil {
		return "", err
	}
	return d.create(dir, name, &a, true)
}

// isMade reports whether a is the inode that the entry's deferred creation has made. The server may have corrected its
// time of creation.
func (d *delivery) isMade(a *fsapi.Attr) bool {
	if a.Btime.Equal(d.Btime) {
		return true
	}
	_, name, err := d.session.Parent(d.ctx, d.Ino)
	return err == nil && a.Type == d.Made.Type && name == d.name()
}

// finishRename makes the rename that the server lacks, unless the old name is gone or the new one is taken.
func (d *delivery) finishRename() error {
	if d.OldName == nil {
		return nil
	}
	a, err := d.session.Lookup(d.ctx, d.cred, d.OldName.Dir, d.OldName.Name)
	if err == nil && a.Ino == d.Ino {
		var dir fsapi.Ino
		if dir, err = d.makeParents(); err == nil {
			err = d.session.Rename(d.ctx, d.cred, d.OldName.Dir, d.OldName.Name, dir, d.name(), vfs.RenameNoReplace)
		}
	}
	if gone(err) || isRefusal(err) || errors.Is(err, fsapi.Exist) {
		return nil
	}
	return err
}

// recreate delivers an entry whose inode the server does not have.
func (d *delivery) recreate() (conflict string, err error) {
	if d.Made == nil && d.data == nil {
		return "", nil
	}
	dir, err := d.makeParents()
	if err != nil {
		return "", err
	}
	if d.Made == nil || d.Made.Type == fsapi.TypeRegular {
		return d.create(dir, d.name(), nil, d.Made == nil)
	}
	n := *d.Made
	if n.Type == fsapi.TypeDirectory {
		n.Mode |= 0o700 // its entries follow
	}
	a, err := d.session.Mknod(d.ctx, d.cred, dir, d.name(), n)
	if errors.Is(err, fsapi.Exist) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return "", d.setAttributes(&a)
}

// makeParents returns the directory of the entry's path. Those that it makes are private, as their permissions are not known.
func (d *delivery) makeParents() (fsapi.Ino, error) {
	if len(d.Path) == 0 {
		return 0, fsapi.Errorf(fsapi.NotDir, "its directory is not known")
	}
	dir := fsapi.RootIno
	for _, name := range d.Path[:len(d.Path)-1] {
		a, err := d.session.Lookup(d.ctx, d.cred, dir, name)
		if errors.Is(err, fsapi.NotExist) {
			a, err = d.session.Mknod(d.ctx, d.cred, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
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

// eachPart calls fn for the written bytes, a buffer at a time.
func (d *delivery) eachPart(fn func(p []byte, off int64) error) error {
	buf := make([]byte, min(d.bytes(), copyBuffer))
	for _, s := range d.Ranges {
		for off := s.Off; off < s.End; off += copyBuffer {
			p := buf[:min(s.End-off, copyBuffer)]
			if _, err := d.data.ReadAt(p, off); err != nil {
				return fsapi.Wrap(fsapi.IO, err, "read it")
			}
			if err := fn(p, off); err != nil {
				return err
			}
		}
	}
	return nil
}

// isIn reports whether the file of a has the written bytes, and the size that they left, durably.
func (d *delivery) isIn(a *fsapi.Attr) (bool, error) {
	if a.Type != fsapi.TypeRegular || a.Size < d.Size || d.Truncated && a.Size != d.Size {
		return false, nil
	}
	return d.agreesWith(a)
}

// breaksOffIn reports whether the file of a is as an interrupted update leaves it: it ends with the first of the written bytes.
func (d *delivery) breaksOffIn(a *fsapi.Attr) (bool, error) {
	if a.Size == 0 {
		return d.Truncated && d.Floor == 0, nil
	}
	if a.Size >= d.Size || !slices.ContainsFunc(d.Ranges, func(s span) bool { return s.Off < a.Size && a.Size <= s.End }) {
		return false, nil
	}
	return d.agreesWith(a)
}

// agreesWith reports whether the file of a durably has those of the written bytes that are below its size.
func (d *delivery) agreesWith(a *fsapi.Attr) (bool, error) {
	f, err := d.session.Open(d.ctx, d.cred, a.Ino, vfs.OpenRead)
	if err != nil {
		return false, err
	}
	defer func() { _ = f.Close() }()
	differs := errors.New("differs")
	theirs := make([]byte, min(d.bytes(), copyBuffer))
	err = d.eachPart(func(p []byte, off int64) error {
		if p = p[:min(int64(len(p)), max(a.Size-off, 0))]; len(p) == 0 {
			return nil
		}
		n, err := f.ReadAt(d.ctx, theirs[:len(p)], off)
		if err == nil && !bytes.Equal(p, theirs[:n]) {
			return differs
		}
		return err
	})
	if errors.Is(err, differs) {
		return false, nil
	} else if err == nil {
		err = f.Sync(d.ctx, false) // the server may have them only in memory, from the old session
	}
	return err == nil, err
}

// update applies the entry to the file of a.
func (d *delivery) update(a *fsapi.Attr) error {
	d.places.disown(a.Ino) // or another outage would spool a part of these writes as a version of its own
	if d.Begun = true; d.b.stored && d.bytes() > copyBuffer {
		_ = d.b.saveIndexLocked() // else a crash during this long update ends in a conflict copy
	}
	if a.Mode&0o200 == 0 && a.Uid == d.cred.Uid { // a program may write to a read-only file that it has just created
		if _, err := d.session.Setattr(d.ctx, d.cred, a.Ino, vfs.SetAttr{Mode: new(a.Mode | 0o200)}); err != nil {
			return err
		}
		defer func() { _, _ = d.session.Setattr(d.ctx, d.cred, a.Ino, vfs.SetAttr{Mode: new(d.modeOr(a.Mode))}) }()
	}
	f, err := d.session.Open(d.ctx, d.cred, a.Ino, vfs.OpenWrite)
	if err != nil {
		return err
	}
	if err := errors.Join(d.write(f), f.Close()); err != nil {
		return err
	}
	return d.setAttributes(a)
}

func (d *delivery) write(f vfs.File) error {
	if d.Truncated {
		if err := f.Truncate(d.ctx, d.Floor); err != nil {
			return err
		}
	}
	err := d.eachPart(func(p []byte, off int64) error {
		_, err := f.WriteAt(d.ctx, p, off)
		return err
	})
	if err == nil && d.Truncated { // last, for breaksOffIn
		err = f.Truncate(d.ctx, d.Size)
	}
	return err
}

func (d *delivery) modeOr(mode uint32) uint32 {
	if d.HasMode {
		return d.Mode
	}
	return mode
}

// setAttributes sets the entry's mode and time on the inode of a, as far as the user may.
func (d *delivery) setAttributes(a *fsapi.Attr) error {
	var s vfs.SetAttr
	if mode := d.modeOr(a.Mode); mode != a.Mode {
		if s.Mode = &mode; a.Type == fsapi.TypeDirectory {
			mode |= 0o700 // its entries follow
		}
	}
	if !d.Mtime.IsZero() {
		s.Mtime = &d.Mtime
	}
	if s == (vfs.SetAttr{}) {
		return nil
	}
	if _, err := d.session.Setattr(d.ctx, d.cred, a.Ino, s); !isRefusal(err) {
		return err
	}
	return nil
}

// create makes a file with the entry's bytes, on top of a copy of base unless that is nil. It gets the name, or that of a
// conflict copy if it conflicts or the name is taken.
func (d *delivery) create(dir fsapi.Ino, name string, base *fsapi.Attr, conflicts bool) (conflict string, err error) {
	attempt := 0
	if conflicts {
		attempt = 1
	}
	to := name
	for ; ; attempt++ {
		to = d.conflictName(name, attempt)
		a, err := d.session.Lookup(d.ctx, d.cred, dir, to)
		if errors.Is(err, fsapi.NotExist) {
			break
		} else if err != nil {
			return "", err
		}
		if same, _ := d.isIn(&a); same && (attempt > 0 || a.Size == d.Size) { // of an earlier attempt
			return "", nil
		}
	}
	n := vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600} // nobody has allowed others to read a conflict copy
	if attempt == 0 {
		n = *d.Made
	}
	temp := fmt.Sprintf("%sunsent-%s-%d", fsapi.TempPrefix, filepath.Base(d.b.dir), uint64(d.Ino))
	if err := d.session.Unlink(d.ctx, d.cred, dir, temp); err != nil && !gone(err) {
		return "", err
	}
	a, f, err := d.session.Create(d.ctx, d.cred, dir, temp, n, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return "", err
	}
	if err = d.copyBase(base, f); err == nil {
		err = d.write(f)
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = errors.Join(d.setAttributes(&a), d.session.Unsaved.Commit(d.ctx))
	}
	if err == nil && d.needsServer() && (base == nil || d.Lineage.WentBack(base)) {
		err = d.reportIncomplete(to)
	}
	if err == nil {
		err = d.session.Rename(d.ctx, d.cred, dir, temp, dir, to, vfs.RenameNoReplace)
	}
	if err != nil {
		_ = d.session.Unlink(d.ctx, d.cred, dir, temp) // else the next attempt does
		return "", err
	}
	if attempt == 0 {
		return "", nil
	}
	at, _ := vfs.PathOf(d.ctx, d.session, dir) // it is only for people
	return path.Join(at, to), nil
}

// reportIncomplete leaves a loss report about a conflict copy that lacks a part of this computer's version.
func (d *delivery) reportIncomplete(name string) error {
	text := fmt.Sprintf("The server no longer has the version of %q that this computer changed. %q has the changes, but the rest of it is older or zeros.\n", d.path(), name)
	report := d.dir.join(fmt.Sprintf("%s%s-%d.txt", lossPrefix, filepath.Base(d.b.dir), uint64(d.Ino)))
	err := os.WriteFile(report, []byte(text), 0o600)
	if _, missing := os.Stat(report); missing == nil { // on a full disk it is empty, which must not hold the delivery up
		return nil
	}
	return fsapi.Wrap(fsapi.IO, err, "note that it is incomplete")
}

// copyBase copies what the entry does not replace: its own Base, or else that of a file, which may be nil.
func (d *delivery) copyBase(base *fsapi.Attr, to vfs.File) error {
	if len(d.Base) > 0 {
		_, err := to.WriteAt(d.ctx, d.Base, 0)
		return err
	}
	if base == nil || d.Made != nil {
		return nil
	}
	size := base.Size
	if d.Truncated {
		size = min(size, d.Floor)
	}
	if size == 0 {
		return nil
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

// conflictName returns name for attempt 0, and then "essay (conflict HOST 2006-01-02 1504).txt" and more of its kind.
func (d *delivery) conflictName(name string, attempt int) string {
	if attempt == 0 {
		return name
	}
	host, _, _ := strings.Cut(strings.ReplaceAll(d.host, "/", "-"), ".")
	mark := fmt.Sprintf("conflict %.40s %s", host, d.b.index.At.Format("2006-01-02 1504"))
	if attempt > 1 {
		mark += fmt.Sprint(" ", attempt)
	}
	return namesake.Mark(name, mark)
}
