package minio

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
)

// MinIO and Strake check different actions for some requests. This file computes the actions that make a
// translated statement apply to the same requests as it did in MinIO.

const (
	getObject        = "s3:GetObject"
	getObjectVersion = "s3:GetObjectVersion"
	deleteVersion    = "s3:DeleteObjectVersion"
	listBucket       = "s3:ListBucket"
	listAllBuckets   = "s3:ListAllMyBuckets"
	putBucketPolicy  = "s3:PutBucketPolicy"
)

// putObjectACL returns the actions that can make an object public. In MinIO, only a bucket policy can do that.
func putObjectACL() []string { return []string{"s3:PutObjectAcl", "s3:PutObjectVersionAcl"} }

// matchesInMinIO reports whether MinIO applies the statement to action.
func (s *statement) matchesInMinIO(action string) bool {
	listed := func(p string) bool { return iam.Covers(p, action) || p == getObjectVersion && action == getObject }
	if len(s.Action) > 0 {
		return slices.ContainsFunc(s.Action, listed)
	}
	return len(s.NotAction) > 0 && !slices.ContainsFunc(s.NotAction, listed)
}

// governs reports whether MinIO applies the statement to the requests for which Strake checks action. The main
// difference is that MinIO uses one action for both an object and its versions.
func (s *statement) governs(action string) bool {
	switch action {
	case getObjectVersion:
		return s.matchesInMinIO(getObject)
	case deleteVersion:
		return s.matchesInMinIO("s3:DeleteObject") || s.denies() && s.matchesInMinIO(action)
	case "s3:GetObjectVersionTagging", "s3:PutObjectVersionTagging", "s3:DeleteObjectVersionTagging":
		return s.matchesInMinIO(strings.Replace(action, "Version", "", 1))
	case "s3:ListBucketVersions":
		return s.matchesInMinIO(action) || s.matchesInMinIO(listBucket)
	case "s3:GetObjectAttributes", "s3:GetObjectVersionAttributes":
		if s.denies() {
			return s.matchesInMinIO(action) || s.matchesInMinIO(getObject)
		}
		return s.matchesInMinIO(action) && s.matchesInMinIO(getObject)
	case "s3:PutBucketCORS":
		return s.matchesInMinIO(action) || s.denies() && s.matchesInMinIO("s3:DeleteBucketCors")
	}
	switch {
	case !missingInMinIO(action):
		return s.matchesInMinIO(action)
	case strings.HasPrefix(action, "s3:Get"):
		return s.matchesInMinIO("s3:GetBucketPolicy")
	case slices.Contains(putObjectACL(), action) && !s.denies():
		return s.matchesInMinIO(putBucketPolicy) && s.onWholeBuckets()
	}
	return s.matchesInMinIO(putBucketPolicy)
}

// missingInMinIO reports whether action concerns a setting that MinIO lacks. Some of these settings can open a
// bucket to others, so governs ties them all to the rights to the bucket policy.
func missingInMinIO(action string) bool {
	const topics = "Acl Website Accelerate PublicAccessBlock Analytics Logging Owner RequestPayment IntelligentTiering Inventory Metrics Torrent"
	return slices.ContainsFunc(strings.Fields(topics), func(topic string) bool { return strings.Contains(action, topic) })
}

// ourActions returns the translated Action or NotAction list, whichever is shorter. Neither covers
// iam.Administrate.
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
