package osfstest

import "math/rand/v2"

// CrashMode selects what a simulated power cut does to unsynced changes.
type CrashMode int

// The crash modes. All of them keep the changes that Sync or SyncDir has made durable.
const (
	// CrashRandom loses, keeps or tears each unsynced write independently, at sector boundaries, so a later write
	// may survive although an earlier one is lost. A file may have grown without its data, which then reads as
	// zeros. Each unsynced directory operation is also kept or lost at random, except that a lost rename or link
	// never leaves a file without any name.
	CrashRandom CrashMode = iota
	// CrashPrefix keeps a prefix of the directory operations and of each file's writes, and tears the last write,
	// like a journaling file system.
	CrashPrefix
	// CrashLose loses everything that was not synced.
	CrashLose
	// CrashKeep loses nothing, as when only the process is killed.
	CrashKeep
)

// AnyCrash picks a mode at random, favouring CrashRandom and CrashPrefix.
func AnyCrash(r *rand.Rand) CrashMode {
	return [...]CrashMode{CrashRandom, CrashRandom, CrashRandom, CrashPrefix, CrashPrefix, CrashLose, CrashKeep}[r.IntN(7)]
}

// CrashClone returns a new Mem in a state that a power cut could leave now. In the clone everything is
// durable, and nothing is open or locked. The same history, r and mode give the same clone.
//
// m is not affected, and other goroutines may be using it; they must not be using r. The cost grows with the
// number of files and the amount of unsynced data, not with the size of the files.
func (m *Mem) CrashClone(r *rand.Rand, mode CrashMode) *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := &crash{
		mode: mode, seed: r.Uint64(), nodes: map[*node]*node{},
		to: &Mem{opts: m.opts, nextID: m.nextID},
	}
	c.keepOps(m.pending)
	c.to.root = c.clone(m.root)
	return c.to
}

// crash holds the state of one call of CrashClone.
type crash struct {
	mode  CrashMode
	seed  uint64
	kept  []bool // whether an operation survives, by dirOp.index
	nodes map[*node]*node
	to    *Mem
}

// random returns a generator that depends only on the seed and on a node's id, so that the order of map
// iteration does not affect the clone.
func (c *crash) random(id uint64) *rand.Rand { return rand.New(rand.NewPCG(c.seed, id)) }

// keepOps decides which pending directory operations survive.
func (c *crash) keepOps(pending []*dirOp) {
	r := c.random(0)
	c.kept = make([]bool, len(pending))
	prefix := r.IntN(len(pending) + 1)
	odds := survivalOdds(r)
	for i, op := range pending {
		op.index = i
		switch c.mode {
		case CrashRandom:
			c.kept[i] = r.Float64() < odds && c.depsKept(op)
		case CrashPrefix:
			c.kept[i] = i < prefix
		case CrashKeep:
			c.kept[i] = true
		}
	}
}

func (c *crash) depsKept(op *dirOp) bool {
	for _, d := range op.deps {
		if !d.durable && !c.kept[d.index] {
			return false
		}
	}
	return true
}

// survivalOdds picks the probability that a change survives. Values near 0 and 1 are included, because losing
// or keeping almost everything is as interesting as losing half.
func survivalOdds(r *rand.Rand) float64 { return [...]float64{0.03, 0.3, 0.5, 0.7, 0.97}[r.IntN(5)] }

func (c *crash) clone(n *node) *node {
	if to := c.nodes[n]; to != nil {
		return to
	}
	to := &node{id: n.id, mode: n.mode, mtime: n.mtime}
	c.nodes[n] = to
	if n.dir == nil {
		to.data = c.cloneData(n)
		c.to.used.Add(to.data.live.alloc)
		return to
	}
	to.dir = &dir{entries: make(map[string]*node, len(n.dir.entries)), unsynced: map[string]*unsyncedName{}}
	put := func(name string, child *node) {
		child = c.clone(child)
		child.links = append(child.links, to)
		to.dir.entries[name] = child
	}
	for name, child := range n.dir.entries {
		if n.dir.unsynced[name] == nil {
			put(name, child)
		}
	}
	for name, child := range c.survivingNames(n) {
		if child != nil {
			put(name, child)
		}
	}
	return to
}

// survivingNames returns the node that each unsynced name in the directory n refers to after the crash, or
// nil for a name that does not exist then.
func (c *crash) survivingNames(n *node) map[string]*node {
	if len(n.dir.unsynced) == 0 {
		return nil
	}
	names := make(map[string]*node, len(n.dir.unsynced))
	for name, u := range n.dir.unsynced {
		names[name] = u.durable
	}
	for _, op := range n.dir.ops {
		if op.durable || !c.kept[op.index] {
			continue
		}
		for _, s := range op.updates {
			if s.dir == n {
				names[s.name] = s.node
			}
		}
	}
	return names
}

