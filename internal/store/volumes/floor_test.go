package volumes

import (
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// After a clock was set back, deletions have times in the future. The floor must not grow to hold them all.
func TestFloorAfterTheClockWasSetBack(t *testing.T) {
	const size = 4096
	ctx, ahead := t.Context(), clocktest.NewManual(time.Now().Add(24*time.Hour))
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	engine, err := mem.Open(mem.Options{})
	must(err)
	defer engine.Close()
	m, err := meta.Open(ctx, engine, meta.Options{Clock: ahead})
	must(err)
	p := policy.Default()
	p.Trash = time.Hour
	vol, err := m.CreateVolume(ctx, meta.Volume{Name: "main", Policy: p})
	must(err)
	for _, name := range []string{"a", "b", "c", "d"} {
		ahead.Advance(time.Second)
		_, err := m.Update(ctx, vol.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			root, err := tx.Inode(fsapi.RootIno)
			must(err)
			in, err := tx.Create(root, name, meta.NewInode{Type: fsapi.TypeRegular})
			must(err)
			must(tx.SetExtents(in, 0, size, []fsapi.Extent{{Len: size, Kind: fsapi.ExtentUnwritten}}))
			must(tx.SetInode(in))
			return tx.Unlink(root, name, in, meta.UnlinkToTrash)
		})
		must(err)
	}

	s, v := &Space{o: &Options{Config: new(config.Config), Meta: m, Clock: clocktest.NewManual(time.Now())}}, &Volume{ID: vol.ID}
	floor, err := s.measureFloor(ctx, []*Volume{v}, quotaScale(size*floorDivisor*3/2))
	must(err)
	var kept []bool
	for c := s.trashCursor(v); ; c.page = c.page[1:] {
		ok, err := c.fill(ctx)
		if must(err); !ok {
			break
		}
		stays, err := floor.has(ctx, c, false)
		must(err)
		kept = append(kept, stays)
	}
	if want := []bool{false, false, false, true}; !slices.Equal(kept, want) {
		t.Errorf("the floor keeps %v, want %v", kept, want)
	}
}
