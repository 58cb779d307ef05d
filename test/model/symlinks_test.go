//go:build linux

package model

import (
	"path"
)

// symlinkName is the base name of every symbolic link, and of no file. Links lead to files, or nowhere.
const symlinkName = "symlink"

func isSymlink(p string) bool { return path.Base(p) == symlinkName }

// symlink creates a link at s.path whose target is the relative path s.name.
func symlink(w *world, s step) error {
	if !isSymlink(s.path) || w.symlinks[s.path] != "" {
		return errSkip
	}
	return w.change(s, change{
		do:     func() error { return w.doors[s.door].(symlinker).symlink(s.name, s.path) },
		apply:  func() { w.symlinks[s.path] = s.name },
		target: s.path,
	})
}

func renameSymlink(w *world, s step) error {
	if w.symlinks[s.path] == "" || !isSymlink(s.to) || s.to == s.path {
		return errSkip
	}
	return w.change(s, change{
		do: func() error { return w.doors[s.door].(renamer).rename(s.path, s.to) },
		apply: func() {
			w.symlinks[s.to] = w.symlinks[s.path]
			delete(w.symlinks, s.path)
		},
		target: s.to,
	})
}

func removeSymlink(w *world, s step) error {
	if w.symlinks[s.path] == "" {
		return errSkip
	}
	s.to = w.resolve(s.path) // checked too: it must stay
	return w.change(s, change{
		do:     func() error { return w.doors[s.door].(remover).remove(s.path) },
		apply:  func() { delete(w.symlinks, s.path) },
		target: s.path,
	})
}

// resolve returns the path that a link leads to.
func (t tree) resolve(link string) string { return path.Join(path.Dir(link), t.symlinks[link]) }

// compareSymlink checks the link p of a tree that the door shows below root. The link may be absent.
func compareSymlink(d door, via, root, p string, t tree) error {
	want := t.symlinks[p]
	if reader, ok := d.(linkReader); ok {
		if got, err := reader.readlink(root + p); got != want || err != nil && !isMissing(err) {
			return violated("symlink", "through %s, %s leads to %q (%v), want %q", via, root+p, got, err, want)
		}
	}
	switch d.(type) {
	case s3Door: // links are not objects
		return compare(d, via, root+p, nil)
	case *mount, restDoor, davDoor: // they follow links
		var target *file
		if f := t.files[t.resolve(p)]; f != nil {
			target = &file{data: f.data}
		}
		return compare(d, via, root+p, target)
	}
	return nil
}
