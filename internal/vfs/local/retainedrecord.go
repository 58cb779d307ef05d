package local

import (
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// setRetainedObjectRecord sets the S3 object record of a file that may be under retention. Retention does not cover an object's
// tags, its ACL or the tag hash of an import, so those fields may change. Any other difference returns fsapi.Immutable.
func setRetainedObjectRecord(tx *meta.Tx, in *meta.Inode, value []byte) error {
	errRetained := tx.CheckMutable(in)
	if errRetained == nil {
		return tx.SetXattr(in, vfs.ObjectXattr, value)
	}
	if fsapi.KindOf(errRetained) != fsapi.Immutable {
		return errRetained
	}
	stored, err := objectXattr(tx, in)
	if err != nil {
		return err
	}
	rec, updated := objectmeta.Parse(stored), objectmeta.Parse(value)
	if len(stored) == 0 {
		rec.Stamp = objectmeta.NoContent
	}
	rec.Tags, rec.Grants, rec.OriginTagsHash = updated.Tags, updated.Grants, updated.OriginTagsHash
	if rec.Stamp == 0 || !rec.Equal(&updated) {
		return errRetained
	}
	if value, err = rec.Encode(); err != nil { // unknown fields keep their stored values
		return err
	}
	return tx.SetXattrRetained(in, vfs.ObjectXattr, value)
}
