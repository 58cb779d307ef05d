package export

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Terms lists the exports whose options apply to a file: first the one that the client has mounted, and then
// the nested exports that contain the file and are narrower, that is, more restrictive. A client thus cannot
// escape the restrictions of an export by mounting its parent.
type Terms []*Rule

// Writable returns fsapi.ReadOnly if any of the exports is read-only.
func (t Terms) Writable() error {
	for _, x := range t {
		if x.ReadOnly {
			return fsapi.Errorf(fsapi.ReadOnly, "export %s is read-only", x.Path)
		}
	}
	return nil
}

// Squashes reports whether root of a client is mapped to another user.
func (t Terms) Squashes() bool {
	return slices.ContainsFunc(t, func(x *Rule) bool { return x.Squash != SquashNone })
}

// ManageGIDs reports whether the server looks the groups of users up.
func (t Terms) ManageGIDs() bool {
	return slices.ContainsFunc(t, func(x *Rule) bool { return x.ManageGIDs })
}

// Same returns fsapi.CrossDevice unless two files have the same terms. A link or rename needs that, because it
// acts on both with one set of credentials.
func (t Terms) Same(other Terms) error {
	if !slices.EqualFunc(t, other, func(x, y *Rule) bool { return x.ID == y.ID }) {
		return fsapi.Errorf(fsapi.CrossDevice, "exports %s and %s", t[len(t)-1].Path, other[len(other)-1].Path)
	}
	return nil
}

// narrows reports whether x changes what a client of outer may do, or as which user.
func (x *Rule) narrows(outer *Rule) bool {
	if x.ID == outer.ID || x.Path == "/" {
		return false
	}
	if x.ReadOnly && !outer.ReadOnly || x.ManageGIDs && !outer.ManageGIDs {
		return true
	}
	const someUser = 1<<32 - 2
	return slices.ContainsFunc([]uint32{0, someUser}, func(id uint32) bool {
		was := outer.As(fsapi.Cred{Uid: id, Gid: id})
		now := x.As(was)
		return now.Uid != was.Uid || now.Gid != was.Gid
	})
}

// Terms returns the terms of a file in a mount. rs lists the current exports, of which only those that admit
// the client count. A file with several hard links gets the terms of all its names within the mounted export.
//
// Terms does not access the volume unless the client has an export that is narrower than the mounted one.
func (k *Checker) Terms(ctx context.Context, rs Rules, m *Mount, ino fsapi.Ino) (Terms, error) {
	terms := Terms{m.Rule}
	if !slices.ContainsFunc(rs, func(x *Rule) bool { return x.narrows(m.Rule) && x.Admits(ctx, m.Client) }) {
		return terms, nil
	}
	n, err := k.findNested(ctx, rs, m)
	if err != nil || len(n.current)+len(n.marked) == 0 {
		return terms, err
	}
	starts, err := walkStarts(ctx, n.fs, ino)
	if err != nil {
		return nil, err
	}
	var inner Rules
	for _, start := range starts {
		around, err := n.enclosing(ctx, start)
		if err != nil {
			return nil, err
		}
		inner = append(inner, around...)
	}
	for _, x := range slices.Backward(rs) { // the outermost first
		if slices.Contains(inner, x) && x.narrows(m.Rule) {
			terms = append(terms, x)
		}
	}
	return terms, nil
}

// walkStarts returns the inodes from which to walk upwards: ino itself and, if it has several hard links, the
// directory of each.
func walkStarts(ctx context.Context, fs vfs.FS, ino fsapi.Ino) ([]fsapi.Ino, error) {
	a, err := fs.Getattr(ctx, ino)
	lister, ok := fs.(vfs.LinkLister)
	if err != nil || !ok || a.Type == fsapi.TypeDirectory || a.Nlink < 2 || ino >= fsapi.FirstVirtualIno {
		return []fsapi.Ino{ino}, err
	}
	links, err := lister.HardLinks(ctx, ino)
	dirs := []fsapi.Ino{ino}
	for _, l := range links {
		dirs = append(dirs, l.Dir)
	}
	slices.Sort(dirs)
	return slices.Compact(dirs), err
}

// nestedExports locates a client's other exports in the volume of a mount.
type nestedExports struct {
	fs  vfs.FS
	top fsapi.Ino // the directory of the mounted export; 0 if the whole volume lies inside it
	// current indexes the exports by the directories that are at their paths now, and marked by those that have
	// a mark.
	current, marked map[fsapi.Ino]Rules
}

