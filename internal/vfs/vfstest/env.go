package vfstest

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

const root = fsapi.RootIno

// rw opens for reading and writing.
const rw = vfs.OpenRead | vfs.OpenWrite

// waitTimeout limits the wait for an event that must happen.
const waitTimeout = 20 * time.Second

// The unprivileged callers of the suite. alice and bob share the group staff.
func alice() *fsapi.Cred { return &fsapi.Cred{Uid: 1000, Gid: 1000, Groups: []uint32{staff}} }
func bob() *fsapi.Cred   { return &fsapi.Cred{Uid: 1001, Gid: 1001, Groups: []uint32{7, staff}} }
func carol() *fsapi.Cred { return &fsapi.Cred{Uid: 1002, Gid: 1002} }

const staff = 50

// env holds the volume of one test case. Its helper methods act as root unless they take credentials, and
// fail the test on an unexpected error unless they return one.
type env struct {
	*testing.T
	ctx  context.Context
	fs   vfs.FS
	caps Caps
}

func newEnv(t *testing.T, fs vfs.FS, caps Caps) *env {
	return &env{T: t, ctx: t.Context(), fs: fs, caps: caps}
}

func (e *env) ok(err error) {
	e.Helper()
	if err != nil {
		e.Fatalf("failed: %v (%v)", err, fsapi.KindOf(err))
	}
}

// fails checks that err is of the kind want.
func (e *env) fails(want fsapi.Kind, err error) {
	e.Helper()
	switch {
	case err == nil:
		e.Fatalf("succeeded, want %q", want)
	case fsapi.KindOf(err) != want:
		e.Fatalf("failed with %v (%v), want %q", err, fsapi.KindOf(err), want)
	}
}

// equal fails the test if got and want differ. what names the value in the message.
func (e *env) equal(what string, got, want any) {
	e.Helper()
	if d := cmp.Diff(want, got); d != "" {
		e.Fatalf("%s (-want +got):\n%s", what, d)
	}
}

// tick returns once the clock that stamps inodes has advanced.
func (e *env) tick() {
	if e.caps.Tick != nil {
		e.caps.Tick()
		return
	}
	for start := time.Now(); time.Since(start) < time.Millisecond; {
		time.Sleep(time.Millisecond)
	}
}

// mknod creates an inode as c.
func (e *env) mknod(c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) fsapi.Attr {
	e.Helper()
	a, err := e.fs.Mknod(e.ctx, c, dir, name, n)
	e.ok(err)
	return a
}

// dir makes a directory as root.
func (e *env) dir(dir fsapi.Ino, name string, mode uint32) fsapi.Ino {
	e.Helper()
	return e.dirAs(fsapi.Root, dir, name, mode)
}

func (e *env) dirAs(c *fsapi.Cred, dir fsapi.Ino, name string, mode uint32) fsapi.Ino {
	e.Helper()
	return e.mknod(c, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: mode}).Ino
}

// file makes an empty regular file as root.
func (e *env) file(dir fsapi.Ino, name string, mode uint32) fsapi.Ino {
	e.Helper()
	return e.fileAs(fsapi.Root, dir, name, mode)
}

func (e *env) fileAs(c *fsapi.Cred, dir fsapi.Ino, name string, mode uint32) fsapi.Ino {
	e.Helper()
	return e.mknod(c, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: mode}).Ino
}

func (e *env) symlink(dir fsapi.Ino, name, target string) fsapi.Ino {
	e.Helper()
	return e.mknod(fsapi.Root, dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: target}).Ino
}

// open opens a file as root. The handle is closed when the test ends.
func (e *env) open(ino fsapi.Ino, flags vfs.OpenFlags) vfs.File {
	e.Helper()
	return e.openAs(fsapi.Root, ino, flags)
}

func (e *env) openAs(c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) vfs.File {
	e.Helper()
	f, err := e.fs.Open(e.ctx, c, ino, flags)
	e.ok(err)
	e.Cleanup(func() { _ = f.Close() })
	return f
}

// write writes all of data at off.
func (e *env) write(f vfs.File, data []byte, off int64) {
	e.Helper()
	n, err := f.WriteAt(e.ctx, data, off)
	e.ok(err)
	e.equal("bytes written", n, len(data))
}

// read reads n bytes at off, or up to the end of file.
func (e *env) read(f vfs.File, n int, off int64) []byte {
	e.Helper()
	p := make([]byte, n)
	n, err := f.ReadAt(e.ctx, p, off)
	e.ok(err)
	return p[:n]
}

// put replaces the content of a file.
func (e *env) put(ino fsapi.Ino, data []byte) {
	e.Helper()
	f := e.open(ino, rw|vfs.OpenTrunc)
	e.write(f, data, 0)
	e.ok(f.Close())
}

// get returns the content of a file.
func (e *env) get(ino fsapi.Ino) []byte {
	e.Helper()
	f := e.open(ino, vfs.OpenRead)
	data := e.read(f, int(e.attr(ino).Size), 0)
	e.ok(f.Close())
	return data
}

// wantContent checks the content of a file.
func (e *env) wantContent(ino fsapi.Ino, want []byte) {
	e.Helper()
	e.equalBytes(e.get(ino), want)
}

