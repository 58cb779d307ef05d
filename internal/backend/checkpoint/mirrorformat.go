package checkpoint

import (
	"encoding/binary"

	"github.com/klauspost/compress/s2"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/sealed"
)

// A mirror file is a sequence of records, each sealed by itself like a group of one block. Files are reused, so any number of
// older records may follow the newest. FORMAT.md has the rules.

// Layout of mirror files.
const (
	prefixMirror            = Prefix + "m/"
	kindMirror     blobKind = 3   // in the header of a record, whose epoch field holds mirrorRecord.run
	recordAlign             = 512 // bytes; a reader finds the records after a damaged one at these offsets
	recordPreamble          = 16  // bytes of plaintext before the batches
)

// mirrorRecord is a run of consecutive batches in a mirror file.
type mirrorRecord struct {
	// run is the engine's last batch when its Mirror started. A crash can leave batches in a mirror file that the engine has lost, and
	// whose numbers it then uses again. The later process has the higher run.
	run     kv.Seq
	before  kv.Position // of the batch before the first
	durable kv.Seq      // the engine's own log had the batches up to it
}

// appendTo seals the record with its batches, and appends it to dst with padding.
func (r mirrorRecord) appendTo(dst, storeKey []byte, batches []kv.LogEntry) []byte {
	size := recordPreamble
	for _, b := range batches {
		size += entryBytes(b)
	}
	plain := binary.LittleEndian.AppendUint64(make([]byte, 0, size), uint64(r.before.Stamp))
	plain = binary.LittleEndian.AppendUint64(plain, uint64(r.durable))
	for _, b := range batches {
		plain = b.AppendTo(plain)
	}
	last, start := batches[len(batches)-1], len(dst)
	h := newHeader(blobID{kindMirror, uint64(r.run), batches[0].Seq, last.Seq}, last.Stamp)
	dst = newSealer(storeKey, &h).appendBlock(dst, plain, true)
	return append(dst, make([]byte, roundUp(len(dst)-start, recordAlign)-(len(dst)-start))...)
}

// entryBytes is at least the size of an encoded batch.
func entryBytes(b kv.LogEntry) int { return len(b.Ops) + 32 }

func roundUp(n, unit int) int { return (n + unit - 1) / unit * unit }

// decodeRecord verifies the record at the start of src. size is its length with padding, or 0 if there is no intact record. The
// batches do not alias src.
func decodeRecord(src, storeKey []byte) (r mirrorRecord, batches []kv.Batch, size int) {
	const bodyAt = headerLen + blockHeader
	if len(src) < bodyAt || string(src[:len(magic)]) != magic {
		return r, nil, 0
	}
	h, err := decodeHeader(src)
	n := int64(binary.LittleEndian.Uint32(src[headerLen:]))
	if err != nil || h.kind != kindMirror || n > int64(len(src)-bodyAt) {
		return r, nil, 0
	}
	packed, err := aeadOf(storeKey, &h).Open(nil, sealed.Nonce(0, true), src[bodyAt:bodyAt+n], src[:headerLen])
	if err != nil {
		return r, nil, 0
	}
	plain, err := s2.Decode(nil, packed)
	if err != nil || len(plain) <= recordPreamble {
		return r, nil, 0
	}
	r = mirrorRecord{
		run:     kv.Seq(h.epoch),
		before:  kv.Position{Seq: h.first - 1, Stamp: clock.Stamp(binary.LittleEndian.Uint64(plain))},
		durable: kv.Seq(binary.LittleEndian.Uint64(plain[8:])),
	}
	for plain = plain[recordPreamble:]; len(plain) > 0; {
		var b kv.Batch
		if b, plain, err = kv.DecodeBatch(plain); err != nil || b.Seq != h.first+kv.Seq(len(batches)) {
			return r, nil, 0
		}
		batches = append(batches, b)
	}
	return r, batches, roundUp(bodyAt+int(n), recordAlign)
}
