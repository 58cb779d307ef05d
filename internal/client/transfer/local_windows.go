package transfer

import (
	"context"
	"io/fs"
	"os"
)

// inodeOf reports no hard links, because Windows gives the link count only for an open file.
func inodeOf(fs.FileInfo) (id FileID, nlink uint32) { return FileID{}, 1 }

// PrepareSync syncs a new file, which Local.Sync cannot do later.
func PrepareSync(f *os.File) error { return bare(f.Sync()) }

// Sync implements Tree. The copied files have been synced one by one. Their final names become durable when Windows
// writes them back, because only an administrator may flush a volume.
func (l *Local) Sync(context.Context) error { return nil }
