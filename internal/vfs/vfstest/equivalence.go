package vfstest

import (
	"errors"
	"fmt"
	"hash/crc32"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// QuotaVolume is a volume with functions to set byte quotas, which vfs.FS lacks.
type QuotaVolume struct {
	FS           vfs.FS
	SetDirQuota  func(dir fsapi.Ino, bytes int64)
	SetUserQuota func(uid uint32, bytes int64)
}

// RunBatchEquivalence is a differential test of D19. It makes each change as a single call in one volume and as a
// one-operation Batch in another, and compares the errors, the trees, the usage and the notifications.
//
// open is as for Run, and the volume must keep written data dirty until it is synced.
func RunBatchEquivalence(t *testing.T, open func(t *testing.T) QuotaVolume) {
	callers := map[string]*fsapi.Cred{"root": {}, "owner": alice(), "stranger": carol(), "mount": alice()}
	for name, c := range callers {
		c.Door = fsapi.ParseDoor("rest")
		if name == "mount" {
			c.Door = fsapi.ParseDoor("fuse")
		}
	}
	for _, s := range scenarios() {
		for caller := range strings.FieldsSeq(s.callers) {
			c := callers[caller]
			t.Run(s.name+"/"+caller, func(t *testing.T) {
				single, batched := open(t), open(t)
				for i, change := range changes() {
					if change.op.Kind == vfs.OpPut && caller == "mount" { // a mount cannot write a whole version
						continue
					}
					top := fmt.Sprint("top", i)
					want := newFixture(t, single, top, s).run(c, change.op, (*fixture).callSingle)
					got := newFixture(t, batched, top, s).run(c, change.op, (*fixture).callBatch)
					// Open and write are not atomic, and keep the inode that OpPut replaces.
					if change.op.Kind == vfs.OpPut && (want[0] != succeeded || change.name == "overwrite") {
						want, got = want[:1], got[:1]
					}
					if !slices.Equal(want, got) {
						t.Errorf("%s (-single +batch):\n%s", change.name, cmp.Diff(want, got))
					}
				}
			})
		}
	}
}

const (
	fixtureBytes = 3000 // the size of src/file
	limitedUser  = 2000 // has a quota in some scenarios
	emptyUpload  = "src/" + fsapi.TempPrefix + "upload"
	succeeded    = "ok"
)

// scenario is a variation of the fixture.
type scenario struct {
	name    string
	callers string
	dirty   bool // the content of the files is not flushed
	setUp   func(f *fixture)
}

func scenarios() []scenario {
	quotas := func(f *fixture) {
		f.vol.SetDirQuota(f.ino("dst"), fixtureBytes/2)
		f.vol.SetUserQuota(limitedUser, fixtureBytes/2)
	}
	versioning := func(settings string) func(*fixture) {
		return func(f *fixture) { f.setXattr("", vfs.BucketXattr, settings) }
	}
	return []scenario{
		{"plain", "root stranger", false, func(*fixture) {}},
		{"dirty", "owner", true, func(*fixture) {}},
		{"quotas", "root", false, quotas},
		{"dirty under quotas", "root", true, quotas},
		{"quota filled by dirty data", "owner", true, func(f *fixture) { f.vol.SetDirQuota(f.ino(""), fixtureBytes*3/2) }},
		{"set-ID bits", "owner stranger", false, func(f *fixture) {
			f.setMode("src/file", 0o6777)
			f.setMode("dst", 0o2777)
			f.setXattr("src/file", vfs.CapabilityXattr, "capabilities")
		}},
		{"sticky", "stranger", false, func(f *fixture) { f.setMode("src", 0o1777); f.setMode("dst", 0o1777) }},
		{"read-only directory", "owner", false, func(f *fixture) { f.setMode("dst", 0o555) }},
		{"ACLs", "owner stranger", false, func(f *fixture) {
			f.e.setACL(f.ino("src/file"), accessACL, newACL(6, 4, 6, 0, aclEntry(vfs.ACLUser, carol().Uid, 6)))
			f.e.setACL(f.ino("src"), accessACL, newACL(7, 7, 7, 7, aclEntry(vfs.ACLUser, carol().Uid, 5)))
			f.e.setACL(f.ino("dst"), defaultACL, newACL(7, 5, 7, 0, aclEntry(vfs.ACLGroup, staff, 7)))
		}},
		{"retained", "root", false, func(f *fixture) { f.setXattr("src/file", vfs.RetentionXattr, "hold=on") }},
		{"default retention", "owner", true, func(f *fixture) { f.setXattr("", vfs.PolicyXattr, "retention=governance:1h") }},
		{"trash", "owner", true, func(f *fixture) { f.setXattr("", vfs.PolicyXattr, "trash=1h") }},
		{"versioning", "owner mount", true, versioning(`{"versioning":"Enabled"}`)},
		{"suspended versioning", "root", false, versioning(`{"versioning":"Suspended"}`)},
	}
}

// namedOp is a change, with paths relative to the fixture.
type namedOp struct {
	name string
	op   vfs.Op
}

func changes() []namedOp {
	setattr := func(path string, s vfs.SetAttr) vfs.Op { return vfs.Op{Kind: vfs.OpSetattr, Path: path, Set: s} }
	rename := func(from, to string) vfs.Op { return vfs.Op{Kind: vfs.OpRename, Path: from, To: to} }
	xattr := func(path, name string) vfs.Op {
		return vfs.Op{Kind: vfs.OpXattr, Path: path, To: name, Data: []byte("value")}
	}
	past := time.Unix(1e9, 0)
	return []namedOp{
		{"mkdir", vfs.Op{Kind: vfs.OpMkdir, Path: "dst/new", Mode: 0o750}},
		{"mkdir over a file", vfs.Op{Kind: vfs.OpMkdir, Path: "dst/old", Mode: 0o750}},
		{"mkdir of history", vfs.Op{Kind: vfs.OpMkdir, Path: "dst/" + vfs.VersionsName, Mode: 0o750}},
		{"symlink", vfs.Op{Kind: vfs.OpSymlink, Path: "dst/new", Target: "old"}},
		{"device", vfs.Op{Kind: vfs.OpMknod, Path: "dst/new", Type: fsapi.TypeCharDev, Mode: 0o666, Rdev: 0x105}},
		{"new file", vfs.Op{Kind: vfs.OpPut, Path: "dst/new", Mode: 0o640, Data: pattern(fixtureBytes, 3)}},
		{"link", vfs.Op{Kind: vfs.OpLink, Path: "src/file", To: "dst/new"}},
		{"link of a directory", vfs.Op{Kind: vfs.OpLink, Path: "src/dir", To: "dst/new"}},
		{"unlink", vfs.Op{Kind: vfs.OpRemove, Path: "src/file"}},
		{"unlink of an empty upload", vfs.Op{Kind: vfs.OpRemove, Path: emptyUpload}},
		{"rmdir", vfs.Op{Kind: vfs.OpRemove, Path: "src/dir"}},
		{"rename", rename("src/file", "src/new")},
		{"move", rename("src/file", "dst/new")},
		{"replace", rename("src/file", "dst/old")},
		{"move of a directory", rename("src", "dst/new")},
		{"directory over a file", rename("src/dir", "dst/old")},
		{"directory below itself", rename("src", "src/dir/new")},
		{"chmod", setattr("src/file", vfs.SetAttr{Mode: new(uint32(0o2660))})},
		{"chmod a-w", setattr("src/file", vfs.SetAttr{Mode: new(uint32(0o444))})},
		{"chown", setattr("src/file", vfs.SetAttr{Uid: new(uint32(limitedUser))})},
		{"chgrp", setattr("src/file", vfs.SetAttr{Gid: new(uint32(staff))})},
		{"truncate", setattr("src/file", vfs.SetAttr{Size: new(int64(10))})},
		{"truncate to the same size", setattr("src/file", vfs.SetAttr{Size: new(int64(fixtureBytes))})},
		{"extend and chmod", setattr("src/file", vfs.SetAttr{Size: new(int64(2 * fixtureBytes)), Mode: new(uint32(0o4755))})},
		{"truncate of a directory", setattr("src/dir", vfs.SetAttr{Size: new(int64(0))})},
		{"times", setattr("src/file", vfs.SetAttr{Atime: &past, Mtime: &past})},
		{"times of a directory", setattr("src", vfs.SetAttr{Atime: &past, Mtime: &past})},
		{"touch", setattr("src/file", vfs.SetAttr{TouchAtime: true, TouchMtime: true})},
		{"xattr", xattr("src/file", "user.a")},
		{"xattr of a directory", xattr("src", "user.a")},
		{"xattr without a name", xattr("src/file", "user.")},
		{"bucket settings", xattr("", vfs.BucketXattr)},
		{"overwrite", vfs.Op{Kind: vfs.OpPut, Path: "src/file", Mode: 0o640, Data: pattern(100, 4)}}, // last, as the volumes differ afterwards
	}
}

// fixture is a small tree in a top-level directory. alice owns all of it.
type fixture struct {
	e   *env
	vol QuotaVolume
	top string
}

func newFixture(t *testing.T, vol QuotaVolume, top string, s scenario) *fixture {
	e := newEnv(t, vol.FS, Caps{})
	f := &fixture{e, vol, top}
	dir := e.dir(root, top, 0o777)
	src, dst := e.dirAs(alice(), dir, "src", 0o777), e.dirAs(alice(), dir, "dst", 0o777)
	e.dirAs(alice(), src, "dir", 0o755)
	e.fileAs(alice(), src, path.Base(emptyUpload), 0o644)
	file, old := e.fileAs(alice(), src, "file", 0o644), e.fileAs(alice(), dst, "old", 0o644)
	if s.dirty {
		s.setUp(f)
	}
	e.put(old, pattern(10, 2))
	e.put(file, pattern(fixtureBytes, 1))
	if !s.dirty {
		e.ok(e.fs.Syncfs(e.ctx))
		s.setUp(f)
	}
	e.names(src) // leaves a dirty access time
	return f
}

func (f *fixture) ino(at string) fsapi.Ino {
	a, err := vfs.Walk(f.e.ctx, f.e.fs, fsapi.Root, path.Join(f.top, at), false)
	f.e.ok(err)
	return a.Ino
}

func (f *fixture) setMode(at string, mode uint32) { f.e.ok(f.e.chmod(fsapi.Root, f.ino(at), mode)) }

func (f *fixture) setXattr(at, name, value string) {
	f.e.ok(f.e.fs.Setxattr(f.e.ctx, fsapi.Root, f.ino(at), name, []byte(value), 0))
}

func (f *fixture) callBatch(c *fsapi.Cred, op vfs.Op) error {
	if op.Path = path.Join(f.top, op.Path); op.Kind != vfs.OpXattr {
		op.To = path.Join(f.top, op.To)
	}
	_, err := f.e.fs.Batch(f.e.ctx, c, []vfs.Op{op})
	return err
}

func (f *fixture) callSingle(c *fsapi.Cred, op vfs.Op) (err error) {
	ctx, fs := f.e.ctx, f.e.fs
	dir, name := f.ino(path.Dir(op.Path)), path.Base(op.Path)
	switch op.Kind {
	case vfs.OpMkdir:
		_, err = fs.Mknod(ctx, c, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: op.Mode})
	case vfs.OpSymlink:
		_, err = fs.Mknod(ctx, c, dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: op.Target})
	case vfs.OpMknod:
		_, err = fs.Mknod(ctx, c, dir, name, vfs.NewNode{Type: op.Type, Mode: op.Mode, Rdev: op.Rdev})
	case vfs.OpPut:
		var file vfs.File
		if _, file, err = fs.Create(ctx, c, dir, name, vfs.NewNode{Mode: op.Mode}, vfs.OpenWrite|vfs.OpenTrunc); err == nil {
			_, err = file.WriteAt(ctx, op.Data, 0)
			f.e.ok(file.Close())
		}
	case vfs.OpLink:
		_, err = fs.Link(ctx, c, f.ino(op.Path), f.ino(path.Dir(op.To)), path.Base(op.To))
	case vfs.OpRemove:
		if err = fs.Unlink(ctx, c, dir, name); errors.Is(err, fsapi.IsDir) {
			err = fs.Rmdir(ctx, c, dir, name)
		}
	case vfs.OpRename:
		err = fs.Rename(ctx, c, dir, name, f.ino(path.Dir(op.To)), path.Base(op.To), 0)
	case vfs.OpSetattr:
		_, err = fs.Setattr(ctx, c, f.ino(op.Path), op.Set)
	case vfs.OpXattr:
		err = fs.Setxattr(ctx, c, f.ino(op.Path), op.To, op.Data, 0)
	}
	return err
}

