package recovery

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// Clients still have the inode numbers of the history that a restore drops.
func TestRestoreRepeatsNoInodeNumber(t *testing.T) {
	r := newStoreRig(t)
	run := func() (ino fsapi.Ino) {
		r.open(func(n *store.Store) {
			r.must(n.Backups.Start(n.DriveManager.Restored))
			var err error
			ino, err = n.Meta.NewIno(t.Context(), n.Volumes.All()[0].ID)
			r.must(err)
		})
		return ino
	}
	run()
	at := time.Now()
	run()
	lost := run()
	_, err := MetaRestore(t.Context(), openExisting, r.cfg, RestoreRequest{At: at}, func(api.FsckEvent) error { return nil })
	r.must(err)
	if got := run(); got <= lost {
		t.Errorf("inode %d follows %d", got, lost)
	}
}
