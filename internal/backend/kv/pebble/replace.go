package pebble

import (
	"context"
	"errors"
	"iter"
	"os"
	"path"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Names that a repair uses.
const (
	// damageMarker is an empty file in a directory in which damage was found, so that a
	// restart does not forget it.
	damageMarker = "DAMAGED"
	// Directory suffixes of the replacement while it is built, and of the damaged database until its last reader finishes.
	stagedSuffix   = ".new"
	replacedSuffix = ".before-repair"
)

var _ kv.Replacer = (*walStore)(nil)

// trackDamage persists damage reports across restarts and enables the detection of unreadable sectors. Call it once,
// before opening the database.
func (s *walStore) trackDamage() {
	marker := path.Join(s.o.Dir, damageMarker)
	s.onDamage = func(error) {
		// Without the marker the next read or scrub finds the damage again.
		if f, err := s.baseFS.Create(marker, vfs.WriteCategoryUnspecified); err == nil {
			_ = f.Close()
		}
	}
	if _, err := s.baseFS.Stat(marker); err == nil {
		err = fsapi.Errorf(fsapi.Corrupt, "kv: a file in %s was found damaged before the last start", s.o.Dir)
		s.damage.Store(&err)
	}
	s.beginGeneration()
}

func (s *walStore) beginGeneration() {
	s.generation = &generationFS{FS: s.baseFS, onDamage: s.reportDamage}
	s.fs = s.generation
}

// Scrub implements kv.Scrubber.
func (s *walStore) Scrub(ctx context.Context) error {
	if err := s.store.Scrub(ctx); err != nil {
		return err
	}
	if err := s.baseFS.Remove(path.Join(s.o.Dir, damageMarker)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(errKind(err), err, "kv: scrub "+s.o.Dir)
	}
	return nil
}

// generationFS is the file system of one generation of the directory. After a repair has moved that directory aside, it
// redirects the old database's readers to the new location.
type generationFS struct {
	vfs.FS
	onDamage func(error) // called for a table with an unreadable sector

	mu      sync.RWMutex
	movedTo string // "" until swapDirs succeeds; guarded by mu
}

// Open implements vfs.FS.
func (g *generationFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.movedTo != "" {
		return g.FS.Open(path.Join(g.movedTo, path.Base(name)), opts...)
	}
	f, err := g.FS.Open(name, opts...)
	if err != nil || !isTable(name) {
		return f, err
	}
	return &tableFile{File: f, name: name, g: g}, nil
}

// swapDirs renames dir to aside and staged to dir. If the second rename fails, it tries to undo the first.
func (g *generationFS) swapDirs(dir, aside, staged string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := g.Rename(dir, aside); err != nil {
		return err
	}
	if err := g.Rename(staged, dir); err != nil {
		return errors.Join(err, g.Rename(aside, dir))
	}
	g.movedTo = aside
	return nil
}

// UndoInterruptedRepair moves the database back to dir if a repair has stopped between its two renames. That database
// has every durable batch, and is repaired again later. In any other state it does nothing. The caller must exclude
// other users of dir.
func UndoInterruptedRepair(fs osfs.FS, dir string) error { return undoSwap(fsAdapter{fs}, dir) }

func undoSwap(fs vfs.FS, dir string) error {
	dir = path.Clean(dir)
	_, dirErr := fs.Stat(dir)
	_, asideErr := fs.Stat(dir + replacedSuffix)
	_, stagedErr := fs.Stat(dir + stagedSuffix)
	// Without the staged directory the swap was completed, and the one that was set aside is out of date.
	if halfway := osfs.Absent(dirErr) && asideErr == nil && stagedErr == nil; !halfway {
		return nil
	}
	err := fs.Rename(dir+replacedSuffix, dir)
	if err == nil {
		err = syncParent(fs, dir)
	}
	return fsapi.Wrap(errKind(err), err, "kv: undo the interrupted repair of "+dir)
}

func syncParent(fs vfs.FS, dir string) error {
	parent, err := fs.OpenDir(path.Dir(dir))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

// tableFile reports unreadable sectors, which Pebble only returns to the reader.
type tableFile struct {
	vfs.File
	name string
	g    *generationFS
}

// ReadAt implements vfs.File.
func (f *tableFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if err != nil && fsapi.IsMediaError(err) {
		f.g.mu.RLock()
		defer f.g.mu.RUnlock()
		if f.g.movedTo == "" {
			f.g.onDamage(damagedFile(f.name, err))
		}
	}
	return n, err
}

// replacement implements kv.Replacement with a WAL-less database next to the store's directory.
type replacement struct {
	s      *walStore
	dir    string
	tables *Tables // nil: closed
}

// Stage implements kv.Replacer.
func (s *walStore) Stage() (kv.Replacement, error) {
	if _, err := s.baseFS.Stat(s.o.Dir); err != nil { // Recover must undo the last swap first
		return nil, openError(s.o.Dir, err)
	}
	o := s.o
	o.Dir, o.CacheBytes = path.Clean(o.Dir)+stagedSuffix, stagedCacheBytes
	o.MemTableBytes = min(o.MemTableBytes, stagedMemTableBytes)
	err := s.baseFS.RemoveAll(o.Dir)
	if err == nil {
		err = s.baseFS.MkdirAll(o.Dir, 0o700)
	}
	if err != nil {
		return nil, fsapi.Wrap(errKind(err), err, "kv: make directory "+o.Dir)
	}
	t, _, err := OpenTables(o, TablesOptions{Files: s.baseFS})
	if err != nil {
		return nil, errors.Join(err, s.baseFS.RemoveAll(o.Dir))
	}
	return &replacement{s: s, dir: o.Dir, tables: t}, nil
}

// Memory of a replacement, in bytes. It comes on top of the store's.
const (
	stagedCacheBytes    = 8 << 20
	stagedMemTableBytes = 8 << 20
)

// stagedFlushTimeout limits a replacement's final flush, which blocks commits. On a full disk Pebble would retry forever.
const stagedFlushTimeout = 30 * time.Second

// Apply implements kv.Replacement.
func (r *replacement) Apply(ctx context.Context, c kv.Commit) error {
	if err := r.tables.Admit(ctx); err != nil {
		return err
	}
	return r.tables.Apply(c)
}

// Install implements kv.Replacement. A crash between its two renames leaves the directory missing: see UndoInterruptedRepair.
func (r *replacement) Install() error {
	ctx, cancel := context.WithTimeout(context.Background(), stagedFlushTimeout)
	defer cancel()
	if err := errors.Join(r.tables.Flush(ctx), r.closeTables()); err != nil {
		return err
	}
	s := r.s
	dir := path.Clean(s.o.Dir)
	aside, old := dir+replacedSuffix, s.cur.Load()
	if err := s.reapRetired(fsapi.Busy); err != nil {
		return err
	}
	if err := s.baseFS.RemoveAll(aside); err != nil {
		return fsapi.Wrap(errKind(err), err, "kv: remove "+aside)
	}
	if err := syncParent(s.baseFS, dir); err != nil { // undoSwap relies on the staged name
		return openError(dir, err)
	}
	lock, err := lockDir(r.dir, s.baseFS)
	if err != nil {
		return err
	}
	old.guard.freeze()
	if err := s.generation.swapDirs(dir, aside, r.dir); err != nil {
		return errors.Join(fsapi.Wrap(errKind(err), err, "kv: replace "+dir), lock.Close())
	}
	s.beginGeneration()
	_ = s.lock.Close() // the old directory is never opened again
	s.lock = lock
	// After an error the old database stays frozen, and Recover opens the new directory.
	s.renameUnsynced = true
	if _, err := s.reopen(func(kv.Seq) iter.Seq2[kv.Commit, error] { return func(func(kv.Commit, error) bool) {} }); err != nil {
		return err
	}
	s.damage.Store(nil)
	s.closing.Go(func() {
		<-old.closed
		_ = s.baseFS.RemoveAll(aside) // otherwise the next repair removes it
	})
	return nil
}

func (r *replacement) closeTables() error {
	t := r.tables
	if t == nil {
		return nil
	}
	r.tables = nil
	return t.Close()
}

// Close implements kv.Replacement.
func (r *replacement) Close() error {
	_ = r.closeTables() // its content is not wanted
	if _, err := r.s.baseFS.Stat(r.s.o.Dir); err != nil {
		return openError(r.s.o.Dir, err) // swapDirs failed halfway, so keep the only good copy
	}
	err := r.s.baseFS.RemoveAll(r.dir)
	return fsapi.Wrap(errKind(err), err, "kv: remove "+r.dir)
}
