package meta

import (
	"bytes"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Entry is what one key of a volume's tree holds in one state of it. Entries are
// how a tree travels to another store: names, inode numbers and all else are the
// same there. Numbers of volumes and places of chunks are a store's own.
type Entry struct {
	// Key is a key as KEYS.md has it, without the volume: its table, and the rest.
	Key []byte
	// Value is what it holds; nil: nothing, or no more.
	Value []byte
}

// Entries are of the tables that snapshots see, but for policies and quotas, which
// each store has of its own; and of tabUsage, without a value, for a directory that
// is no more. With Between.Trash there are the records of removals, too.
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
	case tabUnlinked:
		return rest > 16 && rest <= 16+fsapi.MaxName && e.Value != nil
	case tabUsage:
		return rest == 0 && e.Value == nil
	}
	return false
}

const entryInoLen = 9

// Ino is the inode, or the directory, that an entry belongs to.
func (e *Entry) Ino() fsapi.Ino { return fsapi.Ino(keyU64(e.Key, 1)) }

// key is the entry's key in a volume.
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

// Extent is the extent that an entry holds; ok is false where it holds none. That of
// a small file has its chunk in Inline: as it is stored in the store that it is from,
// and as plain bytes on the way.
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

// AppendEntries writes entries as they travel: for each, uv length of the key, the
// key, uv 0 where it holds nothing, else uv length of the value and one, the value.
func AppendEntries(b []byte, list []Entry) []byte {
	for i := range list {
		e := &list[i]
		b = append(putUint(b, uint64(len(e.Key))), e.Key...)
		if e.Value == nil {
			b = putUint(b, 0)
			continue
		}
		b = append(putUint(b, uint64(len(e.Value))+1), e.Value...)
	}
	return b
}

// ReadEntries undoes AppendEntries: fsapi.Corrupt. What it returns aliases b.
func ReadEntries(b []byte) ([]Entry, error) {
	d := dec{b: b}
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
		list = append(list, e)
	}
	if d.bad {
		return nil, errEntry(nil)
	}
	return list, nil
}

// Mark is how far a walk over entries has come; nil: it begins. It stays good for as long as
// both states are there.
type Mark []byte

// place is what a mark says: the pass, the key that was dealt with last, without its
// volume, and within an inode that came back the last of its own.
type place struct {
	pass int
	key  []byte
	sub  []byte
}

func (m Mark) place() (p place, err error) {
	if len(m) == 0 {
		return p, nil
	}
	d := dec{b: m}
	p = place{pass: int(d.byte()), key: d.bytes(), sub: d.bytes()}
	if !d.done() || p.pass > len(entryPasses) {
		return p, fsapi.Errorf(fsapi.Invalid, "%x marks no place among the entries of a volume", []byte(m))
	}
	return p, nil
}

func (p place) mark() Mark {
	b := append(putUint([]byte{byte(p.pass)}, uint64(len(p.key))), p.key...)
	return append(putUint(b, uint64(len(p.sub))), p.sub...)
}

// sameValue reports whether two values of a key say the same, wherever chunks lie.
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
