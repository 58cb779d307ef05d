package local_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

func TestInterruptedRestoreIsFinished(t *testing.T) {
	for cause, finished := range map[error]bool{vfs.ErrStopping: true, context.Canceled: false} {
		t.Run(cause.Error(), func(t *testing.T) {
			r := newRig(t, rigOptions{})
			var put, remove []vfs.Op
			for i := range 40 {
				for _, name := range []string{"a", "b"} {
					path := fmt.Sprintf("d/%d/%s", i, name)
					put = append(put, vfs.Op{Kind: vfs.OpPut, Path: path, Data: []byte(path), Parents: true})
					remove = append(remove, vfs.Op{Kind: vfs.OpRemove, Path: path})
				}
			}
			r.batch(put...)
			r.snapshot("s")
			want := r.image("/d")
			r.batch(remove...)

			ctx, cancel := context.WithCancelCause(r.ctx)
			_, err := r.fs.RestoreSnapshot(ctx, fsapi.Root, local.RestoreRequest{Snapshot: "s", Path: "/d"}, func(local.CopyProgress) { cancel(cause) })
			r.fails(fsapi.Interrupted, err)
			r.ok(r.fs.Close(r.ctx))
			r.open(idle)
			if !finished {
				want = r.image("/d")
			}
			for _, wantFound := range []bool{finished, false} {
				found, err := local.FinishRestore(r.ctx, r.fs, fsapi.Root, func(string) (func(), error) { return func() {}, nil })
				if r.ok(err); found != wantFound {
					t.Errorf("a restore was found: %v, want %v", found, wantFound)
				}
				r.same("the directory", r.image("/d"), want)
			}
		})
	}
}
