package s3

import (
	"errors"
	"maps"
	"strings"

	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// findAuthorized returns the requested version if action is allowed on it. action is the name for the current version.
// newTags are the tags that the request sets, if any.
func (q *request) findAuthorized(action string, newTags []objectmeta.Tag) (*keyspace.Object, error) {
	if q.query.Has("versionId") {
		action = versionAction(action)
	}
	o, err := q.findRequested()
	if err != nil && !isMissing(err) {
		return nil, err
	}
	var tags map[string][]string
	granted := false
	if o != nil {
		tags, granted = existingTags(o.Record.Tags), q.bucket.authorizer.ObjectGrants(q.user, action, o.Record.Grants)
		maps.Copy(tags, requestTags(newTags))
	}
	if err != nil { // only users who may list learn that a key is missing
		if q.authorizeWith("s3:ListBucket", "", map[string][]string{"s3:prefix": {q.key}}, false) != nil {
			return nil, apiErrorf("AccessDenied", "Access Denied")
		}
		return nil, err
	}
	if o.Noncurrent && q.user.HasShares() { // a share does not cover the versions from before it was granted
		then := *q
		if then.user, err = q.bucket.authorizer.AsOf(q.user, &o.Attr); err == nil {
			err = then.authorizeWith(action, q.key, tags, granted)
		}
		if err != nil {
			return nil, err
		}
	}
	return o, q.authorizeWith(action, q.key, tags, granted)
}

// isMissing reports whether err means that a key or version does not exist or is a delete marker.
func isMissing(err error) bool {
	var why *apiError
	return keyspace.IsMissing(err) || errors.As(err, &why) && (why.Code == "NoSuchKey" || why.Code == "MethodNotAllowed")
}

// findRequested returns the version named by versionId, or else the current one.
func (q *request) findRequested() (*keyspace.Object, error) {
	if !q.query.Has("versionId") {
		o, err := q.keys().Find(q.ctx, q.key)
		if err != nil && isMissing(err) && q.bucket.settings.Versioning != "" {
			return nil, q.withDeleteMarker(err)
		}
		return o, err
	}
	return q.findVersion(q.key, q.query.Get("versionId"))
}

// versionAction returns the variant of action for requests with a versionId.
func versionAction(action string) string {
	switch action {
	case "s3:GetObject", "s3:DeleteObject":
		return action + "Version"
	case "s3:GetObjectAcl", "s3:PutObjectAcl", "s3:GetObjectTagging", "s3:PutObjectTagging", "s3:DeleteObjectTagging",
		"s3:GetObjectAttributes":
		return strings.Replace(action, "Object", "ObjectVersion", 1)
	}
	return action
}

// updateRecord changes the record of the requested object. If the object changed concurrently, it looks it up,
// authorizes action again and retries.
func (q *request) updateRecord(o *keyspace.Object, action string, newTags []objectmeta.Tag, change func(*objectmeta.Record)) error {
	for try := 0; ; try++ {
		err := q.tryUpdateRecord(o, change)
		if err == nil || !keyspace.LostRace(err) || try == keyspace.MaxTries {
			return err
		}
		latest, err := q.findAuthorized(action, newTags)
		if err != nil {
			return err
		}
		*o = *latest
	}
}

// tryUpdateRecord makes one compare-and-swap of o's record, the extended attribute with its S3 metadata, and syncs it.
// It fails with a keyspace.LostRace error if o changed after its lookup.
func (q *request) tryUpdateRecord(o *keyspace.Object, change func(*objectmeta.Record)) error {
	change(&o.Record)
	if err := q.keys().SaveRecord(q.ctx, q.cred, o); err != nil {
		return err
	}
	return q.syncBucket()
}
