package config

import (
	"runtime"

	"github.com/strakefs/strake/internal/core/memory"
)

// The cache and buffer fields of a Config always hold the configured or the default size. MemorySizes derives
// the effective sizes from them. A derived size is therefore never mistaken for a configured one, or shared with
// other nodes.

// baseMemory is the memory that the process needs besides the configurable caches and buffers.
const baseMemory Size = 128 << 20

// MemorySizes has the effective values of the keys whose default follows memory.limit. Sizes are in bytes.
type MemorySizes struct {
	Chunks, Metadata int64 // of [cache]
	Inodes           int
	Ahead, Prefetch  int64 // of [read]
	Dirty            int64 // of [write]
	Workers          int   // 0: one for each processor
	Segment          int64
	NFS, NineP       int // their memory
}

// MemorySizes returns the current sizes for c.Group: see Share.
func (c *Config) MemorySizes() MemorySizes {
	d := c.derived()
	return MemorySizes{
		Chunks: c.sizeOf(d.Cache.Chunks), Metadata: c.sizeOf(d.Cache.Metadata), Inodes: int(c.shareOf(int64(d.Cache.Inodes))),
		Ahead: c.sizeOf(d.Read.Ahead), Prefetch: c.sizeOf(d.Read.Prefetch), Dirty: c.sizeOf(d.Write.Dirty), Workers: d.Write.Workers,
		Segment: int64(d.Segment.Size), NFS: int(d.NFS.Memory), NineP: int(d.NineP.Memory),
	}
}

// Buffer returns the bytes that c.Group may use for a buffer that has no key of its own. The result is usual at
// a limit of memory.Usual or more. It shrinks with a lower limit and with further groups, but not below least.
func (c *Config) Buffer(usual, least Size) int64 {
	return max(c.sizeOf(Size(c.NodeBuffer(usual, least))), int64(min(usual, least)))
}

// NodeBuffer is like Buffer, but does not shrink with further groups. Use it for a buffer that a node has only
// once, or that causes more requests if it is smaller.
func (c *Config) NodeBuffer(usual, least Size) int64 { return int64(c.Scale().Buffer(usual, least)) }

// derived returns a copy of c in which the sizes that are not configured are scaled to the node's memory limit.
func (c *Config) derived() Config {
	d, s := *c, c.Scale()
	for _, k := range []struct {
		key   string
		field *Size
		of    func(usual, least Size) Size
		least Size
	}{
		{"cache.chunks", &d.Cache.Chunks, s.Cache, 8 << 20},
		{"cache.metadata", &d.Cache.Metadata, s.Cache, 4 << 20},
		{"read.ahead", &d.Read.Ahead, s.Buffer, 4 << 20},
		{"read.prefetch", &d.Read.Prefetch, s.Buffer, 4 << 20},
		{"write.dirty", &d.Write.Dirty, s.Buffer, 16 << 20},
		{"nfs.memory", &d.NFS.Memory, s.Buffer, 4 << 20},
		{"ninep.memory", &d.NineP.Memory, s.Buffer, 4 << 20},
	} {
		if !c.given(k.key) {
			*k.field = k.of(*k.field, k.least)
		}
	}
	if !c.given("cache.inodes") {
		d.Cache.Inodes = int(min(max(float64(d.Cache.Inodes)*float64(s), 2000), 10_000_000))
	}
	if c.Memory.Limit == 0 || c.Memory.Limit >= memory.Usual {
		return d
	}
	if !c.given("segment.size") { // two fit into the sixth of the limit that copies and uploads may hold
		d.Segment.Size = max(c.Memory.Limit/12>>20<<20, 8<<20)
	}
	// Each worker has a compressor of several MiB, and a container may see all processors of a large host.
	if most := max(2, int(32*s)); d.Write.Workers == 0 && runtime.GOMAXPROCS(0) > most {
		d.Write.Workers = most
	}
	return d
}

// given reports whether this node has chosen the value of a key. A shared size is meant for nodes of the usual
// size, and shrinks like a default.
func (c *Config) given(key string) bool {
	o := c.OriginOf(key)
	return o != FromDefault && o != FromShared
}

// givenMemory adds up the large caches and buffers whose size is given, and their usual sizes.
func (c *Config) givenMemory() (given, usual Size) {
	u := Default()
	for key, size := range map[string][2]Size{
		"cache.chunks": {c.Cache.Chunks, u.Cache.Chunks}, "cache.metadata": {c.Cache.Metadata, u.Cache.Metadata},
		"write.dirty": {c.Write.Dirty, u.Write.Dirty}, "read.prefetch": {c.Read.Prefetch, u.Read.Prefetch},
	} {
		if c.given(key) {
			given, usual = given+size[0], usual+size[1]
		}
	}
	return given, usual
}

// Scale returns the factor for the sizes that are not configured. They share the part of the limit that the
// configured sizes leave.
func (c *Config) Scale() memory.Scale {
	if c.Memory.Limit == 0 {
		return 1
	}
	// The usual sizes leave this much of the usual limit, so given ones may be that much larger at no cost to the others.
	const slack = 128 << 20
	given, usual := c.givenMemory()
	if rest := c.Memory.Limit - max(0, given-usual-slack); rest >= memory.Usual {
		return memory.ScaleOf(rest)
	}
	return min(max(memory.Scale(c.Memory.Limit-memory.Least-given)/memory.Scale(memory.Usual-memory.Least-usual), memory.ScaleOf(memory.Least)), 1)
}

// FitMachine lowers memory.limit to what suits a small machine or control group, unless the limit is given. It leaves
// room for the sizes that are given, so a valid configuration stays valid.
func (c *Config) FitMachine(m memory.Machine) {
	limit, byCgroup := m.Default()
	given, _ := c.givenMemory()
	if limit = max(limit, given+baseMemory); c.OriginOf("memory.limit") != FromDefault || limit >= c.Memory.Limit {
		return
	}
	origin := FromMachine
	if byCgroup {
		origin = FromCgroup
	}
	c.Memory.Limit = limit
	c.setOrigin("memory.limit", origin)
}

// checkMemory refuses a limit that the server cannot keep.
func (c *Config) checkMemory() error {
	given, _ := c.givenMemory()
	switch limit := c.Memory.Limit; {
	case limit == 0:
	case limit < given+baseMemory && given+baseMemory > memory.Least:
		return refuse("memory.limit",
			"is %v, but cache.chunks, cache.metadata, write.dirty and read.prefetch, as far as they are set, "+
				"need %v with %v to work in: raise it, or remove those keys so that they follow the limit",
			limit, given+baseMemory, baseMemory)
	case limit < memory.Least:
		return refuse("memory.limit", "is %v: want at least %v, or 0 for no limit", limit, memory.Least)
	}
	return nil
}
