package export

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Terms are the exports whose options hold for a file: the one that the client has mounted, then the narrower ones inside that
// which contain the file.
type Terms []*Rule

// Writable is fsapi.ReadOnly if one of the exports is.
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

// Same is fsapi.CrossDevice unless two files have the same terms. A link or rename acts on both as one user.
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

// Terms finds the terms of a file of a mount. rs are the exports in force, of which only those count that admit the client.
// A file with several names has the terms of all that lie in the mount's export.
//
// This costs nothing unless the client has an export that is narrower than the mounted one.
func (k *Checker) Terms(ctx context.Context, rs Rules, m *Mount, ino fsapi.Ino) (Terms, error) {
	terms := Terms{m.Rule}
	if !slices.ContainsFunc(rs, func(x *Rule) bool { return x.narrows(m.Rule) && x.Admits(ctx, m.Client) }) {
		return terms, nil
	}
	n, err := k.nesting(ctx, rs, m)
	if err != nil || len(n.now)+len(n.ever) == 0 {
		return terms, err
	}
	starts, err := namesOf(ctx, n.fs, ino)
	if err != nil {
		return nil, err
	}
	var inner Rules
	for _, start := range starts {
		around, err := n.around(ctx, start)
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

// namesOf is the inode itself, or the directories of all its names if it has several.
func namesOf(ctx context.Context, fs vfs.FS, ino fsapi.Ino) ([]fsapi.Ino, error) {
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

// nesting is where a client's other exports lie in the volume of a mount.
type nesting struct {
	fs  vfs.FS
	top fsapi.Ino // of the mount's export; 0: the whole volume lies inside it
	// now are the exports by the directories at their paths, and ever by all that were marked.
	now, ever map[fsapi.Ino]Rules
}

func (k *Checker) nesting(ctx context.Context, rs Rules, m *Mount) (*nesting, error) {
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
	n := &nesting{fs: fs, top: top, now: map[fsapi.Ino]Rules{}, ever: map[fsapi.Ino]Rules{}}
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
			n.now[dir] = append(n.now[dir], x)
		}
		if x.narrows(m.Rule) {
			narrower, found = append(narrower, x), append(found, mark{x.ID, dir})
		}
	}
	marked, err := k.marked(ctx, fs, m.Volume, found)
	if err != nil {
		return nil, err
	}
	for _, mk := range slices.Concat(marked.stored, marked.unsaved) {
		if i := slices.IndexFunc(narrower, func(x *Rule) bool { return x.ID == mk.export }); i >= 0 {
			n.ever[mk.dir] = append(n.ever[mk.dir], narrower[i])
		}
	}
	return n, nil
}

// around are the exports between an inode and the mounted export, up to the nearest that is at its path: the longest path wins.
// One that was renamed does not hide those above it, or it would open up the export that it was moved into.
func (n *nesting) around(ctx context.Context, ino fsapi.Ino) (list Rules, err error) {
	nearest := false
	for ino != 0 {
		dir := live(ino)
		if ino == n.top || dir == n.top {
			return list, nil
		}
		if !nearest {
			here := n.now[ino]
			if here == nil {
				here = n.now[dir]
			}
			if nearest = here != nil; !nearest {
				here = n.ever[dir]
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

// live is the number that an inode of a snapshot has in the volume itself.
func live(ino fsapi.Ino) fsapi.Ino {
	if ino >= fsapi.FirstSnapshotIno {
		return ino & (1<<fsapi.SnapshotShift - 1)
	}
	return ino
}

// MayRemove is fsapi.NotPermitted for a name that is on the path of another export. A client that could rename, remove or
// replace it would choose what the clients of that export get.
func (k *Checker) MayRemove(ctx context.Context, rs Rules, m *Mount, dir fsapi.Ino, name string) error {
	if len(rs) < 2 {
		return nil
	}
	fs, _, err := k.top(ctx, m)
	if err != nil {
		return err
	}
	a, err := fs.Lookup(ctx, fsapi.Root, dir, name)
	if leadsNowhere(err) || err == nil && a.Type != fsapi.TypeDirectory && a.Type != fsapi.TypeSymlink {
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

// leadsNowhere reports whether an error is that of a bad path, and not of the volume.
func leadsNowhere(err error) bool {
	return slices.ContainsFunc([]fsapi.Kind{fsapi.NotExist, fsapi.NotDir, fsapi.Loop, fsapi.Access, fsapi.Invalid, fsapi.NameTooLong},
		func(k fsapi.Kind) bool { return errors.Is(err, k) })
}
