package local_test

import (
	"bytes"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// save creates the file f in dir through a mount.
func (r *rig) save(dir fsapi.Ino, data []byte) fsapi.Ino {
	r.Helper()
	a, f, err := r.fs.Create(r.ctx, byMount, dir, "f", vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	r.write(f, data, 0)
	r.ok(f.Close())
	return a.Ino
}

func TestTruncatingAHandleBeginsASave(t *testing.T) {
	r := newRig(t, rigOptions{})
	f, err := r.fs.Open(r.ctx, byMount, r.save(r.bucket("Enabled", local.Quota{}), []byte("one")), rw)
	r.ok(err)
	for _, text := range []string{"two", "three"} {
		r.ok(f.Truncate(r.ctx, 0))
		r.write(f, []byte(text), 0)
	}
	r.ok(f.Close())
	r.keepsVersions("one", "two", "three")
	r.check()
}

// A failover can lose the transaction that preserved a save, together with the writes of the next one.
func TestReplayPreservesTheLastSaveOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{})
		ino := r.save(r.bucket("Enabled", local.Quota{}), []byte("one"))
		time.Sleep(time.Minute)
		replay := fsapi.Call{Write: fsapi.WriteSeq{Seq: 1, AckedAt: time.Now()}}
		for range 2 { // the second failover has lost nothing
			f, err := r.fs.Open(r.ctx, byMount, ino, rw)
			r.ok(err)
			_, _, err = vfs.Mutate(r.ctx, f, &vfs.Mutation{Kind: vfs.MutateWrite, Call: replay, Data: []byte("two")})
			r.ok(err)
			r.ok(f.Close())
			r.ok(r.fs.Close(r.ctx))
			r.open(idle)
		}
		r.keepsVersions("one", "two")
		if old := r.names(r.path("/b/"+vfs.VersionsName+"/f").Ino, fsapi.Root); len(old) != 1 {
			t.Errorf("old versions: %q, want one", old)
		}
	})
}

func TestOldSaveIsNoTemporaryFileAfterChmod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{})
		dir := r.bucket("Enabled", local.Quota{})
		ino := r.save(dir, []byte("old"))
		time.Sleep(25 * time.Hour)
		_, err := r.fs.Setattr(r.ctx, byMount, ino, vfs.SetAttr{Mode: new(uint32(0o600))})
		r.ok(err)
		r.ok(r.fs.Unlink(r.ctx, byMount, dir, "f"))
		r.save(dir, []byte("new"))
		r.keepsVersions("old")
	})
}

func TestSaveThatTheQuotaCannotKeep(t *testing.T) {
	data := noise(1, quotaPiece)
	for name, test := range map[string]func(r *rig, dir, ino fsapi.Ino){
		"is renamed": func(r *rig, dir, _ fsapi.Ino) {
			r.ok(r.fs.Rename(r.ctx, byMount, dir, "f", dir, "g", 0))
			r.holdsText("/b/g", string(data))
		},
		"is moved away": func(r *rig, dir, _ fsapi.Ino) {
			r.ok(r.fs.Rename(r.ctx, byMount, dir, "f", fsapi.RootIno, "g", 0))
			r.holdsText("/g", string(data))
		},
		"goes to the trash at an open": func(r *rig, _, ino fsapi.Ino) {
			f, err := r.fs.Open(r.ctx, byMount, ino, rw|vfs.OpenTrunc)
			r.ok(err)
			r.ok(f.Close())
			if got := r.trashedTexts(); !slices.Equal(got, []string{string(data)}) {
				r.Errorf("the trash has %d files, want the old content", len(got))
			}
		},
		"goes to the trash at a truncation": func(r *rig, _, ino fsapi.Ino) {
			_, err := r.fs.Setattr(r.ctx, byMount, ino, vfs.SetAttr{Size: new(int64)})
			r.ok(err)
			if got := r.trashedTexts(); !slices.Equal(got, []string{string(data)}) {
				r.Errorf("the trash has %d files, want the old content", len(got))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := trashRig(t)
				dir := r.bucket("Enabled", local.Quota{Bytes: quotaBytes})
				ino := r.save(dir, data)
				time.Sleep(2 * time.Minute)
				test(r, dir, ino)
				r.check()
			})
		})
	}
}

// show marks the save at /b/f as S3 does before it gives out its id.
func (r *rig) show() {
	r.Helper()
	ino := r.path("/b/f").Ino
	value, err := r.fs.Getxattr(r.ctx, fsapi.Root, ino, vfs.ObjectXattr)
	r.ok(err)
	rec := objectmeta.Parse(value)
	rec.Shown = true
	value, err = rec.Encode()
	r.ok(err)
	r.ok(r.fs.Setxattr(r.ctx, &fsapi.Cred{Door: fsapi.ParseDoor("s3")}, ino, vfs.ObjectXattr, value, 0))
}

