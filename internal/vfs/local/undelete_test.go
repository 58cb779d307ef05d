package local_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// rmr removes a tree as rm -r does: name by name, directories last.
func (r *rig) rmr(path string) {
	r.Helper()
	dir, name, err := vfs.WalkParent(r.ctx, r.fs, fsapi.Root, path)
	r.ok(err)
	r.rmIn(dir.Ino, name)
}

func (r *rig) rmIn(dir fsapi.Ino, name string) {
	r.Helper()
	a, err := r.fs.Lookup(r.ctx, fsapi.Root, dir, name)
	r.ok(err)
	if a.Type != fsapi.TypeDirectory {
		r.ok(r.fs.Unlink(r.ctx, fsapi.Root, dir, name))
		return
	}
	for _, child := range r.names(a.Ino, fsapi.Root) {
		r.rmIn(a.Ino, child)
	}
	r.ok(r.fs.Rmdir(r.ctx, fsapi.Root, dir, name))
}

func (r *rig) undelete(q local.Undelete) local.Undeleted {
	r.Helper()
	done, err := r.fs.Undelete(r.ctx, fsapi.Root, q)
	r.ok(err)
	return done
}

func trashRig(t *testing.T) *rig {
	return newRig(t, rigOptions{policy: func(p *policy.Policy) { p.Trash = 24 * time.Hour }, options: idle})
}

// odd adds what furnish leaves out: an ACL, an empty directory, a FIFO, names
// that are no UTF-8, and a link from outside.
func (r *rig) odd() {
	r.Helper()
	r.mkdir("d/empty")
	r.batch(vfs.Op{Kind: vfs.OpMknod, Path: "d/fifo", Type: fsapi.TypeFIFO})
	r.put("d/na\xffme", []byte("odd"))
	r.setxattr("d/sub", "user.of", "a directory")
	mode, old := uint32(0o2710), time.Date(2001, 2, 3, 4, 5, 6, 7, time.UTC)
	_, err := r.fs.Setattr(r.ctx, fsapi.Root, r.path("d/sub").Ino, vfs.SetAttr{Mode: &mode, Uid: ptr[uint32](7), Gid: ptr[uint32](8), Mtime: &old})
	r.ok(err)
	_, err = r.fs.Setattr(r.ctx, fsapi.Root, r.path("d").Ino, vfs.SetAttr{Mtime: &old})
	r.ok(err)
}

func TestUndeleteOfADirectoryWithAllInIt(t *testing.T) {
	for _, whole := range []bool{false, true} {
		t.Run(fmt.Sprintf("one transaction=%v", whole), func(t *testing.T) {
			r := trashRig(t)
			r.furnish()
			r.odd()
			r.ok(r.fs.Syncfs(r.ctx))
			want, outside := r.image("/d"), r.image("/e")
			if whole {
				var ops []vfs.Op
				var paths []string
				for p := range want {
					paths = append(paths, p)
				}
				slices.Sort(paths)
				slices.Reverse(paths)
				for _, p := range paths {
					ops = append(ops, vfs.Op{Kind: vfs.OpRemove, Path: "d" + p})
				}
				r.batch(ops...)
			} else {
				r.rmr("d")
			}
			done := r.undelete(local.Undelete{Path: "/d"})
			if done.Path != "/d" || done.Entries != int64(len(want)) || done.Skipped != 0 {
				t.Errorf("restored %+v, want %d entries", done, len(want))
			}
			r.same("restored", r.image("/d"), want)
			r.same("what links to it", r.image("/e"), outside)
			r.check()
			left, _, err := r.fs.Trash(r.ctx, 0)
			r.ok(err)
			if len(left) > 0 {
				t.Errorf("the trash still has %+v", left)
			}
			_, err = r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/d"})
			r.fails(fsapi.NotExist, err)
			r.rmr("d")
			r.undelete(local.Undelete{Path: "d/", To: "/old/d2"})
			r.same("elsewhere", r.image("/old/d2"), want)
			r.check()
		})
	}
}

func TestAdvisedNameKeepsTheExtension(t *testing.T) {
	r := trashRig(t)
	r.put("letter.docx", []byte("first"))
	r.ok(r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "letter.docx"))
	r.put("letter.docx", []byte("second"))
	_, err := r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/letter.docx"})
	r.fails(fsapi.Exist, err)
	if !strings.HasSuffix(err.Error(), " /letter-restored.docx") {
		t.Errorf("it says %v", err)
	}
}

