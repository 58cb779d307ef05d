package checkpoint

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"
	"strings"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// blobKind distinguishes checkpoints (all keys at one batch) from groups (consecutive batches). The numbers are stored.
type blobKind uint8

const (
	kindCheckpoint blobKind = 1
	kindGroup      blobKind = 2
)

// Prefix begins the names of all blobs.
const Prefix = "meta/"

// Names of blobs.
const (
	prefixCheckpoint = "meta/c/"
	prefixGroup      = "meta/b/"
	nameKeyring      = "meta/keyring"
)

// blobID is the parsed name of a checkpoint or group. It identifies the same content on every drive.
type blobID struct {
	kind  blobKind
	epoch uint64
	first kv.Seq // equals last for a checkpoint
	last  kv.Seq
}

func (i blobID) name() string {
	if i.kind == kindCheckpoint {
		return fmt.Sprintf("%s%016x-%016x", prefixCheckpoint, i.epoch, uint64(i.last))
	}
	return fmt.Sprintf("%s%016x-%016x-%016x", prefixGroup, i.epoch, uint64(i.first), uint64(i.last))
}

// parseName is the inverse of name. ok is false for any other string.
func parseName(name string) (o blobID, ok bool) {
	var rest string
	if rest, ok = strings.CutPrefix(name, prefixCheckpoint); ok {
		o.kind = kindCheckpoint
	} else if rest, ok = strings.CutPrefix(name, prefixGroup); ok {
		o.kind = kindGroup
	}
	parts := strings.Split(rest, "-")
	if !ok || len(parts) != int(o.kind)+1 {
		return blobID{}, false
	}
	var n [3]uint64
	for i, p := range parts {
		var err error
		if n[i], err = strconv.ParseUint(p, 16, 64); err != nil {
			return blobID{}, false
		}
	}
	o.epoch, o.first, o.last = n[0], kv.Seq(n[1]), kv.Seq(n[len(parts)-1])
	return o, o.first <= o.last && (o.kind == kindCheckpoint || o.first > 0) && o.name() == name
}

// Layout of a blob; FORMAT.md says what each part is.
const (
	magic       = "STRKMETA"
	version     = 1
	headerLen   = 64
	offKind     = 10
	offEpoch    = 12
	offFirst    = 20
	offLast     = 28
	offStamp    = 36
	offSalt     = 44
	offCRC      = 60
	saltLen     = offCRC - offSalt
	blockHeader = 4
)

// header is the head of a blob.
type header struct {
	blobID
	stamp clock.Stamp
	salt  [saltLen]byte
}

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

func (h *header) encode() []byte {
	le := binary.LittleEndian
	b := make([]byte, headerLen)
	copy(b, magic)
	le.PutUint16(b[len(magic):], version)
	b[offKind] = byte(h.kind)
	le.PutUint64(b[offEpoch:], h.epoch)
	le.PutUint64(b[offFirst:], uint64(h.first))
	le.PutUint64(b[offLast:], uint64(h.last))
	le.PutUint64(b[offStamp:], uint64(h.stamp))
	copy(b[offSalt:], h.salt[:])
	le.PutUint32(b[offCRC:], crc32.Checksum(b[:offCRC], castagnoli()))
	return b
}

// decodeHeader returns fsapi.Corrupt for a damaged header, and fsapi.NotSupported if a newer release wrote it.
func decodeHeader(b []byte) (h header, err error) {
	le := binary.LittleEndian
	switch {
	case len(b) < headerLen || string(b[:len(magic)]) != magic:
		return h, fsapi.Errorf(fsapi.Corrupt, "it does not start with %q", magic)
	case le.Uint32(b[offCRC:]) != crc32.Checksum(b[:offCRC], castagnoli()):
		return h, fsapi.Errorf(fsapi.Corrupt, "the checksum of its header is wrong")
	case le.Uint16(b[len(magic):]) != version:
		return h, fsapi.Errorf(fsapi.NotSupported, "it has version %d, this program knows version %d: use a newer release", le.Uint16(b[len(magic):]), version)
	}
	h.kind = blobKind(b[offKind])
	h.epoch = le.Uint64(b[offEpoch:])
	h.first = kv.Seq(le.Uint64(b[offFirst:]))
	h.last = kv.Seq(le.Uint64(b[offLast:]))
	h.stamp = clock.Stamp(le.Uint64(b[offStamp:]))
	copy(h.salt[:], b[offSalt:])
	return h, nil
}

// chainFrom greedily picks a gapless chain of one epoch's groups that continues after batch base, and returns it with
// its last batch.
func chainFrom(base kv.Seq, groups []blobID) (chain []blobID, end kv.Seq) {
	groups = slices.Clone(groups)
	slices.SortFunc(groups, func(a, b blobID) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last))
	})
	end = base
	for i := 0; i < len(groups); {
		best := blobID{}
		for ; i < len(groups) && groups[i].first <= end+1; i++ {
			if groups[i].last > max(end, best.last) {
				best = groups[i]
			}
		}
		if best.last == 0 {
			break
		}
		chain, end = append(chain, best), best.last
	}
	return chain, end
}
