package access

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// View is a vfs.FS that restricts a volume to the rights of one principal. It checks the credential and the
// policies before every operation, including those on open files. Operations return fsapi.Unauthorized once the
// credential is revoked, and fsapi.Access if the grant does not allow them. A View is safe for concurrent use.
type View struct {
	checker *Checker
	who     *Principal
	fs      vfs.FS
	volume  string

	snapshots Snapshots // see ShowSnapshots; nil: not served

	mu    sync.Mutex
	links map[fsapi.Ino][]dentry // the names by which hard-linked files were found, the latest first; guarded by mu
	temps map[string]tempName    // temporary names, and the names they stand for; guarded by mu
}

var _ vfs.FS = (*View)(nil)

// dentry is a name in a directory.
type dentry struct {
	dir  fsapi.Ino
	name string
}

// maxLinks bounds View.links, which is emptied when it is full. A file without an entry is checked under the
// name that vfs.FS.Parent returns.
const maxLinks = 1 << 16

// maxNamesPerFile bounds each list in View.links.
const maxNamesPerFile = 4

// Open returns the principal's view of a volume, where "" means the default one. It returns fsapi.NotExist for
// an unknown volume, and the errors that View describes.
func (c *Checker) Open(who *Principal, volume string) (*View, error) {
	v := &View{checker: c, who: who, volume: volume}
	if _, err := v.grant(); err != nil { // first, so that the names of other volumes stay unknown
		return nil, err
	}
	fs, resolved, err := c.volumes.Volume(volume)
	if err != nil {
		return nil, err
	}
	v.fs, v.volume = c.withUmask(fs), resolved
	return v, nil
}

// View is like Open, for a volume that the caller has already looked up. volume is its resolved name.
func (c *Checker) View(who *Principal, fs vfs.FS, volume string) *View {
	return &View{checker: c, who: who, fs: c.withUmask(fs), volume: volume}
}

// Volume returns the resolved name of the volume.
func (v *View) Volume() string { return v.volume }

func (v *View) grant() (*Grant, error) {
	g, err := v.who.Credential()
	if err == nil && g.Within != nil {
		err = g.Within(v.volume)
	}
	return g, err
}

// rememberLink records the name by which a hard-linked file was looked up, so that later operations on the
// inode are checked under that name.
func (v *View) rememberLink(dir fsapi.Ino, name string, a *fsapi.Attr) {
	if a.Nlink < 2 || a.Type == fsapi.TypeDirectory {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.links == nil || len(v.links) >= maxLinks {
		v.links = map[fsapi.Ino][]dentry{}
	}
	names := []dentry{{dir, name}} // a new slice, because pathsOf reads the old one without the lock
	for _, earlier := range v.links[a.Ino] {
		if earlier != names[0] && len(names) < maxNamesPerFile {
			names = append(names, earlier)
		}
	}
	v.links[a.Ino] = names
}

// pathOf returns the first of pathsOf.
func (v *View) pathOf(ctx context.Context, ino fsapi.Ino) (string, error) {
	paths, err := v.pathsOf(ctx, ino)
	if err != nil {
		return "", err
	}
	return paths[0], nil
}

// pathsOf returns the paths under which an inode may be checked, each like "/a/b", or "" for the root. Those are the
// remembered names that it still has, the latest first, or else one path. It returns fsapi.NotExist if the inode has no name.
func (v *View) pathsOf(ctx context.Context, ino fsapi.Ino) (paths []string, err error) {
	if ino >= fsapi.FirstVirtualIno && ino < fsapi.FirstSnapshotIno && v.snapshots == nil {
		return []string{"/" + vfs.VirtualName}, nil
	}
	v.mu.Lock()
	links := v.links[ino]
	v.mu.Unlock()
	for _, link := range links {
		if a, err := v.fs.Lookup(ctx, fsapi.Root, link.dir, link.name); err != nil || a.Ino != ino {
			continue
		}
		dir, err := v.pathByParents(ctx, link.dir)
		if err != nil {
			return nil, err
		}
		name, _ := v.finalName(link.name)
		paths = append(paths, dir+"/"+name)
	}
	if len(paths) > 0 {
		return paths, nil
	}
	path, err := v.pathByParents(ctx, ino)
	return []string{path}, err
}

// pathByParents returns the path that vfs.FS.Parent leads to.
func (v *View) pathByParents(ctx context.Context, ino fsapi.Ino) (string, error) {
	var names []string
	for ino != fsapi.RootIno {
		dir, name, err := v.fs.Parent(ctx, ino)
		if err == nil {
			err = ctx.Err()
		}
		if err != nil {
			return "", err
		}
		name, _ = v.finalName(name)
		names, ino = append(names, name), dir
	}
	names = append(names, "")
	slices.Reverse(names)
	return strings.Join(names, "/"), nil
}
