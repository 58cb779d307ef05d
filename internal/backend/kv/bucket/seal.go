package bucket

import (
	"crypto/cipher"
	"encoding/binary"
	"hash/crc32"

	"github.com/klauspost/compress/s2"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
)

// objectKind is the type of an object. The numbers are stored.
type objectKind uint8

const (
	kindHead        objectKind = 1
	kindManifest    objectKind = 2
	kindBatches     objectKind = 3 // journal object with batches
	kindLegacyFence objectKind = 4 // fence of older releases; its epoch continues at the next number
	kindTable       objectKind = 5
	kindFence       objectKind = 6 // journal object that starts an epoch, which continues epochGap numbers later
)

// version returns the format version that this release writes for k.
func (k objectKind) version() uint16 {
	if k == kindHead {
		return headVersion
	}
	return version
}

// Object layout: see FORMAT.md.
const (
	magic       = "STRKBUCK"
	version     = 1
	headVersion = 2 // keeps releases that do not know epochGap from taking over
	headerLen   = 64
	offKind     = 10
	offEpoch    = 12
	offNumber   = 20
	offSize     = 28
	offSalt     = 36
	offCRC      = 60
	saltLen     = offCRC - offSalt
	tagLen      = 16
)

// Plaintext sizes in bytes: the limit for objects other than tables, and the size of a table page.
const (
	maxPlaintextBytes = 512 << 20
	pageLen           = 64 << 10
)

// salt is random for each object. It derives the object's encryption key, so nonces are never reused, and makes its
// name unique.
type salt [saltLen]byte

// header starts every object. It is authenticated but not encrypted.
type header struct {
	kind   objectKind
	epoch  uint64
	number uint64 // of a journal object or manifest; 0 for others
	size   int64  // of the plaintext in bytes, before it was compressed
	salt   salt
}

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

func (h *header) encode() []byte {
	le := binary.LittleEndian
	b := make([]byte, headerLen)
	copy(b, magic)
	le.PutUint16(b[len(magic):], h.kind.version())
	b[offKind] = byte(h.kind)
	le.PutUint64(b[offEpoch:], h.epoch)
	le.PutUint64(b[offNumber:], h.number)
	le.PutUint64(b[offSize:], uint64(h.size))
	copy(b[offSalt:], h.salt[:])
	le.PutUint32(b[offCRC:], crc32.Checksum(b[:offCRC], castagnoli()))
	return b
}

// decodeHeader returns fsapi.Corrupt for an invalid header, and fsapi.NotSupported for one that a newer release wrote.
func decodeHeader(b []byte) (h header, err error) {
	le := binary.LittleEndian
	newest := version
	if len(b) >= headerLen {
		newest = int(objectKind(b[offKind]).version())
	}
	switch {
	case len(b) < headerLen || string(b[:len(magic)]) != magic:
		return h, fsapi.Errorf(fsapi.Corrupt, "it does not start with %q", magic)
	case le.Uint32(b[offCRC:]) != crc32.Checksum(b[:offCRC], castagnoli()):
		return h, fsapi.Errorf(fsapi.Corrupt, "the checksum of its header is wrong")
	case le.Uint16(b[len(magic):]) < version || int(le.Uint16(b[len(magic):])) > newest:
		return h, fsapi.Errorf(fsapi.NotSupported, "it has version %d, this program knows version %d: use a newer release", le.Uint16(b[len(magic):]), newest)
	}
	h.kind = objectKind(b[offKind])
	h.epoch = le.Uint64(b[offEpoch:])
	h.number = le.Uint64(b[offNumber:])
	h.size = int64(le.Uint64(b[offSize:]))
	copy(h.salt[:], b[offSalt:])
	if h.size < 0 || h.kind != kindTable && h.size > maxPlaintextBytes || b[offKind+1] != 0 {
		return h, fsapi.Errorf(fsapi.Corrupt, "its header has invalid values")
	}
	return h, nil
}

// aead derives an object's cipher.
func (h *header) aead(key []byte) cipher.AEAD {
	return sealed.Cipher(key, h.salt[:], "strake bucket v1")
}

// nonce returns a page's nonce. Objects other than tables use that of page 0.
func nonce(page int64) []byte {
	n := make([]byte, 12)
	binary.BigEndian.PutUint64(n[4:], uint64(page))
	return n
}

// seal compresses and encrypts an object other than a table. It sets h.size.
func seal(key []byte, h header, plain []byte) []byte {
	h.size = int64(len(plain))
	head := h.encode()
	packed := s2.Encode(nil, plain)
	out := append(make([]byte, 0, headerLen+len(packed)+tagLen), head...)
	return h.aead(key).Seal(out, nonce(0), packed, head)
}

// unseal authenticates, decrypts and decompresses the output of seal.
func unseal(key, b []byte) (h header, plain []byte, err error) {
	if h, err = decodeHeader(b); err != nil {
		return h, nil, err
	}
	if h.kind == kindTable {
		return h, nil, fsapi.Errorf(fsapi.Corrupt, "it is a table")
	}
	packed, err := h.aead(key).Open(nil, nonce(0), b[headerLen:], b[:headerLen])
	if err != nil {
		return h, nil, fsapi.Errorf(fsapi.Corrupt, "it does not verify: it was altered, or sealed with another store's key")
	}
	if n, err := s2.DecodedLen(packed); err != nil || int64(n) != h.size {
		return h, nil, fsapi.Errorf(fsapi.Corrupt, "it does not decompress to %d bytes", h.size)
	}
	if plain, err = s2.Decode(nil, packed); err != nil {
		return h, nil, fsapi.Errorf(fsapi.Corrupt, "it does not decompress: %v", err)
	}
	return h, plain, nil
}

// sealedSize returns the object size of a table of n bytes.
func sealedSize(n int64) int64 { return headerLen + n + pageCount(n)*tagLen }

func pageCount(n int64) int64 { return (n + pageLen - 1) / pageLen }

func pageOffset(p int64) int64 { return headerLen + p*(pageLen+tagLen) }
