package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/store/readonly"
)

// A store in a bucket may write to a disk first. Its engine then has late files like any other copy of the metadata, but no
// history. So a completion changes the engine's state, and takes the earlier ones from the log on the drives.

// hasLateData reports whether the metadata in the bucket refers to data that has not reached the drives that are left. It writes
// nothing but a cache.
func (r *rebuild) hasLateData(ctx context.Context) (_ bool, err error) {
	cache, err := r.scratch("present")
	if err != nil {
		return false, err
	}
	b, err := readBucket(ctx, &r.Node, cache, r.Config.Engine.URL, nil)
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	m, err := meta.OpenReadOnly(ctx, b, meta.Options{})
	if err != nil {
		return false, err
	}
	if err := r.lookAround(ctx, m); err != nil {
		return false, err
	}
	return (&completion{drives: r.visible.drives()}).findLate(ctx, m)
}

// completeInBucket is makeComplete for metadata that is staged in the bucket.
func (r *rebuild) completeInBucket(ctx context.Context, s *staged) error {
	if err := r.lookAround(ctx, s.meta); err != nil {
		return err
	}
	s.from = r.visible.drives()
	return r.makeComplete(ctx, s)
}

var errUnchanged = errors.New("the completion has changed nothing")

// completeBucket applies a completion to the metadata in the bucket, which keeps the replaced state for an undo.
func (r *rebuild) completeBucket(ctx context.Context) error {
	load := func(_ context.Context, s *staged) (err error) {
		s.Sources, s.pending.Spares = []string{r.Config.Engine.URL}, r.pending.Spares
		s.end.Stamp, err = lastStamp(s.engine)
		return err
	}
	adjust := func(ctx context.Context, s *staged) error {
		if err := r.completeInBucket(ctx, s); err != nil {
			return err
		}
		if len(s.Unfinished) == 0 {
			return errUnchanged
		}
		s.undo = &undoRecord{AsOf: s.As, InBucket: true}
		return nil
	}
	out, err := r.replace(ctx, procedure{target: &bucketTarget{r: r}, load: load, adjust: adjust, probed: true})
	if errors.Is(err, errUnchanged) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, line := range out.Unfinished {
		r.notify(line)
	}
	return nil
}

// copyIfLate returns a scratch copy of the metadata in the bucket, if that has late files. Otherwise its engine is nil.
func (s *Source) copyIfLate(ctx context.Context) (copied readonly.Restored, err error) {
	if late, err := (&completion{drives: s.finder.drives()}).findLate(ctx, s.Meta); err != nil || !late {
		return copied, err
	}
	view, err := s.follower.Snapshot()
	if err != nil {
		return copied, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	scratch := s.scratchFor("copy")
	s.loaded = append(s.loaded, scratch)
	if copied.Engine, err = scratch.Empty(); err != nil {
		return copied, err
	}
	copied.Stamp = view.Stamp()
	return copied, copyKeys(ctx, view, copied.Engine)
}
