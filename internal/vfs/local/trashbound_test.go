package local_test

import (
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// wantsTrash compares the paths in the trash, oldest first.
func (r *rig) wantsTrash(want ...string) {
	r.Helper()
	entries, _, err := r.fs.Trash(r.ctx, 0)
	r.ok(err)
	var got []string
	for _, e := range entries {
		got = append(got, e.Path)
	}
	if !slices.Equal(got, want) {
		r.Errorf("the trash has %q, want %q", got, want)
	}
}

// churn writes a file and deletes it before it is flushed.
func (r *rig) churn(c *fsapi.Cred, dir fsapi.Ino, name string, size int) {
	r.Helper()
	f := r.createOwned(dir, name)
	r.write(f, noise(1, size), 0)
	r.ok(f.Close())
	r.ok(r.fs.Unlink(r.ctx, c, dir, name))
}

func TestTrashGivesWayToQuota(t *testing.T) {
	eachQuota(t, func(r *rig, dir fsapi.Ino) {
		r.ok(r.fs.Setxattr(r.ctx, fsapi.Root, fsapi.RootIno, vfs.PolicyXattr, []byte("trash=1h"), 0))
		const third = quotaBytes/3 + 1
		other := *quotaUser
		other.Account = 1 << 63
		r.churn(&other, dir, "theirs", quotaPiece)
		for i := range 10 {
			r.churn(quotaUser, dir, fmt.Sprint(i), third)
		}
		r.wantsTrash("d/theirs", "d/7", "d/8", "d/9")

		// What has left the trash makes room, and a restart forgets nothing.
		_, err := r.fs.PurgeTrash(r.ctx, local.TrashPurge{Path: "/d/8"})
		r.ok(err)
		r.ok(r.fs.Close(r.ctx))
		r.open(idle)
		r.churn(quotaUser, dir, "10", third)
		r.wantsTrash("d/theirs", "d/7", "d/9", "d/10")

		// A file counts with what is written after its deletion.
		f := r.createOwned(dir, "late")
		r.ok(r.fs.Unlink(r.ctx, quotaUser, dir, "late"))
		r.wantsTrash("d/theirs", "d/7", "d/9", "d/10", "d/late")
		r.write(f, noise(2, quotaPiece), 0)
		r.ok(f.Close())
		r.wantsTrash("d/theirs", "d/7", "d/9", "d/10")
	})
}

// evictRig is a directory /d in a synctest bubble, in which each step takes a moment.
type evictRig struct {
	*rig
	dir fsapi.Ino
	log strings.Builder
}

const tenth = 100_000 // of the quota of a evictRig

func withEvictRig(t *testing.T, name string, test func(r *evictRig)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := &evictRig{}
			r.rig = newRig(t, rigOptions{policy: withTrash, options: func(o *local.Options) {
				idle(o)
				o.Log = slog.New(slog.NewTextHandler(&r.log, nil))
			}})
			r.dir = r.quotaDir(fsapi.RootIno, "d", local.Quota{Bytes: 10 * tenth})
			test(r)
		})
	})
}

func (r *evictRig) setQuota(bytes int64) {
	r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, r.dir, local.Quota{Bytes: bytes}))
}

// put writes files without flushing them.
func (r *evictRig) put(size int, names ...string) {
	for _, name := range names {
		time.Sleep(time.Microsecond)
		f := r.createOwned(r.dir, name)
		r.write(f, noise(1, size), 0)
		r.ok(f.Close())
	}
}

func (r *evictRig) rm(names ...string) {
	for _, name := range names {
		time.Sleep(time.Microsecond)
		r.ok(r.fs.Unlink(r.ctx, quotaUser, r.dir, name))
	}
}

// wantsKept compares the names in the trash, oldest first. Each has one letter.
func (r *evictRig) wantsKept(names string) {
	r.Helper()
	var paths []string
	for _, name := range names {
		paths = append(paths, "d/"+string(name))
	}
	r.wantsTrash(paths...)
}

func letters(s string) []string { return strings.Split(s, "") }

