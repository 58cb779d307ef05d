package osfstest

import (
	"io/fs"
	"slices"
	"sync"
	"time"
)

// node is an inode of a Mem. Its fields are guarded by Mem.mu unless noted otherwise.
type node struct {
	id     uint64
	mode   fs.FileMode
	locked bool
	opens  int      // open handles and locks
	links  []*node  // the parent directory of each current name
	ops    []*dirOp // operations on its names; some may be durable already

	// dir is nil for a file.
	dir *dir

	mu    sync.RWMutex // taken while Mem.mu is held, shared or exclusively
	data  content      // guarded by mu
	mtime time.Time    // guarded by mu
}

// dir holds the current entries of a directory, and the state needed to undo those that are not durable.
type dir struct {
	entries map[string]*node
	// unsynced has a record for each name that a pending operation changes. Only these names can differ from
	// entries after a crash.
	unsynced map[string]*unsyncedName
	ops      []*dirOp // operations on this directory, oldest first; some may be durable already
}

type unsyncedName struct {
	durable *node  // the node that the name durably refers to, or nil
	pending int    // the number of operations on the name that are not durable
	last    *dirOp // the latest of them
}

func newDir() *dir {
	return &dir{entries: map[string]*node{}, unsynced: map[string]*unsyncedName{}}
}

// dirOp is an atomic change of directory entries. It is visible at once, but a crash may undo it until it is
// committed.
type dirOp struct {
	updates []entryUpdate
	// deps must survive any crash that this operation survives, so that no crash loses both the old and the new
	// name of a file, or creates a cycle of directories.
	deps    []*dirOp
	durable bool // set by commit
	// index is the position in Mem.pending. It is valid only during CrashClone.
	index int
}

// entryUpdate points a name in dir at node, or removes the name if node is nil.
type entryUpdate struct {
	dir  *node
	name string
	node *node
}

// record applies op and adds it to the pending operations. nodes are the inodes that gain or lose a name by it.
func (m *Mem) record(op *dirOp, nodes ...*node) {
	for _, s := range op.updates {
		d := s.dir.dir
		u := d.unsynced[s.name]
		if u == nil {
			u = &unsyncedName{durable: d.entries[s.name]}
			d.unsynced[s.name] = u
		} else {
			op.depend(u.last)
		}
		u.last = op
		u.pending++
		d.ops = append(d.ops, op)
		s.apply()
	}
	for _, n := range nodes {
		n.ops = append(n.pendingOps(), op)
		m.release(n)
	}
	if m.pending = append(m.pending, op); len(m.pending) > maxPending || m.removed > maxRemoved {
		m.writeBack()
	}
}

// A crash can undo at most maxPending directory operations, and about maxRemoved blocks of removed files are
// kept in memory for it. Beyond that, writeBack commits operations without a sync, as the journal of a real
// file system also does.
const (
	maxPending = 8192
	maxRemoved = 256 << 20 / blockSize
)

// writeBack makes the older half of the pending changes durable.
func (m *Mem) writeBack() {
	m.removed /= 2
	dirs := map[*dir]bool{}
	for _, op := range m.pending[:len(m.pending)/2] {
		m.commit(op)
		for _, s := range op.updates {
			dirs[s.dir.dir] = true
		}
	}
	isDurable := func(op *dirOp) bool { return op.durable }
	for d := range dirs {
		d.ops = slices.DeleteFunc(d.ops, isDurable)
	}
	m.pending = slices.DeleteFunc(m.pending, isDurable)
}

// apply makes the update visible.
func (s entryUpdate) apply() {
	d := s.dir.dir
	if old := d.entries[s.name]; old != nil {
		i := slices.Index(old.links, s.dir)
		old.links = slices.Delete(old.links, i, i+1)
	}
	if s.node == nil {
		delete(d.entries, s.name)
		return
	}
	d.entries[s.name] = s.node
	s.node.links = append(s.node.links, s.dir)
}

func (op *dirOp) depend(on ...*dirOp) {
	for _, d := range on {
		if d != op && !d.durable {
			op.deps = append(op.deps, d)
		}
	}
}

// pendingOps returns the operations on n's names that are not durable, and drops the others from n.ops.
func (n *node) pendingOps() []*dirOp {
	n.ops = slices.DeleteFunc(n.ops, func(op *dirOp) bool { return op.durable })
	return n.ops
}

// pendingPathOps returns the operations that must be durable for n to be reachable by its current paths: its
// own and those of all its ancestors.
func (n *node) pendingPathOps() []*dirOp {
	ops := slices.Clone(n.pendingOps())
	for _, parent := range n.links {
		ops = append(ops, parent.pendingPathOps()...)
	}
	return ops
}

// commit makes op and its dependencies durable.
func (m *Mem) commit(op *dirOp) {
	if op.durable {
		return
	}
	for _, d := range op.deps {
		m.commit(d)
	}
	op.durable, op.deps = true, nil
	for _, s := range op.updates {
		d := s.dir.dir
		u := d.unsynced[s.name]
		u.durable = s.node
		if u.pending--; u.pending == 0 {
			delete(d.unsynced, s.name)
		}
	}
}

// syncDirLocked makes the entries of a directory durable. The caller must hold mu exclusively.
func (m *Mem) syncDirLocked(n *node) {
	if len(n.dir.ops) == 0 {
		return
	}
	for _, op := range n.dir.ops {
		m.commit(op)
	}
	n.dir.ops = nil
	m.pending = slices.DeleteFunc(m.pending, func(op *dirOp) bool { return op.durable })
}
