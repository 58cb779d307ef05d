package remote_test

import (
	"context"
	"crypto/rand"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

func TestCommitPassesFullReplayBuffer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.drive.Fail = func(op, _ string) error {
			if op == "Commit" {
				<-t.Context().Done()
			}
			return nil
		}
		fs := r.client(func(o *remote.Options) { o.ReplayBudget = remote.NewReplayBudget(4 << 20) })
		write := func(f vfs.File, off, n int64) error {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			data := make([]byte, n)
			rand.Read(data)
			_, err := f.WriteAt(ctx, data, off)
			return err
		}
		create := func(name string) vfs.File {
			_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite)
			r.ok(err)
			t.Cleanup(func() { f.Close() })
			return f
		}
		film, db := create("film"), create("db")
		r.ok(write(film, 0, 4<<20))
		if write(film, 4<<20, 4096) == nil {
			t.Error("the large file went beyond the limit")
		}
		r.ok(write(db, 0, 4096))
		r.ok(db.Sync(t.Context(), false))
	})
}
