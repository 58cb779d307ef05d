//go:build !purego

package widegcm

import "github.com/klauspost/cpuid/v2"

func supported() bool {
	return cpuid.CPU.Supports(cpuid.AVX2, cpuid.AESNI, cpuid.VAES, cpuid.VPCLMULQDQ)
}

// decrypt decrypts n bytes, a positive multiple of stride, from src to dst, which is src or apart
// from it. It adds src to the hash in sum, and advances counter.
//
//go:noescape
func decrypt(keys *roundKeys, powers *[16]element, sum, counter *element, dst, src *byte, n int)

// expand is the key schedule of AES-256.
//
//go:noescape
func expand(keys *roundKeys, key *[32]byte)