func TestUndeleteLeavesWhatIsInTheWay(t *testing.T) {
	r := trashRig(t)
	r.mkdir("d")
	r.put("d/f", []byte("first"))
	r.rmr("d")
	r.mkdir("d")
	r.put("d/f", []byte("second"))
	r.rmr("d")
	r.mkdir("d")
	r.put("d/f", []byte("third"))
	now := r.image("/")
	_, err := r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/d"})
	r.fails(fsapi.Exist, err)
	if !strings.Contains(err.Error(), "directory at /d") || !strings.Contains(err.Error(), "/d-restored") {
		t.Errorf("it says %v", err)
	}
	r.same("after a refusal", r.image("/"), now)
	holds := func(path, want string) {
		t.Helper()
		f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(path).Ino, vfs.OpenRead)
		r.ok(err)
		r.wants(f, []byte(want))
		r.ok(f.Close())
	}
	r.undelete(local.Undelete{Path: "/d", To: "/newest"})
	holds("newest/f", "second")
	r.undelete(local.Undelete{Path: "/d", To: "/older"})
	holds("older/f", "first")
	holds("d/f", "third")
	r.check()
}

// What was deleted from a directory long before it was itself is another
// deletion.
func TestUndeleteIsOfOneDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := trashRig(t)
		r.mkdir("d")
		r.put("d/f", []byte("old"))
		r.put("d/once", []byte("once"))
		r.rm("d/f", "d/once")
		time.Sleep(time.Hour)
		r.put("d/f", []byte("new"))
		r.put("d/g", []byte("g"))
		want := r.image("/d")
		r.rm("d/f")
		time.Sleep(time.Minute)
		r.rmr("d")
		r.undelete(local.Undelete{Path: "/d"})
		r.same("restored", r.image("/d"), want)
		time.Sleep(time.Hour)
		r.rmr("d")
		done := r.undelete(local.Undelete{Path: "/d", IncludeEarlier: true})
		if done.Skipped != 1 {
			t.Errorf("%d stay in the trash, want the older d/f", done.Skipped)
		}
		if got := r.names(r.path("d").Ino, fsapi.Root); len(got) != 3 {
			t.Errorf("with all it has %q", got)
		}
		r.check()
	})
}

// rm -r that was stopped half way leaves the directory, and takes from it.
func TestUndeleteOfWhatWasInADirectory(t *testing.T) {
	r := trashRig(t)
	r.furnish()
	want := r.image("/d/sub")
	r.rmr("d/sub")
	r.rm("d/small")
	r.undelete(local.Undelete{Path: "/d"})
	r.same("restored", r.image("/d/sub"), want)
	r.path("d/small")
	r.check()
}

func TestUndeleteKeepsPrivateWhatWas(t *testing.T) {
	r := trashRig(t)
	r.mkdir("private")
	mode := uint32(0o700)
	_, err := r.fs.Setattr(r.ctx, fsapi.Root, r.path("private").Ino, vfs.SetAttr{Mode: &mode, Uid: ptr[uint32](5)})
	r.ok(err)
	r.put("private/f", []byte("secret"))
	r.put("private/g", []byte("secret"))
	want := r.image("/private")
	r.rmr("private")
	r.undelete(local.Undelete{Path: "/private/f"})
	if a := r.path("private"); a.Mode != mode || a.Uid != 5 {
		t.Errorf("the directory above came back with mode %o, owner %d", a.Mode, a.Uid)
	}
	r.undelete(local.Undelete{Path: "/private"})
	got := r.image("/private")
	delete(got, "")
	delete(want, "")
	r.same("the rest", got, want)
	r.undelete(local.Undelete{Ino: func() fsapi.Ino { a := r.path("private/f"); r.rm("private/f"); return a.Ino }(), To: "/new/place/f"})
	if a := r.path("new"); a.Mode != 0o700 {
		t.Errorf("a directory was made with mode %o", a.Mode)
	}
	r.rmr("private")
	r.mkdir("private")
	_, err = r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/private/g"})
	r.fails(fsapi.Exist, err)
	r.check()
}

func TestThrownListsWhatWasThrownAway(t *testing.T) {
	r := trashRig(t)
	r.furnish()
	r.odd()
	r.ok(r.fs.Syncfs(r.ctx))
	held := int64(len(r.image("/d")) - 1)
	r.put("single", []byte("12345"))
	r.rm("single")
	r.rmr("d")
	list, more, err := r.fs.TrashedTrees(r.ctx, local.TrashQuery{})
	r.ok(err)
	if len(list) != 2 || more || list[0].Path != "d" || list[0].Entries != held || list[1].Path != "single" || list[1].Bytes != 5 {
		t.Fatalf("thrown away were %+v", list)
	}
	if !list[0].HasUser || list[0].User != 0 {
		t.Errorf("it is not known who did it: %+v", list[0].Removal)
	}
	list, more, err = r.fs.TrashedTrees(r.ctx, local.TrashQuery{Limit: 1})
	r.ok(err)
	if len(list) != 1 || !more || list[0].Entries != held {
		t.Errorf("the newest is %+v", list)
	}
	list, _, err = r.fs.TrashedTrees(r.ctx, local.TrashQuery{Path: "/d/sub"})
	r.ok(err)
	for _, e := range list {
		if !strings.HasPrefix(e.Path, "d/sub/") {
			t.Errorf("in d/sub was %s", e.Path)
		}
	}
	if len(list) == 0 {
		t.Error("nothing was in d/sub")
	}
	n, err := r.fs.PurgeTrash(r.ctx, local.TrashPurge{Path: "/d"})
	r.ok(err)
	if int64(n) != held+1 {
		t.Errorf("%d entries were given up, want %d", n, held+1)
	}
	list, _, err = r.fs.TrashedTrees(r.ctx, local.TrashQuery{})
	r.ok(err)
	if len(list) != 1 || list[0].Path != "single" {
		t.Errorf("the trash still has %+v", list)
	}
	r.check()
}

