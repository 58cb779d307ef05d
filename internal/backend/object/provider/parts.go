package provider

import (
	"encoding/base64"
	"encoding/binary"
	"hash/crc32"
	"io"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// smallPart is the size in bytes up to which a buffer is allocated to fit. A larger one gets the full part
// size, and is pooled.
const smallPart = 1 << 20

// bufferPool recycles large part buffers, to avoid zeroing new ones. It is safe for concurrent use.
type bufferPool struct {
	pool sync.Pool // of *[]byte, of more than smallPart bytes
}

// get returns an empty slice with a capacity of at least n bytes.
func (p *bufferPool) get(n int64) []byte {
	if n <= smallPart {
		return make([]byte, 0, n)
	}
	if b, ok := p.pool.Get().(*[]byte); ok && int64(cap(*b)) >= n {
		return (*b)[:0]
	}
	return make([]byte, 0, n)
}

// put recycles a buffer that is no longer in use.
func (p *bufferPool) put(b []byte) {
	if cap(b) > smallPart {
		p.pool.Put(&b)
	}
}

// part holds the data of one upload request as a list of buffers. It is immutable once it is being sent.
type part struct {
	pieces [][]byte
	size   int64
	// own is set if the last piece was allocated for the part, and can be appended to. Pieces from WriteNoCopy
	// belong to the caller.
	own   bool
	done  []func()      // release the pieces; called by free
	moved *atomic.Int64 // counts the bytes read by ReadAt; may be nil
}

// available returns the number of bytes that can be appended to the last piece.
func (p *part) available() int64 {
	if !p.own {
		return 0
	}
	last := p.pieces[len(p.pieces)-1]
	return int64(cap(last) - len(last))
}

// copy appends b to the last piece. len(b) must not exceed available.
func (p *part) copy(b []byte) {
	last := &p.pieces[len(p.pieces)-1]
	*last = append(*last, b...)
	p.size += int64(len(b))
}

// add appends b as a new piece, without copying it.
func (p *part) add(b []byte, own bool, done func()) {
	p.pieces = append(p.pieces, b)
	p.size += int64(len(b))
	p.own = own
	p.done = append(p.done, done)
}

// joinParts concatenates full and last into one part, which takes ownership of their buffers.
func joinParts(full []part, last part) (all part) {
	if len(full) == 0 {
		return last
	}
	for _, p := range append(full, last) {
		all.pieces = append(all.pieces, p.pieces...)
		all.done = append(all.done, p.done...)
		all.size += p.size
	}
	return all
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Checksum is the CRC32C (RFC 3720, section 12.1) of a sequence of bodies. The zero value is that of no bytes.
type Checksum uint32

// Add appends the whole body, without moving its offset. It returns fsapi.Invalid if the body cannot be read.
func (c *Checksum) Add(body *io.SectionReader) error {
	r, off, n := body.Outer()
	if p, ok := r.(*part); ok && off == 0 && n == p.size { // no byte needs to be copied
		for _, piece := range p.pieces {
			_, _ = c.Write(piece)
		}
	} else if _, err := io.Copy(c, io.NewSectionReader(body, 0, body.Size())); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "read the body: %v", err)
	}
	return nil
}

// Write appends p. It never fails.
func (c *Checksum) Write(p []byte) (int, error) {
	*c = Checksum(crc32.Update(uint32(*c), castagnoli, p))
	return len(p), nil
}

// String returns the form that S3 and Google use: big-endian, in base64.
func (c *Checksum) String() string {
	return base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint32(nil, uint32(*c)))
}

// CRC32C returns the Checksum of one body, with the error of Checksum.Add.
func CRC32C(body *io.SectionReader) (string, error) {
	var sum Checksum
	err := sum.Add(body)
	return sum.String(), err
}

// free releases the buffers. No request may still be reading them.
func (p *part) free() {
	for _, done := range p.done {
		done()
	}
	*p = part{}
}

// body returns a new reader of the part.
func (p *part) body() *io.SectionReader { return io.NewSectionReader(p, 0, p.size) }

// countReads starts counting the bytes read from the part, and returns the counter.
func (p *part) countReads() *atomic.Int64 {
	p.moved = new(atomic.Int64)
	return p.moved
}

// ReadAt implements io.ReaderAt.
func (p *part) ReadAt(b []byte, off int64) (n int, err error) {
	if p.moved != nil {
		defer func() { p.moved.Add(int64(n)) }()
	}
	for _, piece := range p.pieces {
		if off >= int64(len(piece)) {
			off -= int64(len(piece))
			continue
		}
		n += copy(b[n:], piece[off:])
		if off = 0; n == len(b) {
			return n, nil
		}
	}
	return n, io.EOF
}

// afterCalls returns a function that calls done on its n-th call. It releases a buffer that spans n parts.
func afterCalls(n int64, done func()) func() {
	if n == 1 {
		return done
	}
	var left atomic.Int64
	left.Store(n)
	return func() {
		if left.Add(-1) == 0 {
			done()
		}
	}
}
