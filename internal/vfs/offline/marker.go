package offline

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"sync"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/osfs"
)

// lossMarker records on disk that acknowledged changes are at risk, so that after a crash the next mount does
// not report that everything is saved.
//
// The marker is one file that is created in advance and then only renamed, which works on a full disk. Its name
// is cleanName while the server or the spool has every change, and dirtyName otherwise. If the mount ends
// dirty, the file becomes a loss report, which the status lists until the user deletes it. It is safe for
// concurrent use.
type lossMarker struct {
	dir    Dir           // "": there is no file
	wakeup chan struct{} // woken when the marker becomes dirty

	mu      sync.Mutex
	dirty   bool   // guarded by mu
	changes uint64 // counts the calls of set; guarded by mu
}

const (
	cleanName = "clean"
	dirtyName = "dirty"

	markerBytes = 4096
	markerText  = "The mount ended before its latest changes were saved. Check the files that you changed last.\n"
)

// open turns the dirty marker of an earlier mount, if there is one, into a loss report, and creates a clean marker.
func (m *lossMarker) open() error {
	if err := os.Rename(m.dir.join(dirtyName), m.dir.newLossReport()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	m.write(cleanName, markerText)
	return nil
}

// write overwrites the marker in place, which needs no new space. Errors are ignored, since an empty marker works, too.
func (m *lossMarker) write(name, text string) {
	if f, err := os.OpenFile(m.dir.join(name), os.O_WRONLY|os.O_CREATE, 0o600); err == nil {
		_, _ = f.Write(append([]byte(text), bytes.Repeat([]byte{' '}, max(markerBytes-len(text), 0))...))
		_ = f.Close()
	}
}

// set makes the marker dirty. Call it after a change, before acknowledging that change. It does not sync.
func (m *lossMarker) set() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.changes++
	if !m.dirty {
		m.dirty = true
		if m.dir != "" && os.Rename(m.dir.join(cleanName), m.dir.join(dirtyName)) != nil {
			m.write(dirtyName, markerText)
		}
		chans.Wake(m.wakeup)
	}
}

// update calls save, which reports whether all earlier changes are safe. It then clears the marker, unless another change
// was made meanwhile, and reports whether it is clear.
func (m *lossMarker) update(save func() bool) bool {
	m.mu.Lock()
	changes := m.changes
	m.mu.Unlock()
	safe := save()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dirty && safe && m.changes == changes {
		m.clearLocked()
	}
	return !m.dirty
}

func (m *lossMarker) clearLocked() {
	m.dirty = false
	if m.dir != "" {
		_ = os.Rename(m.dir.join(dirtyName), m.dir.join(cleanName)) // on failure the next mount warns needlessly
	}
}

// close records how the mount has ended. lost is nil if nothing is lost.
func (m *lossMarker) close(lost error) {
	m.set()
	m.mu.Lock()
	defer m.mu.Unlock()
	if lost == nil {
		m.clearLocked()
	} else {
		m.write(dirtyName, markerText+lost.Error()+"\n")
	}
	_ = osfs.OS{}.SyncDir(string(m.dir)) // on failure the file system still writes it back soon
}
