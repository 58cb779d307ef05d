package volumes

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// When space is short, a snapshot that a user has caused goes before any scheduled one, although it is the newest. But
// not on its first day: it may have the only copy of what the restore has replaced.
func TestUndoSnapshotsGiveWayFirst(t *testing.T) {
	now := time.Date(2027, 1, 31, 12, 0, 0, 0, time.UTC)
	var list []vfs.Snapshot
	for day := -KeptDays; day <= 0; day++ {
		list = append(list, vfs.Snapshot{Name: policy.SlotName(now.AddDate(0, 0, day)), Auto: true})
	}
	list = append(list, vfs.Snapshot{Name: "undo-by-hand"}, vfs.Snapshot{Name: "undo-anna", Auto: true, Created: now.Add(-25 * time.Hour)},
		vfs.Snapshot{Name: "undo-ben", Auto: true, Created: now.Add(-23 * time.Hour)})
	if spare, _ := splitSpare(list, age.At(now)); len(spare) != 2 || spare[0].Name != "undo-anna" || spare[1].Name != list[0].Name {
		t.Errorf("these give way: %v", spare)
	}
}