// cutEngine takes a number of changes, and then none, as if the process had
// ended.
type cutEngine struct {
	kv.Engine
	cut  atomic.Bool
	left atomic.Int64
}

func (e *cutEngine) Update(ctx context.Context, o kv.UpdateOptions, fn func(tx kv.Tx) error) (kv.Seq, error) {
	if e.cut.Load() && e.left.Add(-1) < 0 {
		return 0, fsapi.Errorf(fsapi.IO, "cut")
	}
	return e.Engine.Update(ctx, o, fn)
}

// A crash after any number of changes loses nothing, and the directory is
// complete afterwards, whether somebody asks again or not.
func TestUndeleteThatWasBrokenOff(t *testing.T) {
	for _, stop := range []int64{0, 1, 2, 3, 5, 8} {
		t.Run(fmt.Sprint(stop), func(t *testing.T) {
			base, err := mem.Open(mem.Options{})
			if err != nil {
				t.Fatal(err)
			}
			e := &cutEngine{Engine: base}
			r := newRig(t, rigOptions{engine: e, options: idle, policy: withTrash})
			r.furnish()
			r.odd()
			r.ok(r.fs.Syncfs(r.ctx))
			want := r.image("/d")
			r.rmr("d")
			e.left.Store(stop)
			e.cut.Store(true)
			if _, err = r.fs.Undelete(r.ctx, fsapi.Root, local.Undelete{Path: "/d"}); err == nil {
				t.Fatal("nothing was broken off")
			}
			_ = r.fs.Close(r.ctx)
			e.cut.Store(false)
			r.open(idle)
			done := r.undelete(local.Undelete{Path: "/d"})
			if done.Path != "/d" || done.Skipped != 0 {
				t.Errorf("asked again: %+v", done)
			}
			r.same("restored", r.image("/d"), want)
			r.check()
			r.rmr("d")
			r.undelete(local.Undelete{Path: "/d"})
			r.same("restored again", r.image("/d"), want)
		})
	}
}

func TestUndeleteIntoAReplacedDirectory(t *testing.T) {
	type perms struct {
		mode, uid, gid uint32
		acl            vfs.ACL
	}
	grant := func(uid uint32, perm uint16) vfs.ACL {
		return vfs.ACL{{Tag: vfs.ACLUserObj}, {Tag: vfs.ACLUser, ID: uid, Perm: perm}, {Tag: vfs.ACLGroupObj, Perm: 5}, {Tag: vfs.ACLMask}, {Tag: vfs.ACLOther}}
	}
	for name, tc := range map[string]struct {
		deleted, current perms
		refused          bool
	}{
		"another owner":        {perms{0o700, 5, 5, nil}, perms{0o700, 6, 5, nil}, true},
		"another group":        {perms{0o750, 5, 5, nil}, perms{0o750, 5, 6, nil}, true},
		"group was shut out":   {perms{0o705, 5, 5, nil}, perms{0o705, 5, 6, nil}, true},
		"ACL admits a user":    {perms{0o750, 5, 5, nil}, perms{0o750, 5, 5, grant(6, 5)}, true},
		"ACL shut a user out":  {perms{0o755, 5, 5, grant(6, 0)}, perms{0o755, 5, 5, nil}, true},
		"same ACL":             {perms{0o750, 5, 5, grant(6, 5)}, perms{0o750, 5, 5, grant(6, 5)}, false},
		"group without access": {perms{0o750, 5, 5, nil}, perms{0o700, 5, 6, nil}, false},
		"owned by root":        {perms{0o700, 5, 5, nil}, perms{0o700, 0, 0, nil}, false},
		"was public":           {perms{0o775, 5, 5, grant(7, 7)}, perms{0o755, 6, 6, nil}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := trashRig(t)
			mkdir := func(p perms) {
				if r.mkdir("d"); p.acl != nil {
					r.setxattr("d", "system.posix_acl_access", string(p.acl.Bytes()))
				}
				r.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "d", Set: vfs.SetAttr{Mode: &p.mode, Uid: &p.uid, Gid: &p.gid}})
			}
			mkdir(tc.deleted)
			r.put("d/f", []byte("secret"))
			r.rmr("d")
			mkdir(tc.current)
			q := local.Undelete{Path: "/d/f"}
			if tc.refused {
				_, err := r.fs.Undelete(r.ctx, fsapi.Root, q)
				r.fails(fsapi.Exist, err)
				q.To = q.Path // as the error suggests
			}
			r.undelete(q)
			r.holdsText("/d/f", "secret")
		})
	}
}
