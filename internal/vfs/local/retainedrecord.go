package local

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// setRetainedObjectRecord sets the S3 object record of a file that may be under retention. Retention does not cover an object's
// tags, its ACL or the tag hash of an import, so those fields may change. Any other difference returns fsapi.Immutable.
func setRetainedObjectRecord(tx *meta.Tx, in *meta.Inode, value []byte) error {
	errRetained := tx.Mutable(in)
	if errRetained == nil {
		return tx.SetXattr(in, vfs.ObjectXattr, value)
	}
	if fsapi.KindOf(errRetained) != fsapi.Immutable {
		return errRetained
	}
	stored, err := tx.Xattr(in.Ino, vfs.ObjectXattr)
	if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
		return err
	}
	old, known := parseObjectRecord(stored)
	updated, valid := parseObjectRecord(value)
	if !valid || !known && len(stored) > 0 {
		return errRetained
	}
	old.stamp = cmp.Or(old.stamp, vfs.NoContent) // of a file that had no record
	for _, name := range []string{"tags", "grants", "origin_tags"} {
		delete(old.fields, name)
		if label, ok := updated.fields[name]; ok {
			old.fields[name] = label
		}
	}
	if old.stamp != updated.stamp || !maps.EqualFunc(old.fields, updated.fields, sameJSON) {
		return errRetained
	}
	if value, err = old.encode(); err != nil { // all other fields keep their stored bytes
		return err
	}
	return tx.SetXattrRetained(in, vfs.ObjectXattr, value)
}

// sameJSON reports whether two JSON texts encode the same value.
func sameJSON(a, b json.RawMessage) bool {
	var values [2]any
	for i, text := range []json.RawMessage{a, b} {
		d := json.NewDecoder(bytes.NewReader(text))
		d.UseNumber() // sizes and stamps do not fit a float64
		if d.Decode(&values[i]) != nil {
			return false
		}
	}
	return reflect.DeepEqual(values[0], values[1])
}
