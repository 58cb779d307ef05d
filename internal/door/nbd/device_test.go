package nbd

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// failingDirSync is a volume whose directories cannot be synced.
type failingDirSync struct{ vfs.FS }

type unsyncableDir struct{ vfs.Dir }

func (unsyncableDir) Sync(context.Context) error { return fsapi.IO }

func (fs failingDirSync) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := fs.FS.OpenDir(ctx, c, ino)
	return unsyncableDir{d}, err
}

func TestRemoveSyncs(t *testing.T) {
	fs := model.New(model.Options{})
	if err := Create(t.Context(), fs, "disk", 1); err != nil {
		t.Fatal(err)
	}
	if err := Remove(t.Context(), failingDirSync{fs}, "disk", false); !errors.Is(err, fsapi.IO) {
		t.Errorf("got %v, want the error of the sync", err)
	}
}
