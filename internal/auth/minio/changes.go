package minio

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
)

// Strake decides as Amazon does, and for some requests that takes other rights than MinIO asks for. This file finds
// where that changes the meaning of a policy, by deciding sample requests both ways.

// operation is a kind of request that the two may decide differently.
type operation struct {
	name  string
	minio []string // one of these allows it in MinIO
	ours  []string // Strake needs them all
}

func operations() []operation {
	const put, del, listVersions = "s3:PutObject", "s3:DeleteObject", "s3:ListBucketVersions"
	list := []operation{
		{"reads", []string{getObject}, []string{getObject}},
		{"listings", []string{listBucket}, []string{listBucket}},
		{"uploads with tags", []string{put}, []string{put, "s3:PutObjectTagging"}},
		{"uploads with an ACL such as public-read, which MinIO ignores,", []string{put}, []string{put, "s3:PutObjectAcl"}},
		{"reads by version id", []string{getObject}, []string{getObjectVersion}},
		{"deletions by version id", []string{del}, []string{deleteVersion}},
		{"listings of versions", []string{listVersions, listBucket}, []string{listVersions}},
	}
	for _, verb := range []string{"Get", "Put", "Delete"} {
		list = append(list, operation{
			verb + "ObjectTagging requests by version id", []string{"s3:" + verb + "ObjectTagging"}, []string{"s3:" + verb + "ObjectVersionTagging"},
		})
	}
	return list
}

// comparison collects the changes in the meaning of one policy.
type comparison struct {
	minio  reading
	who    *iam.Identity
	bucket *iam.Document       // nil: it is a policy of who
	places map[string][]string // by the format of their note
}

// lacks returns what the policy needs for Strake to allow all of some actions; "": nothing. owner: the user owns the bucket.
func (c *comparison) lacks(r *request, owner bool, actions ...string) string {
	for _, action := range actions {
		ask := &iam.Request{Action: action, Resource: r.resource(action), Context: r.context}
		switch {
		case c.who.May(ask, c.bucket, true) != nil:
			return "do not deny " + action
		case c.who.May(ask, c.bucket, owner || c.minio.granted) != nil:
			return "allow " + action
		}
	}
	return ""
}

// found records a change. format has one %s, for the places.
func (c *comparison) found(format, place string) {
	c.places[format] = append(c.places[format], place)
}

func (c *comparison) compareOperation(op *operation, r *request) {
	last := op.ours[len(op.ours)-1]
	before := c.minio.allowsAny(r, op.minio...)
	if last == deleteVersion && !c.minio.ofBucket && c.minio.effect(last, r) == iam.Denied { // MinIO only looks for a Deny of it
		before = false
	}
	switch advice := c.lacks(r, false, op.ours...); {
	case before && advice != "":
		c.found(op.name+" are now refused in %s: to keep them, "+advice, r.resource(last))
	case !before && advice == "":
		c.found(op.name+" are now allowed in %s: to refuse them, deny "+last, r.resource(last))
	}
}

// compareMissingKey compares who learns that a key does not exist: in MinIO those who may read it, here those who may list it.
func (c *comparison) compareMissingKey(r *request) {
	missing := *r
	missing.context = maps.Clone(r.context)
	maps.DeleteFunc(missing.context, func(key string, _ []string) bool { return strings.HasPrefix(key, "s3:existingobjecttag/") })
	switch before, advice := c.minio.allowsAny(&missing, getObject), c.lacks(missing.with("s3:prefix", r.key), false, listBucket); {
	case before && advice != "":
		c.found("a missing key now gets 403 instead of 404 in %s: to keep 404, "+advice+" on the bucket, which also shows its keys", r.resource(getObject))
	case !before && advice == "":
		c.found("a missing key now gets 404 instead of 403 in %s, as its keys may be listed: nothing needs to be added", r.resource(getObject))
	}
}

func (c *comparison) compareListBuckets(r *request) {
	before := c.minio.allowsAny(r, listAllBuckets) || c.minio.allowsAny(r.with("s3:prefix", "").with("s3:delimiter", "/"), listBucket, "s3:GetBucketLocation")
	advice := []string{c.lacks(r, false, listAllBuckets), c.lacks(r, false, listBucket)}
	if advice[1] != "" {
		advice[1] += " for every prefix, which also shows the keys"
	}
	if advice = slices.DeleteFunc(advice, func(a string) bool { return a == "" }); before && len(advice) > 0 {
		c.found("ListBuckets now leaves out buckets that MinIO showed, or is refused, in %s: to show them, "+strings.Join(advice, ", and "), r.bucket)
	}
}

