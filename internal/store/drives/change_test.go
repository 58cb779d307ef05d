package drives

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/config"
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openDefaultRig(t *testing.T) *rig {
	t.Helper()
	cfg := config.Default()
	cfg.Data.Dir = filepath.Join(t.TempDir(), "data")
	n, err := openRig(t.Context(), cfg)
	mustSucceed(t, err)
	t.Cleanup(func() { mustSucceed(t, n.Close(context.Background())) })
	return n
}

// A heartbeat may have read the record of a drive just before a command removes it.
func TestRemovedDriveStaysRemoved(t *testing.T) {
	n, ctx := openDefaultRig(t), t.Context()
	stale, _ := n.Table.Record(n.Table.ByName(MainDrive))
	_, err := n.Forget(ctx, stale.ID)
	mustSucceed(t, err)
	mustSucceed(t, n.Reopen(ctx, stale.ID))
	mustSucceed(t, n.Relocate(ctx, stale, "n2:/mnt/disk"))
	recs, err := n.o.Meta.Drives(ctx)
	mustSucceed(t, err)
	if len(recs) != 0 || len(n.Table.List()) != 0 {
		t.Errorf("the drive is back: records %v, table %v", recs, n.Table.List())
	}
}

func TestConfiguredDriveIsRetriedAfterMetadataError(t *testing.T) {
	n, ctx := openDefaultRig(t), t.Context()
	c := n.entries
	c.list = []config.Drive{{Name: "late", Path: t.TempDir(), Tier: "hot"}}
	c.fail("late", os.ErrNotExist)
	retry := func() {
		c.retryAt = time.Time{}
		c.retry(ctx)
	}
	mustSucceed(t, n.o.Meta.PutSettingJSON(ctx, entrySetting+"damaged", "not a record"))
	retry()
	if c.failed["late"] == nil {
		t.Error("the warning is gone, although the drive was not added")
	}
	mustSucceed(t, n.o.Meta.DeleteSetting(ctx, entrySetting+"damaged"))
	retry()
	if n.Table.ByName("late") == 0 || len(c.failed) != 0 {
		t.Errorf("the drive was not added: %v", c.failed)
	}
}
