// Package shapair feeds two SHA-256 hashes at once. Each round of one message waits for the
// round before it, which leaves the processor's SHA unit free for a second message.
//
// It owns: the interleaved block function. Padding, and bytes that have no partner, are left
// to crypto/sha256. It must not know what is hashed. It is pure.
package shapair

import (
	"crypto/sha256"
	"encoding"
	"encoding/binary"
	"hash"
)

// The marshaled state of a crypto/sha256 hash: a magic number, eight words, a block of
// buffered bytes, and the count of bytes written.
const (
	magic     = "sha\x03"
	wordsAt   = len(magic)
	countAt   = wordsAt + sha256.Size + sha256.BlockSize
	stateSize = countAt + 8
)

// wordOrder is the state's words as the SHA instructions want them: F E B A, H G D C.
const wordOrder = "\x05\x04\x01\x00\x07\x06\x03\x02"

// Digest is a hash of sha256.New.
type Digest interface {
	hash.Hash
	encoding.BinaryAppender
	encoding.BinaryUnmarshaler
}

// New starts a hash.
func New() Digest { return sha256.New().(Digest) }

// Write writes a start of a to x, and one as long of b to y, and returns that length in bytes.
// The caller writes the rest. It is 0 unless Faster, and unless both hashes have taken whole
// blocks so far.
func Write(x, y Digest, a, b []byte) int {
	n := min(len(a), len(b)) &^ (sha256.BlockSize - 1)
	if n == 0 || !Faster() {
		return 0
	}
	var saved [2][stateSize]byte
	var state [2][8]uint32
	for i, d := range [2]Digest{x, y} {
		s, err := d.AppendBinary(saved[i][:0])
		if err != nil || len(s) != stateSize || string(s[:wordsAt]) != magic || binary.BigEndian.Uint64(s[countAt:])%sha256.BlockSize != 0 {
			return 0
		}
		copy(saved[i][:], s)
		for k := range state[i] {
			state[i][k] = binary.BigEndian.Uint32(s[wordsAt+4*int(wordOrder[k]):])
		}
	}
	for at := 0; at < n; at += step {
		blocks(&state, &a[at], &b[at], min(step, n-at))
	}
	for i, d := range [2]Digest{x, y} {
		s := saved[i][:]
		for k, w := range state[i] {
			binary.BigEndian.PutUint32(s[wordsAt+4*int(wordOrder[k]):], w)
		}
		binary.BigEndian.PutUint64(s[countAt:], binary.BigEndian.Uint64(s[countAt:])+uint64(n))
		if err := d.UnmarshalBinary(s); err != nil {
			panic(err) // it has the form that d gave it
		}
	}
	return n
}

// step is the most bytes of one call of blocks, which the runtime cannot preempt.
const step = 64 << 10
