package local_test

import (
	"crypto/rand"
	"fmt"
	"slices"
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
		const third = quotaBytes/3 - 1000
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
		r.wantsTrash("d/theirs", "d/10", "d/late")
	})
}

func TestTrashKeepsTreeThatExceededQuota(t *testing.T) {
	r := newRig(t, rigOptions{policy: withTrash, options: idle})
	dir := r.quotaDir(fsapi.RootIno, "d", local.Quota{})
	for _, name := range []string{"a", "b", "c"} {
		f := r.createOwned(dir, name)
		r.write(f, noise(1, quotaPiece), 0)
		r.ok(f.Sync(r.ctx, false))
		r.ok(f.Close())
	}
	r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, dir, local.Quota{Bytes: quotaBytes}))
	for _, name := range []string{"a", "b", "c"} {
		r.ok(r.fs.Unlink(r.ctx, quotaUser, dir, name))
	}
	r.wantsTrash("d/a", "d/b", "d/c")
	r.churn(quotaUser, dir, "new", quotaPiece)
	r.wantsTrash("d/new")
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
			left, err := meta.TrashScope{Dir: dir, Deleter: uint64(quotaUser.Uid)}.Entries(tx, nil, 10)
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
