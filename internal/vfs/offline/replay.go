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

// replayer applies the entries of a batch to the server, which may already have any part of them. It changes a
// file in place only if that is the version against which the changes were made, and otherwise writes a
// conflict copy. It never removes a user's file. Replaying an entry twice is harmless.
type replayer struct {
	session   *remote.FS
	locations *locations
	cred      *fsapi.Cred
	host      string
	dir       Dir
}

// isRefusal reports whether err is permanent: a retry would fail in the same way.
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
	*replayer
	*entry
	ctx  context.Context
	b    *batch
	data io.ReaderAt // nil: no bytes were written

	dropped string // lines for the loss report
}

// drop notes an acknowledged change that can neither be applied nor be kept as a conflict copy. The text continues
// a sentence that starts with the entry's path.
func (d *delivery) drop(format string, args ...any) {
	d.dropped += fmt.Sprintf("%q %s.\n", d.path(), fmt.Sprintf(format, args...))
}

// dropMode notes that the server's inode a keeps its mode, if the entry has another one.
func (d *delivery) dropMode(a *fsapi.Attr) {
	if d.modeOr(a.Mode) != a.Mode {
		d.drop("did not get mode %04o: %s", d.Mode, changedOrRefused)
	}
}

const changedOrRefused = "it was changed on the server meanwhile, or the server refused"

// deliver returns when the entry's changes are durable at the server. conflict is the path of a conflict copy, or "".
func (c *replayer) deliver(ctx context.Context, b *batch, e *entry) (conflict string, err error) {
	d := &delivery{replayer: c, entry: e, ctx: ctx, b: b}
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
	case err == nil && d.dropped != "":
		err = c.dir.reportLoss(b, d.dropped)
	case isRefusal(err): // a refusal of the whole session may be lifted, so it does not count as permanent
		if _, sessionErr := c.session.Statfs(ctx, fsapi.RootIno); sessionErr != nil {
			err = fsapi.Errorf(fsapi.IO, "%s", sessionErr.Error())
		}
	}
	return conflict, err
}

