package ssec

import (
	"bytes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sort"
)

// Object is an encrypted file whose header has been verified. Safe for concurrent use.
type Object struct {
	Key   *Key
	Size  int64 // of the plaintext, in bytes
	parts []placedPart
}

// placedPart is a part with its offsets in the plaintext and in the file.
type placedPart struct {
	Part
	plain, stored int64
}

// firstRead is how much of a file is read for its header at first, in bytes: enough for 166 parts.
const firstRead = 4 << 10

// Open reads the header of a file of size bytes. ErrNotEncrypted, ErrWrongKey, ErrDamaged, or an error of file.
func Open(file io.ReaderAt, size int64, client []byte) (*Object, error) {
	header, err := readHeader(file, size)
	if err != nil {
		return nil, err
	}
	fields := header[len(magic):]
	key, err := (&Signer{Salt: fields[:saltSize], Check: fields[saltSize:][:checkSize]}).Key(client)
	if err != nil {
		return nil, err
	}
	signed := header[:len(header)-sha256.Size]
	if !hmac.Equal(mac(key.expand("header"), signed), header[len(signed):]) {
		return nil, ErrDamaged
	}
	o, at := &Object{Key: key}, int64(len(header))
	for entry := range slices.Chunk(signed[fixedSize:], entrySize) {
		p := Part{ID: entry[:idSize], Size: int64(binary.BigEndian.Uint64(entry[idSize:]))}
		if p.Size < 0 || p.Stored() < 0 || p.Stored() > size-at {
			return nil, ErrDamaged
		}
		o.parts = append(o.parts, placedPart{p, o.Size, at})
		o.Size, at = o.Size+p.Size, at+p.Stored()
	}
	if at != size {
		return nil, ErrDamaged
	}
	return o, nil
}

func readHeader(file io.ReaderAt, size int64) ([]byte, error) {
	b := make([]byte, min(size, firstRead))
	if err := readFull(file, b, 0); err != nil {
		return nil, err
	}
	if !bytes.HasPrefix(b, []byte(magic)) {
		return nil, ErrNotEncrypted
	}
	if len(b) < fixedSize {
		return nil, ErrDamaged
	}
	parts := binary.BigEndian.Uint32(b[fixedSize-4:])
	if parts == 0 || parts > maxParts || HeaderSize(int(parts)) > size {
		return nil, ErrDamaged
	}
	n := HeaderSize(int(parts))
	if n <= int64(len(b)) {
		return b[:n], nil
	}
	b = make([]byte, n)
	return b, readFull(file, b, 0)
}

// readFull takes a file that ends early for damaged.
func readFull(file io.ReaderAt, p []byte, off int64) error {
	n, err := file.ReadAt(p, off)
	switch {
	case n == len(p):
		return nil
	case errors.Is(err, io.EOF):
		return ErrDamaged
	}
	return err
}

// partAt is the part that has the plaintext at an offset below Size.
func (o *Object) partAt(off int64) *placedPart {
	return &o.parts[sort.Search(len(o.parts), func(i int) bool { return o.parts[i].plain+o.parts[i].Size > off })]
}

// chunkEnd is the offset in the file at which a chunk of the part ends.
func (p *placedPart) chunkEnd(chunk int64) int64 {
	return p.stored + min((chunk+1)*sealedSize, p.Stored())
}

// StoredEnd is how far the file is read for the plaintext before an offset.
func (o *Object) StoredEnd(end int64) int64 {
	last := min(end, o.Size) - 1
	if last < 0 {
		return 0
	}
	p := o.partAt(last)
	return p.chunkEnd((last - p.plain) / chunkSize)
}

// Reader decrypts an object. It is for one goroutine.
type Reader struct {
	o    *Object
	part *placedPart // of aead
	aead cipher.AEAD
	buf  []byte
}

// NewReader returns a reader, whose buffer grows to the size of the largest read.
func (o *Object) NewReader() *Reader { return &Reader{o: o} }

// Read fills p with the plaintext from off on, or with as much as there is. Every byte that it counts has
// been authenticated. ErrDamaged, or an error of file.
func (r *Reader) Read(file io.ReaderAt, p []byte, off int64) (int, error) {
	done := 0
	for done < len(p) && off < r.o.Size {
		n, err := r.readPart(file, p[done:], off)
		if err != nil {
			return done, err
		}
		done, off = done+n, off+int64(n)
	}
	return done, nil
}

// readPart is Read up to the end of one part.
func (r *Reader) readPart(file io.ReaderAt, p []byte, off int64) (int, error) {
	if part := r.o.partAt(off); part != r.part {
		r.part, r.aead = part, r.o.Key.partCipher(part.ID)
	}
	off -= r.part.plain
	p = p[:min(int64(len(p)), r.part.Size-off)]
	chunk, skip := off/chunkSize, off%chunkSize
	from := r.part.stored + chunk*sealedSize
	size := int(r.part.chunkEnd((off+int64(len(p))-1)/chunkSize) - from)
	r.buf = slices.Grow(r.buf[:0], size)[:size]
	if err := readFull(file, r.buf, from); err != nil {
		return 0, err
	}
	done := 0
	for sealed := range slices.Chunk(r.buf, sealedSize) {
		plain, err := r.aead.Open(sealed[:0], nonce(chunk, len(sealed) < sealedSize), sealed, nil)
		if err != nil {
			return 0, ErrDamaged
		}
		done += copy(p[done:], plain[skip:])
		chunk, skip = chunk+1, 0
	}
	return done, nil
}
