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

// Strake authorizes requests as AWS does, which sometimes takes other actions than in MinIO. This file warns of
// the resulting changes in a policy's meaning. It evaluates sample requests by both sets of rules, and reports
// the differences. It never changes a policy.

// operation is a kind of request that MinIO and Strake may authorize differently.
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
	minio     evaluator
	who       *iam.Identity
	bucket    *iam.Document       // the bucket policy under comparison; nil for the identity policy of who
	resources map[string][]string // the affected resources, keyed by the format string of their note
}

// adviceFor returns the change to the policy that would make Strake allow all actions, or "" if it does
// already. owner is true if the user owns the bucket.
func (c *comparison) adviceFor(r *request, owner bool, actions ...string) string {
	for _, action := range actions {
		req := &iam.Request{Action: action, Resource: r.resource(action), Context: r.context}
		switch {
		case c.who.May(req, c.bucket, true) != nil:
			return "do not deny " + action
		case c.who.May(req, c.bucket, owner || c.minio.granted) != nil:
			return "allow " + action
		}
	}
	return ""
}

// record adds a resource to a note. format has one %s, for the list of resources.
func (c *comparison) record(format, resource string) {
	c.resources[format] = append(c.resources[format], resource)
}

func (c *comparison) compareOperation(op *operation, r *request) {
	last := op.ours[len(op.ours)-1]
	before := c.minio.allowsAny(r, op.minio...)
	if last == deleteVersion && !c.minio.isBucketPolicy && c.minio.effect(last, r) == iam.Denied { // MinIO only looks for a Deny of it
		before = false
	}
	switch advice := c.adviceFor(r, false, op.ours...); {
	case before && advice != "":
		c.record(op.name+" are now refused in %s: to keep them, "+advice, r.resource(last))
	case !before && advice == "":
		c.record(op.name+" are now allowed in %s: to refuse them, deny "+last, r.resource(last))
	}
}

// compareMissingKey compares the status for a missing key. MinIO returns 404 if the caller may read the key,
// and Strake if they may list it.
func (c *comparison) compareMissingKey(r *request) {
	missing := *r
	missing.context = maps.Clone(r.context)
	maps.DeleteFunc(missing.context, func(key string, _ []string) bool { return strings.HasPrefix(key, "s3:existingobjecttag/") })
	switch before, advice := c.minio.allowsAny(&missing, getObject), c.adviceFor(missing.with("s3:prefix", r.key), false, listBucket); {
	case before && advice != "":
		c.record("a missing key now gets 403 instead of 404 in %s: to keep 404, "+advice+" on the bucket, which also shows its keys", r.resource(getObject))
	case !before && advice == "":
		c.record("a missing key now gets 404 instead of 403 in %s, as its keys may be listed: nothing needs to be added", r.resource(getObject))
	}
}

func (c *comparison) compareListBuckets(r *request) {
	before := c.minio.allowsAny(r, listAllBuckets) || c.minio.allowsAny(r.with("s3:prefix", "").with("s3:delimiter", "/"), listBucket, "s3:GetBucketLocation")
	advice := []string{c.adviceFor(r, false, listAllBuckets), c.adviceFor(r, false, listBucket)}
	if advice[1] != "" {
		advice[1] += " for every prefix, which also shows the keys"
	}
	if advice = slices.DeleteFunc(advice, func(a string) bool { return a == "" }); before && len(advice) > 0 {
		c.record("ListBuckets now leaves out buckets that MinIO showed, or is refused, in %s: to show them, "+strings.Join(advice, ", and "), r.bucket)
	}
}

// compareOwner looks for rights that come with a new bucket. MinIO's buckets have no owners.
func (c *comparison) compareOwner(r *request) {
	const create = "s3:CreateBucket"
	gained := func(action string) bool { return !c.minio.allowsAny(r, action) && c.adviceFor(r, true, action) == "" }
	if c.adviceFor(r, false, create) == "" &&
		slices.ContainsFunc([]string{getObject, "s3:PutObject", "s3:DeleteObject", "s3:DeleteBucket", putBucketPolicy}, gained) {
		c.record("whoever creates a bucket in %s now has all rights to it: to withhold some, deny them", r.bucket)
	}
}

// notes compares both evaluations for the resources that the policy names and for the bucket other, and returns
// the sorted differences.
func (c *comparison) notes(other string) (notes []string) {
	c.resources = map[string][]string{}
	ops := operations()
	for _, r := range samples(c.minio.rules, other) {
		if c.minio.isBucketPolicy {
			delete(r.context, userKey)
		} else if r.context[userKey] == nil { // the variable expands to itself, so notes quote the policy's spelling
			r = *r.with(userKey, "${"+userKey+"}")
		}
		for i := range ops {
			c.compareOperation(&ops[i], &r)
		}
		if c.compareMissingKey(&r); !c.minio.isBucketPolicy {
			c.compareListBuckets(&r)
			c.compareOwner(&r)
		}
	}
	for format, resources := range c.resources {
		notes = append(notes, fmt.Sprintf(format, summary(resources)))
	}
	return sortedSet(notes)
}

// summary lists the first few resource patterns that no other pattern covers.
func summary(resources []string) string {
	const maxShown = 5
	all := sortedSet(resources)
	list := slices.DeleteFunc(slices.Clone(all), func(p string) bool {
		return slices.ContainsFunc(all, func(wider string) bool { return iam.Covers(wider, p) && !iam.Covers(p, wider) })
	})
	if len(list) > maxShown {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:maxShown], ", "), len(list)-maxShown)
	}
	return strings.Join(list, ", ")
}

// userPolicyChanges describes the differences for a user whose only policy is translated. If the statements
// only deny, it assumes a second policy that allows everything.
func userPolicyChanges(statements []statement, translated []byte) []string {
	who, err := identityWith(translated)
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

// BucketPolicyChanges returns one sentence for each kind of request that Strake and MinIO decide differently
// under a bucket policy, with advice on what to add. It returns nil if Strake rejects the policy.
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
	c := comparison{minio: evaluator{isBucketPolicy: true}, who: iam.Nobody(), bucket: ours}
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
	return append(sortedSet(notes), c.notes(bucket)...)
}

// forUsers describes the new effect of a bucket policy's statement on signed requests, for which MinIO ignores
// it.
func forUsers(denies, public bool) string {
	switch {
	case !public:
		return "statements that name users now apply to them, which MinIO never did: remove those that should not"
	case denies:
		return `what it denies is now denied to users too, not only to anonymous requests: to exempt them, add the condition {"Null": {"aws:username": "true"}}`
	}
	return "what it allows to anonymous requests is now allowed to all users too: nothing needs to be added"
}
