package s3

import (
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
)

// userMetadata returns the metadata that MinIO's listings and events include.
func (r *record) userMetadata() map[string]string {
	m := map[string]string{}
	if r.Type != "" {
		m["content-type"] = r.Type
	}
	for name, v := range r.Meta {
		m[http.CanonicalHeaderKey("x-amz-meta-"+name)] = v
	}
	return m
}

// isAllowedOn evaluates the access policies for an object other than the request's own.
func isAllowedOn(q *request, user *iam.Identity, b *bucket, action string, o *object) bool {
	key, rec := o.key, &o.rec
	if o.historyName != "" {
		action = versionAction(action)
	}
	r := &iam.Request{Action: action, Resource: b.name + "/" + key, Context: q.conditionKeys()}
	maps.Copy(r.Context, existingTags(rec.Tags))
	return b.rules.May(user, r, b.rules.ObjectGrants(user, action, rec.Grants)) == nil
}

// mayReadMetadata reports whether a user could read an object, and so its metadata.
func mayReadMetadata(q *request, user *iam.Identity, b *bucket, o *object) bool {
	const read = 4
	return isAllowedOn(q, user, b, access.GetObject, o) && b.fs.Access(q.ctx, b.rules.Cred(user, user.As(door)), o.attr.Ino, read) == nil
}

// elementName matches metadata names that are valid XML element names.
var elementName = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)

// appendMetadata adds the elements that a listing with ?metadata=true has for a key, as far as the user may read them.
func appendMetadata(b []byte, q *request, o *object) []byte {
	if !mayReadMetadata(q, q.user, q.b, o) {
		return b
	}
	b = append(b, "<UserMetadata>"...)
	m := o.rec.userMetadata()
	for _, name := range slices.Sorted(maps.Keys(m)) {
		if elementName.MatchString(name) {
			b = append(appendText(append(b, "<"+name+">"...), m[name]), "</"+name+">"...)
		}
	}
	b = append(b, "</UserMetadata>"...)
	if len(o.rec.Tags) == 0 || !isAllowedOn(q, q.user, q.b, "s3:GetObjectTagging", o) {
		return b
	}
	tags := url.Values{}
	for _, t := range o.rec.Tags {
		tags.Set(t.Key, t.Value)
	}
	return append(appendText(append(b, "<UserTags>"...), tags.Encode()), "</UserTags>"...)
}
