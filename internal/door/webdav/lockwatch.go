package webdav

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lockWatch notices when another door replaces a locked file, so that the lock follows at once. It may miss a change,
// which lockTable.maintain then finds. Safe for concurrent use.
type lockWatch struct {
	files    sync.Map // of lockedFile to key
	replaced chan key

	mu    sync.Mutex
	stops map[string]func() // of the watches, by volume; guarded by mu
}

type lockedFile struct {
	volume string
	ino    fsapi.Ino
}

// maxReplaced is the capacity of lockWatch.replaced.
const maxReplaced = 256

// add watches the file that is now at k, until reset.
func (w *lockWatch) add(fs vfs.FS, k key, ino fsapi.Ino) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files.Store(lockedFile{k.volume, ino}, k)
	if w.stops[k.volume] != nil {
		return
	}
	w.stops[k.volume] = fs.Watch(func(c fsapi.Change) {
		lostName := c.Kind == fsapi.ChangeRemove || c.Kind == fsapi.ChangeRename
		if !lostName || vfs.DoorDisplayName(c.Door) == doorName { // a request moves its own locks
			return
		}
		if at, ok := w.files.Load(lockedFile{k.volume, c.Ino}); ok {
			select {
			case w.replaced <- at.(key):
			default:
			}
		}
	})
}

// reset ends all watches. Each rests on the credential of one lock, which may have ended.
func (w *lockWatch) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, stop := range w.stops {
		stop()
	}
	clear(w.stops)
	w.files.Clear()
}

// followReplaced moves locks to the files that have replaced theirs, until ctx is done.
func (t *lockTable) followReplaced(ctx context.Context) {
	for {
		select {
		case k := <-t.watch.replaced:
			_ = t.lockFile(ctx, k, false) // maintain tries again
		case <-ctx.Done():
			return
		}
	}
}