// compareOwner looks for rights that come with a new bucket. MinIO's buckets have no owners.
func (c *comparison) compareOwner(r *request) {
	const create = "s3:CreateBucket"
	gained := func(action string) bool { return !c.minio.allowsAny(r, action) && c.lacks(r, true, action) == "" }
	if c.lacks(r, false, create) == "" && slices.ContainsFunc([]string{getObject, "s3:PutObject", "s3:DeleteObject", "s3:DeleteBucket", putBucketPolicy}, gained) {
		c.found("whoever creates a bucket in %s now has all rights to it: to withhold some, deny them", r.bucket)
	}
}

// notes compares the two readings in the places that the policy names, and in the bucket other.
func (c *comparison) notes(other string) (notes []string) {
	c.places = map[string][]string{}
	ops := operations()
	for _, r := range samples(c.minio.rules, other) {
		if c.minio.ofBucket {
			delete(r.context, userKey)
		} else if r.context[userKey] == nil { // with this name, places are reported as the policy has them
			r = *r.with(userKey, "${"+userKey+"}")
		}
		for i := range ops {
			c.compareOperation(&ops[i], &r)
		}
		if c.compareMissingKey(&r); !c.minio.ofBucket {
			c.compareListBuckets(&r)
			c.compareOwner(&r)
		}
	}
	for format, places := range c.places {
		notes = append(notes, fmt.Sprintf(format, summary(places)))
	}
	return set(notes)
}

// summary names the first few places that no other includes.
func summary(places []string) string {
	const most = 5
	all := set(places)
	list := slices.DeleteFunc(slices.Clone(all), func(p string) bool {
		return slices.ContainsFunc(all, func(wider string) bool { return iam.Covers(wider, p) && !iam.Covers(p, wider) })
	})
	if len(list) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:most], ", "), len(list)-most)
	}
	return strings.Join(list, ", ")
}

// userPolicyChanges says what changes for a user whose only policy is the translation of some statements. If they only
// deny, the user has another policy that allows everything.
func userPolicyChanges(statements []statement, translated []byte) []string {
	who, err := holderOf(translated)
	if err != nil { // the import reports it
		return nil
	}
	c := comparison{who: who}
	for i := range statements {
		c.minio.add(&statements[i])
	}
	c.minio.granted = !slices.ContainsFunc(statements, func(s statement) bool { return !s.denies() })
	return c.notes("*")
}

// BucketPolicyChanges says, a sentence each, which requests Strake decides otherwise than MinIO under the same bucket
// policy, and what to add to it. It returns nil for a policy that Strake does not take.
func BucketPolicyChanges(text []byte, bucket string) (notes []string) {
	var doc struct {
		Statement []struct {
			statement
			Principal json.RawMessage
		}
	}
	adapted, _ := iam.Adapt(text, bucket)
	ours, err := iam.ParseBucket(adapted, bucket)
	if err != nil || json.Unmarshal(text, &doc) != nil {
		return nil
	}
	c := comparison{minio: reading{ofBucket: true}, who: iam.Nobody(), bucket: ours}
	for i := range doc.Statement {
		s := &doc.Statement[i]
		public := bytes.Contains(s.Principal, []byte(`"*"`))
		if public {
			c.minio.add(&s.statement)
		}
		notes = append(notes, forUsers(s.denies(), public))
		if _, same := new(translation).conditions(&s.statement); !same {
			notes = append(notes, fmt.Sprintf("statement %d has a condition that holds for other requests here: check it", i+1))
		}
	}
	return append(set(notes), c.notes(bucket)...)
}

// forUsers says what a statement of a bucket policy now does to signed requests, for which MinIO ignores it.
func forUsers(denies, public bool) string {
	switch {
	case !public:
		return "statements that name users now apply to them, which MinIO never did: remove those that should not"
	case denies:
		return `what it denies is now denied to users too, not only to anonymous requests: to exempt them, add the condition {"Null": {"aws:username": "true"}}`
	}
	return "what it allows to anonymous requests is now allowed to all users too: nothing needs to be added"
}
