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

// relabel sets the ObjectXattr of a file for vfs.RoleKeeper. Retention does not cover the tags and the ACL of an
// object, so these fields of a retained file's record may change, and an import's hash of the tags. Any other difference is fsapi.Immutable.
func relabel(tx *meta.Tx, in *meta.Inode, value []byte) error {
	retained := tx.Mutable(in)
	if retained == nil {
		return tx.SetXattr(in, vfs.ObjectXattr, value)
	}
	if fsapi.KindOf(retained) != fsapi.Immutable {
		return retained
	}
	stored, err := tx.Xattr(in.Ino, vfs.ObjectXattr)
	if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
		return err
	}
	was, known := parseObjectRecord(stored)
	now, valid := parseObjectRecord(value)
	if !valid || !known && len(stored) > 0 {
		return retained
	}
	was.stamp = cmp.Or(was.stamp, vfs.NoContent) // of a file that had no record
	for _, name := range []string{"tags", "grants", "origin_tags"} {
		delete(was.fields, name)
		if label, ok := now.fields[name]; ok {
			was.fields[name] = label
		}
	}
	if was.stamp != now.stamp || !maps.EqualFunc(was.fields, now.fields, sameJSON) {
		return retained
	}
	if value, err = was.encode(); err != nil { // all other fields keep their stored bytes
		return err
	}
	return tx.SetXattrRetained(in, vfs.ObjectXattr, value)
}

// sameJSON compares two values, however they are spelled.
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
