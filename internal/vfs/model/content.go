package model

import (
	"math"
	"slices"
)

// content holds the bytes of a file as a list of written or preallocated ranges. The ranges are sorted,
// disjoint and never empty, and the gaps between them are holes. Only a preallocated range may lie beyond
// size.
type content struct {
	size   int64
	ranges []span
}

// span is a range of a file. A preallocated range has nil data and reads as zeros.
type span struct {
	off, n int64
	data   []byte
}

func (s span) end() int64 { return s.off + s.n }

// cut returns a copy of the part of s within [from, to). That part must not be empty.
func (s span) cut(from, to int64) span {
	from, to = max(from, s.off), min(to, s.end())
	c := span{off: from, n: to - from}
	if s.data != nil {
		c.data = slices.Clone(s.data[from-s.off : to-s.off])
	}
	return c
}

// used returns the number of written and preallocated bytes.
func (c *content) used() int64 {
	n := int64(0)
	for _, s := range c.ranges {
		n += s.n
	}
	return n
}

// clone returns a deep copy.
func (c *content) clone() content {
	d := content{size: c.size}
	for _, s := range c.ranges {
		s.data = slices.Clone(s.data)
		d.ranges = append(d.ranges, s)
	}
	return d
}

// punch makes [off, end) a hole.
func (c *content) punch(off, end int64) {
	var keep []span
	for _, s := range c.ranges {
		if s.end() <= off || s.off >= end {
			keep = append(keep, s)
			continue
		}
		if s.off < off {
			keep = append(keep, s.cut(s.off, off))
		}
		if s.end() > end {
			keep = append(keep, s.cut(end, s.end()))
		}
	}
	c.ranges = keep
}

// put inserts s, replacing the bytes that it overlaps.
func (c *content) put(s span) {
	if s.n == 0 {
		return
	}
	c.punch(s.off, s.end())
	i, _ := slices.BinarySearchFunc(c.ranges, s.off, func(r span, off int64) int {
		return int(min(max(r.off-off, -1), 1))
	})
	if i > 0 && c.ranges[i-1].end() == s.off && c.ranges[i-1].data != nil && s.data != nil {
		c.ranges[i-1].data = append(c.ranges[i-1].data, s.data...)
		c.ranges[i-1].n += s.n
		return
	}
	c.ranges = slices.Insert(c.ranges, i, s)
}

// write stores a copy of p at off, and extends the file if necessary.
func (c *content) write(p []byte, off int64) {
	if len(p) > 0 {
		c.put(span{off: off, n: int64(len(p)), data: slices.Clone(p)})
		c.size = max(c.size, off+int64(len(p)))
	}
}

// read fills p from off and returns the number of bytes read, which is short only at the end of the file.
func (c *content) read(p []byte, off int64) int {
	if off >= c.size {
		return 0
	}
	p = p[:min(int64(len(p)), c.size-off)]
	clear(p)
	end := off + int64(len(p))
	for _, s := range c.ranges {
		if s.data != nil && s.off < end && s.end() > off {
			from := max(off, s.off)
			copy(p[from-off:], s.data[from-s.off:])
		}
	}
	return len(p)
}

// truncate sets the size. Shrinking the file, or setting the size to 0, frees all ranges beyond the new size.
// Otherwise space that was preallocated beyond the end is kept.
func (c *content) truncate(size int64) {
	if size < c.size || size == 0 {
		c.punch(size, math.MaxInt64)
	}
	c.size = size
}

// allocate preallocates the holes in [off, end).
func (c *content) allocate(off, end int64) {
	at := off
	for _, s := range slices.Clone(c.ranges) {
		if s.end() <= at || s.off >= end {
			continue
		}
		if s.off > at {
			c.put(span{off: at, n: s.off - at})
		}
		at = s.end()
	}
	if at < end {
		c.put(span{off: at, n: end - at})
	}
}

// shift moves the bytes at or after off by delta, and adjusts the size.
func (c *content) shift(off, delta int64) {
	head := content{ranges: slices.Clone(c.ranges)}
	head.punch(off, math.MaxInt64)
	tail := content{ranges: slices.Clone(c.ranges)}
	tail.punch(0, off)
	for _, s := range tail.ranges {
		s.off += delta
		head.ranges = append(head.ranges, s)
	}
	c.ranges = head.ranges
	c.size += delta
}

// seek returns the first offset at or after off that lies in data, or in a hole if hole is set. It reports
// false if there is none. Preallocated ranges and the end of the file count as holes.
func (c *content) seek(off int64, hole bool) (int64, bool) {
	for _, s := range c.ranges {
		if s.data == nil || s.end() <= off || s.off >= c.size {
			continue
		}
		if !hole {
			return max(off, s.off), true
		}
		if s.off > off {
			return off, true
		}
		off = s.end()
	}
	return min(off, c.size), hole
}