// run makes a change and describes its outcome, without inode numbers or clock times. The first line is the error.
func (f *fixture) run(c *fsapi.Cred, op vfs.Op, call func(*fixture, *fsapi.Cred, vfs.Op) error) []string {
	e, top := f.e, f.ino("")
	paths, before := map[fsapi.Ino]string{}, map[fsapi.Ino]fsapi.Attr{}
	f.walk(top, ".", func(at string, a fsapi.Attr) { paths[a.Ino], before[a.Ino] = at, a })
	var events []fsapi.Change
	stop := e.fs.Watch(func(c fsapi.Change) { events = append(events, c) })
	err := call(f, c, op)
	stop()
	e.ok(e.fs.Syncfs(e.ctx))

	var lines []string
	f.walk(top, ".", func(at string, a fsapi.Attr) {
		lines = append(lines, fmt.Sprintf("%s was %q: %s", at, paths[a.Ino], f.describe(before[a.Ino], a)))
	})
	for ino, at := range paths {
		if a, err := e.fs.Getattr(e.ctx, ino); err == nil && a.Nlink == 0 {
			lines = append(lines, at+" is in the trash")
		}
	}
	for _, c := range events {
		if op.Kind != vfs.OpPut || c.Kind != fsapi.ChangeAttr { // a change of content implies it
			lines = append(lines, fmt.Sprintf("event %d by %s of %q from %q to %q", c.Kind, c.Door, paths[c.Ino], paths[c.FromDir], paths[c.Dir]))
		}
	}
	for _, ino := range []fsapi.Ino{top, f.ino("dst")} {
		st, err := e.fs.Statfs(e.ctx, ino)
		e.ok(err)
		lines = append(lines, fmt.Sprintf("usage at %s: %d bytes", paths[ino], st.Used))
	}
	slices.Sort(lines)
	result := succeeded
	if err != nil {
		result = fsapi.KindOf(err).Error()
	}
	return append([]string{result}, slices.Compact(lines)...)
}

