package s3

import (
	"maps"
	"net/http"
	"regexp"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// MinIO's listings and events can include an object's metadata and tags. They show only what the user may read.

// userMetadata returns the metadata that MinIO's listings and events include.
func userMetadata(r *objectmeta.Record) map[string]string {
	m := map[string]string{}
	if r.ContentType != "" {
		m["content-type"] = r.ContentType
	}
	for name, v := range r.UserMeta {
		m[http.CanonicalHeaderKey("x-amz-meta-"+name)] = v
	}
	return m
}

// isAllowedOn evaluates the access policies for an object other than the request's own.
func isAllowedOn(q *request, user *iam.Identity, b *bucket, action string, o *keyspace.Object) bool {
	key, rec := o.Key, &o.Record
	if o.Noncurrent {
		action = versionAction(action)
	}
	r := &iam.Request{Action: action, Resource: b.name + "/" + key, Context: q.conditionKeys()}
	maps.Copy(r.Context, existingTags(rec.Tags))
	return b.authorizer.May(user, r, b.authorizer.ObjectGrants(user, action, rec.Grants)) == nil
}

// mayReadMetadata reports whether a user could read an object, and so its metadata.
func mayReadMetadata(q *request, user *iam.Identity, b *bucket, o *keyspace.Object) bool {
	const read = 4
	return isAllowedOn(q, user, b, access.GetObject, o) &&
		b.fs.Access(q.ctx, b.authorizer.Cred(user, user.As(doorName)), o.Attr.Ino, read) == nil
}

// safeElementChars matches names whose characters are all safe in an XML element name. The first needs no stricter
// check: every name from userMetadata starts with a letter.
var safeElementChars = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// appendMetadata adds the elements that a listing with ?metadata=true has for a key, as far as the user may read them.
func appendMetadata(b []byte, q *request, o *keyspace.Object) []byte {
	if !mayReadMetadata(q, q.user, q.bucket, o) {
		return b
	}
	b = append(b, "<UserMetadata>"...)
	m := userMetadata(&o.Record)
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if safeElementChars.MatchString(name) {
			b = append(appendText(append(b, "<"+name+">"...), m[name]), "</"+name+">"...)
		}
	}
	b = append(b, "</UserMetadata>"...)
	if len(o.Record.Tags) == 0 || !isAllowedOn(q, q.user, q.bucket, "s3:GetObjectTagging", o) {
		return b
	}
	return append(appendText(append(b, "<UserTags>"...), encodeTags(o.Record.Tags)), "</UserTags>"...)
}
