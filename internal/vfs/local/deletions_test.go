package local_test

import (
	"fmt"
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

// deletions reads all pages of a listing, and compares the directories and sizes of its lines.
func (r *rig) deletions(q local.DeletionQuery, want ...string) (ids []local.DeletionID) {
	r.Helper()
	var got []string
	for {
		page, next, err := r.fs.Deletions(r.ctx, q)
		r.ok(err)
		for _, d := range page {
			what := "/" + d.Path
			if d.Trees > 1 {
				what = fmt.Sprintf("%d in %s", d.Trees, d.Dir)
			}
			id, err := local.ParseDeletionID(d.ID.String())
			r.ok(err)
			got, ids = append(got, fmt.Sprintf("%s: %d", what, d.Entries)), append(ids, id)
		}
		if q.After = next; next == "" {
			break
		}
	}
	if !slices.Equal(got, want) {
		r.Fatalf("the trash lists %q, want %q", got, want)
	}
	return ids
}

// unlinkAs removes files as a part of one fsapi.Cred.Deletion.
func (r *rig) unlinkAs(deletion uint64, paths ...string) {
	r.Helper()
	for _, p := range paths {
		dir, name, err := vfs.WalkParent(r.ctx, r.fs, fsapi.Root, p)
		r.ok(err)
		r.ok(r.fs.Unlink(r.ctx, &fsapi.Cred{Deletion: deletion}, dir.Ino, name))
	}
}

func (r *rig) putEach(paths ...string) {
	r.Helper()
	for _, p := range paths {
		if dir, ok := strings.CutSuffix(p, "/"); ok {
			r.mkdir(dir)
		} else {
			r.put(p, []byte(p))
		}
	}
}

func TestDeletionIsOneEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := trashRig(t)
		r.putEach("a/", "a/x", "a/y", "b/", "b/z", "b/later", "many/", "many/sub/", "many/sub/deep/", "many/sub/deep/f", "many/sub/g", "many/old")
		r.rm("many/old")
		time.Sleep(time.Minute)
		for i := range 600 {
			r.put(fmt.Sprint("many/", i), nil)
		}
		whole := r.image("/many/sub")
		for i := range 600 { // as rm -r many/* does
			if r.rm(fmt.Sprint("many/", i)); i == 300 {
				r.rmr("many/sub")
			}
			time.Sleep(time.Duration(i%2) * time.Second / 10)
		}
		number := uint64(time.Now().UnixNano())
		r.unlinkAs(number, "a/x", "b/z")
		time.Sleep(time.Minute)
		r.unlinkAs(number, "a/y")
		r.unlinkAs(number+1, "b/later")

		var ids []local.DeletionID
		for _, limit := range []int{1, 2, 0} {
			ids = r.deletions(local.DeletionQuery{TrashQuery: local.TrashQuery{Limit: limit}}, "3 in /: 3", "/b/later: 1", "601 in /many: 604", "/many/old: 1")
		}
		items := r.deletions(local.DeletionQuery{Open: ids[0], TrashQuery: local.TrashQuery{Limit: 1}}, "/a/y: 1", "/a/x: 1", "/b/z: 1")

		// An entry of a folder's listing ends at that folder.
		inB := r.deletions(local.DeletionQuery{TrashQuery: local.TrashQuery{Path: "/b"}}, "/b/later: 1", "/b/z: 1")
		n, err := r.fs.PurgeDeletions(r.ctx, inB[1:], nil, nil)
		if r.ok(err); n != 1 {
			t.Errorf("purged %d entries, want b/z", n)
		}
		r.undelete(local.Undelete{IDs: items[:1]})
		r.put("a/x", []byte("new"))
		undo := local.Undelete{IDs: []local.DeletionID{local.DeletionIDOf(number)}}
		_, err = r.fs.Undelete(r.ctx, fsapi.Root, undo)
		r.fails(fsapi.Exist, err)
		undo.KeepBoth = true
		r.undelete(undo)
		r.holdsText("a/x (restored)", "a/x")

		if done := r.undelete(local.Undelete{IDs: ids[2:3]}); done.Entries != 604 || done.Path != "/many" || done.Skipped+done.Missing.Count != 0 {
			t.Errorf("restored %+v", done)
		}
		r.same("the folder of the selection", r.image("/many/sub"), whole)
		r.wantsTrash("many/old", "b/later")

		r.rmr("many/sub")
		ids = r.deletions(local.DeletionQuery{TrashQuery: local.TrashQuery{Path: "/many"}}, "/many/sub: 4", "/many/old: 1")
		ids = r.deletions(local.DeletionQuery{Open: ids[0]}, "/many/sub/deep: 2", "/many/sub/g: 1")
		r.undelete(local.Undelete{IDs: ids[:1]})
		r.wantsTrash("many/old", "b/later", "many/sub/g")
		r.check()
	})
}

func TestRestoreNamesWhatIsMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := trashRig(t)
		evict := func(paths ...string) {
			t.Helper()
			all, _, err := r.fs.Trash(r.ctx, 0)
			r.ok(err)
			_, err = local.Deleted{FS: r.fs}.Purge(r.ctx, slices.DeleteFunc(all, func(e local.TrashEntry) bool { return !slices.Contains(paths, e.Path) }))
			r.ok(err)
		}
		lacks := func(q local.Undelete, cause meta.EvictionCause, want ...string) {
			t.Helper()
			if m := r.undelete(q).Missing; !slices.Equal(m.Paths, want) || m.Count != int64(len(want)) || m.Cause != cause {
				t.Errorf("missing: %+v, want %q by cause %d", m, want, cause)
			}
		}
		refuses := func(q local.Undelete, named string) {
			t.Helper()
			_, err := r.fs.Undelete(r.ctx, fsapi.Root, q)
			if r.fails(fsapi.NotExist, err); !strings.Contains(err.Error(), "had already left the trash to make room for a write ("+named) {
				t.Errorf("it says %v, want %s", err, named)
			}
		}
		r.putEach("d/", "d/earlier", "d/1", "d/2", "d/sub/", "d/sub/3", "s/", "s/1", "s/2", "t/", "t/brief/", "t/brief/f", "t/g")
		r.rm("d/earlier")
		time.Sleep(time.Hour)
		r.rmr("d")
		evict("d/earlier", "d/1", "d/sub", "d/sub/3")
		lacks(local.Undelete{Path: "/d"}, meta.EvictedForSpace, "/d/1", "/d/sub", "/d/sub/3")
		refuses(local.Undelete{Path: "/d/1"}, "/d/1)")

		r.rm("s/1")
		time.Sleep(time.Second)
		r.rm("s/2")
		evict("s/1")
		inS := local.DeletionQuery{TrashQuery: local.TrashQuery{Path: "/s"}}
		lacks(local.Undelete{IDs: r.deletions(inS, "/s/2: 1")}, meta.EvictedForSpace, "/s/1")
		time.Sleep(time.Hour)
		r.unlinkAs(7, "s/2")
		evict("s/2")
		refuses(local.Undelete{IDs: []local.DeletionID{local.DeletionIDOf(7)}}, "/s/2)")
		refuses(local.Undelete{Path: "/s"}, "/s/2)")

		r.setxattr("t/brief", vfs.PolicyXattr, "trash=1m")
		r.rmr("t")
		time.Sleep(3 * time.Hour)
		lacks(local.Undelete{Path: "/t"}, meta.EvictedByAge, "/t/brief", "/t/brief/f")

		time.Sleep(25 * time.Hour)
		r.hasNoTrashNotes()
		r.check()
	})
}

func (r *rig) hasNoTrashNotes() {
	r.Helper()
	r.ok(r.meta.Settings(r.ctx, "trash-notes/", func(name string, _ []byte) bool {
		r.Errorf("the setting %q outlasts the trash", name)
		return true
	}))
}

func TestHardLinkFollowsThePolicyOfItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := trashRig(t)
		r.putEach("downloads/", "downloads/seeded", "downloads/done", "downloads/emptied", "downloads/unused", "media/")
		r.setxattr("downloads", vfs.PolicyXattr, "trash=off")
		for _, name := range []string{"seeded", "done", "emptied"} {
			r.batch(vfs.Op{Kind: vfs.OpLink, Path: "downloads/" + name, To: "media/" + name})
		}
		r.rmr("media")
		time.Sleep(time.Hour)
		r.rm("downloads/done", "downloads/emptied", "downloads/unused")
		r.wantsTrash("media", "downloads/done", "downloads/emptied")
		_, err := r.fs.PurgeTrash(r.ctx, local.TrashPurge{Path: "/downloads/emptied"})
		r.ok(err)
		time.Sleep(22 * time.Hour)
		if m := r.undelete(local.Undelete{Path: "/media"}).Missing; !slices.Equal(m.Paths, []string{"/media/emptied"}) {
			t.Errorf("missing: %+v", m)
		}
		r.holdsText("media/seeded", "downloads/seeded")
		r.holdsText("media/done", "downloads/done")
		time.Sleep(4 * time.Hour)
		r.hasNoTrashNotes()
		r.check()
	})
}
