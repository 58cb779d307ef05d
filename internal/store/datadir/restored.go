package datadir

import (
	"path/filepath"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Replacing the metadata takes several renames. The first one commits it: it gives the complete new metadata the name
// meta.restored-TIME. The next process to lock the data directory makes the renames that are left.
const (
	restoredPrefix = "meta.restored-"
	replacedPrefix = "meta.before-"
)

// StagedMeta is the directory in which a restore builds the new metadata. Its content may be incomplete.
func (l Layout) StagedMeta() string { return l.Meta() + ".new" }

// ReplacedMeta returns an unused path at which CommitMeta can keep the present metadata.
func (l Layout) ReplacedMeta(fs osfs.FS, now time.Time) string {
	for ; ; now = now.Add(time.Millisecond) {
		if path := filepath.Join(l.Path, replacedPrefix+Timestamp(now)); !osfs.Exists(fs, path) {
			return path
		}
	}
}

// CommitMeta makes StagedMeta the metadata, atomically even across a crash. The present metadata, if there is any, moves
// to replaced, a result of ReplacedMeta. The caller must hold the lock of Take, and have neither open.
func (l Layout) CommitMeta(fs osfs.FS, replaced string) error {
	stamp := strings.TrimPrefix(filepath.Base(replaced), replacedPrefix)
	if err := moveDurably(fs, l.StagedMeta(), filepath.Join(l.Path, restoredPrefix+stamp)); err != nil {
		return err
	}
	return l.finishCommit(fs)
}

// committedMeta returns the TIME of meta.restored-TIME, or "" if there is no such directory.
func (l Layout) committedMeta(fs osfs.FS) (stamp string, err error) {
	names, err := fs.ReadDir(l.Path)
	if err != nil && !osfs.Absent(err) {
		return "", fsapi.Wrap(fsapi.IO, err, "look into data directory "+l.Path)
	}
	for _, name := range names {
		if stamp, ok := strings.CutPrefix(name, restoredPrefix); ok {
			return stamp, nil
		}
	}
	return "", nil
}

// finishCommit completes a CommitMeta, if one has begun.
func (l Layout) finishCommit(fs osfs.FS) error {
	stamp, err := l.committedMeta(fs)
	if err != nil || stamp == "" {
		return err
	}
	switch names, err := fs.ReadDir(l.Meta()); {
	case osfs.Absent(err): // there was none, or it was moved before a crash
	case err != nil:
		return fsapi.Wrap(fsapi.IO, err, "look into "+l.Meta())
	case len(names) == 0:
		if err := fs.Remove(l.Meta()); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "remove the empty "+l.Meta())
		}
	default:
		if err := moveDurably(fs, l.Meta(), filepath.Join(l.Path, replacedPrefix+stamp)); err != nil {
			return err
		}
	}
	return moveDurably(fs, filepath.Join(l.Path, restoredPrefix+stamp), l.Meta())
}

// moveDurably renames within a directory.
func moveDurably(fs osfs.FS, from, to string) error {
	err := fs.Rename(from, to)
	if err == nil {
		err = fs.SyncDir(filepath.Dir(to))
	}
	return fsapi.Wrap(fsapi.IO, err, "put the restored metadata in place")
}
