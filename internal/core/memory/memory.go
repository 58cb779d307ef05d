// Package memory turns one limit into the sizes of caches and buffers.
//
// It owns: how much memory the machine or control group has, the default limit that follows from that, how a
// buffer shrinks with the limit, and the limit and pace of Go's collector. It must not know what any buffer is for.
package memory

import "github.com/strakefs/strake/internal/core/units"

const (
	// Usual is the limit at which every cache and buffer has its usual size, and the highest default.
	Usual units.Size = 768 << 20
	// Least is the lowest limit. The mapped program takes half of it, and opening the keyring with a password
	// (Argon2id) 64 MiB.
	Least units.Size = 144 << 20
)

// Scale is the size of caches and buffers as a multiple of their usual size.
type Scale float64

// ScaleOf returns the scale for a limit. It grows linearly from nearly 0 at Least through 1 at Usual, and is 1
// for the limit 0, which means none. It is never 0, which options would take for unset.
func ScaleOf(limit units.Size) Scale {
	if limit == 0 {
		return 1
	}
	return max(0.001, Scale(limit-Least)/Scale(Usual-Least))
}

// Cache scales the usual size of a cache up or down. A scaled size is rounded down to whole MiB, but does not
// shrink below least.
func (s Scale) Cache(usual, least units.Size) units.Size {
	if s == 1 {
		return usual
	}
	return max(units.Size(float64(usual)*float64(s))>>20<<20, min(least, usual))
}

// Buffer is like Cache, but at most usual: more data in flight would only take longer to drain.
func (s Scale) Buffer(usual, least units.Size) units.Size { return min(s, 1).Cache(usual, least) }