// equalBytes fails the test if got and want differ, and reports the first offset at which they do.
func (e *env) equalBytes(got, want []byte) {
	e.Helper()
	if bytes.Equal(got, want) {
		return
	}
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	e.Fatalf("got %d bytes, want %d; at offset %d got %.16x…, want %.16x…", len(got), len(want), i, got[i:], want[i:])
}

func (e *env) attr(ino fsapi.Ino) fsapi.Attr {
	e.Helper()
	a, err := e.fs.Getattr(e.ctx, ino)
	e.ok(err)
	return a
}

// lookup returns the inode that a name refers to.
func (e *env) lookup(dir fsapi.Ino, name string) fsapi.Ino {
	e.Helper()
	a, err := e.fs.Lookup(e.ctx, fsapi.Root, dir, name)
	e.ok(err)
	return a.Ino
}

// awaitStale waits until an unlinked inode has been freed, which may happen in the background.
func (e *env) awaitStale(ino fsapi.Ino) {
	e.Helper()
	for start := time.Now(); ; e.tick() {
		a, err := e.fs.Getattr(e.ctx, ino)
		if err != nil {
			e.fails(fsapi.Stale, err)
			return
		}
		e.equal("links of an unlinked inode", a.Nlink, uint32(0))
		if time.Since(start) > waitTimeout {
			e.Fatalf("inode %d was not freed", ino)
		}
	}
}

// wantAbsent checks that a name does not exist.
func (e *env) wantAbsent(dir fsapi.Ino, name string) {
	e.Helper()
	_, err := e.fs.Lookup(e.ctx, fsapi.Root, dir, name)
	e.fails(fsapi.NotExist, err)
}

func (e *env) unlink(dir fsapi.Ino, name string) {
	e.Helper()
	e.ok(e.fs.Unlink(e.ctx, fsapi.Root, dir, name))
}

// rename renames as root.
func (e *env) rename(from fsapi.Ino, name string, to fsapi.Ino, as string, flags vfs.RenameFlags) error {
	return e.fs.Rename(e.ctx, fsapi.Root, from, name, to, as, flags)
}

func (e *env) chmod(c *fsapi.Cred, ino fsapi.Ino, mode uint32) error {
	_, err := e.fs.Setattr(e.ctx, c, ino, vfs.SetAttr{Mode: &mode})
	return err
}

func (e *env) chown(c *fsapi.Cred, ino fsapi.Ino, uid, gid uint32) error {
	_, err := e.fs.Setattr(e.ctx, c, ino, vfs.SetAttr{Uid: &uid, Gid: &gid})
	return err
}

func (e *env) truncate(c *fsapi.Cred, ino fsapi.Ino, size int64) error {
	_, err := e.fs.Setattr(e.ctx, c, ino, vfs.SetAttr{Size: &size})
	return err
}

// entries lists a directory, "." and ".." included.
func (e *env) entries(dir fsapi.Ino, attrs bool) []fsapi.Dirent {
	e.Helper()
	d, err := e.fs.OpenDir(e.ctx, fsapi.Root, dir)
	e.ok(err)
	var list []fsapi.Dirent
	e.ok(d.Read(e.ctx, 0, attrs, func(en fsapi.Dirent) bool { list = append(list, en); return true }))
	e.ok(d.Close())
	return list
}

// names lists the names in a directory, sorted, without "." and "..".
func (e *env) names(dir fsapi.Ino) []string {
	e.Helper()
	names := []string{}
	for _, en := range e.entries(dir, false) {
		if en.Name != "." && en.Name != ".." {
			names = append(names, en.Name)
		}
	}
	slices.Sort(names)
	return names
}

// changedTimes calls do and returns which of the inode's atime, mtime and ctime have changed, as a subset of
// "amc". It checks that mtime and ctime do not go back, and that Change grows if either has moved.
func (e *env) changedTimes(ino fsapi.Ino, do func()) string {
	e.Helper()
	e.tick()
	before := e.attr(ino)
	do()
	after := e.attr(ino)
	var s []byte
	for _, t := range []struct {
		letter        byte
		before, after time.Time
	}{{'a', before.Atime, after.Atime}, {'m', before.Mtime, after.Mtime}, {'c', before.Ctime, after.Ctime}} {
		if t.letter != 'a' && t.after.Before(t.before) {
			e.Fatalf("time %c went back from %v to %v", t.letter, t.before, t.after)
		}
		if !t.after.Equal(t.before) {
			s = append(s, t.letter)
		}
	}
	if bytes.ContainsAny(s, "mc") && after.Change <= before.Change {
		e.Fatalf("times %s changed but Change went from %d to %d", s, before.Change, after.Change)
	}
	return string(s)
}

// pattern returns n bytes determined by seed. None is zero, so they cannot be mistaken for a hole.
func pattern(n int, seed byte) []byte {
	p := make([]byte, n)
	x := uint32(seed) + 1
	for i := range p {
		x = x*1664525 + 1013904223
		p[i] = byte(x>>24)%255 + 1
	}
	return p
}

// withoutAtime clears the access time, which the test's own reads may change.
func withoutAtime(a fsapi.Attr) fsapi.Attr {
	a.Atime = time.Time{}
	return a
}
