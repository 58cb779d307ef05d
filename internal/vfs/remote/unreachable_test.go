package remote_test

import (
	"context"
	"crypto/rand"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// TestNodesAway: in a cluster, who syncs waits while nodes are away that the data needs.
func TestNodesAway(t *testing.T) {
	r := newRig(t)
	r.stop()
	r.confirm = func() func(context.Context) error { return func(context.Context) error { return nil } }
	r.outages = &local.Outages{}
	r.start()
	fs := r.client(nil)
	_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "file", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite)
	r.ok(err)
	data := make([]byte, 3<<20)
	_, _ = rand.Read(data)

	var tries atomic.Int64
	r.drive.Fail = func(op, _ string) error {
		if op == "Create" && tries.Add(1) <= 3 {
			return fsapi.Errorf(fsapi.NoDevice, "the node is away")
		}
		return nil
	}
	_, err = f.WriteAt(t.Context(), data, 0)
	r.ok(err)
	r.ok(f.Sync(t.Context(), false))
	r.ok(f.Close())
	if tries.Load() <= 3 {
		t.Errorf("synced after %d attempts", tries.Load())
	}
}

// TestWriterLeavesFullBuffer ends a write that waits for space in the replay buffer while the server is unreachable.
func TestWriterLeavesFullBuffer(t *testing.T) {
	for _, how := range []string{"cancelled", "killed"} {
		t.Run(how, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				var killed atomic.Bool
				fs := r.client(func(o *remote.Options) {
					o.ReplayBudget, o.IsExiting = remote.NewReplayBudget(0), func(uint32) bool { return killed.Load() }
				})
				_, f, err := fs.Create(t.Context(), fsapi.Root, fsapi.RootIno, "file", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite)
				r.ok(err)
				_, err = f.WriteAt(t.Context(), []byte{1}, 0)
				r.ok(err)

				ctx, cancel := context.WithCancel(vfs.WithCaller(t.Context(), vfs.Caller{Pid: 1}))
				defer cancel()
				result := make(chan error, 1)
				time.AfterFunc(time.Second, func() {
					_, err := f.WriteAt(ctx, make([]byte, 2<<20), 1)
					result <- err
				})
				time.AfterFunc(2*time.Second, func() {
					if killed.Store(how == "killed"); !killed.Load() {
						cancel()
					}
				})
				r.away(10 * time.Second)
				if len(result) == 0 {
					t.Error("the write has waited for the server")
				}
				if err := <-result; fsapi.KindOf(err) != fsapi.Interrupted {
					t.Errorf("write: %v", err)
				}
				r.ok(f.Sync(t.Context(), false))
				r.ok(f.Close())
			})
		})
	}
}
