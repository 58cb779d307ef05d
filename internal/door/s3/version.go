package s3

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

const nullVersion = vfs.NullVersion

// versionID is that of an object, as clients know it. It stays when the file is changed through
// another door.
func (o *object) versionID() string {
	return cmp.Or(o.id, vfs.VersionID(cmp.Or(o.historyName, o.rec.Version)))
}

// setVersionHeader sets x-amz-version-id if versioning was ever enabled.
func (q *request) setVersionHeader(id string) {
	if q.b.settings.Versioning != "" {
		q.w.Header().Set("X-Amz-Version-Id", id)
	}
}

// setNewVersionHeader reports the id of a new object, unless it is the null version.
func (q *request) setNewVersionHeader(rec *record) {
	if rec.Version != "" {
		q.setVersionHeader(vfs.VersionID(rec.Version))
	}
}

// findVersion looks up a version. It returns NoSuchVersion if there is none, and MethodNotAllowed for a delete marker.
func (q *request) findVersion(key, id string) (*object, error) {
	if id == "" {
		return nil, apiErrorf("InvalidArgument", "Version id cannot be the empty string")
	}
	found, err := q.anyVersion(key, id)
	if err != nil {
		return nil, err
	}
	if found.rec.Deleted {
		return nil, &apiError{
			Code: "MethodNotAllowed", Message: "The specified method is not allowed against this resource: it is a delete marker",
			header: http.Header{"X-Amz-Delete-Marker": {"true"}, "X-Amz-Version-Id": {id}, "Last-Modified": {httpTime(found.attr.Mtime)}},
		}
	}
	return found, nil
}

// anyVersion is findVersion that finds delete markers too. A version that becomes the present one between the look at
// that and the look at the others is in neither. So it is missing only if two searches have seen the same present one.
func (q *request) anyVersion(key, id string) (*object, error) {
	var before fsapi.Ino
	for try := range maxTries {
		found, present, err := q.searchVersion(key, id)
		if found != nil || err != nil {
			return found, err
		}
		if try > 0 && present == before {
			return nil, apiErrorf("NoSuchVersion", "The specified version does not exist: %s of %s", id, key)
		}
		before = present
	}
	return nil, apiErrorf("SlowDown", "Please reduce your request rate: %s is replaced too often", key)
}

// searchVersion looks at the present version of a key, and then at the others. found is nil if none has the id; present
// is 0 if the key has no file.
func (q *request) searchVersion(key, id string) (found *object, present fsapi.Ino, err error) {
	o, err := q.findCurrent(key)
	if err == nil && q.b.settings.Versioning == "" { // it may have come with versions, from another bucket
		err = q.identify(o)
	}
	if err == nil && o.versionID() == id {
		return o, o.attr.Ino, nil
	}
	if err != nil && !isMissing(err) {
		return nil, 0, err
	}
	deleted := err != nil
	if !deleted {
		present = o.attr.Ino
	}
	p, err := locateKey(key)
	if err != nil {
		return nil, 0, err
	}
	err = q.noncurrent(&p, deleted, func(o *object) bool {
		if o.versionID() == id {
			found = o
		}
		return found == nil
	})
	return found, present, err
}

// withDeleteMarker adds the headers of the key's current delete marker, if any, to a NoSuchKey error.
func (q *request) withDeleteMarker(missing error) error {
	p, err := locateKey(q.key)
	if err != nil {
		return err
	}
	out := missing
	err = q.noncurrent(&p, true, func(o *object) bool {
		if o.rec.Deleted {
			e := *toAPIError(missing)
			e.header = http.Header{"X-Amz-Delete-Marker": {"true"}, "X-Amz-Version-Id": {o.versionID()}}
			out = &e
		}
		return false
	})
	return errors.Join(err, out)
}