func TestChurnGivesWayBeforeRealDeletions(t *testing.T) {
	const photos = "abcdefghi"
	withEvictRig(t, "short-lived files", func(r *evictRig) {
		r.put(tenth, letters(photos)...)
		time.Sleep(2 * time.Minute)
		r.rm(letters(photos)...)
		for _, name := range letters("12345") {
			r.put(3*tenth, name)
			r.rm(name)
			r.wantsKept(photos + name)
		}
		time.Sleep(2 * time.Minute)
		synctest.Wait()
		log := r.log.String()
		if strings.Count(log, "evicted") != 2 || !strings.Contains(log, "dir=/d entries=3 bytes=900000") {
			r.Errorf("want one eviction logged at once and three later:\n%s", log)
		}
	})
	withEvictRig(t, "saves", func(r *evictRig) {
		r.put(tenth, letters(photos+"s")...)
		r.rm(letters(photos)...)
		for range 4 {
			r.put(tenth, "new")
			time.Sleep(time.Microsecond)
			r.ok(r.fs.Rename(r.ctx, quotaUser, r.dir, "new", r.dir, "s", 0))
		}
		r.wantsKept(photos + "ss") // the last two existed at the same time
	})
	withEvictRig(t, "temporary files", func(r *evictRig) {
		r.put(tenth, letters(photos)...)
		r.rm(letters(photos)...)
		var open []vfs.File
		for _, name := range letters("12345") {
			time.Sleep(time.Microsecond)
			f := r.createOwned(r.dir, name)
			r.write(f, noise(1, tenth), 0)
			r.rm(name)
			open = append(open, f)
		}
		r.wantsKept(photos + "12345")
		for _, f := range open {
			r.ok(f.Close())
		}
		r.wantsKept(photos + "5")
	})
	withEvictRig(t, "a real deletion evicts churn", func(r *evictRig) {
		r.put(tenth, letters("abc")...)
		time.Sleep(2 * time.Minute)
		r.rm("a")
		for _, name := range letters("123456789") {
			r.put(tenth, name)
			r.rm(name)
		}
		r.rm("b", "c")
		r.wantsKept("a3456789bc")
	})
}

func TestDeletionEvictsNoMoreThanItAdds(t *testing.T) {
	withEvictRig(t, "lowered quota", func(r *evictRig) {
		for _, name := range letters("abcdef") {
			r.put(tenth, name)
			r.rm(name)
			time.Sleep(time.Second)
		}
		r.setQuota(tenth)
		r.put(1, "x")
		r.rm("x")
		r.wantsKept("abcdefx")
		r.put(tenth-1, "y")
		r.rm("y")
		r.wantsKept("bcdefxy")
	})
	for name, pause := range map[string]time.Duration{"tree over its quota": time.Second, "and before a trim": 0} {
		withEvictRig(t, name, func(r *evictRig) {
			const tree = "abcdefghi"
			r.put(tenth, letters(tree)...)
			r.setQuota(2 * tenth)
			for _, name := range letters(tree) {
				r.rm(name)
				time.Sleep(pause)
			}
			r.put(0, "x")
			r.rm("x")
			r.wantsKept(tree + "x")
			r.put(tenth/5, "y")
			r.rm("y")
			r.wantsKept(tree + "xy")
		})
	}
	withEvictRig(t, "a large file waits for as much", func(r *evictRig) {
		r.put(10*tenth, "L")
		r.rm("L")
		r.put(tenth, letters("abcdefghi")...)
		r.rm(letters("abcdefghi")...)
		r.wantsKept("Labcdefghi")
		r.put(tenth*2/3, "x")
		r.rm("x")
		r.wantsKept("Labcdefghix")
		r.put(tenth*2/3, "y")
		r.rm("y")
		r.wantsKept("abcdefghixy")
	})
}

// deleteTree makes a directory with files of one letter, and deletes it.
func (r *evictRig) deleteTree(dir string, size int, names string) {
	outer := r.dir
	a, err := r.fs.Mknod(r.ctx, fsapi.Root, outer, dir, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o777})
	r.ok(err)
	r.dir = a.Ino
	r.put(size, letters(names)...)
	r.rm(letters(names)...)
	r.dir = outer
	time.Sleep(time.Microsecond)
	r.ok(r.fs.Rmdir(r.ctx, quotaUser, outer, dir))
	time.Sleep(time.Second)
}

func TestDeletedFolderIsEvictedWhole(t *testing.T) {
	withEvictRig(t, "folders", func(r *evictRig) {
		r.deleteTree("x", 2*tenth, "abc")
		r.deleteTree("y", 2*tenth, "de")
		r.deleteTree("z", 3*tenth, "f")
		r.wantsTrash("d/x/a", "d/x/b", "d/x/c", "d/x", "d/y/d", "d/y/e", "d/y", "d/z/f", "d/z")
		r.deleteTree("w", 4*tenth, "g")
		r.wantsTrash("d/y/d", "d/y/e", "d/y", "d/z/f", "d/z", "d/w/g", "d/w")
	})
	withEvictRig(t, "the way to another person's file stays", func(r *evictRig) {
		a, err := r.fs.Mknod(r.ctx, fsapi.Root, r.dir, "x", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o777})
		r.ok(err)
		r.churn(fsapi.Root, a.Ino, "theirs", 1)
		time.Sleep(time.Second)
		r.churn(quotaUser, a.Ino, "mine", 5*tenth)
		r.ok(r.fs.Rmdir(r.ctx, quotaUser, r.dir, "x"))
		time.Sleep(time.Second)
		r.deleteTree("y", 6*tenth, "a")
		r.deleteTree("z", 6*tenth, "b")
		r.wantsTrash("d/x/theirs", "d/x", "d/y/a", "d/y", "d/z/b", "d/z")
	})
	withEvictRig(t, "folders do not grow the trash without end", func(r *evictRig) {
		for i := range 30 {
			r.deleteTree("x", tenth+i, "abc")
		}
		entries, _, err := r.fs.Trash(r.ctx, 0)
		if r.ok(err); len(entries) > 5*4 || len(entries)%4 != 0 {
			r.Errorf("the trash has %d entries, from folders of 4 that take 3/10 of the quota", len(entries))
		}
	})
}

