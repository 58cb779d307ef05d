package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/blob"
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
		restoreErr := s.eachMissingFile(ctx, func(ctx context.Context, from kv.Reader, f *meta.RemainingFile) error {
			return s.restore(ctx, l, from, f)
		})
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

// fileVisitor gets a file with a reader of its records.
type fileVisitor func(context.Context, kv.Reader, *meta.RemainingFile) error

// eachMissingFile calls fn for each file that the store does not have with the same name and content. It goes on after an
// error, and returns the first.
func (s *salvage) eachMissingFile(ctx context.Context, fn fileVisitor) error {
	var first error
	err := s.remains.View(ctx, func(names kv.Reader) error {
		return meta.RemainingFiles(ctx, names, s.earlier, func(f *meta.RemainingFile) error {
			if err := s.visit(ctx, f, fn); err != nil && first == nil {
				first = fmt.Errorf("%s: %w", pathOf(f), err)
			}
			return ctx.Err()
		})
	})
	return errors.Join(err, first)
}

func (s *salvage) visit(ctx context.Context, f *meta.RemainingFile, fn fileVisitor) error {
	switch frozen, replica, err := s.n.Frozen(ctx, f.Volume); {
	case err != nil:
		return err
	case replica, s.storeHas(ctx, f): // a replica gets its files again
		return nil
	case frozen:
		return fsapi.Errorf(fsapi.ReadOnly, "volume %d is frozen", f.Volume)
	}
	return s.remains.View(ctx, func(from kv.Reader) error { return fn(ctx, from, f) })
}

// restore is lateFiles.restore, but fails if the store has since given up a key or a segment that the logged content needs.
func (s *salvage) restore(ctx context.Context, l *lateFiles, from kv.Reader, f *meta.RemainingFile) error {
	var lacking error
	err := f.Extents(ctx, from, func(e *fsapi.Extent, frame *fsapi.JournalFrame) error {
		switch {
		case e.Kind == fsapi.ExtentInline:
			return s.checkKey(f.Volume, e.Inline)
		case frame != nil:
			return s.checkKey(f.Volume, frame.Data)
		case e.Kind == fsapi.ExtentData && lacking == nil:
			_, lacking = s.n.Meta.Chunk(ctx, f.Volume, e.Chunk)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := l.restore(ctx, from, f); err != nil {
		return err
	}
	return lacking
}

func (s *salvage) checkKey(vol fsapi.VolumeID, frame []byte) error {
	version, err := blob.FrameKeyVersion(frame)
	if err != nil || version == 0 { // not encrypted
		return err
	}
	_, err = s.n.Keys.DataKey(vol, version)
	return err
}

func (s *salvage) storeHas(ctx context.Context, f *meta.RemainingFile) (same bool) {
	err := s.n.Meta.View(ctx, f.Volume, func(tx *meta.Tx) error {
		in, err := tx.Lookup(f.Parent, f.Name)
		same = err == nil && in.Btime.Equal(f.Btime) && isCopyOf(in, f) && in.ContentVersion() == f.ContentVersion()
		return err
	})
	return err == nil && same
}

// adoptSegments records the segments that were uploaded for the missing files. The store has taken them for leftovers of a crash.
func (s *salvage) adoptSegments(ctx context.Context, r *rebuild) error {
	m, unknown := s.n.Meta, map[fsapi.SegmentID]bool{}
	fileErr := s.eachMissingFile(ctx, func(ctx context.Context, from kv.Reader, f *meta.RemainingFile) error {
		return f.Extents(ctx, from, func(e *fsapi.Extent, _ *fsapi.JournalFrame) error {
			if e.Kind != fsapi.ExtentData {
				return nil
			}
			if _, err := m.Chunk(ctx, f.Volume, e.Chunk); !errors.Is(err, fsapi.NotExist) {
				return err
			}
			segment, err := f.SegmentOf(from, e)
			if !segment.IsJournal() {
				unknown[segment] = true
			}
			return err
		})
	})
	if len(unknown) == 0 {
		return fileErr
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
	return errors.Join(fileErr, err)
}