func (r *rig) oldVersions() []string {
	return r.names(r.path("/b/"+vfs.VersionsName+"/f").Ino, fsapi.Root)
}

func TestPauseEndsAShownSave(t *testing.T) {
	for _, linked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, rigOptions{})
			dir := r.bucket("Enabled", local.Quota{})
			var ino fsapi.Ino
			if linked { // its first name is outside the bucket
				ino = r.save(fsapi.RootIno, []byte("one"))
				_, err := r.fs.Link(r.ctx, byMount, ino, dir, "f")
				r.ok(err)
			} else {
				ino = r.save(dir, []byte("one"))
			}
			f, err := r.fs.Open(r.ctx, byMount, ino, rw)
			r.ok(err)
			for _, text := range []string{"two", "six", "ten"} {
				r.write(f, []byte(text), 0)
				if text == "six" {
					r.show()
				}
				time.Sleep(2 * time.Minute)
			}
			r.ok(f.Close())
			if r.keepsVersions("one", "six", "ten"); len(r.oldVersions()) != 2 {
				t.Errorf("old versions: %q, want two", r.oldVersions())
			}
			r.check()
		})
	}
}

func TestVersionOfAFragmentedFile(t *testing.T) {
	r := newRig(t, rigOptions{})
	dir := r.bucket("Enabled", local.Quota{})
	ino := r.save(dir, []byte("x"))
	change := func(edit func(f vfs.File)) {
		f, err := r.fs.Open(r.ctx, byMount, ino, rw)
		r.ok(err)
		edit(f)
		r.ok(f.Close())
	}
	size := int64(2)
	change(func(f vfs.File) {
		for ; size/2 <= local.MaxClonedExtents; size *= 2 { // each byte is an extent, and a hole follows it
			_, err := f.CopyRange(r.ctx, 0, f, size, size-1)
			r.ok(err)
		}
	})
	change(func(f vfs.File) { r.write(f, []byte("y"), 0) })
	if old := r.oldVersions(); len(old) != 1 {
		t.Fatalf("old versions: %q, want none of the save that nobody has seen", old)
	}
	r.show()
	change(func(f vfs.File) { r.write(f, []byte("z"), 0) })
	want := bytes.Repeat([]byte("x\x00"), int(size/2))[:size-1]
	want[0] = 'y'
	r.holdsText("/b/"+vfs.VersionsName+"/f/"+r.oldVersions()[0], string(want))
	r.show()
	r.ok(r.fs.Rename(r.ctx, byMount, dir, "f", dir, "g", 0))
	want[0] = 'z'
	r.holdsText("/b/"+vfs.VersionsName+"/f/"+r.oldVersions()[1], string(want)) // after the delete marker
	r.check()
}

// A save may take back the space of the content that it replaces, but that is no way around a quota.
func TestEmptiedFileRegrowsOnlyWithinLimits(t *testing.T) {
	data := noise(1, quotaPiece)
	for name, c := range map[string]struct {
		meanwhile func(r *rig, dir fsapi.Ino)
		fits      bool
	}{
		"at once":       {func(*rig, fsapi.Ino) {}, true},
		"after a pause": {func(*rig, fsapi.Ino) { time.Sleep(10 * time.Minute) }, true},
		"a day later":   {func(*rig, fsapi.Ino) { time.Sleep(24 * time.Hour) }, false},
		"under another quota": {func(r *rig, dir fsapi.Ino) {
			other := r.quotaDir(fsapi.RootIno, "other", local.Quota{Bytes: quotaPiece - 1})
			r.ok(r.fs.Rename(r.ctx, byMount, dir, "f", other, "f", 0))
		}, false},
		"beyond twice the quota": {func(r *rig, dir fsapi.Ino) {
			r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, dir, local.Quota{Bytes: quotaPiece - 1}))
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, rigOptions{})
				dir := r.bucket("Enabled", local.Quota{Bytes: quotaBytes})
				ino := r.save(dir, data)
				r.show()
				_, err := r.fs.Setattr(r.ctx, byMount, ino, vfs.SetAttr{Size: new(int64)})
				r.ok(err)
				f, err := r.fs.Open(r.ctx, byMount, ino, rw)
				r.ok(err)
				defer f.Close()
				c.meanwhile(r, dir)
				if _, err = f.WriteAt(r.ctx, data, 0); c.fits {
					r.ok(err)
				} else {
					r.fails(fsapi.Quota, err)
				}
				r.check()
			})
		})
	}
}
