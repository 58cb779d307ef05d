package meta

import (
	"bytes"
	"math"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Entry is the unit of volume replication: one key of the tree and its value. Names, inode numbers and attributes are
// identical in the replica; volume ids and chunk locations are local to each store.
type Entry struct {
	// Key is a key as in KEYS.md, without the volume id.
	Key []byte
	// Value is nil if the key is to be deleted.
	Value []byte
	// Left is how long the lock in a retention attribute still lasts: see age.Reading.Left.
	Left time.Duration
}

// valid reports whether the key is well formed and may be replicated. That covers the versioned tables except policies
// and quotas, tabUsage without a value (a deleted directory), and the trash's removal records.
func (e *Entry) valid() bool {
	if len(e.Key) < entryInoLen {
		return false
	}
	rest := len(e.Key) - entryInoLen
	switch e.Key[0] {
	case tabDentry, tabXattr:
		return rest > 0 && rest <= fsapi.MaxName
	case tabInode:
		return rest == 0
	case tabLink:
		return rest > 8 && rest <= 8+fsapi.MaxName
	case tabSubdir, tabExtent:
		return rest == 8
	case tabTrash:
		return rest == 8 && e.Value != nil
	case tabRemovedLink:
		return rest > 16 && rest <= 16+fsapi.MaxName && e.Value != nil
	case tabUsage:
		return rest == 0 && e.Value == nil
	}
	return false
}

const entryInoLen = 9

// Ino returns the inode or directory that the entry belongs to.
func (e *Entry) Ino() fsapi.Ino { return fsapi.Ino(keyU64(e.Key, 1)) }

// isRetention reports whether a valid entry is a file's retention attribute.
func (e *Entry) isRetention() bool {
	return e.Key[0] == tabXattr && string(e.Key[entryInoLen:]) == fsapi.RetentionXattr
}

// key returns the entry's full key in a volume.
func (e *Entry) key(b []byte, vol fsapi.VolumeID) []byte {
	return append(volKey(b, e.Key[0], vol), e.Key[1:]...)
}

func entryOf(k, v []byte) Entry {
	key := append(append(make([]byte, 0, len(k)-4), k[0]), k[volKeyLen:]...)
	if v == nil {
		return Entry{Key: key}
	}
	return Entry{Key: key, Value: append(make([]byte, 0, len(v)), v...)}
}

// Extent decodes the entry's extent; ok is false if it has none. Inline data is sealed as read from a store, and
// plaintext in transit.
func (e *Entry) Extent() (x fsapi.Extent, ok bool, err error) {
	if !e.valid() {
		return x, false, errEntry(e.Key)
	}
	if e.Key[0] != tabExtent || e.Value == nil {
		return x, false, nil
	}
	x, err = decodeExtent(e.key(nil, 0), e.Value)
	return x, err == nil, err
}

// SetExtent replaces the extent that an entry holds by one of the same range.
func (e *Entry) SetExtent(x *fsapi.Extent) { e.Value = appendExtent(nil, x) }

func errEntry(key []byte) error {
	return fsapi.Errorf(fsapi.Corrupt, "%s is not a key of a volume's tree that this version knows: use the same version of Strake at both ends", keyText(key))
}

// AppendEntries encodes entries for the wire. Each is a length-prefixed key, then uvarint 0 for a nil value or uvarint
// len(value)+1 followed by the value.
//
// Left follows its entry as the deletion of an xattr that no file has, which releases before 0.27.0 apply without
// effect. The xattr's name is a zero byte, then uvarint nanoseconds.
func AppendEntries(b []byte, list []Entry) []byte {
	for i := range list {
		e := &list[i]
		b = append(putUint(b, uint64(len(e.Key))), e.Key...)
		if e.Value == nil {
			b = putUint(b, 0)
			continue
		}
		b = append(putUint(b, uint64(len(e.Value))+1), e.Value...)
		if e.Left > 0 {
			b = AppendEntries(b, []Entry{{Key: putUint(e.leftKeyPrefix(), uint64(e.Left))}})
		}
	}
	return b
}

func (e *Entry) leftKeyPrefix() []byte { return append(e.Key[:entryInoLen:entryInoLen], 0) }

// readLeft reports whether the entry that follows e on the wire is e.Left, and sets that.
func (e *Entry) readLeft(next *Entry) bool {
	if !e.isRetention() || e.Value == nil || next.Value != nil {
		return false
	}
	number, ok := bytes.CutPrefix(next.Key, e.leftKeyPrefix())
	d := decoder{b: number}
	left := d.atMost(math.MaxInt64)
	if ok = ok && d.done(); ok {
		e.Left = time.Duration(left)
	}
	return ok
}

// ReadEntries decodes the output of AppendEntries, or returns fsapi.Corrupt. The result aliases b.
func ReadEntries(b []byte) ([]Entry, error) {
	d := decoder{b: b}
	var list []Entry
	for len(d.b) > 0 {
		e := Entry{Key: d.bytes()}
		if n := d.uint(); n > uint64(len(d.b))+1 {
			d.fail()
		} else if n > 0 {
			e.Value = d.take(int(n - 1))
		}
		if d.bad || !e.valid() {
			return nil, errEntry(e.Key)
		}
		if len(list) == 0 || !list[len(list)-1].readLeft(&e) {
			list = append(list, e)
		}
	}
	if d.bad {
		return nil, errEntry(nil)
	}
	return list, nil
}

// Cursor is an opaque resume token for ReplicationEntries; nil starts at the beginning. It is valid as long as both
// snapshots exist.
type Cursor []byte

// scanCursor is a decoded Cursor: the index into entryPasses, the last key visited (without table and volume), and the
// last record sent of a relinked inode.
type scanCursor struct {
	pass       int
	key        []byte
	lastRecord []byte
}

func (c Cursor) decode() (p scanCursor, err error) {
	if len(c) == 0 {
		return p, nil
	}
	d := decoder{b: c}
	p = scanCursor{pass: int(d.byte()), key: d.bytes(), lastRecord: d.bytes()}
	if !d.done() || p.pass > len(entryPasses) {
		return p, fsapi.Errorf(fsapi.Invalid, "%x is not a valid replication resume token", []byte(c))
	}
	return p, nil
}

func (c scanCursor) encode() Cursor {
	b := append(putUint([]byte{byte(c.pass)}, uint64(len(c.key))), c.key...)
	return append(putUint(b, uint64(len(c.lastRecord))), c.lastRecord...)
}

// sameValue reports whether two values of a key are equal, ignoring chunk locations.
func sameValue(key, a, b []byte) bool {
	switch {
	case (a == nil) != (b == nil):
		return false
	case bytes.Equal(a, b):
		return true
	case key[0] != tabExtent:
		return false
	}
	x, err := decodeExtent(key, a)
	if err != nil {
		return false
	}
	y, err := decodeExtent(key, b)
	return err == nil && sameExtent(x, y) && x.ChunkLen == y.ChunkLen
}
