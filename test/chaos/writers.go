package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// writer is a client of a backupSim. It has a directory of its own, and records each call in a history. After an error
// its methods do nothing. Not safe for concurrent use.
type writer struct {
	role
	history *history
	files   map[string][]byte // by name
	created int               // how many names it has used

	// These are set for each step.
	ctx  context.Context
	fs   *local.FS
	proc *process
	rng  *rand.Rand
	dir  fsapi.Ino
	err  error
}

// role is the behaviour of a writer.
type role struct {
	name  string        // also of its directory
	act   func(*writer) // one round
	pause time.Duration // the mean time between rounds
}

const (
	pageBytes = 4 << 10
	// lineRate is the usual rate of the line to the bucket, in bytes per second. The role "hot" alone writes half as much again.
	lineRate = 8 << 10
	hotBytes = 48 << 10
)

var roles = []role{
	{"db", (*writer).commitTransaction, 2 * time.Second},
	{"docs", (*writer).editDocument, 3 * time.Second},
	{"hot", (*writer).rewrite, 4 * time.Second},
	{"new", (*writer).addFile, 15 * time.Second},
}

// commitTransaction appends to a log, and then changes a page of a table. Now and then it empties the log.
func (w *writer) commitTransaction() {
	w.create("log")
	w.create("table")
	w.write("log", len(w.files["log"]), 100+w.rng.IntN(2*pageBytes))
	w.sync("log")
	w.write("table", min(len(w.files["table"]), w.rng.IntN(32)*pageBytes), pageBytes)
	w.sync("table")
	if len(w.files["log"]) > 100<<10 {
		w.truncate("log", 0)
		w.sync("log")
	}
}

// editDocument changes one of a few files in any way. It does not always sync.
func (w *writer) editDocument() {
	name, n := fmt.Sprint("d", w.rng.IntN(8)), 1+w.rng.IntN(pick(w.rng, 500, 8<<10, 40<<10))
	w.create(name)
	size := len(w.files[name])
	switch kind := w.rng.IntN(8); {
	case kind == 0:
		w.remove(name)
		return
	case kind == 1:
		w.create("tmp")
		w.write("tmp", 0, n)
		w.sync("tmp")
		w.rename("tmp", name)
		return
	case kind == 2 || size > 64<<10:
		w.truncate(name, w.rng.IntN(size+1))
	case kind < 5:
		w.write(name, size, n)
	default:
		w.write(name, w.rng.IntN(size+1), n)
	}
	if w.rng.IntN(3) > 0 {
		w.sync(name)
	}
}

// rewrite overwrites one file, faster than the line can carry it.
func (w *writer) rewrite() {
	w.create("file")
	w.write("file", 0, hotBytes)
	w.sync("file")
}

// addFile writes a file that never changes again. It is what fills the line when fsyncs wait for it.
func (w *writer) addFile() {
	w.created++
	name := fmt.Sprint("n", w.created)
	w.create(name)
	w.write(name, 0, 1+w.rng.IntN(pick(w.rng, 1<<10, 30<<10, 120<<10)))
	if w.rng.IntN(3) == 0 {
		w.sync(name)
	}
}

// run acts until the deadline, or until the server dies.
func (w *writer) run(deadline time.Time) error {
	a, err := w.fs.Lookup(w.ctx, fsapi.Root, fsapi.RootIno, w.name)
	for w.dir, w.err = a.Ino, err; w.ok() && time.Now().Before(deadline); {
		w.act(w)
		time.Sleep(min(time.Until(deadline), time.Duration(w.rng.Int64N(int64(2*w.pause)))))
	}
	if w.err == nil || w.proc.dead.Load() {
		return nil
	}
	return fmt.Errorf("client %s: %w", w.name, w.err)
}

// ok reports whether all calls have succeeded. The replies of a killed server do not count.
func (w *writer) ok() bool { return w.err == nil && !w.proc.dead.Load() }

func (w *writer) path(name string) string { return w.name + "/" + name }

// change makes a call that gives new contents to files. nil means that there is no file.
func (w *writer) change(files map[string][]byte, call func() error) {
	if !w.ok() {
		return
	}
	names := slices.Sorted(maps.Keys(files))
	for _, name := range names {
		var c content
		if w.files[name] = files[name]; files[name] != nil {
			c = contentOf(files[name])
		}
		w.history.begin(w.path(name), c)
	}
	if w.err = call(); w.ok() {
		for _, name := range names {
			w.history.written(w.path(name))
		}
	}
}

func (w *writer) withFile(name string, do func(vfs.File) error) error {
	a, err := w.fs.Lookup(w.ctx, fsapi.Root, w.dir, name)
	if err != nil {
		return err
	}
	f, err := w.fs.Open(w.ctx, fsapi.Root, a.Ino, vfs.OpenWrite)
	if err != nil {
		return err
	}
	err = do(f)
	return errors.Join(err, f.Close())
}

// create makes an empty file, unless the name is taken.
func (w *writer) create(name string) {
	if w.files[name] != nil {
		return
	}
	w.change(map[string][]byte{name: {}}, func() error {
		_, err := w.fs.Mknod(w.ctx, fsapi.Root, w.dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
		return err
	})
}

// write writes n random bytes at an offset, which is not beyond the end of the file.
func (w *writer) write(name string, off, n int) {
	data := make([]byte, max(len(w.files[name]), off+n))
	copy(data, w.files[name])
	_, _ = rand.NewChaCha8([32]byte([]byte(fmt.Sprintf("%032x", w.rng.Uint64())))).Read(data[off : off+n]) // never fails
	w.change(map[string][]byte{name: data}, func() error {
		return w.withFile(name, func(f vfs.File) error {
			_, err := f.WriteAt(w.ctx, data[off:off+n], int64(off))
			return err
		})
	})
}

func (w *writer) truncate(name string, size int) {
	w.change(map[string][]byte{name: w.files[name][:size]}, func() error {
		return w.withFile(name, func(f vfs.File) error { return f.Truncate(w.ctx, int64(size)) })
	})
}

func (w *writer) remove(name string) {
	w.change(map[string][]byte{name: nil}, func() error { return w.fs.Unlink(w.ctx, fsapi.Root, w.dir, name) })
	w.syncDir(name)
}

func (w *writer) rename(from, to string) {
	w.change(map[string][]byte{from: nil, to: w.files[from]}, func() error { return w.fs.Rename(w.ctx, fsapi.Root, w.dir, from, w.dir, to, 0) })
	w.syncDir(from, to)
}

func (w *writer) sync(name string) {
	if w.ok() {
		w.err = w.withFile(name, func(f vfs.File) error { return f.Sync(w.ctx, false) })
	}
	if w.ok() {
		w.history.synced(w.path(name))
	}
}

// syncDir makes the last change of these names durable.
func (w *writer) syncDir(names ...string) {
	if !w.ok() {
		return
	}
	d, err := w.fs.OpenDir(w.ctx, fsapi.Root, w.dir)
	if w.err = err; err != nil {
		return
	}
	err = d.Sync(w.ctx)
	if w.err = errors.Join(err, d.Close()); w.ok() {
		for _, name := range names {
			w.history.synced(w.path(name))
		}
	}
}
