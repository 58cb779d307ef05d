package ssec

import (
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"io"
	"slices"
)

const magic = "STRKSSE1"

// Sizes in bytes.
const (
	chunkSize  = 64 << 10 // of plaintext
	tagSize    = 16
	sealedSize = chunkSize + tagSize
	idSize     = 16
	entrySize  = idSize + 8
	fixedSize  = len(magic) + saltSize + checkSize + 4 // of the header, before its entries
)

// maxParts is the most parts of an object, as in S3.
const maxParts = 10_000

// Part is a stretch of an object that has a key of its own.
type Part struct {
	ID   []byte `json:"id"`   // random
	Size int64  `json:"size"` // of its plaintext, in bytes
}

// Stored is the size of the part's ciphertext, in bytes.
func (p Part) Stored() int64 { return p.Size + (p.Size/chunkSize+1)*tagSize }

// Fits reports whether the part is well-formed, and its ciphertext has stored bytes.
func (p Part) Fits(stored int64) bool {
	return len(p.ID) == idSize && p.Size >= 0 && p.Stored() == stored
}

// HeaderSize is where the first part of an object with so many parts begins, in bytes.
func HeaderSize(parts int) int64 { return int64(fixedSize + parts*entrySize + sha256.Size) }

// Header returns the start of a file, which the ciphertexts of 1 to 10,000 parts follow.
func (s *Signer) Header(parts ...Part) []byte {
	b := binary.BigEndian.AppendUint32(slices.Concat([]byte(magic), s.Salt, s.Check), uint32(len(parts)))
	for _, p := range parts {
		b = binary.BigEndian.AppendUint64(append(b, p.ID...), uint64(p.Size))
	}
	return append(b, mac(s.MAC, b)...)
}

func (k *Key) partCipher(id []byte) cipher.AEAD {
	a, _ := cipher.NewGCM(k.block("part" + string(id))) // it fails only for other ciphers
	return a
}

// nonce is that of STREAM: the chunk's number, and whether it is the last of its part.
func nonce(chunk int64, last bool) []byte {
	n := make([]byte, 12)
	binary.BigEndian.PutUint64(n[3:], uint64(chunk))
	if last {
		n[11] = 1
	}
	return n
}

// Writer encrypts one part. It is for one goroutine, and of no use after an error.
type Writer struct {
	to      io.Writer
	aead    cipher.AEAD
	part    Part
	chunk   int64  // the number of the next one
	pending []byte // plaintext, less than a chunk
	out     []byte
}

// NewWriter begins a part, with a key that no other part has.
func (k *Key) NewWriter(to io.Writer) *Writer {
	id := make([]byte, idSize)
	rand.Read(id)
	return &Writer{to: to, aead: k.partCipher(id), part: Part{ID: id}}
}

// Write implements io.Writer. It passes on the chunks that p completes, in one write.
func (w *Writer) Write(p []byte) (int, error) {
	w.out = slices.Grow(w.out[:0], (len(w.pending)+len(p))/chunkSize*sealedSize)
	rest := p
	for len(w.pending)+len(rest) >= chunkSize {
		n := chunkSize - len(w.pending)
		chunk := rest[:n]
		if len(w.pending) > 0 {
			chunk = append(w.pending, chunk...)
			w.pending = chunk[:0]
		}
		w.out = w.aead.Seal(w.out, nonce(w.chunk, false), chunk, nil)
		w.chunk, rest = w.chunk+1, rest[n:]
	}
	w.pending = append(w.pending, rest...)
	w.part.Size += int64(len(p))
	if len(w.out) > 0 {
		if _, err := w.to.Write(w.out); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// Finish writes the last chunk, which may be empty, and returns the part for the header.
func (w *Writer) Finish() (Part, error) {
	_, err := w.to.Write(w.aead.Seal(w.out[:0], nonce(w.chunk, true), w.pending, nil))
	return w.part, err
}
