package tikv

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The byte after a store's prefix selects a table. The values are stored.
const (
	tabBody   = 'b' // 16-byte mark, be32 index -> piece of an object's body
	tabHead   = 'h' // the fencing record
	tabKey    = 'k' // kv key -> tagged value
	tabLong   = 'l' // kv key -> longRef; an index of the values stored in pieces
	tabObject = 'o' // name -> objectRecord
	tabPiece  = 'v' // longID, be32 index -> piece of a value
)

// Every value starts with a tag, also because TiKV cannot store empty values.
const (
	tagInline = 0 // the value follows
	tagLong   = 1 // a longRef follows
)

// pieceBytes is the size of the pieces into which larger values are split. TiKV advises against large values, and each
// scan page is held in memory.
const pieceBytes = 256 << 10

// maxLongValueBytes bounds a value in pieces, in bytes.
const maxLongValueBytes = kv.MaxValueBytes

// keyspace builds the TiKV keys of one store.
type keyspace struct{ prefix []byte }

// newKeyspace terminates name with NUL, so that no store's prefix is a prefix of another's.
func newKeyspace(name string) keyspace { return keyspace{prefix: append([]byte("strake/"+name), 0)} }

func (k keyspace) table(t byte) []byte { return append(slices.Clip(k.prefix), t) }

func (k keyspace) key(t byte, key []byte) []byte {
	b := make([]byte, 0, len(k.prefix)+1+len(key))
	return append(append(append(b, k.prefix...), t), key...)
}

// longRef refers to a value of size bytes that is stored in pieces.
type longRef struct {
	id   longID
	size uint32
}

// longID identifies a long value within a store: the last batch of the transaction that wrote it, and its index in that
// transaction.
type longID struct {
	seq uint64
	n   uint32
}

const longRefSize = 16

func (r longRef) append(dst []byte) []byte {
	return binary.BigEndian.AppendUint32(r.id.append(dst), r.size)
}

func (i longID) append(dst []byte) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, i.seq), i.n)
}

func decodeLongRef(b []byte) (r longRef, err error) {
	if len(b) != longRefSize {
		return r, fsapi.Errorf(fsapi.Corrupt, "kv: reference to a long value of %d bytes instead of %d", len(b), longRefSize)
	}
	r.id.seq, r.id.n = binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:])
	r.size = binary.BigEndian.Uint32(b[12:])
	if r.size <= pieceBytes || r.size > maxLongValueBytes {
		return r, fsapi.Errorf(fsapi.Corrupt, "kv: long value of %d bytes", r.size)
	}
	return r, nil
}

func (k keyspace) pieceKeys(r longRef) [][]byte {
	keys := make([][]byte, 0, (r.size+pieceBytes-1)/pieceBytes)
	for n := range cap(keys) {
		keys = append(keys, binary.BigEndian.AppendUint32(r.id.append(k.table(tabPiece)), uint32(n)))
	}
	return keys
}

// head is the fencing record, which names the current writer. Its encoding is: magic, be64 epoch, 16-byte writer, be64
// takeover time in Unix nanoseconds, writer name.
type head struct {
	epoch      uint64
	writer     writerID
	since      time.Time
	writerName string // for display
}

// writerID is chosen at random by each Open.
type writerID [16]byte

const (
	headMagic          = "STKV1"
	headSize           = len(headMagic) + 8 + 16 + 8
	maxWriterNameBytes = 1 << 10
)

func (h *head) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte(headMagic), h.epoch)
	b = append(b, h.writer[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(h.since.UnixNano()))
	return append(b, h.writerName[:min(len(h.writerName), maxWriterNameBytes)]...)
}

func decodeHead(b []byte) (h head, err error) {
	last := len(headMagic) - 1
	switch {
	case len(b) < headSize || len(b) > headSize+maxWriterNameBytes || string(b[:last]) != headMagic[:last]:
		return h, fsapi.Errorf(fsapi.Corrupt, "kv: the fencing record is damaged")
	case b[last] != headMagic[last]:
		return h, fsapi.Errorf(fsapi.NotSupported, "kv: the store has format %q, which is newer than this program: use a newer one", b[last])
	}
	b = b[len(headMagic):]
	h.epoch = binary.BigEndian.Uint64(b)
	copy(h.writer[:], b[8:])
	h.since = time.Unix(0, int64(binary.BigEndian.Uint64(b[24:])))
	h.writerName = string(b[32:])
	return h, nil
}
