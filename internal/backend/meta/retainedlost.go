package meta

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/inert"
	"github.com/strakefs/strake/internal/core/policy"
)

// maxRetainedNames limits RetainedLoss.Names.
const maxRetainedNames = 1000

// endRounding is how far two readings of the age clock can differ on the end of one lock.
const endRounding = time.Second

// RetainedLoss lists the protected data that a rollback would lose: retained files and locked snapshots that are
// missing, different, at another path or less protected in the older state.
type RetainedLoss struct {
	Count int64
	Names []string // path, volume and protection of the first 1000
}

// Lines lists up to limit names for a message, each on a new line.
func (l *RetainedLoss) Lines(limit int) inert.Lines {
	var b strings.Builder
	names := l.Names[:min(limit, len(l.Names))]
	for _, name := range names {
		b.WriteString("\n  " + name)
	}
	if more := l.Count - int64(len(names)); more > 0 {
		fmt.Fprintf(&b, "\n  and %d more", more)
	}
	return inert.Lines(b.String())
}

func (l *RetainedLoss) add(path, volume, protection string) {
	if l.Count++; len(l.Names) < maxRetainedNames {
		l.Names = append(l.Names, fmt.Sprintf("%q (volume %s, %s)", path, volume, protection))
	}
}

// RetainedLostByRestore compares two copies of a store's metadata, and lists what replacing present with
// older would lose. It changes neither.
func RetainedLostByRestore(ctx context.Context, present, older kv.Engine) (loss RetainedLoss, err error) {
	s, was := newStore(present, Options{}), newStore(older, Options{})
	err = present.View(ctx, func(now kv.Reader) error {
		if err := s.startAges(now, &Options{}); err != nil {
			return err
		}
		return older.View(ctx, func(then kv.Reader) error {
			if err := was.startAges(then, &Options{}); err != nil {
				return err
			}
			return scanVolumes(now, func(rec volumeRecord) (bool, error) {
				if rec.Deleting {
					return true, nil
				}
				err := s.compareRetained(ctx, now, &rec, &loss, func() (*Tx, error) { return was.newReadTx(rec.ID, then), nil })
				if err != nil {
					return true, err
				}
				return true, s.compareLockedSnapshots(now, then, was.Ages(), &rec, &loss)
			})
		})
	})
	return loss, err
}

// RetainedLostByRollback lists the files that taking a volume back to one of its snapshots would lose. With
// snapshot 0 it lists all retained files of the volume.
func (s *Store) RetainedLostByRollback(ctx context.Context, vol fsapi.VolumeID, snapshot fsapi.SnapshotID) (loss RetainedLoss, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		rec, err := readVolume(r, vol)
		if err != nil {
			return err
		}
		return s.compareRetained(ctx, r, &rec, &loss, func() (*Tx, error) {
			if snapshot == 0 {
				return nil, nil
			}
			return s.newReadTx(vol, r).AtSnapshot(snapshot)
		})
	})
	return loss, err
}

// compareRetained adds the retained files of a volume that an older state lacks. older returns a
// new Tx of that state, or nil for an empty one.
func (s *Store) compareRetained(ctx context.Context, r kv.Reader, rec *volumeRecord, loss *RetainedLoss, older func() (*Tx, error)) error {
	return s.scanRetention(r, rec.ID, nil, func(e retentionEntry) (bool, error) {
		if err := ctx.Err(); err != nil {
			return false, fsapi.Wrap(fsapi.KindOf(err), err, "compare the files under retention")
		}
		if !e.active {
			return true, nil
		}
		now, err := readRetained(s.newReadTx(rec.ID, r), e.ino)
		if err != nil || now == nil {
			return true, err
		}
		tx, err := older()
		if err != nil {
			return false, err
		}
		then, err := readRetained(tx, e.ino)
		if err == nil && !now.preservedBy(then, s.Ages()) {
			loss.add(now.paths[0], rec.Name, protectionText(now.lock.effective(s.Ages())))
		}
		return true, err
	})
}

// compareLockedSnapshots adds the locked snapshots that the older state lacks or unlocks earlier.
func (s *Store) compareLockedSnapshots(now, then kv.Reader, olderDate age.Reading, rec *volumeRecord, loss *RetainedLoss) error {
	date := s.Ages()
	all, err := readSnapshots(now, rec.ID, date)
	if err != nil {
		return err
	}
	older, err := readSnapshots(then, rec.ID, olderDate)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	for _, snap := range all {
		same := func(o Snapshot) bool { return o.ID == snap.ID && snap.Until.Sub(o.Until) <= endRounding }
		if date.Earliest().Before(snap.Until) && !slices.ContainsFunc(older, same) {
			loss.add("/.strake/snapshots/"+snap.Name, rec.Name, "kept until "+snap.Until.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

// retainedFile holds the properties of a file that retention protects.
type retainedFile struct {
	attr  fsapi.Attr
	paths []string // at least one
	lock  fileLock
	end   time.Time // by the age clock of its own metadata; zero in a snapshot, which has no periods
}

// readRetained returns nil if tx is nil or the inode has no name in it.
func readRetained(tx *Tx, ino fsapi.Ino) (*retainedFile, error) {
	if tx == nil {
		return nil, nil
	}
	in, err := tx.Inode(ino)
	if errors.Is(err, fsapi.Stale) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	f := &retainedFile{attr: in.Attr}
	if f.paths, err = tx.pathsOf(in); err != nil || in.Nlink == 0 || len(f.paths) == 0 {
		return nil, err
	}
	if f.lock, err = readLock(tx, in); !tx.inSnapshotView {
		f.end = f.lock.effective(tx.s.Ages()).Until
	}
	return f, err
}

// preservedBy reports whether old is the same file at the same paths, and protected at least as well.
func (f *retainedFile) preservedBy(old *retainedFile, now age.Reading) bool {
	if old == nil || old.attr.Size != f.attr.Size || !old.attr.Mtime.Equal(f.attr.Mtime) || !slices.Equal(old.paths, f.paths) {
		return false
	}
	want, have := f.lock.stored, old.lock.stored
	extended := old.end.IsZero() || f.end.Sub(old.end) <= endRounding
	timed := extended && !have.Until.Before(want.Until) && (have.Mode == want.Mode || have.Mode == policy.Compliance)
	return (have.Hold || !want.Hold) && (timed || !f.lock.effective(now).Timed(now.Earliest()))
}