// run compares the entry with the server's inode, and takes one of four courses:
//
//   - If the inode is gone, or its number belongs to another file, run recreates it.
//   - If the file already has the written data, at most its attributes need setting.
//   - If no other client has changed the file, run updates it in place.
//   - Otherwise, or if the server refuses the update, run puts the written data, if any, into a conflict copy.
//
// A creation, rename, truncation or chmod that it cannot apply goes into the loss report.
func (d *delivery) run() (conflict string, err error) {
	a, err := d.session.Getattr(d.ctx, d.Ino)
	switch {
	case err != nil && !gone(err) && !isRefusal(err):
		return "", err
	case err != nil || a.Nlink == 0 || d.Made == nil && !a.Btime.Equal(d.Btime) || d.Made != nil && !d.isOwnCreation(&a):
		return d.recreate()
	}
	changed := !d.appliesTo(&a)
	if err := d.finishRename(); err != nil {
		return "", err
	}
	if a.Type != fsapi.TypeRegular {
		if changed && a.Type != fsapi.TypeDirectory { // a directory's change counter also advances with its entries
			d.dropMode(&a)
			return "", nil
		}
		return "", d.setAttributes(&a)
	}
	same, err := d.isAppliedTo(&a)
	// The apparent conflict may be a part of this entry's own writes, left by an interrupted replay or a
	// partial flush. Lineage.Includes does not recognize such a flush if the attributes were changed after it.
	if err == nil && !same && changed && (d.Begun || d.Lineage.Base.Change < a.Change && a.Change <= d.Lineage.Change) {
		var resumes bool
		resumes, err = d.isPartlyAppliedTo(&a)
		changed = !resumes
	}
	switch {
	case err != nil && !isRefusal(err):
		return "", err
	case same && changed:
		d.dropMode(&a)
		return "", nil
	case same && a.Mtime.Equal(d.Mtime):
		return "", d.setAttributes(&a)
	case !changed:
		if err := d.update(&a); !isRefusal(err) {
			return "", err
		}
	}
	if d.data == nil {
		if d.Truncated {
			d.drop("was not truncated to %d bytes: %s", d.Size, changedOrRefused)
		}
		d.dropMode(&a)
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

// isOwnCreation reports whether a is the inode that the entry's deferred create produced. The server may have
// corrected its birth time, so a match of type and name also counts.
func (d *delivery) isOwnCreation(a *fsapi.Attr) bool {
	if a.Btime.Equal(d.Btime) {
		return true
	}
	_, name, err := d.session.Parent(d.ctx, d.Ino)
	return err == nil && a.Type == d.Made.Type && name == d.name()
}

// finishRename replays the entry's deferred rename, unless the old name is gone or the new one is taken.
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
	if isRefusal(err) || errors.Is(err, fsapi.Exist) {
		d.drop("still has its old name %q: %v", d.OldName.Name, err)
	} else if !gone(err) {
		return err
	}
	return nil
}

// recreate delivers an entry whose inode the server does not have.
func (d *delivery) recreate() (conflict string, err error) {
	if d.Made == nil && d.data == nil {
		if d.Truncated || d.HasMode || d.OldName != nil {
			d.drop("was not changed: it was deleted or replaced on the server meanwhile, or the server refused")
		}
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
		n.Mode |= 0o700 // the replay must be able to create its children
	}
	a, err := d.session.Mknod(d.ctx, d.cred, dir, d.name(), n)
	if errors.Is(err, fsapi.Exist) {
		return "", d.compareExisting(dir)
	} else if err != nil {
		return "", err
	}
	return "", d.setAttributes(&a)
}

// compareExisting handles a directory, symlink or special file whose name in dir is taken. Nothing is lost if the
// existing one is equivalent, as after an earlier replay.
func (d *delivery) compareExisting(dir fsapi.Ino) error {
	a, err := d.session.Lookup(d.ctx, d.cred, dir, d.name())
	target := ""
	if err == nil && a.Type == fsapi.TypeSymlink {
		target, err = d.session.Readlink(d.ctx, a.Ino)
	}
	if err != nil {
		return err
	}
	if a.Type != d.Made.Type || target != d.Made.Target {
		d.drop("was not created: its name was taken on the server meanwhile")
	} else {
		d.dropMode(&a)
	}
	return nil
}

// makeParents returns the directory of the entry's path, and creates missing ancestors. These get mode 0700,
// because their original permissions are unknown.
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

// isAppliedTo reports whether the server's file a durably contains all written bytes, and has the resulting size.
func (d *delivery) isAppliedTo(a *fsapi.Attr) (bool, error) {
	if a.Type != fsapi.TypeRegular || a.Size < d.Size || d.Truncated && a.Size != d.Size {
		return false, nil
	}
	return d.agreesWith(a)
}

// isPartlyAppliedTo reports whether the server's file a looks like the result of an interrupted update: it ends
// inside a written range, and matches all written bytes up to there.
func (d *delivery) isPartlyAppliedTo(a *fsapi.Attr) (bool, error) {
	if a.Size == 0 {
		return d.Truncated && d.Floor == 0, nil
	}
	if a.Size >= d.Size || !slices.ContainsFunc(d.Ranges, func(s span) bool { return s.Off < a.Size && a.Size <= s.End }) {
		return false, nil
	}
	return d.agreesWith(a)
}

// agreesWith reports whether the server's file a matches all written bytes that lie below its size. If so, it
// also syncs the file.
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

// update applies the entry in place to the server's file a.
func (d *delivery) update(a *fsapi.Attr) error {
	d.locations.disown(a.Ino) // otherwise a new outage would spool a part of these writes as a separate version
	d.Begun = true
	if d.b.stored && d.bytes() > copyBuffer {
		_ = d.b.saveIndexLocked() // on failure, a crash during this long update results in a conflict copy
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
	if err == nil && d.Truncated { // set the size last, so that isPartlyAppliedTo recognizes an interruption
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

// setAttributes sets the entry's mode and mtime on the inode a. A refusal by the server is not an error.
func (d *delivery) setAttributes(a *fsapi.Attr) error {
	var s vfs.SetAttr
	if mode := d.modeOr(a.Mode); mode != a.Mode {
		if a.Type == fsapi.TypeDirectory {
			mode |= 0o700 // the replay must be able to create its children
		}
		s.Mode = &mode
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
	d.dropMode(a)
	return nil
}

// create writes the entry's bytes into a new file, on top of a copy of base unless that is nil. The file is
// built under a temporary name and renamed once it is durable. If conflicts is set or name is taken, the file
// gets the name of a conflict copy, whose path create returns.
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
		if same, _ := d.isAppliedTo(&a); same && (attempt > 0 || a.Size == d.Size) { // an earlier replay created it
			return "", nil
		}
	}
	n := vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600} // the user has not allowed others to read a conflict copy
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
		_ = d.session.Unlink(d.ctx, d.cred, dir, temp) // on failure the next attempt removes it
		return "", err
	}
	if attempt == 0 {
		return "", nil
	}
	at, _ := vfs.PathOf(d.ctx, d.session, dir) // the path is only for messages
	return path.Join(at, to), nil
}

// reportIncomplete leaves a loss report about a conflict copy that lacks a part of this computer's version.
func (d *delivery) reportIncomplete(name string) error {
	return d.dir.reportLoss(d.b, fmt.Sprintf("The server no longer has the version of %q that this computer changed. "+
		"%q has the changes, but the rest of it is older or zeros.\n", d.path(), name))
}

// copyBase writes the content on which the entry's writes are applied: the entry's own Base if it has one, and
// otherwise that of the server's file base, which may be nil.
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

// conflictName returns name for attempt 0, and a name like "essay (conflict HOST 2006-01-02 1504).txt" for
// attempt 1. Later attempts add their number.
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
