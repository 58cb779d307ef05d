// Package checksum implements the object checksum algorithms of S3. For CRCs, it can also compute the checksum
// of an object from the checksums of its parts.
package checksum

import (
	"crypto/md5"
	"crypto/sha1" // clients ask for it, as a checksum
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"encoding/binary"
	"hash"
	"hash/crc32"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/minio/crc64nvme"
	"github.com/zeebo/xxh3"
)

// Algorithm is the name of a checksum algorithm in the S3 API.
type Algorithm string

// Supported algorithms.
const (
	CRC32     Algorithm = "CRC32"
	CRC32C    Algorithm = "CRC32C"
	CRC64NVME Algorithm = "CRC64NVME"
	SHA1      Algorithm = "SHA1"
	SHA256    Algorithm = "SHA256"
	SHA512    Algorithm = "SHA512"
	MD5       Algorithm = "MD5"
	XXHash64  Algorithm = "XXHASH64"
	XXHash3   Algorithm = "XXHASH3"   // XXH3 of 64 bits
	XXHash128 Algorithm = "XXHASH128" // XXH3 of 128 bits
)

// All returns the supported algorithms.
func All() []Algorithm {
	return []Algorithm{CRC32, CRC32C, CRC64NVME, SHA1, SHA256, SHA512, MD5, XXHash64, XXHash3, XXHash128}
}

// Parse returns the algorithm with the given name, ignoring case, or "" if it is unknown.
func Parse(name string) Algorithm {
	for _, a := range All() {
		if strings.EqualFold(string(a), name) {
			return a
		}
	}
	return ""
}

// Header returns the name of the HTTP header that carries this checksum.
func (a Algorithm) Header() string { return "x-amz-checksum-" + strings.ToLower(string(a)) }

// New returns a hash for the algorithm. An unknown algorithm yields SHA-256.
func (a Algorithm) New() hash.Hash {
	switch a {
	case CRC32:
		return crc32.NewIEEE()
	case CRC32C:
		return crc32.New(crc32.MakeTable(crc32.Castagnoli))
	case CRC64NVME:
		return crc64nvme.New()
	case SHA1:
		return sha1.New()
	case SHA512:
		return sha512.New()
	case MD5:
		return md5.New()
	case XXHash64:
		return xxhash.New()
	case XXHash3:
		return xxh3.New()
	case XXHash128:
		return xxh3.New128()
	case SHA256:
	}
	return sha256.New()
}

// Linear reports whether the algorithm is a CRC, and so supports Combine.
func (a Algorithm) Linear() bool { return a == CRC32 || a == CRC32C || a == CRC64NVME }

// Text encodes a checksum in Base64, as S3 sends it.
func Text(sum []byte) string { return base64.StdEncoding.EncodeToString(sum) }

// Combine returns the CRC of the concatenation of two parts, given their big-endian CRCs and the length n of
// the second part in bytes. The algorithm must be Linear. It uses crc(A‖B) = crc(A)·x^(8n) + crc(B).
func (a Algorithm) Combine(first, second []byte, n int64) []byte {
	if a == CRC64NVME {
		f := field{poly: crc64nvme.NVME, one: 1 << 63}
		sum := f.times(binary.BigEndian.Uint64(first), f.zeros(n)) ^ binary.BigEndian.Uint64(second)
		return binary.BigEndian.AppendUint64(nil, sum)
	}
	f := field{poly: crc32.IEEE, one: 1 << 31}
	if a == CRC32C {
		f.poly = crc32.Castagnoli
	}
	sum := f.times(uint64(binary.BigEndian.Uint32(first)), f.zeros(n)) ^ uint64(binary.BigEndian.Uint32(second))
	return binary.BigEndian.AppendUint32(nil, uint32(sum))
}

// field implements arithmetic on polynomials over GF(2), modulo a CRC's generator. Values are bit-reflected
// like the checksums: the highest bit is the coefficient of x⁰.
type field struct {
	poly uint64
	one  uint64 // x⁰
}

// times multiplies two polynomials.
func (f field) times(a, b uint64) (product uint64) {
	for bit := f.one; bit != 0; bit >>= 1 {
		if a&bit != 0 {
			product ^= b
		}
		b = b>>1 ^ f.poly&-(b&1) // times x
	}
	return product
}

// zeros returns x^(8n), the factor that shifts a CRC past n zero bytes. It uses repeated squaring.
func (f field) zeros(n int64) uint64 {
	power, product := f.one>>8, f.one
	for ; n > 0; n >>= 1 {
		if n&1 != 0 {
			product = f.times(product, power)
		}
		power = f.times(power, power)
	}
	return product
}
