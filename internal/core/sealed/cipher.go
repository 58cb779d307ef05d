package sealed

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
)

// info is the HKDF context that separates the keys of sealed files from other derived keys.
const info = "strake sealed file v1"

// Cipher returns AES-256-GCM with a key derived from storeKey by HKDF-SHA-256 (RFC 5869). Nonces are only block
// indexes, so every sealed object needs its own random salt. info names the format. Cipher does not retain its
// arguments, and the result is safe for concurrent use.
func Cipher(storeKey, salt []byte, info string) cipher.AEAD {
	key, err := hkdf.Key(sha256.New, storeKey, salt, info, 32)
	if err != nil {
		panic(err) // 32 bytes are within HKDF's limit
	}
	defer clear(key)
	block, err := aes.NewCipher(key)
	if err != nil {
		panic(err) // the key has 32 bytes
	}
	a, err := cipher.NewGCM(block)
	if err != nil {
		panic(err) // AES has blocks of 16 bytes
	}
	return a
}

// Nonce returns the 12-byte nonce of a block: its index as 11 big-endian bytes, and a flag for the last block
// (STREAM, Hoang et al., 2015).
func Nonce(index uint64, final bool) []byte {
	n := make([]byte, 12)
	binary.BigEndian.PutUint64(n[3:], index)
	if final {
		n[11] = 1
	}
	return n
}
