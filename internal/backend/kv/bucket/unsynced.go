package bucket

import (
	"io/fs"

	"github.com/strakefs/strake/internal/core/osfs"
)

// noSyncFS turns all syncs into no-ops. The local directory is only a cache; durability comes from the bucket.
type noSyncFS struct{ osfs.FS }

// OpenFile implements osfs.FS.
func (sf noSyncFS) OpenFile(name string, flag int, perm fs.FileMode) (osfs.File, error) {
	f, err := sf.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return noSyncFile{f}, nil
}

// SyncDir implements osfs.FS.
func (noSyncFS) SyncDir(string) error { return nil }

type noSyncFile struct{ osfs.File }

// Sync implements osfs.File.
func (noSyncFile) Sync() error { return nil }

// SyncData implements osfs.File.
func (noSyncFile) SyncData() error { return nil }

// SyncRange implements osfs.File.
func (noSyncFile) SyncRange(int64, int64) error { return nil }
