package pebble

import (
	"io"
	"path"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// This file has the parts of guardFS that make reopening safe: a failed Open must neither hang nor leak files, and a
// new database must not delete tables that its predecessor still reads.

// Lock implements vfs.FS. It does nothing, because the store holds the lock across all of its databases.
func (g *guardFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// trackCreated records a file that is created during Open.
func (g *guardFS) trackCreated(name string) {
	if g.opened.Load() {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.createdByOpen = append(g.createdByOpen, name)
}

// undoFailedOpen removes the files that a failed Open created, so that retries do not fill the disk. If Open had
// already created a marker, the files may be live and are kept.
func (g *guardFS) undoFailedOpen() {
	g.freeze()
	g.mu.Lock()
	defer g.mu.Unlock()
	isMarker := func(name string) bool { return strings.HasPrefix(path.Base(name), markerPrefix) }
	if slices.ContainsFunc(g.createdByOpen, isMarker) {
		return
	}
	for _, name := range g.createdByOpen {
		_ = g.FS.Remove(name) // the next Open removes any leftovers
	}
}

// deferRemoval reports whether it has postponed the removal of name until removeDeferred.
func (g *guardFS) deferRemoval(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.deferRemovals || !isTable(name) || g.err != nil {
		return false
	}
	g.deferred = append(g.deferred, name)
	return true
}

// removeDeferred performs the postponed removals. Call it once the previous database is closed.
func (g *guardFS) removeDeferred() {
	g.mu.Lock()
	names := g.deferred
	g.deferRemovals, g.deferred = false, nil
	g.mu.Unlock()
	for _, name := range names {
		_ = g.Remove(name) // the next Open removes any leftovers
	}
}

// List implements vfs.FS. Pebble lists the directory again at the end of Open, and cannot handle an error once its
// background work has started. In that case List freezes the guard and returns the previous listing.
func (g *guardFS) List(name string) ([]string, error) {
	names, err := g.FS.List(name)
	g.mu.Lock()
	previous := g.lastListing
	if name == g.dir && err == nil {
		g.lastListing = names
	}
	g.mu.Unlock()
	if err == nil || g.opened.Load() || name != g.dir || previous == nil {
		return names, err
	}
	g.fail(err)
	return previous, nil
}

// createInMemory creates a table in memory if the guard froze during Open, because Pebble would retry forever.
// Otherwise it returns nil.
func (g *guardFS) createInMemory(name string) (vfs.File, error) {
	if g.opened.Load() || !isTable(name) || g.failure() == nil {
		return nil, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.memFS == nil {
		g.memFS = vfs.NewMem()
	}
	return g.memFS.Create(path.Base(name), vfs.WriteCategoryUnspecified)
}

// memFSOf returns the in-memory file system if it contains name, and nil otherwise.
func (g *guardFS) memFSOf(name string) vfs.FS {
	if !isTable(name) {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.memFS == nil {
		return nil
	}
	if _, err := g.memFS.Stat(path.Base(name)); err != nil {
		return nil
	}
	return g.memFS
}

// Open implements vfs.FS.
func (g *guardFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	if m := g.memFSOf(name); m != nil {
		return m.Open(path.Base(name), opts...)
	}
	return g.FS.Open(name, opts...)
}

// Stat implements vfs.FS.
func (g *guardFS) Stat(name string) (vfs.FileInfo, error) {
	if m := g.memFSOf(name); m != nil {
		return m.Stat(path.Base(name))
	}
	return g.FS.Stat(name)
}
