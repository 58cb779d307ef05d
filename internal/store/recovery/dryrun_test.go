package recovery

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
)

func TestDryRunLeavesNothing(t *testing.T) {
	r := newStoreRig(t)
	r.open(func(n *store.Store) { r.must(n.Backups.Start(n.DriveManager.Restored)) })
	cfg := r.cfg
	cfg.Data.PasswordFile = datadir.Layout{Path: cfg.Data.Dir}.Password()
	req := RestoreRequest{Drives: []string{cfg.Drives[0].Path}, At: time.Now().Add(time.Hour), DryRun: true}
	for _, below := range []string{"", "groups/1"} {
		root := t.TempDir()
		cfg.Data.Dir = filepath.Join(root, below)
		check := func(command string, err error) {
			r.must(err)
			if left, err := os.ReadDir(root); err != nil || len(left) > 0 {
				t.Errorf("%s in %q left %v (%v)", command, below, left, err)
			}
		}
		_, err := MetaHistory(t.Context(), cfg, RestoreRequest{Drives: req.Drives})
		check("history", err)
		_, err = MetaRestore(t.Context(), openExisting, cfg, req, func(api.FsckEvent) error { return nil })
		check("restore", err)
	}
}

func TestFindDriveReadsThePlace(t *testing.T) {
	r := newStoreRig(t)
	r.open(func(n *store.Store) {
		disk, _ := n.Drives.Record(n.Drives.ByName("disk"))
		r.must(FindDrive(t.Context(), &n.Node, disk))
		for _, disk.Where = range []string{t.TempDir(), r.cfg.Drives[1].Path} {
			if err := FindDrive(t.Context(), &n.Node, disk); !fsapi.IsDamage(err) {
				t.Errorf("at %s: %v", disk.Where, err)
			}
		}
	})
}
