package offline

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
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
	dir    Dir
	atRisk func() bool   // reports whether the end of the process would lose changes, or some are lost
	wakeup chan struct{} // capacity 1

	mu    sync.Mutex
	dirty bool // guarded by mu
}

const (
	cleanName  = "clean"
	dirtyName  = "dirty"
	lossPrefix = "lost-"

	markerBytes = 4096
	markerPoll  = 250 * time.Millisecond
	markerText  = "The mount ended before its latest changes were saved. Check the files that you changed last.\n"
)

// newLossReport returns an unused path for a loss report.
func (d Dir) newLossReport() string {
	return d.join(lossPrefix + time.Now().UTC().Format(stampLayout) + ".txt")
}

// reportLoss appends lines to the loss report of a batch. It fails only if the report cannot be created: on a full
// disk the report stays empty, which still shows in the status and must not hold the delivery up.
func (d Dir) reportLoss(b *batch, lines string) error {
	f, err := os.OpenFile(d.join(lossPrefix+filepath.Base(b.dir)+".txt"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "write a loss report")
	}
	_, _ = f.WriteString(lines)
	_ = f.Sync()
	_ = f.Close()
	_ = osfs.OS{}.SyncDir(string(d))
	return nil
}

// lossReports returns the paths of the loss reports.
func (d Dir) lossReports() (paths []string) {
	entries, _ := os.ReadDir(string(d)) // spool.load reports a directory that cannot be read
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), lossPrefix) {
			paths = append(paths, d.join(e.Name()))
		}
	}
	return paths
}

// refusedFiles returns the paths of the files that setAside has saved. A directory that cannot be listed stands in
// for its files, so that the status does not call everything saved.
func (d Dir) refusedFiles() (paths []string) {
	_ = filepath.WalkDir(d.join(refusedName), func(path string, e fs.DirEntry, err error) error { // it returns no error
		if err != nil && !osfs.Absent(err) || err == nil && !e.IsDir() {
			paths = append(paths, path)
		}
		return nil
	})
	return paths
}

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
	if !m.dirty {
		m.dirty = true
		if os.Rename(m.dir.join(cleanName), m.dir.join(dirtyName)) != nil {
			m.write(dirtyName, markerText)
		}
		chans.Wake(m.wakeup)
	}
}

// update clears the marker unless changes are at risk, and reports whether it is clear.
func (m *lossMarker) update() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dirty && !m.atRisk() {
		m.clearLocked()
	}
	return !m.dirty
}

func (m *lossMarker) clearLocked() {
	m.dirty = false
	_ = os.Rename(m.dir.join(dirtyName), m.dir.join(cleanName)) // on failure the next mount warns needlessly
}

// run updates the marker while it is set, until ctx ends.
func (m *lossMarker) run(ctx context.Context) {
	for clock.Sleep(ctx, clock.Real, markerPoll) == nil {
		if m.update() {
			select {
			case <-m.wakeup:
			case <-ctx.Done():
			}
		}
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
