package local_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/vfs/local"
)

// A file whose last dirty bytes are in a running batch has nothing left to flush, but is not stored yet.
func TestSyncfsWaitsForBackgroundBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const age = 5 * time.Second
		r := newRig(t, rigOptions{options: func(o *local.Options) { o.FlushAge = age }})
		committing, commit := make(chan struct{}, 8), make(chan error)
		r.drive.Fail = func(op, _ string) error {
			if op != "Commit" {
				return nil
			}
			committing <- struct{}{}
			return <-commit
		}
		f := r.create("disk image")
		defer f.Close()
		r.ok(f.Truncate(r.ctx, 1<<30))
		r.ok(f.Sync(r.ctx, false))
		r.write(f, noise(1, 2<<20), 1<<20)
		for off := int64(4 << 20); len(committing) == 0; off += 1 << 20 {
			r.write(f, []byte("busy"), off)
			time.Sleep(age / 7)
			synctest.Wait()
		}

		synced := make(chan error, 1)
		go func() { synced <- r.fs.Syncfs(r.ctx) }()
		if synctest.Wait(); len(synced) > 0 {
			t.Error("syncfs has returned before the drive had the data")
		}
		close(commit)
		r.ok(<-synced)
	})
}
