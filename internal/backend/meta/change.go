package meta

import (
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Change events tell watchers and caches what a transaction did. They are committed in the same batch as the change.

const changesVersion = 1

// Emit adds a change event to the transaction. It sets c.Volume, c.Door if that is empty, and what HasOtherNames reads.
func (tx *Tx) Emit(c fsapi.Change) {
	c.Volume = tx.vol
	if c.Door == "" {
		c.Door = tx.door
	}
	if c.Kind == fsapi.ChangeContent {
		if in := tx.loaded.find(c.Ino); in != nil && in.Nlink > 1 {
			c.FromDir = c.Ino
		}
	}
	tx.changes = append(tx.changes, c)
}

func (tx *Tx) emitChange(kind fsapi.ChangeKind, in *Inode, dir fsapi.Ino, name string) {
	tx.Emit(fsapi.Change{Kind: kind, Ino: in.Ino, Type: in.Type, Dir: dir, Name: name})
}

func (tx *Tx) emitRename(in *Inode, from fsapi.Ino, fromName string, to fsapi.Ino, toName string) {
	tx.Emit(fsapi.Change{
		Kind: fsapi.ChangeRename, Ino: in.Ino, Type: in.Type,
		Dir: to, Name: toName, FromDir: from, From: fromName,
	})
}

// Changes returns the changes that the transaction has logged so far. The slice is valid until it ends.
func (tx *Tx) Changes() []fsapi.Change { return tx.changes }

// putChanges writes the transaction's events under a single key that every batch overwrites. Followers of the log thus
// see every event, atomically with its change, while the database stores only the last batch's.
func (tx *Tx) putChanges() {
	if len(tx.changes) == 0 {
		return
	}
	b := append(tx.val[:0], changesVersion)
	for i := range tx.changes {
		b = appendChange(b, &tx.changes[i])
	}
	tx.val = b
	tx.w.Put(changesKey(), b)
}

func changesKey() []byte { return []byte{tabChanges} }

func appendChange(b []byte, c *fsapi.Change) []byte {
	b = append(b, byte(c.Kind), byte(c.Type))
	b = putUint(b, uint64(c.Volume))
	b = putUint(b, uint64(c.Ino))
	b = putUint(b, uint64(c.Dir))
	b = putStr(b, c.Name)
	b = putUint(b, uint64(c.FromDir))
	b = putStr(b, c.From)
	b = putInt(b, c.Off)
	b = putInt(b, c.Len)
	return putStr(b, c.Door)
}

func decodeChanges(key, v []byte) ([]fsapi.Change, error) {
	d := newDecoder(v, changesVersion)
	var list []fsapi.Change
	for len(d.b) > 0 {
		list = append(list, fsapi.Change{
			Kind: fsapi.ChangeKind(d.byte()), Type: fsapi.FileType(d.byte()), Volume: fsapi.VolumeID(d.u32()),
			Ino: fsapi.Ino(d.uint()), Dir: fsapi.Ino(d.uint()), Name: d.str(),
			FromDir: fsapi.Ino(d.uint()), From: d.str(), Off: d.int(), Len: d.int(), Door: d.str(),
		})
	}
	if err := d.finish(key, "change"); err != nil {
		return nil, err
	}
	return list, nil
}

// Changes returns the change events in a batch read from the log, in order.
func Changes(b kv.Batch) ([]fsapi.Change, error) {
	for i := range b.Ops {
		op := &b.Ops[i]
		if op.Kind == kv.OpPut && IsChangesKey(op.Key) {
			return decodeChanges(op.Key, op.Value)
		}
	}
	return nil, nil
}

// IsChangesKey reports whether key is the one that Changes reads.
func IsChangesKey(key []byte) bool { return len(key) == 1 && key[0] == tabChanges }
