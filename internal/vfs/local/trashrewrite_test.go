package local_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// rewrite does what a shell's > does.
func (r *rig) rewrite(path, text string) {
	r.Helper()
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(path).Ino, vfs.OpenWrite|vfs.OpenTrunc)
	r.ok(err)
	r.write(f, []byte(text), 0)
	r.ok(f.Close())
}

// trashedTexts returns the contents of the trash, oldest first.
func (r *rig) trashedTexts() (texts []string) {
	r.Helper()
	entries, _, err := r.fs.Trash(r.ctx, 0)
	r.ok(err)
	for _, e := range entries {
		f, err := r.fs.Open(r.ctx, fsapi.Root, e.Ino, vfs.OpenRead)
		r.ok(err)
		texts = append(texts, string(r.read(f, 0, int(e.Attr.Size))))
		r.ok(f.Close())
	}
	return texts
}

func TestTruncationKeepsTheOldContent(t *testing.T) {
	empty := vfs.SetAttr{Size: new(int64)}
	for name, truncate := range map[string]func(*rig){
		"open": func(r *rig) { r.rewrite("d/f", "new") },
		"setattr": func(r *rig) {
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, r.path("d/f").Ino, empty)
			r.ok(err)
		},
		"batch": func(r *rig) { r.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "d/f", Set: empty}) },
	} {
		t.Run(name, func(t *testing.T) {
			r := trashRig(t)
			dir := r.quotaDir(fsapi.RootIno, "d", local.Quota{Inodes: 1})
			f := r.createIn(dir, "f", vfs.OpenWrite)
			r.write(f, []byte("not flushed yet"), 0)
			r.ok(f.Close())
			r.setxattr("d/f", "user.note", "kept")
			before := r.path("d/f")
			truncate(r)
			if r.path("d/f").Ino != before.Ino {
				t.Error("the file has another inode")
			}
			r.ok(r.fs.Close(r.ctx))
			r.open(idle)
			r.undelete(local.Undelete{Path: "/d/f", To: "/old"})
			r.holdsText("old", "not flushed yet")
			old := r.path("old")
			note, err := r.fs.Getxattr(r.ctx, fsapi.Root, old.Ino, "user.note")
			if r.ok(err); string(note) != "kept" || old.Mode != before.Mode || !old.Mtime.Equal(before.Mtime) {
				t.Errorf("it came back as %+v with the note %q, want %+v", old, note, before)
			}
			r.hasNoTrashNotes()
			r.check()
		})
	}
}

func TestRewritesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := trashRig(t)
		r.putEach("d/", "d/f", "d/deleted", "scratch/", "scratch/f")
		r.setxattr("scratch", vfs.PolicyXattr, "trash=off")
		r.rewrite("scratch/f", "new")
		r.rm("d/deleted")
		time.Sleep(time.Hour)
		for i := range 200 {
			r.rewrite("d/f", fmt.Sprint(i))
			if time.Sleep(10 * time.Second); i == 100 {
				time.Sleep(5 * time.Hour)
			}
		}
		time.Sleep(time.Minute)
		r.rewrite("d/f", "")
		// Restoring a directory's last deletion passes over the copies.
		r.undelete(local.Undelete{Path: "/d"})
		r.holdsText("d/deleted", "d/deleted")
		if got := r.trashedTexts(); len(got) != 10 || got[0] != "d/f" || !slices.Contains(got, "100") || got[9] != "199" {
			t.Errorf("the trash has %q, want ten: with the first, the one that lasted, and the last", got)
		}
		time.Sleep(26 * time.Hour)
		r.wantsTrash()
		r.hasNoTrashNotes()
		r.check()
	})
}
