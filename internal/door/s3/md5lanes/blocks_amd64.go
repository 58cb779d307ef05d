//go:build !purego

package md5lanes

import "github.com/klauspost/cpuid/v2"

// vectors reports whether this processor runs blocks.
func vectors() bool { return cpuid.CPU.Supports(cpuid.AVX2) }

// blocks absorbs n bytes, a positive multiple of 64, of each of eight streams. state[w][i] is
// word w of stream i.
func blocks(state *[4][8]uint32, data *[8]*byte, n int) {
	if cpuid.CPU.Supports(cpuid.AVX512F, cpuid.AVX512VL) {
		blocksAVX512(state, data, n)
	} else {
		blocksAVX2(state, data, n)
	}
}

//go:noescape
func blocksAVX2(state *[4][8]uint32, data *[8]*byte, n int)

//go:noescape
func blocksAVX512(state *[4][8]uint32, data *[8]*byte, n int)
