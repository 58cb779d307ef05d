package daemon

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A transaction that has relied on a drive before the bar must not commit behind it: the removal's check would miss it.
func TestBarRepeatsADropUnderWay(t *testing.T) {
	t.Parallel()
	r, ctx := openThreeDrives(t, t.TempDir()), t.Context()
	r.setReplicas(2, 2)
	seg := r.write("f", false)
	kept, release := seg.Copies[0].Drives[0], func() {}
	defer func() { release() }()
	_, err := r.store.Meta.ChangeSegment(meta.Dropping(ctx), seg.ID, func(s *fsapi.Segment) (err error) {
		if r.store.Drives.Set.Withheld(kept) {
			return fsapi.Busy
		}
		s.Copies[0].Drives = []fsapi.DriveID{kept}
		release, err = r.store.DriveManager.PrepareToLeave(ctx, kept)
		return err
	})
	if !errors.Is(err, fsapi.Busy) {
		t.Errorf("behind the bar: got %v, want %v", err, fsapi.Busy)
	}
}
