package fsal

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Handle is a decoded filehandle. The encoding is big-endian (offset, length, field):
//
//	 0  1  version, 1
//	 1  4  the volume
//	 5  4  the export
//	 9  8  the directory that was mounted
//	17  8  the file
//	25 16  truncated HMAC-SHA-256 of the preceding bytes, under the server's key
//
// A generation other than 0 is inserted before the HMAC, as 3 bytes. That fits into the padding of XDR.
type Handle struct {
	Volume fsapi.VolumeID
	Export uint32 // export.Rule.ID
	Root   fsapi.Ino
	Ino    fsapi.Ino
	// Generation is Spool.Generation of Ino when the filehandle was issued. EncodeHandle sets it.
	Generation uint32
}

const (
	handleVersion  = 1
	handleBody     = 25
	generationSize = 3
	macSize        = 16
	// HandleSize is the length of a filehandle of generation 0, in bytes.
	HandleSize = handleBody + macSize
)

// handleCodec encodes and authenticates filehandles. It is safe for concurrent use.
type handleCodec struct {
	macs sync.Pool // keyed hash.Hash values
}

func newHandleCodec(key []byte) *handleCodec {
	return &handleCodec{sync.Pool{New: func() any { return hmac.New(sha256.New, key) }}}
}

// appendMAC appends the truncated HMAC of b to b.
func (s *handleCodec) appendMAC(b []byte) []byte {
	h := s.macs.Get().(hash.Hash)
	defer s.macs.Put(h)
	h.Reset()
	_, _ = h.Write(b) // it cannot fail
	n := len(b)
	return h.Sum(b)[:n+macSize]
}

func (s *handleCodec) encode(h Handle) []byte {
	b := make([]byte, 0, handleBody+generationSize+sha256.Size)
	b = binary.BigEndian.AppendUint32(append(b, handleVersion), uint32(h.Volume))
	b = binary.BigEndian.AppendUint32(b, h.Export)
	b = binary.BigEndian.AppendUint64(b, uint64(h.Root))
	b = binary.BigEndian.AppendUint64(b, uint64(h.Ino))
	if g := h.Generation; g != 0 {
		b = append(b, byte(g>>16), byte(g>>8), byte(g))
	}
	return s.appendMAC(b)
}

// decode parses a filehandle. It returns false if the filehandle is malformed or its HMAC is wrong.
func (s *handleCodec) decode(b []byte) (h Handle, ok bool) {
	if len(b) != HandleSize && len(b) != HandleSize+generationSize || b[0] != handleVersion {
		return h, false
	}
	var own [handleBody + generationSize + sha256.Size]byte
	if !hmac.Equal(s.appendMAC(own[:copy(own[:], b[:len(b)-macSize])]), b) {
		return h, false
	}
	var generation uint32
	for _, digit := range b[handleBody : len(b)-macSize] {
		generation = generation<<8 | uint32(digit)
	}
	return Handle{
		fsapi.VolumeID(binary.BigEndian.Uint32(b[1:])), binary.BigEndian.Uint32(b[5:]),
		fsapi.Ino(binary.BigEndian.Uint64(b[9:])), fsapi.Ino(binary.BigEndian.Uint64(b[17:])), generation,
	}, true
}
