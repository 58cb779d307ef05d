package datadir

import (
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/config"
)

// EngineMemory is the memory of a metadata engine, in bytes.
type EngineMemory struct {
	Cache    int64
	MemTable int64 // size of one memtable
	Tail     int64 // buffer of recent changes; a follower that falls further behind must start over
}

// EngineMemoryOf returns what the engine of a process with configuration c may use.
func EngineMemoryOf(c *config.Config) EngineMemory {
	return EngineMemory{
		Cache:    c.MemorySizes().Metadata,
		MemTable: c.Buffer(pebble.DefaultMemTableBytes, 2<<20),
		Tail:     c.Buffer(kv.DefaultTailBytes, 8<<20),
	}
}

// PebbleOptions returns the options for an embedded engine in dir.
func (n *Node) PebbleOptions(dir string) pebble.Options {
	m := EngineMemoryOf(&n.Config)
	o := pebble.Options{FS: n.FS, Dir: dir, CacheBytes: m.Cache, MaxMemTableBytes: m.MemTable, TailBytes: m.Tail, Log: n.Log}
	if tune := n.Machine.TunePebble; tune != nil {
		tune(&o)
	}
	return o
}
