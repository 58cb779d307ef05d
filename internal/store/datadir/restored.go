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

// NewestMeta is the directory into which a restore reads the drives' newest metadata, for comparison.
func (l Layout) NewestMeta() string { return l.Meta() + ".newest" }

// VoterMeta is the directory to which a restore exports a voter's metadata. If it exists, CommitMeta takes it for the
// present metadata, and sets the voter's state and log aside.
func (l Layout) VoterMeta() string { return l.Meta() + ".voter" }

// DropScratchMeta removes NewestMeta and VoterMeta, unless an unfinished CommitMeta needs them.
func (l Layout) DropScratchMeta(fs osfs.FS) error {
	if stamp, err := l.committedMeta(fs); err != nil || stamp != "" {
		return err
	}
	for _, dir := range []string{l.NewestMeta(), l.VoterMeta()} {
		if !osfs.Exists(fs, dir) {
			continue
		}
		if err := fs.RemoveAll(dir); err != nil {
			return fsapi.Wrap(fsapi.IO, err, "remove the remains of a restore in "+dir)
		}
	}
	return nil
}

// FinishCommit completes an interrupted CommitMeta, for a caller that looks into the data directory before it calls Take.
func (l Layout) FinishCommit(fs osfs.FS) error {
	if stamp, _ := l.committedMeta(fs); stamp == "" { // Take reports a directory that cannot be read
		return nil
	}
	lock, err := l.Take(fs)
	if err != nil {
		return err
	}
	return lock.Close()
}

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

// finishCommit completes a CommitMeta, if one has begun, and otherwise cleans up after a restore that never got so far.
func (l Layout) finishCommit(fs osfs.FS) error {
	stamp, err := l.committedMeta(fs)
	if err != nil {
		return err
	}
	if stamp == "" {
		return l.DropScratchMeta(fs)
	}
	if osfs.MayExist(fs, l.VoterMeta()) {
		if err := l.retireVoter(fs, stamp); err != nil {
			return err
		}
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

// retireVoter turns the data directory of a voter into that of a single server with the same metadata.
func (l Layout) retireVoter(fs osfs.FS, stamp string) error {
	for _, path := range []string{l.Voter(), l.Raft()} {
		if !osfs.MayExist(fs, path) { // it was moved before a crash
			continue
		}
		if err := moveDurably(fs, path, path+".before-"+stamp); err != nil {
			return err
		}
	}
	return moveDurably(fs, l.VoterMeta(), l.Meta())
}

// moveDurably renames within a directory.
func moveDurably(fs osfs.FS, from, to string) error {
	err := fs.Rename(from, to)
	if err == nil {
		err = fs.SyncDir(filepath.Dir(to))
	}
	return fsapi.Wrap(fsapi.IO, err, "put the restored metadata in place")
}
