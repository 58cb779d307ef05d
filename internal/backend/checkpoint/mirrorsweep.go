package checkpoint

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// mirrorSweeper deletes the mirror files that no writer holds, those of earlier processes too. A file leaves a drive only when the
// groups on that drive have its batches. Safe for concurrent use.
type mirrorSweeper struct {
	s     *Shipper
	start kv.Seq // the files of earlier processes have no later batch of this history

	mu     sync.Mutex
	held   map[string]bool               // by name; guarded by mu
	drives map[fsapi.DriveID]*sweepState // guarded by mu
}

type sweepState struct {
	last     kv.Seq // no file that is not held has a later batch
	released int    // counts the releases, from 1
	swept    int    // released, as of the last sweep
}

// stateOf REQUIRES w.mu.
func (w *mirrorSweeper) stateOf(id fsapi.DriveID) *sweepState {
	if w.drives[id] == nil {
		w.drives[id] = &sweepState{last: w.start, released: 1}
	}
	return w.drives[id]
}

// hold protects a file. Call it before the file is created.
func (w *mirrorSweeper) hold(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held[name] = true
}

// release gives up a file that has no batch after last.
func (w *mirrorSweeper) release(id fsapi.DriveID, name string, last kv.Seq) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.held, name)
	st := w.stateOf(id)
	st.last = max(st.last, last)
	st.released++
}

// pending reports whether a drive of the Shipper may have files to delete, now or later.
func (w *mirrorSweeper) pending() bool {
	shipped := w.s.published()
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range shipped.Drives {
		if st := w.stateOf(d.ID); st.swept != st.released {
			return true
		}
	}
	return !shipped.HasBase
}

// sweep deletes what may be deleted now.
func (w *mirrorSweeper) sweep(ctx context.Context) error {
	var errs []error
	for _, d := range w.s.o.Drives() {
		errs = append(errs, w.sweepDrive(ctx, d))
	}
	return errors.Join(errs...)
}

func (w *mirrorSweeper) sweepDrive(ctx context.Context, d drive.Drive) error {
	id := d.Info().ID
	shipped := w.s.published().SeqOn(id)
	w.mu.Lock()
	st := w.stateOf(id)
	if drive.LogCreatorOf(d) == nil {
		st.swept = st.released
	}
	was := *st
	w.mu.Unlock()
	if was.swept == was.released || shipped == 0 || shipped < was.last {
		return nil
	}
	files, err := listMirrorFiles(ctx, d)
	if err != nil {
		return err
	}
	var names []string
	w.mu.Lock()
	for _, f := range files {
		if !w.held[f.Name] && shipped >= st.last { // a file may have been released during the listing
			names = append(names, f.Name)
		}
	}
	w.mu.Unlock()
	if len(names) > 0 {
		if err := drive.DeleteMany(ctx, d, names); err != nil {
			return err
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	st.swept = was.released
	return nil
}
