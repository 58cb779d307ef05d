package validate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// openPrevious opens and locks the journal of an interrupted run, or returns nil if there is none. It refuses a
// work directory that has content but no journal, since those files may be the user's.
func (r *run) openPrevious() (previous *os.File, err error) {
	if _, err := os.Lstat(r.dir); errors.Is(err, os.ErrNotExist) {
		return nil, nil // no earlier run
	}
	f, err := os.OpenFile(r.journalPath(), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		list, err := os.ReadDir(r.dir)
		if err == nil && len(list) > 0 {
			err = fsapi.Errorf(fsapi.Exist, "%s exists and has no record of an earlier run: it may belong to something else, "+
				"or the record was lost; move it away", r.dir)
		}
		return nil, err
	}
	if err != nil {
		return nil, err
	}
	if err := lockFile(f); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// resume verifies that everything an interrupted run had synced is intact, and then cleans up.
func (r *run) resume(ctx context.Context, previous *os.File) error {
	defer previous.Close()
	p, err := readJournal(previous)
	if p == nil {
		return fsapi.Errorf(fsapi.Corrupt, "%s: %w; if no run of strake validate was interrupted here, move it away", r.journalPath(), err)
	}
	if err != nil {
		r.fault(Fault{Path: r.journalPath(), What: cause(err)})
	}
	for _, k := range p.files {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if k.removing || k.synced < 0 {
			continue // the file need not exist
		}
		c := checker{file: k.file, dir: r.dir, model: k.replay(k.synced), read: r.readHook(ctx), fault: r.fault}
		c.addUnsynced(k.synced+1, k.begun)
		c.check()
		r.updateReport(func(r *Report) { r.Resumed++; r.Checks++ })
	}
	if err := r.checkUnjournaled(p); err != nil {
		return err
	}
	_ = previous.Close() // some systems cannot remove an open file
	return r.cleanUp()
}

// checkUnjournaled reports files that the journal does not list. A file is journaled before it is created, so
// such a file proves that synced lines were lost.
func (r *run) checkUnjournaled(p *journalState) error {
	return r.eachFile(func(name string, number uint32) error {
		if number > p.last {
			r.fault(Fault{Path: name, What: "the run's record does not know it: the record has lost what was made durable"})
		}
		return nil
	})
}

// eachFile calls fn for each test file in the work directory, and skips files with other names.
func (r *run) eachFile(fn func(name string, number uint32) error) error {
	for _, d := range []string{"a", "b"} {
		list, err := os.ReadDir(filepath.Join(r.dir, d))
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		for _, e := range list {
			var number, renames int
			_, err := fmt.Sscanf(e.Name(), "file-%d-%d", &number, &renames)
			if err != nil || e.Name() != fmt.Sprintf("file-%d-%d", number, renames) {
				continue
			}
			if err := fn(filepath.Join(r.dir, d, e.Name()), uint32(number)); err != nil {
				return err
			}
		}
	}
	return nil
}

// cleanUp removes the test files and the journal, and never any other file. After a fault, or with
// Options.Keep, it preserves them for inspection instead.
func (r *run) cleanUp() error {
	if r.o.Keep || r.report.Found > 0 {
		return r.preserve()
	}
	if err := r.eachFile(func(name string, _ uint32) error { return os.Remove(name) }); err != nil {
		return err
	}
	for _, name := range []string{filepath.Join(r.dir, "a"), filepath.Join(r.dir, "b"), r.journalPath(), r.dir} {
		if err := os.Remove(name); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return nil
}

// preserve renames the work directory, so that the next run does not touch it.
func (r *run) preserve() error {
	list, err := os.ReadDir(r.o.Dir)
	if err != nil {
		return err
	}
	for n := 1; ; n++ {
		name := fmt.Sprintf("%s-kept-%d", Folder, n)
		if slices.ContainsFunc(list, func(e os.DirEntry) bool { return e.Name() == name }) {
			continue
		}
		if err := os.Rename(r.dir, filepath.Join(r.o.Dir, name)); err != nil {
			return err
		}
		r.updateReport(func(p *Report) { p.Kept = append(p.Kept, filepath.Join(p.Dir, name)) })
		return nil
	}
}

// syncDir makes a directory's entries durable. It ignores errors, because some systems cannot sync a directory.
func syncDir(name string) {
	if d, err := os.Open(name); err == nil {
		_ = d.Sync()
		_ = d.Close()
	}
}
