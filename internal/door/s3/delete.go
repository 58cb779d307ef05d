package s3

import (
	"encoding/xml"
	"net/http"
	"strings"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// A deletion looks up its key, evaluates the preconditions and commits. It starts over if it loses a race, and is
// durable before the reply.

type deleteResult struct {
	isDeleteMarker bool   // a delete marker was created or deleted
	versionID      string // id of the deleted version or new marker; "" in an unversioned bucket
}

func (q *request) deleteObject() error {
	r, err := q.authorizeAndDelete(q.key, q.query.Get("versionId"), q.query.Has("versionId"), q.r.Header)
	if err == nil && q.blind == nil {
		err = q.syncBucket()
	}
	if err != nil {
		return err
	}
	if r.versionID != "" {
		q.w.Header().Set("X-Amz-Version-Id", r.versionID)
	}
	if r.isDeleteMarker {
		q.w.Header().Set("X-Amz-Delete-Marker", "true")
	}
	return q.replyEmpty(http.StatusNoContent)
}

// authorizeAndDelete deletes a key or one of its versions. A missing one is not an error. The caller must sync.
func (q *request) authorizeAndDelete(key, id string, byVersionID bool, h http.Header) (deleteResult, error) {
	action := "s3:DeleteObject"
	if byVersionID {
		action = "s3:DeleteObjectVersion"
	}
	if err := q.authorize(action, key); err != nil {
		return deleteResult{}, err
	}
	if q.blind != nil {
		return q.blind.delete(q)
	}
	return q.deleteKey(key, id, byVersionID, h)
}

// deleteKey is authorizeAndDelete without the access policy check.
func (q *request) deleteKey(key, id string, byVersionID bool, h http.Header) (deleteResult, error) {
	if byVersionID && id != "" && (q.bucket.settings.Versioning != "" || id != objectmeta.NullVersion || q.mayHaveHistory(key)) {
		return q.deleteVersion(key, id, h)
	}
	for try := 0; ; try++ {
		t, err := q.keys().Resolve(q.ctx, key)
		if err != nil {
			return deleteResult{}, err
		}
		if t.Current == nil && isConditional(h) {
			return deleteResult{}, checkDeleteOfMissingKey(h, t)
		}
		if err := checkDeletePreconditions(h, t.Current); err != nil {
			return deleteResult{}, err
		}
		var r deleteResult
		if q.bucket.settings.Versioning != "" {
			r, err = q.putDeleteMarker(t, h)
		} else if t.Current != nil {
			err = q.keys().Unlink(q.ctx, t.Current, isConditional(h))
		}
		if err == nil || !keyspace.LostRace(err) || try == keyspace.MaxTries {
			return r, err
		}
	}
}

// mayHaveHistory reports whether a key may have noncurrent versions. In an unversioned bucket it has some if its
// directory was moved in from another bucket.
func (q *request) mayHaveHistory(key string) bool {
	marker, err := q.keys().DeleteMarker(q.ctx, key)
	return marker != nil || err != nil
}

// checkDeleteOfMissingKey evaluates a conditional deletion of a key without a current object, which changes nothing. A delete
// marker matches no ETag, size or time.
func checkDeleteOfMissingKey(h http.Header, t *keyspace.Target) error {
	named := strings.Trim(h.Get("If-Match"), "*") + h.Get("X-Amz-If-Match-Size") + h.Get("X-Amz-If-Match-Last-Modified-Time")
	if named != "" && t.NewestVersionName != "" {
		return errPrecondition("the latest version is a delete marker")
	}
	return nil
}

// putDeleteMarker deletes a key of a versioned bucket. A folder object has no versions, and is removed instead.
func (q *request) putDeleteMarker(t *keyspace.Target, h http.Header) (deleteResult, error) {
	if t.CurrentIsFolder() {
		return deleteResult{versionID: objectmeta.NullVersion}, q.keys().Unlink(q.ctx, t.Current, false)
	}
	v := &keyspace.NewVersion{Record: new(objectmeta.Record)}
	if q.importer != nil {
		v.Mtime = &q.importer.Version.Modified
		q.importer.assignVersion(t, v.Record)
	} else if q.bucket.settings.versioningEnabled() {
		v.Record.Version = objectmeta.NewVersionName(q.opts.Clock.Now(), t.NewestVersionName, false)
	}
	result := deleteResult{isDeleteMarker: true, versionID: objectmeta.VersionID(v.Record.Version)}
	return result, q.keys().PutDeleteMarker(q.ctx, t, v, isConditional(h))
}

// deleteVersion permanently deletes a version. If that was the newest, the next one takes its place.
func (q *request) deleteVersion(key, id string, h http.Header) (deleteResult, error) {
	// Clients delete a key's versions in parallel. The lock saves retries.
	done, err := q.locks.LockContext(q.ctx, versionsLock(q.bucket.name, key))
	if err != nil {
		return deleteResult{}, err
	}
	defer done()
	for try := 0; ; try++ {
		o, err := q.keys().FindVersion(q.ctx, key, id)
		if err == nil {
			if err = checkDeletePreconditions(h, o); err == nil && o.Record.IsFolder && !o.Noncurrent {
				return deleteResult{versionID: id}, q.keys().Unlink(q.ctx, o, false)
			}
		}
		if err == nil {
			err = q.releaseGovernance(o)
		}
		if err == nil || keyspace.IsMissing(err) {
			err = q.keys().DeleteVersion(q.ctx, key, id, o, isConditional(h))
		}
		if !keyspace.LostRace(err) || try == keyspace.MaxTries {
			return deleteResult{isDeleteMarker: o != nil && o.Record.IsDeleteMarker, versionID: id}, err
		}
	}
}

// maxDeletes limits the keys of one DeleteObjects request.
const maxDeletes = 1000

// deleteObjects implements DeleteObjects. Each key succeeds or fails on its own.
func (q *request) deleteObjects() error {
	if err := q.preauthorizeDeleteObjects(); err != nil {
		return err
	}
	type objectID struct {
		Key       string
		VersionID string `xml:"VersionId"`
		ETag      string
		Size      string
		Modified  string `xml:"LastModifiedTime"`
	}
	var in struct {
		XMLName xml.Name `xml:"Delete"`
		Quiet   bool
		Object  boundedList[objectID]
	}
	if err := q.readXML(&in); err != nil {
		return err
	}
	if len(in.Object) == 0 || len(in.Object) > maxDeletes {
		return errMalformedXML("give 1 to %d objects", maxDeletes)
	}
	type (
		deletedXML struct {
			Key                   string
			VersionID             string `xml:"VersionId,omitempty"`
			DeleteMarker          bool   `xml:",omitempty"`
			DeleteMarkerVersionID string `xml:"DeleteMarkerVersionId,omitempty"`
		}
		errorXML struct {
			Key       string
			VersionID string `xml:"VersionId,omitempty"`
			Code      string
			Message   string
		}
	)
	var out struct {
		XMLName xml.Name `xml:"http://s3.amazonaws.com/doc/2006-03-01/ DeleteResult"`
		Deleted []deletedXML
		Error   []errorXML
	}
	for _, item := range in.Object {
		h := http.Header{"If-Match": {item.ETag}, "X-Amz-If-Match-Size": {item.Size}, "X-Amz-If-Match-Last-Modified-Time": {item.Modified}}
		id := item.VersionID
		r, err := q.authorizeAndDelete(item.Key, id, id != "", h)
		if err != nil {
			e := toAPIError(err)
			out.Error = append(out.Error, errorXML{item.Key, id, e.Code, e.Message})
			continue
		}
		if in.Quiet {
			continue
		}
		g := deletedXML{Key: item.Key, VersionID: id, DeleteMarker: r.isDeleteMarker}
		if r.isDeleteMarker {
			g.DeleteMarkerVersionID = r.versionID
		}
		out.Deleted = append(out.Deleted, g)
	}
	if err := q.syncBucket(); err != nil {
		return err
	}
	return q.replyXML(http.StatusOK, out)
}

// preauthorizeDeleteObjects rejects DeleteObjects before its body is parsed if the user can delete nothing in the bucket. Each key
// is still authorized separately.
func (q *request) preauthorizeDeleteObjects() error {
	if q.bucket.authorizer.Reachable(q.user) {
		return nil
	}
	err := q.authorize("s3:DeleteObject", "*")
	if err != nil && q.authorize("s3:DeleteObjectVersion", "*") == nil {
		return nil
	}
	return err
}
