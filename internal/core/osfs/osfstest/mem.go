package osfstest

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Mem is an in-memory file system that tracks which changes are durable, so that CrashClone can simulate a
// power cut. It is safe for concurrent use.
//
// Mem is stricter than real file systems: only Sync makes a file's content durable, and only SyncDir makes a
// name durable. The exception is that old directory operations become durable after thousands of later ones,
// or after hundreds of MiB of files have been removed (see maxPending).
//
// The lock order is memFile.mu, Mem.mu, node.mu. Mem.mu is held exclusively to change names, links or open
// counts and by CrashClone, and shared for everything else.
type Mem struct {
	opts MemOptions
	used atomic.Int64 // allocated blocks

	mu       sync.RWMutex
	root     *node
	nextID   uint64
	pending  []*dirOp // directory operations that are not durable, oldest first
	removed  int64    // estimated blocks of removed files that a crash could bring back
	lastMove *dirOp   // the latest rename of a directory
}

// MemOptions configures NewMem.
type MemOptions struct {
	// Capacity limits file data, in bytes; 0 means no limit. Space is allocated in blocks of 4 KiB, and
	// directories take none.
	Capacity int64
	// Now supplies modification times. The default is time.Now.
	Now func() time.Time
}

var (
	_ osfs.FS   = (*Mem)(nil)
	_ osfs.File = (*memFile)(nil)
)

// NewMem returns a file system with an empty, durable root directory. All paths are relative to that root,
// with or without a leading slash.
func NewMem(o MemOptions) *Mem {
	if o.Now == nil {
		o.Now = time.Now
	}
	m := &Mem{opts: o}
	m.root = m.newNode(fs.ModeDir | 0o755)
	return m
}

// newNode allocates an inode that has no name yet. The caller must hold mu, unless m is not shared yet.
func (m *Mem) newNode(mode fs.FileMode) *node {
	m.nextID++
	n := &node{id: m.nextID, mode: mode, mtime: m.opts.Now()}
	if mode.IsDir() {
		n.dir = newDir()
	} else {
		n.data = newContent()
	}
	return n
}

// walk resolves a path. The caller must hold mu.
func (m *Mem) walk(name string) (*node, error) {
	n := m.root
	for part := range strings.SplitSeq(clean(name)[1:], "/") {
		if part == "" {
			continue
		}
		if n.dir == nil {
			return nil, syscall.ENOTDIR
		}
		if n = n.dir.entries[part]; n == nil {
			return nil, syscall.ENOENT
		}
	}
	return n, nil
}

func clean(name string) string { return path.Clean("/" + name) }

// parent returns the parent directory and the last component of a path. The caller must hold mu.
func (m *Mem) parent(name string) (*node, string, error) {
	dirName, base := path.Split(clean(name))
	d, err := m.walk(dirName)
	switch {
	case err != nil:
		return nil, "", err
	case d.dir == nil:
		return nil, "", syscall.ENOTDIR
	case len(base) > 255:
		return nil, "", syscall.ENAMETOOLONG
	}
	return d, base, nil
}

// release frees the space of n if it is a file with no name and no open handle left. The caller must hold mu.
func (m *Mem) release(n *node) {
	if n.dir == nil && n.opens == 0 && len(n.links) == 0 {
		m.used.Add(-n.data.live.alloc)
		m.removed += n.data.live.alloc
	}
}

// OpenFile opens or creates a file; a directory may be opened for Sync and
// Stat.
func (m *Mem) OpenFile(name string, flag int, perm fs.FileMode) (osfs.File, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.open(name, flag, perm)
	if err != nil {
		return nil, pathError("open", name, err)
	}
	n.opens++
	return &memFile{m: m, node: n, name: name, flag: flag}, nil
}

func (m *Mem) open(name string, flag int, perm fs.FileMode) (*node, error) {
	if clean(name) == "/" {
		return m.root, checkDirFlags(flag)
	}
	d, base, err := m.parent(name)
	if err != nil {
		return nil, err
	}
	n := d.dir.entries[base]
	switch {
	case n == nil && flag&os.O_CREATE == 0:
		return nil, syscall.ENOENT
	case n == nil:
		n = m.newNode(perm.Perm())
		m.record(&dirOp{updates: []entryUpdate{{d, base, n}}}, n)
		return n, nil
	case flag&(os.O_CREATE|os.O_EXCL) == os.O_CREATE|os.O_EXCL:
		return nil, syscall.EEXIST
	case n.dir != nil:
		return n, checkDirFlags(flag)
	case flag&os.O_TRUNC != 0:
		m.truncate(n, 0)
	}
	return n, nil
}

