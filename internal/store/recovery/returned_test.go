package recovery

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
)

// newLateRig returns a store whose drives have a copy of the metadata, and a segment that this does not know.
func newLateRig(t *testing.T) (r *storeRig, late fsapi.SegmentID) {
	r = newStoreRig(t)
	r.open(func(n *store.Store) {
		r.must(n.Start(t.Context()))
		late = r.writeUnrecorded(n)
	})
	return r, late
}

// writeUnrecorded stores a segment, and does not commit it.
func (r *storeRig) writeUnrecorded(n *store.Store) fsapi.SegmentID {
	ctx, vol := r.t.Context(), n.Volumes.All()[0].ID
	p, err := n.Meta.VolumePolicy(ctx, vol)
	r.must(err)
	b := n.Blob.NewBatch(ctx, vol, blob.ClassOf(p))
	_, err = b.AddNew(ctx, 7, 0, bytes.Repeat([]byte("late"), 10_000), false)
	r.must(err)
	st, err := b.Finish(ctx, blob.Segment)
	r.must(err)
	return st.Segments[0].ID
}

// wantAdopted checks that a segment is recorded, and that the orphan sweep runs.
func (r *storeRig) wantAdopted(n *store.Store, id fsapi.SegmentID) {
	r.t.Helper()
	if _, err := n.Meta.Segment(r.t.Context(), id); err != nil {
		r.t.Errorf("the segment was not adopted: %v", err)
	}
	if report, err := n.Upkeep.SweepOrphans(r.t.Context(), upkeep.GCOptions{}); err != nil || report.Blobs == 0 {
		r.t.Errorf("the orphan sweep does not run: %v, %v", &report, err)
	}
}

func TestStartCompletesInterruptedRecovery(t *testing.T) {
	killed := errors.New("killed")
	die := func(context.Context, config.Config, *slog.Logger, keyring.KEK) (*store.Store, func(context.Context) error, error) {
		return nil, nil, killed
	}
	quiet := func(api.FsckEvent) error { return nil }
	for _, how := range []string{"rebuild", "restore"} {
		t.Run(how, func(t *testing.T) {
			r, late := newLateRig(t)
			r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
			var err error
			if how == "rebuild" {
				err = Rebuild(t.Context(), die, r.cfg, RebuildRequest{}, quiet)
			} else {
				_, err = MetaRestore(t.Context(), die, r.cfg, RestoreRequest{}, quiet)
			}
			if !errors.Is(err, killed) {
				t.Fatal(err)
			}
			r.must(os.RemoveAll(r.cfg.Drives[1].Path)) // a drive that is gone for good does not stop the sweep
			r.open(func(n *store.Store) {
				r.wantAdopted(n, late)
			})
		})
	}
}

// A rebuild adopts by itself, so that its verdict covers the adoption.
func TestRebuildIsCleanOnlyAfterAdoption(t *testing.T) {
	for _, outage := range []bool{false, true} {
		r, late := newLateRig(t)
		ctx := t.Context()
		r.must(os.RemoveAll(datadir.Layout{Path: r.cfg.Data.Dir}.Meta()))
		var opened *store.Store
		var disk drive.Drive
		swap := func(d drive.Drive) {
			_, err := opened.Drives.Set.Remove(d.Info().ID)
			r.must(err)
			r.must(opened.Drives.Set.Add(d))
		}
		open := func(ctx context.Context, cfg config.Config, log *slog.Logger, _ keyring.KEK) (_ *store.Store, _ func(context.Context) error, err error) {
			opened, err = openAlone(ctx, cfg, log, datadir.OpenExisting)
			r.must(err)
			disk, err = opened.Drives.Set.Drive(opened.Drives.ByName("disk"))
			if outage {
				swap(stalledDrive{disk})
			}
			return opened, opened.Close, err
		}
		r.must(Rebuild(ctx, open, r.cfg, RebuildRequest{}, func(e api.FsckEvent) error {
			if e.Problem != "" { // the outage ends before the check
				swap(disk)
			}
			if e.End && e.Clean == outage {
				t.Errorf("outage %v: the verdict is %+v", outage, e)
			}
			return nil
		}))
		r.open(func(n *store.Store) {
			r.wantAdopted(n, late)
		})
	}
}