// No order of sizes and classes makes the trash grow without end.
func TestTrashStopsGrowing(t *testing.T) {
	withEvictRig(t, "shrinking saves and deletions", func(r *evictRig) {
		for i := range 40 {
			r.put(3*tenth-i, "s", "new")
			time.Sleep(time.Microsecond)
			r.ok(r.fs.Rename(r.ctx, quotaUser, r.dir, "new", r.dir, "s", 0))
			r.rm("s")
			time.Sleep(time.Duration(i%3) * time.Second)
		}
		entries, _, err := r.fs.Trash(r.ctx, 0)
		r.ok(err)
		if len(entries) > 8 {
			r.Errorf("the trash has %d files, each of 3/10 of the quota", len(entries))
		}
	})
}

func TestNamesOfUploadsDoNotSkipTrash(t *testing.T) {
	r := newRig(t, rigOptions{policy: withTrash, options: idle})
	rest := &fsapi.Cred{Door: fsapi.ParseDoor("rest")}
	paths := []string{fsapi.TempPrefix + "put-" + rand.Text(), vfs.UploadsName + "/f", vfs.UploadsName + "/" + rand.Text() + "/f"}
	for _, p := range paths {
		for _, op := range []vfs.Op{{Kind: vfs.OpPut, Path: p, Data: []byte("mine"), Parents: true}, {Kind: vfs.OpRemove, Path: p}} {
			_, err := r.fs.Batch(r.ctx, rest, []vfs.Op{op})
			r.ok(err)
		}
	}
	r.wantsTrash(paths...)
}

func TestTrashGivesWayToInodeQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{policy: withTrash, options: idle})
		dir := r.quotaDir(fsapi.RootIno, "d", local.Quota{Inodes: 2})
		for i := range 5 {
			r.churn(quotaUser, dir, fmt.Sprint(i), 1)
			time.Sleep(time.Second)
		}
		r.wantsTrash("d/3", "d/4")
		time.Sleep(2 * time.Hour)
		r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
			left, err := meta.TrashScope{Dir: dir, Deleter: uint64(quotaUser.Uid)}.Entries(tx, meta.TrashLivedSeconds, nil, 10)
			if len(left) > 0 {
				t.Errorf("the index outlives the trash: %+v", left)
			}
			return err
		}))
	})
}

func TestAbandonedUploadsAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{policy: withTrash, options: idle})
		begin := func(door string) (string, vfs.File) {
			name := fsapi.TempPrefix + "put-" + rand.Text()
			_, f, err := r.fs.Create(r.ctx, &fsapi.Cred{Door: fsapi.ParseDoor(door)}, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, rw)
			r.ok(err)
			r.write(f, noise(1, 5000), 0)
			return name, f
		}
		there := func(name string, want bool) {
			t.Helper()
			if _, err := r.fs.Lookup(r.ctx, fsapi.Root, fsapi.RootIno, name); (err == nil) != want {
				t.Errorf("%s: %v; should it be there: %v", name, err, want)
			}
		}
		slow, open := begin("rest")
		abandoned, f := begin("rest")
		r.ok(f.Close())
		copied, f := begin("fuse")
		r.ok(f.Close())
		finished, f := begin("rest")
		r.ok(f.Close())
		r.ok(r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, finished, fsapi.RootIno, "done", 0))
		time.Sleep(20 * time.Minute)
		there(slow, true)
		there(abandoned, false)

		r.ok(open.Close()) // and the server ends before it can discard it
		r.ok(r.fs.Close(r.ctx))
		r.open(idle)
		synctest.Wait()
		there(slow, false)
		there(copied, true)
		r.wantsTrash()

		// A temporary name is no way around the trash.
		r.ok(r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, "done", fsapi.RootIno, finished, 0))
		r.ok(r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, finished))
		r.wantsTrash(finished)
	})
}