// checkDirFlags refuses to open a directory for anything but reading.
func checkDirFlags(flag int) error {
	if flag&(os.O_WRONLY|os.O_RDWR|os.O_CREATE|os.O_TRUNC) != 0 {
		return syscall.EISDIR
	}
	return nil
}

// Remove removes a file or an empty directory.
func (m *Mem) Remove(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, err := m.parent(name)
	if err != nil {
		return pathError("remove", name, err)
	}
	return pathError("remove", name, m.remove(d, base))
}

func (m *Mem) remove(d *node, base string) error {
	n := d.dir.entries[base]
	switch {
	case n == nil && base == "":
		return syscall.EBUSY
	case n == nil:
		return syscall.ENOENT
	case n.dir != nil && len(n.dir.entries) > 0:
		return syscall.ENOTEMPTY
	}
	op := &dirOp{updates: []entryUpdate{{d, base, nil}}}
	m.addUnlinkDeps(op, n)
	m.record(op, n)
	return nil
}

// addUnlinkDeps orders op, which removes a name of n, after the pending operations that keep n or its former
// children reachable under other names. Otherwise a crash could keep the removal and lose the new name.
func (m *Mem) addUnlinkDeps(op *dirOp, n *node) {
	switch {
	case n.dir != nil:
		op.depend(n.dir.ops...)
		op.depend(n.pendingOps()...)
	case len(n.links) > 1:
		op.depend(n.pendingPathOps()...)
	default:
		op.depend(n.pendingOps()...)
	}
}

// RemoveAll removes a tree.
func (m *Mem) RemoveAll(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, err := m.parent(name)
	if errors.Is(err, syscall.ENOENT) {
		return nil
	}
	if err != nil {
		return pathError("removeall", name, err)
	}
	if d.dir.entries[base] == nil {
		return nil
	}
	return pathError("removeall", name, m.removeTree(d, base))
}

func (m *Mem) removeTree(d *node, base string) error {
	if n := d.dir.entries[base]; n.dir != nil {
		for _, name := range slices.Sorted(maps.Keys(n.dir.entries)) {
			if err := m.removeTree(n, name); err != nil {
				return err
			}
		}
	}
	return m.remove(d, base)
}

// Rename moves a file or a directory. Like os.Rename, it replaces an existing file but not a directory.
func (m *Mem) Rename(from, to string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.rename(from, to); err != nil {
		return &os.LinkError{Op: "rename", Old: from, New: to, Err: err}
	}
	return nil
}

func (m *Mem) rename(from, to string) error {
	srcDir, srcName, err := m.parent(from)
	if err != nil {
		return err
	}
	dstDir, dstName, err := m.parent(to)
	if err != nil {
		return err
	}
	n, target := srcDir.dir.entries[srcName], dstDir.dir.entries[dstName]
	switch {
	case n == nil:
		return syscall.ENOENT
	case target == n:
		return nil
	case target != nil && target.dir != nil:
		return syscall.EEXIST
	case target != nil && n.dir != nil:
		return syscall.ENOTDIR
	case n.dir != nil && strings.HasPrefix(clean(to), clean(from)+"/"):
		return syscall.EINVAL
	}
	if srcDir != dstDir && n.dir == nil {
		m.renameAcross(n, entryUpdate{srcDir, srcName, nil}, entryUpdate{dstDir, dstName, n}, target)
		return nil
	}
	op := &dirOp{updates: []entryUpdate{{srcDir, srcName, nil}, {dstDir, dstName, n}}}
	op.depend(n.pendingOps()...)
	nodes := []*node{n}
	if target != nil {
		m.addUnlinkDeps(op, target)
		nodes = append(nodes, target)
	}
	if n.dir != nil {
		if m.lastMove != nil {
			op.depend(m.lastMove)
		}
		if srcDir != dstDir {
			op.depend(dstDir.pendingPathOps()...)
		}
		m.lastMove = op
	}
	m.record(op, nodes...)
	return nil
}

// renameAcross moves a file between directories as two operations, the new
// name first: until both directories are synced, a power cut may leave both
// names.
func (m *Mem) renameAcross(n *node, unset, set entryUpdate, target *node) {
	link := &dirOp{updates: []entryUpdate{set}}
	nodes := []*node{n}
	if target != nil {
		m.addUnlinkDeps(link, target)
		nodes = append(nodes, target)
	}
	m.record(link, nodes...)
	unlink := &dirOp{updates: []entryUpdate{unset}}
	unlink.depend(n.pendingPathOps()...)
	m.record(unlink, n)
}

