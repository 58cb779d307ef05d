package pebble

import (
	"errors"
	"io"
	"os"
	"path"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/atomicfs"

	"github.com/strakefs/strake/internal/core/osfs"
)

// syncManifest makes the current manifest of a local directory durable, before the database is opened. A process that died, or a
// database that froze, may have left its last record in the page cache alone. Pebble's Open believes that record, and can delete the WALs
// that it replaces before it has written a new manifest, so a power cut would lose synced batches. A failed write freezes the guard.
func (d *database) syncManifest(fs vfs.FS) error {
	local, ok := fs.(fsAdapter)
	if !ok {
		return nil
	}
	name, err := atomicfs.ReadMarker(fs, d.dir, "manifest")
	if err != nil || name == "" {
		return err
	}
	f, err := local.fs.OpenFile(path.Join(d.dir, name), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	content, err := io.ReadAll(f)
	if err == nil {
		if err = rewrite(f, content); err != nil {
			d.guard.fail(err)
		}
	}
	return errors.Join(err, f.Close())
}

// rewrite syncs a file after writing its content again, because an earlier failed sync can leave its pages marked as clean.
func rewrite(f osfs.File, content []byte) error {
	if _, err := f.WriteAt(content, 0); err != nil {
		return err
	}
	return f.Sync()
}
