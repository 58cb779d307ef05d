package frame

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/crypto/chacha20poly1305"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	tagSize     = 16 // both AEADs
	sumSize     = 8  // XXH64 of an unencrypted frame
	maxOverhead = tagSize
	// FrameInfo is HKDF's info for the keys of frames.
	FrameInfo = "strake frame key v1"
	// DirectoryInfo is HKDF's info for the keys of segment directories.
	DirectoryInfo = "strake directory key v1"
)

func overhead(c fsapi.Cipher) (uint32, bool) {
	switch c {
	case fsapi.CipherNone:
		return sumSize, true
	case fsapi.CipherAES256GCM, fsapi.CipherXChaCha20:
		return tagSize, true
	}
	return 0, false
}

// Overhead returns the bytes that sealing with a known cipher adds.
func Overhead(c fsapi.Cipher) int {
	n, _ := overhead(c)
	return int(n)
}

// Key seals and opens the frames or the directory of one segment: with an AEAD, or with only a checksum if encryption
// is off. Safe for concurrent use.
type Key struct {
	cipher fsapi.Cipher
	aead   cipher.AEAD // nil: XXH64 only
}

// NewKey derives a segment's key by HKDF-SHA-256 (RFC 5869): secret is the
// 32-byte data or store key, the salt is the segment id, info is FrameInfo or
// DirectoryInfo. Without encryption secret is not used.
func NewKey(c fsapi.Cipher, secret []byte, seg fsapi.SegmentID, info string) (*Key, error) {
	if c == fsapi.CipherNone {
		return &Key{cipher: c}, nil
	}
	if len(secret) != 32 {
		return nil, fsapi.Errorf(fsapi.Invalid, "key of segment %v: want a secret of 32 bytes, have %d", seg, len(secret))
	}
	key, err := hkdf.Key(sha256.New, secret, seg[:], info, 32)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "derive the key of segment "+seg.String())
	}
	a, err := newAEAD(c, key)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "make the cipher of segment "+seg.String())
	}
	return &Key{cipher: c, aead: a}, nil
}

func newAEAD(c fsapi.Cipher, key []byte) (cipher.AEAD, error) {
	switch c {
	case fsapi.CipherAES256GCM:
		b, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}
		return cipher.NewGCM(b)
	case fsapi.CipherXChaCha20:
		return chacha20poly1305.NewX(key)
	}
	return nil, fsapi.Errorf(fsapi.Invalid, "cipher %d is not known", c)
}

// Overhead is what sealing adds, in bytes.
func (k *Key) Overhead() int {
	if k.aead == nil {
		return sumSize
	}
	return tagSize
}

// OpenUndivided verifies a frame without blocks in place, and returns its body, or fsapi.Corrupt.
func (k *Key) OpenUndivided(frame []byte, h *Header) (Body, error) {
	data, err := k.OpenBytes(nil, h.Index, frame[:aadSize], frame[HeaderSize:])
	return Body{Codec: h.Codec, Data: data}, err
}

// SealBytes fills dst, of len(plain)+Overhead bytes, with the sealed bytes.
func (k *Key) SealBytes(dst []byte, index uint32, aad, plain []byte) {
	k.seal(dst, newNonce(index, partUndivided), aad, plain)
}

func (k *Key) seal(dst []byte, n *nonce, aad, plain []byte) {
	if k.aead == nil {
		copy(dst, plain)
		binary.LittleEndian.PutUint64(dst[len(plain):], sum(n, aad, plain))
		return
	}
	k.aead.Seal(dst[:0], n[len(n)-k.aead.NonceSize():], plain, aad)
}

// OpenBytes is the inverse of SealBytes, and returns fsapi.Corrupt if it fails. It writes to dst, which must be long
// enough and must not overlap sealed; nil opens in place.
func (k *Key) OpenBytes(dst []byte, index uint32, aad, sealed []byte) ([]byte, error) {
	return k.open(dst, newNonce(index, partUndivided), aad, sealed)
}

func (k *Key) open(dst []byte, n *nonce, aad, sealed []byte) ([]byte, error) {
	if len(sealed) < k.Overhead() {
		return nil, fsapi.Errorf(fsapi.Corrupt, "%d sealed bytes are too few", len(sealed))
	}
	if k.aead == nil {
		plain := sealed[:len(sealed)-sumSize]
		if sum(n, aad, plain) != binary.LittleEndian.Uint64(sealed[len(plain):]) {
			return nil, fsapi.Errorf(fsapi.Corrupt, "wrong checksum")
		}
		if dst == nil {
			return plain, nil
		}
		return dst[:copy(dst, plain)], nil
	}
	if dst == nil {
		dst = sealed
	}
	out, err := k.aead.Open(dst[:0], n[len(n)-k.aead.NonceSize():], sealed, aad)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Corrupt, "wrong authentication tag")
	}
	return out, nil
}

// nonce is zeros, the number of a sealed part, and the index of its frame, both big-endian. AES-GCM takes the last 12
// bytes. It never repeats under a key: each segment has its own key, the frames of one version in it have different
// indexes, and the two versions use different part numbers.
type nonce [chacha20poly1305.NonceSizeX]byte

const noncePartAt, nonceIndexAt = len(nonce{}) - 8, len(nonce{}) - 4

func newNonce(index uint32, part int) *nonce {
	n := new(nonce)
	binary.BigEndian.PutUint32(n[nonceIndexAt:], index)
	n.setPart(part)
	return n
}

func (n *nonce) setPart(part int) { binary.BigEndian.PutUint32(n[noncePartAt:], uint32(part)) }

// sum is XXH64 over aad and plain, seeded with the number of the part.
func sum(n *nonce, aad, plain []byte) uint64 {
	var d xxhash.Digest
	d.ResetWithSeed(uint64(binary.BigEndian.Uint32(n[noncePartAt:])))
	_, _ = d.Write(aad)
	_, _ = d.Write(plain)
	return d.Sum64()
}
