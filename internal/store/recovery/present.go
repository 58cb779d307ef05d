package recovery

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/readonly"
)

// state is a state of the metadata that a restore only reads. All its records are readable.
type state struct {
	engine    kv.Engine
	meta      *meta.Store
	ledger    *rollback.Ledger
	view      kv.Snapshot
	stamp     clock.Stamp // of its last change
	local     bool        // it is the store's own, in the data directory or its bucket, and not a copy
	truncated bool        // it ends at a gap
	backup    bool        // it was read from the backups
	opened    []io.Closer
}

func (s *state) close() error { return closeInReverse(&s.opened) }

// readState checks the metadata in e. It closes owner with the state, or after an error.
func readState(ctx context.Context, e kv.Engine, owner io.Closer) (_ *state, err error) {
	s := &state{engine: e, opened: []io.Closer{owner}}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.close())
		}
	}()
	if s.view, err = e.Snapshot(); err != nil {
		return nil, err
	}
	s.opened, s.stamp = append(s.opened, s.view), s.view.Stamp()
	if err := meta.CheckReadable(ctx, s.view); err != nil {
		return nil, err
	}
	if s.meta, err = meta.OpenReadOnly(ctx, e, meta.Options{}); err != nil {
		return nil, err
	}
	if s.ledger, err = rollback.OpenLedger(ctx, s.meta); err != nil {
		return nil, err
	}
	return s, nil
}

// openDirectory opens the embedded metadata in dir. It returns fsapi.NotExist if there is none.
func (r *rebuild) openDirectory(ctx context.Context, dir string) (*state, error) {
	if names, _ := r.FS.ReadDir(dir); len(names) == 0 || r.Config.Engine.Shared() { // opening would create an engine
		return nil, fsapi.Errorf(fsapi.NotExist, "there is no metadata in %s", dir)
	}
	e, err := pebble.Open(r.PebbleOptions(dir))
	if err != nil {
		return nil, err
	}
	s, err := readState(ctx, e, e)
	if err == nil {
		s.local = true
	}
	return s, err
}

// openNewestCopy reads the newest metadata on drives into a scratch directory.
func (r *rebuild) openNewestCopy(ctx context.Context, from []drive.Drive) (*state, error) {
	scratch := &readonly.Scratch{FS: r.FS, Dir: r.Dir.NewestMeta(), User: "the restore", Log: r.Log}
	e, err := scratch.Empty()
	if err != nil {
		return nil, err
	}
	end, err := checkpoint.Restore(ctx, from, r.Keys.StoreKey(), replayInto(ctx, e))
	if err != nil {
		return nil, errors.Join(err, scratch.Close())
	}
	if end.Gap != nil {
		r.notify(end.Gap.String() + ". If you revoked anybody's access after that, do so again")
	}
	s, err := readState(ctx, e, scratch)
	if err == nil {
		s.stamp, s.truncated = end.Stamp, end.Gap != nil
	}
	return s, err
}

// openPresent sets r.present to the newest metadata that can be read: that of the data directory, or the copy on the drives
// and backups if that is newer. It does not read a copy that ends at or before after, and so may leave r.present nil
// without an error.
func (r *rebuild) openPresent(ctx context.Context, after clock.Stamp) error {
	r.OnClose(r.closePresent)
	if r.inBucket {
		own, err := r.openBucket(ctx, "present", r.Config.Engine.URL)
		if err == nil {
			r.present, own.local = own, true
		}
		return err
	}
	local, localErr := r.openDirectory(ctx, r.presentDir())
	copies := r.visible.drives()
	if r.present = local; localErr == nil {
		// Metadata that was just restored is newer than all copies, whatever their dates.
		if justRestored, err := drives.Unserved(ctx, local.meta); err != nil || justRestored {
			return err
		}
		missedByRecovery := func(d drive.Drive) bool {
			return local.preserves(d) || local.ledger.Record(d.Info().ID).Fork.Stamp != 0
		}
		copies = slices.DeleteFunc(copies, missedByRecovery)
		oldImage := slices.ContainsFunc(r.visible.found, func(p probeResult) bool { return !local.hasUsed(p.drive.Info().ID, p.generation) })
		if r.voter != nil { // its log is newer than any copy, unless it has fallen behind
			local.stamp, oldImage = r.voterEnd, false
		}
		if !oldImage {
			after = max(after, local.stamp)
		}
	}
	end, inBackups := r.newestHead(ctx, copies).Stamp, false
	if backedUp := r.newestHead(ctx, r.backups).Stamp; backedUp > end { // a backup may count its own epochs, so the two do not mix
		copies, end, inBackups = r.backups, backedUp, true
	}
	if end <= after {
		if errors.Is(localErr, fsapi.NotExist) {
			return nil
		}
		return localErr
	}
	newest, err := r.openNewestCopy(ctx, copies)
	if err != nil {
		return err
	}
	if newest.stamp <= after { // its later part is damaged
		return newest.close()
	}
	if localErr == nil && local.stamp > newest.stamp {
		r.image = local
	} else {
		err = r.closePresent()
	}
	r.present, newest.backup = newest, inBackups
	return err
}

