package local_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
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
