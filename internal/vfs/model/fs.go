package model

import (
	"cmp"
	"context"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Options configures New. A zero field takes its default.
type Options struct {
	Clock    clock.Clock    // default clock.Real
	Volume   fsapi.VolumeID // reported in Change.Volume; default 1
	Capacity int64          // in bytes, limits writes and is reported by Statfs; default 1 TiB
	Inodes   int64          // the maximum number of inodes; default 1 << 30
	Atime    policy.Atime   // default policy.Relatime
	RootMode uint32         // default 0o755
}

// FS is a volume in memory. It implements vfs.FS. Safe for concurrent use.
type FS struct {
	o Options

	mu       sync.Mutex
	nodes    map[fsapi.Ino]*node
	lastIno  fsapi.Ino
	used     int64                // the sum of data.used() over all nodes
	watchers []*watcher           // in the order of the calls to Watch
	pending  []fsapi.Change       // changes of the running batch, delivered if it succeeds
	inBatch  bool                 // notify queues changes in pending
	unlocked chan struct{}        // closed and replaced when a lock is released
	waiters  map[*waiter]struct{} // blocked POSIX lock requests, for deadlock detection
}

var _ vfs.FS = (*FS)(nil)

// node is an inode. Everything is guarded by FS.mu.
type node struct {
	attr       fsapi.Attr // Size and Used of regular files are computed by stat
	parent     *node      // for a directory, the target of ".."
	entries    map[string]*entry
	cookie     uint64 // the readdir cookie of the newest entry
	target     string // of a symlink
	data       content
	xattrs     map[string][]byte
	accessACL  acl // nil if the mode is equivalent
	defaultACL acl // only for directories; may be nil
	handles    int
	locks      []vfs.Lock
	flocks     []flock
}

// entry is a name in a directory.
type entry struct {
	node   *node
	cookie uint64
}

// New returns an empty volume whose root directory belongs to uid 0.
func New(o Options) *FS {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Volume = cmp.Or(o.Volume, 1)
	o.Capacity = cmp.Or(o.Capacity, 1<<40)
	o.Inodes = cmp.Or(o.Inodes, 1<<30)
	o.Atime = cmp.Or(o.Atime, policy.Relatime)
	o.RootMode = cmp.Or(o.RootMode, 0o755)
	f := &FS{o: o, nodes: map[fsapi.Ino]*node{}, unlocked: make(chan struct{}), waiters: map[*waiter]struct{}{}}
	root := f.newNode(fsapi.TypeDirectory, o.RootMode, 0, 0)
	root.parent = root
	root.attr.Nlink = 2
	return f
}

// newNode allocates an inode that has no name yet.
func (f *FS) newNode(t fsapi.FileType, mode, uid, gid uint32) *node {
	f.lastIno++
	now := f.o.Clock.Now()
	n := &node{attr: fsapi.Attr{
		Ino: f.lastIno, Type: t, Mode: mode, Uid: uid, Gid: gid,
		Atime: now, Mtime: now, Ctime: now, Btime: now, Change: 1,
	}}
	if t == fsapi.TypeDirectory {
		n.entries = map[string]*entry{}
		n.cookie = 2 // 1 and 2 are "." and ".."
	}
	f.nodes[n.attr.Ino] = n
	return n
}

// node finds an inode.
func (f *FS) node(ino fsapi.Ino) (*node, error) {
	if n := f.nodes[ino]; n != nil {
		return n, nil
	}
	return nil, fsapi.Errorf(fsapi.Stale, "inode %d is gone", ino)
}

// directory finds an inode that must be a directory.
func (f *FS) directory(ino fsapi.Ino) (*node, error) {
	n, err := f.node(ino)
	if err != nil {
		return nil, err
	}
	if n.attr.Type != fsapi.TypeDirectory {
		return nil, fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", ino)
	}
	return n, nil
}

// stat returns the attributes of n, as stat(2) does.
func (n *node) stat() fsapi.Attr {
	a := n.attr
	switch a.Type {
	case fsapi.TypeRegular:
		a.Size, a.Used = n.data.size, n.data.used()
	case fsapi.TypeSymlink:
		a.Size = int64(len(n.target))
	}
	return a
}

// markModified updates mtime, ctime and the change counter.
func (f *FS) markModified(n *node) {
	n.attr.MarkModified(f.o.Clock.Now())
	f.markChanged(n)
}

// markChanged updates ctime and the change counter.
func (f *FS) markChanged(n *node) {
	n.attr.Ctime = f.o.Clock.Now()
	n.attr.Change++
}

// markAccessed updates atime according to Options.Atime (see relatime in mount(8)).
func (f *FS) markAccessed(n *node) {
	now := f.o.Clock.Now()
	a := &n.attr
	switch f.o.Atime {
	case policy.NoAtime:
		return
	case policy.Relatime:
		if a.Atime.After(a.Mtime) && a.Atime.After(a.Ctime) && now.Sub(a.Atime) < 24*time.Hour {
			return
		}
	}
	a.Atime = now
}

// release frees n if it has no name and no open handle left.
func (f *FS) release(n *node) {
	if n.attr.Nlink == 0 && n.handles == 0 {
		f.used -= n.data.used()
		delete(f.nodes, n.attr.Ino)
	}
}

// checkName checks that name is a valid path component other than "." and "..".
func checkName(name string) error {
	switch {
	case name == "" || name == "." || name == ".." || strings.ContainsAny(name, "/\x00"):
		return fsapi.Errorf(fsapi.Invalid, "%q is not a file name", name)
	case len(name) > fsapi.MaxName:
		return fsapi.Errorf(fsapi.NameTooLong, "a name of %d bytes is over %d", len(name), fsapi.MaxName)
	}
	return nil
}

// Lookup implements vfs.FS.
func (f *FS) Lookup(_ context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	d, err := f.directory(dir)
	if err != nil {
		return fsapi.Attr{}, err
	}
	if err := f.checkAccess(c, d, execute); err != nil {
		return fsapi.Attr{}, err
	}
	switch name {
	case ".":
		return d.stat(), nil
	case "..":
		return d.parent.stat(), nil
	}
	if err := checkName(name); err != nil {
		return fsapi.Attr{}, err
	}
	e := d.entries[name]
	if e == nil {
		return fsapi.Attr{}, notExist(name)
	}
	return e.node.stat(), nil
}

func notExist(name string) error {
	return fsapi.Errorf(fsapi.NotExist, "%q does not exist", name)
}

// Getattr implements vfs.FS.
func (f *FS) Getattr(_ context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.node(ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return n.stat(), nil
}

// Readlink implements vfs.FS.
func (f *FS) Readlink(_ context.Context, ino fsapi.Ino) (string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.node(ino)
	if err != nil {
		return "", err
	}
	if n.attr.Type != fsapi.TypeSymlink {
		return "", fsapi.Errorf(fsapi.Invalid, "inode %d is not a symlink", ino)
	}
	f.markAccessed(n)
	return n.target, nil
}

// Statfs implements vfs.FS. The model has no quotas.
func (f *FS) Statfs(_ context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, err := f.node(ino); err != nil {
		return fsapi.StatFS{}, err
	}
	free, inodes := f.o.Capacity-f.used, int64(len(f.nodes))
	return fsapi.StatFS{
		Total: f.o.Capacity, Used: f.used, Free: free, Avail: free,
		Inodes: inodes, InodesFree: f.o.Inodes - inodes,
	}, nil
}

// Syncfs implements vfs.FS. It does nothing, because the model has no durable state.
func (f *FS) Syncfs(context.Context) error { return nil }

// Parent implements vfs.FS. Among several hard links it picks the lowest directory number, then the lowest
// name, so that the result is deterministic.
func (f *FS) Parent(_ context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.node(ino)
	if err != nil {
		return 0, "", err
	}
	if ino == fsapi.RootIno {
		return 0, "", nil
	}
	var dir fsapi.Ino
	var best string
	for _, d := range f.nodes {
		for name, e := range d.entries {
			if e.node == n && (dir == 0 || d.attr.Ino < dir || d.attr.Ino == dir && name < best) {
				dir, best = d.attr.Ino, name
			}
		}
	}
	if dir == 0 {
		return 0, "", fsapi.Errorf(fsapi.NotExist, "inode %d has no name", ino)
	}
	return dir, best, nil
}

// CachedResult implements vfs.FS. The model stores no requests.
func (f *FS) CachedResult(context.Context, fsapi.RequestID) (fsapi.Attr, error) {
	return fsapi.Attr{}, vfs.ErrNotExecuted
}
