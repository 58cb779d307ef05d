package kit

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The lines of the code encode the payload: the version (1 byte), the length of the fields (2), the fields, the
// CRC-32C of all that (4), and zeros to the end of the line.
const (
	version = 1
	headLen = 3
	sumLen  = 4
)

// A field is a tag (1 byte), a length (uvarint) and a value. A reader skips tags that it does not know.
const (
	tagStore = iota + 1
	tagKey
	tagFlags
	tagEngine // its URL; begins a place
	tagDrive  // its name; begins a place
	tagWhere  // this and the next two apply to the most recent place
	tagAccessKey
	tagSecretKey
)

// Bits of tagFlags.
const (
	flagLease = 1 << iota
	flagCluster
)

func checksum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// linesFor is the number of lines of a payload whose fields have n bytes.
func linesFor(n int) int { return (headLen + n + sumLen + lineBytes - 1) / lineBytes }

// payload encodes the kit. It returns fsapi.TooBig if that takes more than maxLines.
func (k *Kit) payload() ([]byte, error) {
	b := []byte{version, 0, 0}
	field := func(tag byte, value string) {
		if value != "" || tag == tagDrive {
			b = append(binary.AppendUvarint(append(b, tag), uint64(len(value))), value...)
		}
	}
	keys := func(p *Place) {
		field(tagAccessKey, p.Keys.AccessKey)
		field(tagSecretKey, p.Keys.SecretKey)
	}
	field(tagStore, string(k.Store[:]))
	field(tagKey, string(k.Key[:]))
	var flags byte
	if k.Lease {
		flags |= flagLease
	}
	if k.Cluster {
		flags |= flagCluster
	}
	if flags != 0 {
		field(tagFlags, string([]byte{flags}))
	}
	if k.Engine.Where != "" {
		field(tagEngine, k.Engine.Where)
		keys(&k.Engine)
	}
	for i := range k.Drives {
		d := &k.Drives[i]
		field(tagDrive, d.Name)
		field(tagWhere, d.Where)
		keys(d)
	}
	n := len(b) - headLen
	lines := linesFor(n)
	if lines > maxLines {
		return nil, fsapi.Errorf(fsapi.TooBig, "the addresses and keys of %d drives do not fit into a recovery kit", len(k.Drives))
	}
	binary.BigEndian.PutUint16(b[1:], uint16(n))
	b = binary.BigEndian.AppendUint32(b, checksum(b))
	return append(b, make([]byte, lines*lineBytes-len(b))...), nil
}

// decodePayload is the inverse of Kit.payload. b must be at least as long as its header states.
func decodePayload(b []byte) (*Kit, error) {
	end := headLen + int(binary.BigEndian.Uint16(b[1:]))
	if binary.BigEndian.Uint32(b[end:]) != checksum(b[:end]) {
		return nil, errMixed()
	}
	k, place := &Kit{}, &Place{}
	malformed := fsapi.Errorf(fsapi.Invalid, "the code of the recovery kit was not written by Strake")
	for rest := b[headLen:end]; len(rest) > 0; {
		n, size := binary.Uvarint(rest[1:])
		if size <= 0 || n > uint64(len(rest)-1-size) {
			return nil, malformed
		}
		place = k.set(place, rest[0], rest[1+size:][:n])
		rest = rest[1+size+int(n):]
	}
	if none := (Kit{}); k.Store == none.Store || k.Key == none.Key {
		return nil, malformed
	}
	return k, nil
}

// set applies one field to the kit or to place, the current Place. It returns the current Place for the next
// field.
func (k *Kit) set(place *Place, tag byte, value []byte) *Place {
	switch tag {
	case tagStore:
		copy(k.Store[:], value)
	case tagKey:
		copy(k.Key[:], value)
	case tagFlags:
		if len(value) > 0 {
			k.Lease, k.Cluster = value[0]&flagLease != 0, value[0]&flagCluster != 0
		}
	case tagEngine:
		k.Engine.Where = string(value)
		return &k.Engine
	case tagDrive:
		k.Drives = append(k.Drives, Place{Name: string(value)})
		return &k.Drives[len(k.Drives)-1]
	case tagWhere:
		place.Where = string(value)
	case tagAccessKey:
		place.Keys.AccessKey = string(value)
	case tagSecretKey:
		place.Keys.SecretKey = string(value)
	}
	return place
}

func errMixed() error {
	return fsapi.Errorf(fsapi.Invalid, "the lines of the code are of different recovery kits: give one kit at a time")
}