func (r *rebuild) closePresent() (err error) {
	for _, s := range []*state{r.present, r.image} {
		if s != nil {
			err = errors.Join(err, s.close())
		}
	}
	return err
}

// imageHasDiverged reports whether r.image has files that were changed after r.present ends.
func (r *rebuild) imageHasDiverged(ctx context.Context) (diverged bool, err error) {
	if r.image == nil {
		return false, nil
	}
	err = meta.Carry{From: r.image.view, To: r.present.meta}.ChangedFiles(ctx, func(_ meta.Volume, f *meta.RemainingFile) error {
		diverged = diverged || f.Ctime.After(r.present.stamp.Time())
		return nil
	})
	return diverged, err
}

// newestHead returns the last batch of the highest epoch on drives; zero if none can be read.
func (r *rebuild) newestHead(ctx context.Context, from []drive.Drive) (newest checkpoint.Position) {
	for _, d := range from {
		head, err := checkpoint.Head(ctx, d, r.Keys.StoreKey())
		if err != nil {
			continue
		}
		laterInEpoch := head.Epoch == newest.Epoch && head.Seq > newest.Seq
		if head.Epoch > newest.Epoch || laterInEpoch {
			newest = head
		}
	}
	return newest
}

// lookAround adds to r.visible the drives of m that are at their recorded places. m may be nil.
func (r *rebuild) lookAround(ctx context.Context, m *meta.Store) error {
	if r.visible == nil {
		r.visible = r.finder.fork()
		r.OnClose(r.visible.close)
	}
	if m == nil {
		return nil
	}
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	r.visible.follow(ctx, recs, r.Keys.StoreKey(), false)
	return ctx.Err()
}

// fork returns a finder that starts with f's results. It closes only the drives that it opens itself.
func (f *finder) fork() *finder {
	c := *f
	c.found, c.stored, c.absent, c.opened = slices.Clone(f.found), maps.Clone(f.stored), maps.Clone(f.absent), nil
	return &c
}

// hasUsed reports whether the present metadata knows a generation of a drive. If not, another server has used the drive
// since, as when the data directory is an old image.
func (s *state) hasUsed(id fsapi.DriveID, generation uint64) bool {
	rec := s.ledger.Record(id)
	if rec.Form == 0 {
		// It has no generation of the drive to compare.
		return true
	}
	if rec.Preserved() || rec.Fork.Stamp != 0 {
		// It already expects another history on the drive.
		return true
	}
	return generation <= rec.Next
}

// succeeds reports whether s has used each drive at least as recently as m has. Dates cannot tell: an old image that was
// started once has the newest.
func (s *state) succeeds(ctx context.Context, m *meta.Store) (bool, error) {
	ledger, err := rollback.OpenLedger(ctx, m)
	if err != nil {
		return false, err
	}
	recs, err := m.Drives(ctx)
	return !slices.ContainsFunc(recs, func(rec meta.DriveRecord) bool { return !s.hasUsed(rec.ID, ledger.Record(rec.ID).Done) }), err
}

// preserves reports whether s has found another history on a drive.
func (s *state) preserves(d drive.Drive) bool { return s.ledger.Record(d.Info().ID).Preserved() }
