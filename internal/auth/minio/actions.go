package minio

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
)

const (
	getObject        = "s3:GetObject"
	getObjectVersion = "s3:GetObjectVersion"
	deleteVersion    = "s3:DeleteObjectVersion"
	listBucket       = "s3:ListBucket"
	listAllBuckets   = "s3:ListAllMyBuckets"
	putBucketPolicy  = "s3:PutBucketPolicy"
)

// putObjectACL makes objects public, for which MinIO has only the bucket's policy.
func putObjectACL() []string { return []string{"s3:PutObjectAcl", "s3:PutObjectVersionAcl"} }

// names reports whether MinIO applies the statement to one of its actions.
func (s *statement) names(action string) bool {
	listed := func(p string) bool { return iam.Covers(p, action) || p == getObjectVersion && action == getObject }
	if len(s.Action) > 0 {
		return slices.ContainsFunc(s.Action, listed)
	}
	return len(s.NotAction) > 0 && !slices.ContainsFunc(s.NotAction, listed)
}

// governs reports whether the statement is about the requests for which Strake asks for an action. MinIO asks for
// others: above all, it has the same action for an object and for its versions.
func (s *statement) governs(action string) bool {
	switch action {
	case getObjectVersion:
		return s.names(getObject)
	case deleteVersion:
		return s.names("s3:DeleteObject") || s.denies() && s.names(action)
	case "s3:GetObjectVersionTagging", "s3:PutObjectVersionTagging", "s3:DeleteObjectVersionTagging":
		return s.names(strings.Replace(action, "Version", "", 1))
	case "s3:ListBucketVersions":
		return s.names(action) || s.names(listBucket)
	case "s3:GetObjectAttributes", "s3:GetObjectVersionAttributes":
		if s.denies() {
			return s.names(action) || s.names(getObject)
		}
		return s.names(action) && s.names(getObject)
	case "s3:PutBucketCORS":
		return s.names(action) || s.denies() && s.names("s3:DeleteBucketCors")
	}
	switch {
	case !lacks(action):
		return s.names(action)
	case strings.HasPrefix(action, "s3:Get"):
		return s.names("s3:GetBucketPolicy")
	case slices.Contains(putObjectACL(), action) && !s.denies():
		return s.names(putBucketPolicy) && s.onWholeBuckets()
	}
	return s.names(putBucketPolicy)
}

// lacks reports whether an action is about a setting that MinIO does not have. Some of these open a bucket to others,
// so all go with the right to its policy.
func lacks(action string) bool {
	const topics = "Acl Website Accelerate PublicAccessBlock Analytics Logging Owner RequestPayment IntelligentTiering Inventory Metrics Torrent"
	return slices.ContainsFunc(strings.Fields(topics), func(topic string) bool { return strings.Contains(action, topic) })
}

// ourActions are the statement's actions here, as the shorter of the two lists. Neither has iam.Administrate in its scope.
func (s *statement) ourActions() (in, notIn []string) {
	for _, action := range iam.S3Actions() {
		if s.governs(action) {
			in = append(in, action)
		} else {
			notIn = append(notIn, action)
		}
	}
	switch {
	case len(notIn) == 0:
		return []string{"s3:*"}, nil
	case len(notIn) < len(in):
		return nil, append(notIn, "strake:*", "sts:*")
	}
	return in, nil
}
