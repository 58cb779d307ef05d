//go:build linux

package closedfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// complained reports whether the program's errors name a file. An error about one file excuses no other.
func (j *job) complained(f *file) bool { return strings.Contains(j.stderr.String(), f.name()) }

// promised reports whether a file must arrive. The job must have ended.
func (j *job) promised(f *file) bool {
	if j.crashed && !slices.Contains(j.settled, f) {
		return false // the one exception of D33
	}
	if j.moves {
		return j.finished(f) // no message makes up for a source that is gone
	}
	return j.finished(f) && !j.complained(f)
}

// check compares the job's destination, as a mount shows it, with what the program has reported.
func (j *job) check(through *mount) error {
	dir := filepath.Join(through.work, j.dir)
	var errs []error
	for _, f := range j.files {
		if err := j.checkFile(through, f, filepath.Join(dir, f.path)); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", f.path, err))
		}
	}
	return errors.Join(append(errs, j.checkNames(through, dir))...)
}

func (j *job) checkFile(through *mount, f *file, path string) error {
	err := checkContent(path, f.data)
	if !j.promised(f) {
		if err == nil || f.old == nil {
			return nil
		}
		return j.checkOldVersion(f, path)
	}
	if err != nil {
		return err
	}
	if j.complained(f) {
		return nil // mv only warns about attributes that it cannot set
	}
	return j.checkAttributes(through, f, path)
}

// checkOldVersion checks a file whose new version has not arrived, and need not.
func (j *job) checkOldVersion(f *file, path string) error {
	err := checkContent(path, f.old)
	switch {
	case err == nil:
		return nil
	case j.atomic:
	case !j.edits: // mv, cp and tar destroy the old version first
		return nil
	case j.crashed && !j.complained(f): // the editor has removed its backup, and the crash took the new version
		return nil
	case checkContent(path+"~", f.old) == nil:
		return nil
	}
	return fmt.Errorf("neither the old nor the new version is there: %w", err)
}

func (j *job) checkAttributes(through *mount, f *file, path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if info.Mode() != f.mode {
		return fmt.Errorf("the mode is %v, want %v", info.Mode(), f.mode)
	}
	switch mtime := info.ModTime(); {
	case !f.mode.IsRegular():
	case j.preserves && !mtime.Equal(f.mtime):
		return fmt.Errorf("the mtime is %v, want %v", mtime, f.mtime)
	case !j.preserves && mtime.Before(j.began.Add(-time.Second)): // the kernel's clock is coarse
		return fmt.Errorf("the mtime is %v, before the program began", mtime)
	}
	if j.preserves || j.asUser || f.old != nil {
		return through.checkOwner(info)
	}
	return nil
}

// checkNames looks for files that nobody has asked for, and at the directories.
func (j *job) checkNames(through *mount, dir string) error {
	tidy := j.err == nil && j.stderr.Len() == 0 && !j.crashed // otherwise the program may leave temporary files and modes
	var errs []error
	err := fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case strings.Contains(entry.Name(), "conflict") || strings.Contains(entry.Name(), "partial"):
			errs = append(errs, fmt.Errorf("%s: a conflict copy, though nobody else wrote", path))
		case !tidy:
		case entry.IsDir():
			if err := j.checkDir(through, entry); err != nil {
				errs = append(errs, fmt.Errorf("%s: %w", path, err))
			}
		case !slices.ContainsFunc(j.files, func(f *file) bool { return f.path == path }):
			errs = append(errs, fmt.Errorf("%s: a stray file", path))
		}
		return nil
	})
	return errors.Join(append(errs, err)...)
}

func (j *job) checkDir(through *mount, entry fs.DirEntry) error {
	info, err := entry.Info()
	if err != nil {
		return err
	}
	if info.Mode().Perm() != 0o755 {
		return fmt.Errorf("the mode is %v", info.Mode())
	}
	if j.preserves || j.asUser {
		return through.checkOwner(info)
	}
	return nil
}
