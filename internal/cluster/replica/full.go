package replica

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ErrFull is wrapped in the error of a pass that does not fit on the replica's drives.
var ErrFull = errors.New("the drives here have no room for the changes from the source")

// wrapNoSpace wraps ErrFull around a local fsapi.NoSpace, to distinguish it from a full source.
func wrapNoSpace(err error) error {
	if fsapi.KindOf(err) != fsapi.NoSpace {
		return err
	}
	return fsapi.Errorf(fsapi.NoSpace, "%w: %s", ErrFull, err.Error())
}

// reclaimSpace frees space on a full replica. It never deletes the sync point that readers see, or the base of the pass.
func (f *Follower) reclaimSpace(ctx context.Context) error {
	f.workMu.Lock()
	defer f.workMu.Unlock()
	r := f.state.Pass
	if r == nil {
		return nil
	}
	// Older sync points pin data that the source has deleted, until this pass completes.
	for len(f.state.SyncPoints) > 1 && f.state.SyncPoints[0].Name != r.Base {
		if err := f.dropSnapshots(ctx, f.state.SyncPoints[0].Name); err != nil {
			return err
		}
		if err := f.updateState(ctx, func(s *State) { s.SyncPoints = s.SyncPoints[1:] }); err != nil {
			return err
		}
	}
	// If the source has shrunk, a new pass may fit. Otherwise keep the progress.
	d, err := f.source.Describe(ctx)
	if err != nil || d.Bytes >= r.Bytes {
		return err
	}
	return f.abortPass(ctx)
}
