package raft

import (
	"encoding/binary"
	"hash/crc32"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The log is a sequence of files, each named by its number (16 hexadecimal digits) and ".log". Integers are
// little-endian; uvarint is as in encoding/binary, in its shortest form. A file begins with a header:
//
//	offset size
//	0      8    magic "STRKRAFT"
//	8      4    version: 1
//	12     8    file number
//	20     8    valid length of the previous file; 0 if there is none
//	28     4    CRC-32C of the preceding bytes
//
// Frames follow. Each is durable before the next is written:
//
//	0      4    CRC-32C of the rest of the frame
//	4      4    length of the body in bytes
//	8      8    offset of the frame in the file
//	16     n    body
//
// A body holds the complete logState, followed by the new entries:
//
//	uvarint  node, term, vote, commit
//	uvarint  index and term of the last compacted entry
//	uvarint  number of the tables directory
//	uvarint  index of the last applied configuration change
//	uvarint  length of the configuration; a raftpb.ConfState
//	uvarint  index of the last entry; any later entries are truncated
//	uvarint  number of entries in this frame, which end at that index
//	entries: uvarint term, 1 byte raftpb.EntryType, uvarint length, data
const (
	logMagic    = "STRKRAFT"
	logVersion  = 1
	headerLen   = 32
	frameHeader = 16
	maxFrame    = 1 << 30
)

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli()) }

type fileHeader struct {
	number     uint64
	prevLength int64 // valid bytes of the previous file
}

func (h fileHeader) encode() []byte {
	le := binary.LittleEndian
	b := append(make([]byte, 0, headerLen), logMagic...)
	b = le.AppendUint32(b, logVersion)
	b = le.AppendUint64(b, h.number)
	b = le.AppendUint64(b, uint64(h.prevLength))
	return le.AppendUint32(b, checksum(b))
}

// decodeHeader returns fsapi.Corrupt for an invalid header, and fsapi.NotSupported for one that a newer release wrote.
func decodeHeader(b []byte) (h fileHeader, err error) {
	le := binary.LittleEndian
	switch {
	case len(b) < headerLen || string(b[:len(logMagic)]) != logMagic || le.Uint32(b[28:]) != checksum(b[:28]):
		return h, fsapi.Errorf(fsapi.Corrupt, "kv: no header of a Raft log")
	case le.Uint32(b[8:]) != logVersion:
		return h, fsapi.Errorf(fsapi.NotSupported, "kv: a Raft log of version %d; this program knows version %d: use a newer release", le.Uint32(b[8:]), logVersion)
	}
	h = fileHeader{number: le.Uint64(b[12:]), prevLength: int64(le.Uint64(b[20:]))}
	if h.prevLength < 0 {
		return h, fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log has an invalid header")
	}
	return h, nil
}

type logPosition struct{ index, term uint64 }

// logState is a node's persistent state other than the log entries.
type logState struct {
	node      NodeID
	hard      hardState
	compacted logPosition // the log starts after this entry; the tables contain everything up to it
	tablesID  uint64
	confIndex uint64 // index of the last configuration change in conf
	conf      *pb.ConfState
}

// hardState is raftpb.HardState as values.
type hardState struct{ term, vote, commit uint64 }

// frame is one atomic append to the log.
type frame struct {
	logState
	last    uint64 // index of the last entry
	entries []*pb.Entry
}

// span locates an entry's data relative to the start of its frame.
type span struct{ off, len int }

