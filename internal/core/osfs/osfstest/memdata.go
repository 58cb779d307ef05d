package osfstest

import (
	"slices"
	"syscall"
)

// blockSize is the unit of copy-on-write, and sectorSize the unit that a disk writes atomically, both in bytes.
const (
	blockSize  = 4096
	sectorSize = 512
)

// block is a piece of a file. A frozen block is immutable, because a durable image or another Mem may refer
// to it. frozen is set only once, while a single file owns the block and is locked.
type block struct {
	frozen bool
	b      [blockSize]byte
}

// table lists the blocks of a file; a nil block is a hole. A shared table is immutable, and shared is set
// under the same rule as block.frozen.
type table struct {
	shared bool
	blocks []*block
	alloc  int64 // blocks that are not nil
}

// share makes t immutable, so that it may have several owners.
func (t *table) share() *table {
	if !t.shared {
		t.shared = true
		for _, b := range t.blocks {
			if b != nil && !b.frozen {
				b.frozen = true
			}
		}
	}
	return t
}

// owned returns a table that the caller may modify: t itself, or a copy if t is shared.
func (t *table) owned() *table {
	if !t.shared {
		return t
	}
	return &table{blocks: slices.Clone(t.blocks), alloc: t.alloc}
}

// set puts b at index i, growing the table.
func (t *table) set(i int64, b *block) {
	if grow := i + 1 - int64(len(t.blocks)); grow > 0 {
		t.blocks = append(t.blocks, make([]*block, grow)...)
	}
	if t.blocks[i] == nil && b != nil {
		t.alloc++
	} else if t.blocks[i] != nil && b == nil {
		t.alloc--
	}
	t.blocks[i] = b
}

func (t *table) get(i int64) *block {
	if i >= int64(len(t.blocks)) {
		return nil
	}
	return t.blocks[i]
}

// writable returns block i for modification. It allocates a missing block and copies a frozen one.
func (t *table) writable(i int64) *block {
	b := t.get(i)
	if b == nil {
		b = new(block)
		t.set(i, b)
	} else if b.frozen {
		b = &block{b: b.b}
		t.set(i, b)
	}
	return b
}

// write copies p to off. t must not be shared.
func (t *table) write(p []byte, off int64) {
	for len(p) > 0 {
		n := copy(t.writable(off / blockSize).b[off%blockSize:], p)
		p, off = p[n:], off+int64(n)
	}
}

// zero clears [off, end). It frees whole blocks and leaves holes unallocated.
func (t *table) zero(off, end int64) {
	end = min(end, int64(len(t.blocks))*blockSize)
	for off < end {
		i, from := off/blockSize, off%blockSize
		to := min(end-i*blockSize, blockSize)
		switch {
		case t.blocks[i] == nil:
		case from == 0 && to == blockSize:
			t.set(i, nil)
		default:
			clear(t.writable(i).b[from:to])
		}
		off = i*blockSize + to
	}
}

// truncate discards all bytes at or after size.
func (t *table) truncate(size int64) {
	end := int64(len(t.blocks)) * blockSize
	t.zero(size, end)
	if n := (size + blockSize - 1) / blockSize; n < int64(len(t.blocks)) {
		t.blocks = t.blocks[:n]
	}
}

// read fills p from off. Holes and bytes beyond the last block read as zeros.
func (t *table) read(p []byte, off int64) {
	for len(p) > 0 {
		from := off % blockSize
		n := min(int64(len(p)), blockSize-from)
		if b := t.get(off / blockSize); b != nil {
			copy(p[:n], b.b[from:])
		} else {
			clear(p[:n])
		}
		p, off = p[n:], off+n
	}
}

// change is one unsynced write or truncation of a file.
type change struct {
	off  int64  // the start of the range that was written or cut off
	end  int64  // the end of that range, exclusive
	data []byte // nil for a truncation
	size int64  // the size of the file afterwards
}

// content holds two images of a file: live, which reads return, and durable, as of the last sync. Applying
// log to durable gives live; a crash applies only parts of it.
type content struct {
	live        *table
	size        int64
	durable     *table
	durableSize int64 // the size at the last sync
	log         []change
}

func newContent() content { return content{live: new(table), durable: new(table)} }

// blocksNeeded returns the number of blocks that a write of n bytes at off would allocate.
func (c *content) blocksNeeded(off, n int64) (blocks int64) {
	if n == 0 {
		return 0
	}
	for i := off / blockSize; i*blockSize < off+n; i++ {
		if c.live.get(i) == nil {
			blocks++
		}
	}
	return blocks
}

func (c *content) write(p []byte, off int64) {
	if len(p) == 0 {
		return
	}
	c.live = c.live.owned()
	c.live.write(p, off)
	end := off + int64(len(p))
	c.size = max(c.size, end)
	c.log = append(c.log, change{off: off, end: end, data: slices.Clone(p), size: c.size})
}

func (c *content) truncate(size int64) {
	if size == c.size {
		return
	}
	old := c.size
	c.live = c.live.owned()
	if size < old {
		c.live.truncate(size)
	}
	c.size = size
	c.log = append(c.log, change{off: size, end: max(old, size), size: size})
}

// sync makes the live image durable. It visits only the blocks that the log touches.
func (c *content) sync() {
	if len(c.log) == 0 {
		return
	}
	d := c.durable.owned()
	for i := range c.log {
		ch := &c.log[i]
		last := min(ch.end, max(int64(len(c.live.blocks)), int64(len(d.blocks)))*blockSize)
		for j := ch.off / blockSize; j*blockSize < last; j++ {
			b := c.live.get(j)
			if b != nil && !b.frozen {
				b.frozen = true
			}
			if b != nil || d.get(j) != nil {
				d.set(j, b)
			}
		}
	}
	if len(d.blocks) > len(c.live.blocks) {
		d.blocks = d.blocks[:len(c.live.blocks)]
	}
	c.durable, c.durableSize, c.log = d, c.size, nil
}

// errNoSpace is the error of a full Mem.
const errNoSpace = syscall.ENOSPC
