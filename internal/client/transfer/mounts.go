package transfer

import (
	"errors"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// A file system that is not mounted looks like an empty or missing directory. As a source it would make its files seem
// deleted, and as a destination it would send them to the disk beneath. So a Local is told which mounts an earlier run saw.

// holds reports whether the absolute path p is dir or lies below it.
func holds(dir, p string) bool { return strings.HasPrefix(p+"/", strings.TrimSuffix(dir, "/")+"/") }

// MountPoints returns the mount point of the file system that holds the tree, unless that is "/", and those in the tree
// that have content. excluded is asked about each directory on the way to one, by its path in the tree.
func (l *Local) MountPoints(excluded func(dir string) bool) (points []string) {
	outer := "/"
	for _, m := range mountinfo.Table("self") {
		switch {
		case holds(m.At, l.root):
			outer = max(outer, m.At) // both are prefixes of the root
		case holds(l.root, m.At) && l.reaches(m.At, excluded) && hasEntries(m.At):
			points = append(points, m.At)
		}
	}
	if outer != "/" {
		points = append(points, outer)
	}
	return points
}

// reaches reports whether a walk enters the directory at an absolute path in the tree. It enters none that its parent
// does not list, such as the .zfs in which ZFS mounts a snapshot for some minutes.
func (l *Local) reaches(at string, excluded func(dir string) bool) bool {
	dir := ""
	for name := range strings.SplitSeq(strings.TrimPrefix(at[len(l.root):], "/"), "/") {
		parent := dir
		if dir = join(dir, name); excluded(dir) || slices.Contains(l.hidden, l.at(dir)) {
			return false
		}
		if names, err := l.names(parent); err == nil && !slices.Contains(names, name) {
			return false
		}
	}
	return true
}

func hasEntries(dir string) bool {
	d, err := openDir(dir)
	if err != nil {
		return false
	}
	defer d.Close()
	_, err = d.Readdirnames(1)
	return !errors.Is(err, io.EOF)
}

// Expecting returns a copy of the tree in which the given mount points must be mounted. One in the tree that is not is
// listed with an error, so that a run neither enters it nor deletes its copy. Expecting fails if one that holds the
// whole tree is not mounted. It ignores all others.
func (l *Local) Expecting(points []string) (*Local, error) {
	t := *l
	t.mounts = slices.DeleteFunc(slices.Clone(points), func(at string) bool { return !holds(l.root, at) })
	for _, at := range points {
		if holds(at, l.root) {
			if err := checkMounted(at); err != nil {
				return nil, err
			}
		}
	}
	return &t, nil
}

func checkMounted(at string) error {
	if _, err := os.Stat(at + "/."); err == nil { // this also starts an automounter
		table, err := mountinfo.Read("self")
		if _, mounted := mountinfo.At(table, at); mounted || err != nil {
			return nil
		}
	}
	return fsapi.Errorf(fsapi.Invalid, "%s is not mounted, but was during an earlier run: mount it, or add --forget-mounts if that is intended", at)
}

// checkMount fails if p is an expected mount point that is not mounted. If p is missing, so are those below it.
func (l *Local) checkMount(p string, missing bool) error {
	if len(l.mounts) == 0 {
		return nil
	}
	here := l.at(p)
	for _, at := range l.mounts {
		if at == here || missing && holds(here, at) {
			return checkMounted(at)
		}
	}
	return nil
}

// namesOfMounts returns the names in dir that lead to an expected mount point. ZFS and udisks remove the directory
// when they unmount.
func (l *Local) namesOfMounts(dir string) (names []string) {
	prefix := strings.TrimSuffix(l.at(dir), "/") + "/"
	for _, at := range l.mounts {
		if rest, ok := strings.CutPrefix(at, prefix); ok {
			name, _, _ := strings.Cut(rest, "/")
			names = append(names, name)
		}
	}
	return names
}
