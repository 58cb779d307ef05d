package s3

import (
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// setVersionHeader sets x-amz-version-id if versioning was ever enabled.
func (q *request) setVersionHeader(id string) {
	if q.bucket.settings.Versioning != "" {
		q.w.Header().Set("X-Amz-Version-Id", id)
	}
}

// isUnshownSave reports whether a mount might still replace o without keeping it: see keyspace.Bucket.Show.
func (b *bucket) isUnshownSave(o *keyspace.Object) bool {
	return b.settings.Versioning != "" && o.IsUnshownSave(b.settings.versioningEnabled())
}

// mayShowID reports whether the bucket has version ids, and makes sure that the one of o stays valid.
func (q *request) mayShowID(o *keyspace.Object) bool {
	return q.bucket.settings.Versioning != "" && (!q.bucket.isUnshownSave(o) || q.keys().Show(q.ctx, o))
}

// showVersion sets x-amz-version-id for an object that was looked up, if mayShowID.
func (q *request) showVersion(o *keyspace.Object) {
	if q.mayShowID(o) {
		q.setVersionHeader(o.ID)
	}
}

// setNewVersionHeader reports the id of a new object, unless it is the null version.
func (q *request) setNewVersionHeader(rec *record) {
	if rec.Version != "" {
		q.setVersionHeader(objectmeta.VersionID(rec.Version))
	}
}

// findVersion looks up a version. It returns NoSuchVersion if there is none, and MethodNotAllowed for a delete marker.
func (q *request) findVersion(key, id string) (*keyspace.Object, error) {
	if id == "" {
		return nil, apiErrorf("InvalidArgument", "Version id cannot be the empty string")
	}
	found, err := q.keys().FindVersion(q.ctx, key, id)
	if err != nil {
		return nil, err
	}
	if found.Record.IsDeleteMarker {
		return nil, &apiError{
			Code: "MethodNotAllowed", Message: "The specified method is not allowed against this resource: it is a delete marker",
			header: http.Header{"X-Amz-Delete-Marker": {"true"}, "X-Amz-Version-Id": {id}, "Last-Modified": {httpTime(found.Attr.Mtime)}},
		}
	}
	return found, nil
}

// withDeleteMarker adds the headers of the key's current delete marker, if any, to a NoSuchKey error.
func (q *request) withDeleteMarker(missing error) error {
	marker, err := q.keys().DeleteMarker(q.ctx, q.key)
	if marker == nil {
		return errors.Join(err, missing)
	}
	e := *toAPIError(missing)
	e.header = http.Header{"X-Amz-Delete-Marker": {"true"}, "X-Amz-Version-Id": {marker.ID}}
	return &e
}