// walk visits a tree without changing access times. Old versions get their index as their name.
func (f *fixture) walk(ino fsapi.Ino, at string, visit func(at string, a fsapi.Attr)) {
	a := f.e.attr(ino)
	if visit(at, a); a.Type != fsapi.TypeDirectory {
		return
	}
	d, err := f.e.fs.OpenDir(f.e.ctx, &fsapi.Cred{NoAtime: true}, ino)
	f.e.ok(err)
	defer d.Close()
	i := 0
	f.e.ok(d.ReadNames(f.e.ctx, "", "", func(en fsapi.Dirent, _ []byte) bool {
		if i++; strings.HasSuffix(path.Dir(at), vfs.VersionsName) {
			en.Name = fmt.Sprint(i)
		}
		f.walk(en.Ino, at+"/"+en.Name, visit)
		return true
	}))
}

// describe returns the attributes and content of an inode, and the direction in which each time has moved.
func (f *fixture) describe(before, a fsapi.Attr) string {
	e := f.e
	s := fmt.Sprintf("type %d mode %o owner %d:%d links %d size %d used %d times %d/%d/%d",
		a.Type, a.Mode, a.Uid, a.Gid, a.Nlink, a.Size, a.Used,
		a.Atime.Compare(before.Atime), a.Mtime.Compare(before.Mtime), a.Ctime.Compare(before.Ctime))
	if a.Type == fsapi.TypeRegular {
		s += fmt.Sprintf(" crc %x", crc32.ChecksumIEEE(e.read(e.open(a.Ino, vfs.OpenRead|vfs.OpenNoAtime), int(a.Size), 0)))
	}
	names, err := e.fs.Listxattr(e.ctx, fsapi.Root, a.Ino)
	e.ok(err)
	for _, name := range names {
		value, err := e.fs.Getxattr(e.ctx, fsapi.Root, a.Ino, name)
		e.ok(err)
		switch name {
		case vfs.ObjectXattr: // optional, and full of times
		case vfs.RetentionXattr:
			s += " retained"
		default:
			s += fmt.Sprintf(" %s=%x", name, value)
		}
	}
	return s
}
