package local_test

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// cuts returns the ends of a file's stored extents.
func (r *rig) cuts(f vfs.File) (ends []int64) {
	r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
		exts, err := tx.Extents(f.Ino(), 0, fsapi.MaxFileSize, 1000)
		for _, e := range exts {
			ends = append(ends, e.End())
		}
		return err
	}))
	return ends
}

func TestWritesStreamWhileAnFsyncWaitsForTheDrive(t *testing.T) {
	data := noise(1, 11<<20)
	for synced, outcome := range map[int64]error{900_000: nil, 2_000_000: nil, 2_100_000: fsapi.IO} { // the first is a group commit
		t.Run(fmt.Sprint(synced, outcome), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, rigOptions{})
				var writes atomic.Int32
				commit, fsync := make(chan error), make(chan error, 1)
				r.drive.Fail = func(op, _ string) error {
					switch op {
					case "Commit":
						return <-commit
					case "Write":
						writes.Add(1)
					}
					return nil
				}
				f := r.create("f")
				defer f.Close()
				r.write(f, data[:synced], 0)
				go func() { fsync <- f.Sync(r.ctx, false) }()
				synctest.Wait()

				writes.Store(0)
				r.write(f, data[synced:], synced)
				synctest.Wait()
				if writes.Load() == 0 || len(fsync) > 0 {
					t.Errorf("while the drive syncs, it got %d writes, and %d fsyncs returned", writes.Load(), len(fsync))
				}
				commit <- outcome
				if err := <-fsync; !errors.Is(err, outcome) {
					t.Errorf("fsync returned %v, want %v", err, outcome)
				}
				close(commit)
				r.ok(f.Sync(r.ctx, false))
				r.blob.DropCaches()
				r.wants(f, data)

				atOnce := r.create("at once")
				defer atOnce.Close()
				r.write(atOnce, data, 0)
				r.ok(atOnce.Sync(r.ctx, false))
				if got, want := r.cuts(f), r.cuts(atOnce); !slices.Equal(got, want) {
					t.Errorf("the fsync has changed the chunks:\n%v, want\n%v", got, want)
				}
			})
		})
	}
}

func TestUploadStreamsBeforeItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{})
		f := r.create("f")
		defer f.Close()
		_, err := f.WriteAt(vfs.WithWriteEnd(r.ctx, 8<<20), noise(1, 2<<20), 0)
		r.ok(err)
		if synctest.Wait(); r.blob.Stats().BytesAdded == 0 {
			t.Error("the first quarter of the upload waits for the rest")
		}
	})
}
