package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/vfs/local"
)

// SalvageBatches implements store.Options.SalvageBatches. Like the batches after a gap, these cannot be applied, so their
// files are created anew.
func SalvageBatches(ctx context.Context, n *store.Store, batches kv.Source, dir string, copies store.SalvagedFiles) error {
	r := unattendedRebuild(&n.Node)
	l := &lateFiles{meta: n.Meta, dir: dir, onCopy: func(f *meta.RemainingFile, ino fsapi.Ino) {
		if copies[f.Volume] == nil {
			copies[f.Volume] = map[fsapi.Ino]local.SalvagedFile{}
		}
		copies[f.Volume][f.Ino] = local.SalvagedFile{Former: f.Attr, Ino: ino}
	}}
	err := r.eachRun(ctx, n.Engine, batches, func(_ kv.Seq, remains kv.Engine, earlier kv.Reader) error {
		s := salvage{n: n, remains: remains, earlier: earlier}
		adoptErr := s.adoptSegments(ctx, r) // the other files are still worth restoring
		restoreErr := s.eachMissingFile(ctx, l.restore)
		return errors.Join(adoptErr, restoreErr)
	})
	if l.whole+l.partial > 0 {
		n.Log.Warn("the store has gone on without this server's last changes, so their files are in lost+found/"+dir, "whole", l.whole, "partial", l.partial)
	}
	if err != nil {
		return err
	}
	return n.Meta.Sync(ctx)
}

// salvage is one gapless run of batches, as rebuild.eachRun passes it.
type salvage struct {
	n       *store.Store
	remains kv.Engine
	earlier kv.Reader
}

// eachMissingFile calls fn for each file that the store does not have with the same name and content. It goes on after an
// error, and returns the first.
func (s *salvage) eachMissingFile(ctx context.Context, fn func(context.Context, kv.Reader, *meta.RemainingFile) error) error {
	var first error
	err := s.remains.View(ctx, func(names kv.Reader) error {
		return meta.RemainingFiles(ctx, names, s.earlier, func(f *meta.RemainingFile) error {
			if s.storeHas(ctx, f) {
				return nil
			}
			if err := s.remains.View(ctx, func(from kv.Reader) error { return fn(ctx, from, f) }); err != nil && first == nil {
				first = fmt.Errorf("%s: %w", pathOf(f), err)
			}
			return ctx.Err()
		})
	})
	return errors.Join(err, first)
}

func (s *salvage) storeHas(ctx context.Context, f *meta.RemainingFile) (same bool) {
	err := s.n.Meta.View(ctx, f.Volume, func(tx *meta.Tx) error {
		in, err := tx.Lookup(f.Parent, f.Name)
		same = err == nil && in.Btime.Equal(f.Btime) && in.Size == f.Size && in.ContentVersion() == f.ContentVersion()
		return err
	})
	return err == nil && same
}

// adoptSegments records the segments that were uploaded for the missing files. The store has taken them for leftovers of a crash.
func (s *salvage) adoptSegments(ctx context.Context, r *rebuild) error {
	m, unknown := s.n.Meta, map[fsapi.SegmentID]bool{}
	err := s.eachMissingFile(ctx, func(ctx context.Context, from kv.Reader, f *meta.RemainingFile) error {
		return f.Extents(ctx, from, func(e *fsapi.Extent, _ *fsapi.JournalFrame) error {
			if e.Kind != fsapi.ExtentData || e.Loc.Segment.IsJournal() {
				return nil
			}
			_, err := m.Chunk(ctx, f.Volume, e.Chunk)
			if errors.Is(err, fsapi.NotExist) {
				unknown[e.Loc.Segment] = true
				return nil
			}
			return err
		})
	})
	if err != nil || len(unknown) == 0 {
		return err
	}
	for id := range unknown {
		if err := m.PutQuarantine(ctx, id, meta.Quarantine{Cause: meta.CauseNewer, Since: s.n.Clock.Now().UTC()}); err != nil {
			return err
		}
	}
	finished, err := r.reconcile(ctx, s.n)
	if err == nil && !finished {
		return fsapi.Errorf(fsapi.IO, "a drive that may have their content cannot be read")
	}
	return err
}