// Link gives a file a second name.
func (m *Mem) Link(from, to string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.link(from, to); err != nil {
		return &os.LinkError{Op: "link", Old: from, New: to, Err: err}
	}
	return nil
}

func (m *Mem) link(from, to string) error {
	n, err := m.walk(from)
	if err != nil {
		return err
	}
	d, base, err := m.parent(to)
	switch {
	case err != nil:
		return err
	case d.dir.entries[base] != nil || base == "":
		return syscall.EEXIST
	case n.dir != nil:
		return syscall.EPERM
	}
	m.record(&dirOp{updates: []entryUpdate{{d, base, n}}}, n)
	return nil
}

// MkdirAll creates a directory and its missing parents.
func (m *Mem) MkdirAll(name string, perm fs.FileMode) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.root
	for part := range strings.SplitSeq(clean(name)[1:], "/") {
		switch {
		case part == "":
			continue
		case len(part) > 255:
			return pathError("mkdir", name, syscall.ENAMETOOLONG)
		}
		child := n.dir.entries[part]
		if child == nil {
			child = m.newNode(fs.ModeDir | perm.Perm())
			m.record(&dirOp{updates: []entryUpdate{{n, part, child}}}, child)
		}
		if child.dir == nil {
			return pathError("mkdir", name, syscall.ENOTDIR)
		}
		n = child
	}
	return nil
}

// Stat describes a file or directory.
func (m *Mem) Stat(name string) (fs.FileInfo, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	n, err := m.walk(name)
	if err != nil {
		return nil, pathError("stat", name, err)
	}
	return n.info(path.Base(clean(name))), nil
}

// ReadDir returns the names in a directory, sorted.
func (m *Mem) ReadDir(name string) ([]string, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	n, err := m.walk(name)
	if err == nil && n.dir == nil {
		err = syscall.ENOTDIR
	}
	if err != nil {
		return nil, pathError("open", name, err)
	}
	return slices.Sorted(maps.Keys(n.dir.entries)), nil
}

// SyncDir makes the entries of a directory durable. Entries of other directories become durable with them
// only if a crash could otherwise lose a file.
func (m *Mem) SyncDir(name string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.walk(name)
	if err == nil && n.dir == nil {
		err = syscall.ENOTDIR
	}
	if err != nil {
		return pathError("sync", name, err)
	}
	m.syncDirLocked(n)
	return nil
}

// Lock locks a file, creating it if necessary. It fails with EWOULDBLOCK if the file is locked. A crash clone
// has no locks.
func (m *Mem) Lock(name string) (io.Closer, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.open(name, os.O_RDWR|os.O_CREATE, 0o600)
	if err == nil && n.locked {
		err = syscall.EWOULDBLOCK
	}
	if err != nil {
		return nil, pathError("lock", name, err)
	}
	n.locked = true
	n.opens++
	return &memLock{m: m, node: n}, nil
}

type memLock struct {
	m    *Mem
	node *node // nil once closed; guarded by m.mu
}

// Close releases the lock.
func (l *memLock) Close() error {
	l.m.mu.Lock()
	defer l.m.mu.Unlock()
	if l.node == nil {
		return fs.ErrClosed
	}
	l.node.locked = false
	l.node.opens--
	l.m.release(l.node)
	l.node = nil
	return nil
}

// StatFS reports the total and free space. A Mem without a capacity always has 1 TiB free.
func (m *Mem) StatFS(name string) (osfs.Capacity, error) {
	if _, err := m.Stat(name); err != nil {
		return osfs.Capacity{}, err
	}
	used := m.used.Load() * blockSize
	total := m.opts.Capacity
	if total == 0 {
		total = used + 1<<40
	}
	return osfs.Capacity{Total: total, Free: max(total-used, 0), Avail: max(total-used, 0)}, nil
}

// reserve allocates up to want blocks of the capacity, and returns how many it allocated.
func (m *Mem) reserve(want int64) int64 {
	if want == 0 {
		return 0
	}
	limit := int64(math.MaxInt64)
	if m.opts.Capacity > 0 {
		limit = m.opts.Capacity / blockSize
	}
	over := m.used.Add(want) - limit
	if over <= 0 {
		return want
	}
	excess := min(over, want)
	m.used.Add(-excess)
	return want - excess
}
