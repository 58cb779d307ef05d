package crash

import (
	"context"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/teststore"
)

// TestInterruptedMetadataRepair stops a repair of the metadata after it has moved the old directory away. Both the
// running server and one that starts after a power cut must go on by themselves, with all files.
func TestInterruptedMetadataRepair(t *testing.T) {
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk := osfstest.NewMem(osfstest.MemOptions{})
	faulty, o := osfstest.NewFault(disk, nil), store.Options{Config: storeConfig(1, policy.Policy{})}
	running, err := openOn(ctx, faulty, o)
	must(err)
	defer running.Close(ctx)
	must(running.Backups.Flush(ctx))
	must(putFile(ctx, running.Local, "file", []byte("not in the backup")))

	faulty.SetRule(osfstest.FailOp(osfstest.OpRename, metaDir, syscall.EIO))
	err = running.Engine.Repair(ctx, func(ctx context.Context, apply func(kv.Batch) error) error {
		_, err := checkpoint.Restore(ctx, running.Backups.Places(), running.Keys.StoreKey(), apply)
		return err
	})
	if osfs.Exists(disk, metaDir) {
		t.Fatalf("the repair did not stop between its renames: %v", err)
	}
	restarted, err := openOn(ctx, disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep), o)
	must(err)
	defer restarted.Close(ctx)

	faulty.SetRule(nil)
	for _, s := range []*teststore.Store{restarted, running} {
		harness.Eventually(t, "the metadata is writable", func() error { return s.Meta.PutSetting(ctx, "test", []byte("1")) })
		must(putFile(ctx, s.Local, "later", []byte("x")))
		_, err := s.Local.Lookup(ctx, fsapi.Root, fsapi.RootIno, "file")
		must(err)
	}
}