func (k *Checker) findNested(ctx context.Context, rs Rules, m *Mount) (*nestedExports, error) {
	fs, top, err := k.top(ctx, m)
	if err != nil {
		return nil, err
	}
	if m.Rule.Path == "/" {
		if first, _, _, err := volumeOf(ctx, k.volumes, "/"); err != nil {
			return nil, err
		} else if first != fs {
			top = 0
		}
	}
	n := &nestedExports{fs: fs, top: top, current: map[fsapi.Ino]Rules{}, marked: map[fsapi.Ino]Rules{}}
	var narrower Rules
	var found []mark
	for _, x := range rs {
		if x.ID == m.Rule.ID || !x.Admits(ctx, m.Client) {
			continue
		}
		dir, _, err := x.locate(ctx, k.volumes, fs)
		if err != nil {
			return nil, err
		}
		if dir != 0 {
			n.current[dir] = append(n.current[dir], x)
		}
		if x.narrows(m.Rule) {
			narrower, found = append(narrower, x), append(found, mark{x.ID, dir})
		}
	}
	marked, err := k.ensureMarks(ctx, fs, m.Volume, found)
	if err != nil {
		return nil, err
	}
	for _, mk := range slices.Concat(marked.stored, marked.unsaved) {
		if i := slices.IndexFunc(narrower, func(x *Rule) bool { return x.ID == mk.export }); i >= 0 {
			n.marked[mk.dir] = append(n.marked[mk.dir], narrower[i])
		}
	}
	return n, nil
}

// enclosing walks from an inode up to the mounted export, and returns the nested exports on the way. It stops
// collecting after the first that is still at its path, because the longest path wins. A renamed export does
// not stop it: that would lift the restrictions of the export into which it was moved.
func (n *nestedExports) enclosing(ctx context.Context, ino fsapi.Ino) (list Rules, err error) {
	nearest := false
	for ino != 0 {
		dir := liveIno(ino)
		if ino == n.top || dir == n.top {
			return list, nil
		}
		if !nearest {
			here := n.current[ino]
			if here == nil {
				here = n.current[dir]
			}
			if nearest = here != nil; !nearest {
				here = n.marked[dir]
			}
			list = append(list, here...)
		}
		if ino, err = parent(ctx, n.fs, ino); err != nil {
			return nil, err
		}
	}
	if n.top != 0 { // this name of the file is outside the export
		return nil, nil
	}
	return list, nil
}

// liveIno maps an inode of a snapshot to its number in the live volume, and returns other inodes unchanged.
func liveIno(ino fsapi.Ino) fsapi.Ino {
	if ino >= fsapi.FirstSnapshotIno {
		return ino & (1<<fsapi.SnapshotShift - 1)
	}
	return ino
}

// MayRemove returns fsapi.NotPermitted for a name on the path of another export. A client that could rename,
// remove or replace it would control which directory that export serves.
func (k *Checker) MayRemove(ctx context.Context, rs Rules, m *Mount, dir fsapi.Ino, name string) error {
	if len(rs) < 2 {
		return nil
	}
	fs, _, err := k.top(ctx, m)
	if err != nil {
		return err
	}
	a, err := fs.Lookup(ctx, fsapi.Root, dir, name)
	if isPathError(err) || err == nil && a.Type != fsapi.TypeDirectory && a.Type != fsapi.TypeSymlink {
		return nil
	}
	if err != nil {
		return err
	}
	for _, x := range rs {
		_, passed, err := x.locate(ctx, k.volumes, fs)
		if err != nil {
			return err
		}
		if slices.Contains(passed, a.Ino) {
			return fsapi.Errorf(fsapi.NotPermitted, "%q is on the path of the export %s: rename or remove it on the server", name, x.Path)
		}
	}
	return nil
}

// isPathError reports whether err means that a path does not resolve, as opposed to a failure of the volume.
func isPathError(err error) bool {
	return slices.ContainsFunc([]fsapi.Kind{fsapi.NotExist, fsapi.NotDir, fsapi.Loop, fsapi.Access, fsapi.Invalid, fsapi.NameTooLong},
		func(k fsapi.Kind) bool { return errors.Is(err, k) })
}
