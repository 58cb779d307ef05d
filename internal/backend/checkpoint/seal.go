package checkpoint

import (
	"context"
	"crypto/cipher"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/s2"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
)

// maxPlaintextBytes bounds a block's plaintext in bytes: a group and the largest batch
// fit.
const maxPlaintextBytes = 512 << 20

// aeadOf derives a blob's cipher.
func aeadOf(storeKey []byte, h *header) cipher.AEAD {
	return sealed.Cipher(storeKey, h.salt[:], "strake metadata v1")
}

// sealer compresses and encrypts a blob block by block. Each block authenticates the header, its index and whether it
// is the last, so that reordering and truncation are detected.
type sealer struct {
	aead       cipher.AEAD
	header     []byte
	index      uint64
	compressed []byte // scratch
}

func newSealer(storeKey []byte, h *header) *sealer {
	return &sealer{aead: aeadOf(storeKey, h), header: h.encode()}
}

// appendBlock appends a block, and before the first one the header, to dst.
func (s *sealer) appendBlock(dst, plain []byte, final bool) []byte {
	if s.index == 0 {
		dst = append(dst, s.header...)
	}
	s.compressed = s2.Encode(s.compressed[:cap(s.compressed)], plain)
	dst = binary.LittleEndian.AppendUint32(dst, uint32(len(s.compressed)+s.aead.Overhead()))
	dst = s.aead.Seal(dst, sealed.Nonce(s.index, final), s.compressed, s.header)
	s.index++
	return dst
}

// blobReader reads a blob of a drive, block by block, verifying all of it (verified reads, D8).
type blobReader struct {
	header
	d       drive.Drive
	aead    cipher.AEAD
	raw     []byte // the header as it is stored
	size    int64
	off     int64 // of the next block
	index   uint64
	ahead   []byte             // what was read from off on; in buf
	buf     []byte             // scratch
	plain   []byte             // scratch
	noReuse bool               // returned plaintexts stay valid
	onRead  func([]byte) error // gets the stored bytes after the header, in order and not verified yet; may be nil
}

// openBlob reads a blob's header. Errors name drive and blob.
func openBlob(ctx context.Context, d drive.Drive, o blobID, storeKey []byte) (*blobReader, error) {
	b, err := d.Stat(ctx, o.name())
	if err != nil {
		return nil, readError(err)
	}
	r := &blobReader{d: d, raw: make([]byte, headerLen), size: b.Size, off: headerLen}
	r.blobID = o
	if err := r.readFull(ctx, r.raw, 0); err != nil {
		return nil, err
	}
	h, err := decodeHeader(r.raw)
	if err != nil {
		return nil, r.wrapError(err)
	}
	if h.blobID != o {
		return nil, r.corruptf("its header belongs to %s", h.name())
	}
	r.header, r.aead = h, aeadOf(storeKey, &h)
	return r, nil
}

func (r *blobReader) readFull(ctx context.Context, p []byte, off int64) error {
	n, err := r.d.ReadAt(drive.Uncached(ctx), r.name(), off, p) // a blob that has been read counts as a good copy (D35)
	if n == len(p) {
		return nil
	}
	if errors.Is(err, io.EOF) || err == nil {
		return r.corruptf("it ends within its first %d bytes", off+int64(len(p)))
	}
	return readError(err)
}

// readError gives a bad sector the kind fsapi.Corrupt, so that the blob is replaced like one that does not verify.
func readError(err error) error {
	if fsapi.IsMediaError(err) {
		return fsapi.Errorf(fsapi.Corrupt, "%w", err)
	}
	return err
}

func (r *blobReader) corruptf(format string, args ...any) error {
	return r.wrapError(fsapi.Errorf(fsapi.Corrupt, format, args...))
}

func (r *blobReader) wrapError(err error) error {
	return fsapi.Wrap(fsapi.KindOf(err), err, fmt.Sprintf("drive %s: %s", r.d.Info().Name, r.name()))
}

// nextBlock returns the next block's plaintext, valid until the next call, or
// io.EOF after the last.
func (r *blobReader) nextBlock(ctx context.Context) ([]byte, error) {
	if r.off == r.size && r.index > 0 {
		return nil, io.EOF
	}
	if err := r.readAhead(ctx, blockHeader); err != nil {
		return nil, err
	}
	n := int64(binary.LittleEndian.Uint32(r.ahead))
	end := r.off + blockHeader + n
	if end > r.size || n > maxPlaintextBytes+maxPlaintextBytes/4 {
		return nil, r.corruptf("block %d is cut short", r.index)
	}
	if err := r.readAhead(ctx, blockHeader+n); err != nil {
		return nil, err
	}
	body := r.ahead[blockHeader : blockHeader+n]
	r.ahead = r.ahead[blockHeader+n:]
	packed, err := r.aead.Open(body[:0], sealed.Nonce(r.index, end == r.size), body, r.raw)
	if err != nil {
		return nil, r.corruptf("block %d does not verify", r.index)
	}
	if size, err := s2.DecodedLen(packed); err != nil || size > maxPlaintextBytes {
		return nil, r.corruptf("block %d does not decompress", r.index)
	}
	if r.noReuse {
		r.plain = nil
	}
	if r.plain, err = s2.Decode(r.plain[:cap(r.plain)], packed); err != nil {
		return nil, r.corruptf("block %d does not decompress: %v", r.index, err)
	}
	r.off, r.index = end, r.index+1
	return r.plain, nil
}

// aheadBytes is the read size. A bucket returns this much about as fast as a single block.
const aheadBytes = 4 << 20

// readAhead fills r.ahead with at least n bytes.
func (r *blobReader) readAhead(ctx context.Context, n int64) error {
	have := int64(len(r.ahead))
	if have >= n {
		return nil
	}
	if n > r.size-r.off {
		return r.corruptf("block %d is cut short", r.index)
	}
	want := int(min(max(n, aheadBytes), r.size-r.off))
	buf := slices.Grow(r.buf[:0], want)[:want]
	copy(buf, r.ahead) // they may overlap
	r.buf = buf
	if err := r.readFull(ctx, r.buf[have:], r.off+have); err != nil {
		return err
	}
	r.ahead = r.buf
	if r.onRead != nil {
		return r.onRead(r.buf[have:])
	}
	return nil
}

// forEachBatch calls fn for every batch to the blob's end, checking their numbers.
// A batch is valid during the call only.
func (r *blobReader) forEachBatch(ctx context.Context, fn func(kv.Batch) error) error {
	next := r.first
	for {
		plain, err := r.nextBlock(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		for len(plain) > 0 {
			var b kv.Batch
			if b, plain, err = kv.DecodeBatch(plain); err != nil {
				return r.wrapError(err)
			}
			if b.Seq != next {
				return r.corruptf("it holds batch %d where %d should be", b.Seq, next)
			}
			if r.kind == kindGroup {
				next++
			}
			if err := fn(b); err != nil {
				return err
			}
		}
	}
	if r.kind == kindGroup && next != r.last+1 {
		return r.corruptf("it ends before batch %d", next)
	}
	return nil
}

// verifyBlob reads and authenticates a whole blob.
func verifyBlob(ctx context.Context, d drive.Drive, o blobID, storeKey []byte) error {
	r, err := openBlob(ctx, d, o, storeKey)
	if err != nil {
		return err
	}
	return r.forEachBatch(ctx, func(kv.Batch) error { return nil })
}