// appendFrame encodes f for writing at the given file offset, and appends the location of each entry's data to spans.
func appendFrame(dst []byte, f *frame, offset int64, spans []span) ([]byte, []span, error) {
	start := len(dst)
	conf, err := proto.Marshal(f.conf)
	if err != nil {
		return dst, spans, fsapi.Wrap(fsapi.Invalid, err, "kv: encode the configuration")
	}
	dst = append(dst, make([]byte, frameHeader)...)
	for _, n := range []uint64{
		uint64(f.node), f.hard.term, f.hard.vote, f.hard.commit, f.compacted.index, f.compacted.term, f.tablesID, f.confIndex, uint64(len(conf)),
	} {
		dst = binary.AppendUvarint(dst, n)
	}
	dst = append(dst, conf...)
	dst = binary.AppendUvarint(dst, f.last)
	dst = binary.AppendUvarint(dst, uint64(len(f.entries)))
	for _, e := range f.entries {
		dst = binary.AppendUvarint(dst, e.GetTerm())
		dst = append(dst, byte(e.GetType()))
		dst = binary.AppendUvarint(dst, uint64(len(e.GetData())))
		spans = append(spans, span{len(dst) - start, len(e.GetData())})
		dst = append(dst, e.GetData()...)
	}
	b := dst[start:]
	if len(b)-frameHeader > maxFrame {
		return dst[:start], spans, fsapi.Errorf(fsapi.TooBig, "kv: %d bytes at once are too many for the Raft log", len(b))
	}
	binary.LittleEndian.PutUint32(b[4:], uint32(len(b)-frameHeader))
	binary.LittleEndian.PutUint64(b[8:], uint64(offset))
	binary.LittleEndian.PutUint32(b, checksum(b[4:]))
	return dst, spans, nil
}

// cutFrame returns the body of the frame at the start of b, which was read from the given file offset. ok is false if
// the frame is incomplete or invalid.
func cutFrame(b []byte, offset int64) (body []byte, ok bool) {
	le := binary.LittleEndian
	if len(b) < frameHeader || le.Uint64(b[8:]) != uint64(offset) {
		return nil, false
	}
	n := int64(le.Uint32(b[4:]))
	if n > maxFrame || n > int64(len(b)-frameHeader) {
		return nil, false
	}
	end := frameHeader + int(n)
	return b[frameHeader:end:end], le.Uint32(b) == checksum(b[4:end])
}

// decodeFrame decodes a frame body and returns the location of each entry's data. The entries alias body.
func decodeFrame(body []byte) (f frame, spans []span, err error) {
	r := decoder{rest: body}
	f.node = NodeID(r.uvarint())
	f.hard = hardState{term: r.uvarint(), vote: r.uvarint(), commit: r.uvarint()}
	f.compacted = logPosition{index: r.uvarint(), term: r.uvarint()}
	f.tablesID, f.confIndex = r.uvarint(), r.uvarint()
	conf := r.bytes()
	f.last = r.uvarint()
	n := r.uvarint()
	if r.bad || n > uint64(len(r.rest)) || n > f.last || f.last < f.compacted.index {
		return f, nil, errInvalidFrame()
	}
	f.conf = &pb.ConfState{}
	if err := proto.Unmarshal(conf, f.conf); err != nil {
		return f, nil, errInvalidFrame()
	}
	for index := f.last - n + 1; index <= f.last && n > 0; index++ {
		e := &pb.Entry{Index: new(index), Term: new(r.uvarint()), Type: pb.EntryType(r.byte()).Enum()}
		e.Data = r.bytes()
		if r.bad {
			return f, nil, errInvalidFrame()
		}
		spans = append(spans, span{frameHeader + len(body) - len(r.rest) - len(e.Data), len(e.Data)})
		f.entries = append(f.entries, e)
	}
	if len(r.rest) > 0 {
		return f, nil, errInvalidFrame()
	}
	return f, spans, nil
}

func errInvalidFrame() error {
	return fsapi.Errorf(fsapi.Corrupt, "kv: the Raft log has an invalid frame")
}

// decoder consumes integers and byte strings. After the first error, bad is set and every read returns zero.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) fail() {
	d.rest, d.bad = nil, true
}

func (d *decoder) uvarint() uint64 {
	n, w := binary.Uvarint(d.rest)
	if w <= 0 || w > 1 && d.rest[w-1] == 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[w:]
	return n
}

func (d *decoder) byte() byte {
	if len(d.rest) == 0 {
		d.fail()
		return 0
	}
	b := d.rest[0]
	d.rest = d.rest[1:]
	return b
}

func (d *decoder) bytes() []byte {
	n := d.uvarint()
	if n > uint64(len(d.rest)) {
		d.fail()
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}
