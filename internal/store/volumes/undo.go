package volumes

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Before a user restores a folder, the whole volume gets a snapshot named undo-TIME-USER. These bounds keep such
// snapshots from crowding out the others. None is deleted on its first day, so a restore can be undone for that
// long.
const (
	undoKeep       = 7 * 24 * time.Hour
	undoProtected  = 24 * time.Hour
	undosPerUser   = 20
	undosForUndo   = 5   // extra allowance for restores from an undo snapshot
	undosPerVolume = 500 // of meta.MaxSnapshots
	undoTimeLayout = "2006-01-02T15:04:05.000Z"
)

// History implements rest.Snapshots. Safe for concurrent use.
type History struct {
	Volumes *Table

	mu sync.Mutex // serializes TakeUndoSnapshot
}

// Snapshots returns the snapshots of a volume of this metadata group, oldest first.
func (h *History) Snapshots(ctx context.Context, volume string) ([]vfs.Snapshot, error) {
	v, err := h.Volumes.Get(volume)
	if err != nil {
		return nil, err
	}
	return v.Local.Snapshots(ctx)
}

// TakeUndoSnapshot takes the snapshot that undoes a user's restore from the snapshot source. It returns fsapi.Busy if
// the user, or all users, have caused too many in a day.
func (h *History) TakeUndoSnapshot(ctx context.Context, volume, user string, source *vfs.Snapshot) (vfs.Snapshot, error) {
	v, err := h.Volumes.Get(volume)
	if err != nil {
		return vfs.Snapshot{}, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	list, err := v.Local.Snapshots(ctx)
	if err != nil {
		return vfs.Snapshot{}, err
	}
	var all, own []vfs.Snapshot
	for _, s := range list {
		if !s.IsUndo() || s.Deleting {
			continue
		}
		if all = append(all, s); s.Name[min(len(s.Name), len(vfs.UndoPrefix+undoTimeLayout+"-")):] == undoOwner(user) {
			own = append(own, s)
		}
	}
	now, limit := h.Volumes.o.Clock.Now(), undosPerUser
	if source.IsUndo() {
		limit += undosForUndo
	}
	var full []vfs.Snapshot
	if len(own) >= limit {
		full = own[:len(own)-limit+1]
	} else if len(all) >= undosPerVolume {
		full = all[:1]
	}
	for _, s := range full {
		if left := undoProtected - h.Volumes.o.Meta.Ages().Since(s.Created); left > 0 {
			return vfs.Snapshot{}, fsapi.Errorf(fsapi.Busy,
				"too many folders were restored in the last 24 hours: try again in %s, or ask an administrator", left.Round(time.Minute))
		}
		if s.ID == source.ID { // it is being read, and expires later
			continue
		}
		if err := v.Local.DeleteSnapshot(ctx, Admin, s.Name); err != nil && !errors.Is(err, fsapi.NotExist) {
			return vfs.Snapshot{}, err
		}
	}
	for ; ; now = now.Add(time.Millisecond) {
		name := fmt.Sprintf("%s%s-%s", vfs.UndoPrefix, now.UTC().Format(undoTimeLayout), undoOwner(user))
		if s, err := v.Local.CreateSnapshot(ctx, Admin, vfs.Snapshot{Name: name, Auto: true}); !errors.Is(err, fsapi.Exist) {
			return s, err
		}
	}
}

// undoOwner shortens and sanitizes a user's name for use in a snapshot name.
func undoOwner(user string) string {
	return strings.ToValidUTF8(strings.ReplaceAll(user[:min(len(user), 128)], "/", "_"), "")
}

// expireUndoSnapshots deletes the undo snapshots that are older than undoKeep.
func expireUndoSnapshots(ctx context.Context, v *Volume, now age.Reading) error {
	if v.Local.ServedSnapshot() != 0 { // a site replica gets its snapshots from the source
		return nil
	}
	list, err := v.Local.Snapshots(ctx)
	for _, s := range list {
		if err == nil && s.IsUndo() && !s.Deleting && now.Since(s.Created) > undoKeep {
			if err = v.Local.DeleteSnapshot(ctx, Admin, s.Name); errors.Is(err, fsapi.NotExist) {
				err = nil
			}
		}
	}
	return err
}