// cloneData returns the content of the file n after the crash.
func (c *crash) cloneData(n *node) content {
	d := &n.data
	switch {
	case len(d.log) == 0 || c.mode == CrashKeep:
		return newDurable(d.live.share(), d.size)
	case c.mode == CrashLose:
		return newDurable(d.durable.share(), d.durableSize)
	}
	d.durable.share()
	t := tornFile{from: d, r: c.random(n.id), applied: map[int64]int{}}
	if c.mode == CrashPrefix {
		t.keepPrefix()
	} else {
		t.keepRandom()
	}
	return newDurable(t.replay().share(), t.size)
}

// newDurable returns content that is fully synced. t must be shared.
func newDurable(t *table, size int64) content {
	return content{live: t, durable: t, size: size, durableSize: size}
}

// tornFile decides which version of each sector of a file survives. It models a page cache that is written
// back in any order: a sector contains all changes up to some point in the log, and that point differs
// between sectors.
type tornFile struct {
	from *content
	r    *rand.Rand
	// applied maps a sector to the length of the prefix of the log that it reflects.
	applied map[int64]int
	// size is the surviving size of the file. It reflects the first sizeApplied changes of the log.
	size        int64
	sizeApplied int
}

// keepPrefix keeps a random prefix of the log, and the leading sectors of the next write.
func (t *tornFile) keepPrefix() {
	t.sizeApplied = t.r.IntN(len(t.from.log) + 1)
	for i := range t.sizeApplied {
		t.persist(i, func(int64) bool { return true })
	}
	t.size = t.sizeAt(t.sizeApplied)
	if t.sizeApplied < len(t.from.log) && t.from.log[t.sizeApplied].data != nil {
		ch := t.from.log[t.sizeApplied]
		cut := ch.off + t.r.Int64N(ch.end-ch.off+1)
		t.persist(t.sizeApplied, func(s int64) bool { return (s+1)*sectorSize <= cut })
		t.size = max(t.size, min(ch.size, cut/sectorSize*sectorSize))
	}
}

// keepRandom keeps, tears or drops each write independently, and picks the size independently of the data.
func (t *tornFile) keepRandom() {
	odds, sectorOdds := survivalOdds(t.r), survivalOdds(t.r)
	for i := range t.from.log {
		switch f := t.r.Float64(); {
		case f < odds/2:
			t.persist(i, func(int64) bool { return true })
		case f < odds && t.from.log[i].data != nil:
			t.persist(i, func(int64) bool { return t.r.Float64() < sectorOdds })
		}
	}
	t.sizeApplied = t.r.IntN(len(t.from.log) + 1)
	t.size = t.sizeAt(t.sizeApplied)
	t.persistTruncations()
	if t.sizeApplied < len(t.from.log) {
		if next := t.from.log[t.sizeApplied].size; next > t.size && t.r.IntN(2) == 0 {
			t.size += t.r.Int64N(next-t.size) / sectorSize * sectorSize
		}
	}
}

// sizeAt returns the size of the file after the first n changes.
func (t *tornFile) sizeAt(n int) int64 {
	if n == 0 {
		return t.from.durableSize
	}
	return t.from.log[n-1].size
}

// persist marks change i as written back in each of its sectors for which keep returns true.
func (t *tornFile) persist(i int, keep func(sector int64) bool) {
	ch := &t.from.log[i]
	if ch.data == nil {
		return // a truncation survives with the size, or in a sector that a later write persists
	}
	for s := ch.off / sectorSize; s*sectorSize < ch.end; s++ {
		if keep(s) {
			t.applied[s] = i + 1
		}
	}
}

// persistTruncations persists the partial last sector of each surviving truncation, because a journaling file
// system writes the zeroed tail of that sector before the new size.
func (t *tornFile) persistTruncations() {
	for i := range t.sizeApplied {
		ch := &t.from.log[i]
		if s := ch.off / sectorSize; ch.data == nil && ch.off < ch.end && ch.off%sectorSize != 0 {
			t.applied[s] = max(t.applied[s], i+1)
		}
	}
}

// replay applies the surviving parts of the log to a copy of the durable blocks.
func (t *tornFile) replay() *table {
	out := t.from.durable.owned()
	for i := range t.from.log {
		ch := &t.from.log[i]
		if ch.data == nil {
			t.replayTruncation(out, i, ch)
			continue
		}
		for s := ch.off / sectorSize; s*sectorSize < ch.end; s++ {
			if t.applied[s] > i {
				from, to := max(ch.off, s*sectorSize), min(ch.end, (s+1)*sectorSize)
				out.write(ch.data[from-ch.off:to-ch.off], from)
			}
		}
	}
	out.truncate(t.size)
	return out
}

// replayTruncation zeroes the bytes that change i cut off: all of them if the size reflects that change, and
// otherwise only those in sectors that were written back after it.
func (t *tornFile) replayTruncation(out *table, i int, ch *change) {
	if i < t.sizeApplied {
		out.zero(ch.off, ch.end)
		return
	}
	end := min(ch.end, int64(len(out.blocks))*blockSize)
	for s := ch.off / sectorSize; s*sectorSize < end; s++ {
		if t.applied[s] > i {
			out.zero(max(ch.off, s*sectorSize), min(end, (s+1)*sectorSize))
		}
	}
}
