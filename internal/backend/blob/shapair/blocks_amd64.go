//go:build !purego

package shapair

import "github.com/klauspost/cpuid/v2"

// Faster reports whether this processor hashes a pair in less time than one message after the other.
func Faster() bool { return cpuid.CPU.Supports(cpuid.SHA, cpuid.AVX) }

// blocks absorbs n bytes, a positive multiple of 64, of a and of b. The words of a state are
// in the order of wordOrder.
//
//go:noescape
func blocks(state *[2][8]uint32, a, b *byte, n int)
