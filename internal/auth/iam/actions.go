package iam

import (
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// s3Actions lists AWS's actions on buckets and objects. Doors check only some of them, but policies copied from
// AWS may name the others. Source: Service Authorization Reference, "Actions, resources, and condition keys for
// Amazon S3".
const s3Actions = `
	AbortMultipartUpload BypassGovernanceRetention ListAllMyBuckets ListBucket
	ListBucketMultipartUploads ListBucketVersions ListMultipartUploadParts
	CreateBucket DeleteBucket DeleteBucketPolicy DeleteBucketWebsite
	DeleteObject DeleteObjectTagging DeleteObjectVersion DeleteObjectVersionTagging
	GetAccelerateConfiguration GetAccountPublicAccessBlock GetAnalyticsConfiguration
	GetBucketAcl GetBucketCORS GetBucketLocation GetBucketLogging GetBucketNotification
	GetBucketObjectLockConfiguration GetBucketOwnershipControls GetBucketPolicy
	GetBucketPolicyStatus GetBucketPublicAccessBlock GetBucketRequestPayment
	GetBucketTagging GetBucketVersioning GetBucketWebsite GetEncryptionConfiguration
	GetIntelligentTieringConfiguration GetInventoryConfiguration GetLifecycleConfiguration
	GetMetricsConfiguration GetReplicationConfiguration
	GetObject GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectRetention
	GetObjectTagging GetObjectTorrent GetObjectVersion GetObjectVersionAcl
	GetObjectVersionAttributes GetObjectVersionForReplication GetObjectVersionTagging
	GetObjectVersionTorrent
	PutAccelerateConfiguration PutAccountPublicAccessBlock PutAnalyticsConfiguration
	PutBucketAcl PutBucketCORS PutBucketLogging PutBucketNotification
	PutBucketObjectLockConfiguration PutBucketOwnershipControls PutBucketPolicy
	PutBucketPublicAccessBlock PutBucketRequestPayment PutBucketTagging
	PutBucketVersioning PutBucketWebsite PutEncryptionConfiguration
	PutIntelligentTieringConfiguration PutInventoryConfiguration PutLifecycleConfiguration
	PutMetricsConfiguration PutReplicationConfiguration
	PutObject PutObjectAcl PutObjectLegalHold PutObjectRetention PutObjectTagging
	PutObjectVersionAcl PutObjectVersionTagging
	ObjectOwnerOverrideToBucketOwner ReplicateDelete ReplicateObject ReplicateTags RestoreObject
`

// minioActions lists the S3 actions that MinIO adds. Policies copied from MinIO may name them.
const minioActions = `
	DeleteBucketCors ForceDeleteBucket HeadBucket ListenBucketNotification ListenNotification
	PutObjectFanOut ResetBucketReplicationState
`

// S3Actions returns all S3 actions that a policy may name, such as s3:GetObject.
func S3Actions() []string {
	list := strings.Fields(s3Actions + minioActions)
	for i := range list {
		list[i] = "s3:" + list[i]
	}
	return list
}

// Covers reports whether a pattern in a policy, such as s3:Get*, includes an action.
func Covers(pattern, action string) bool {
	return wildcardMatch(strings.ToLower(pattern), strings.ToLower(action))
}

// CheckActions returns fsapi.Invalid if the policy names an unknown S3 action. A misspelled action would
// silently have no effect, even in a Deny. Policies that are already stored are not checked.
func (d *Document) CheckActions() error {
	known := strings.Fields(strings.ToLower(s3Actions + minioActions))
	for i := range d.statements {
		for _, pattern := range d.statements[i].actions.list {
			name, ok := strings.CutPrefix(pattern, "s3:")
			if ok && !slices.ContainsFunc(known, func(a string) bool { return wildcardMatch(name, a) }) {
				return fsapi.Errorf(fsapi.Invalid,
					"statement %d of the policy: there is no action %q. "+
						"Reading is s3:GetObject, writing s3:PutObject, deleting s3:DeleteObject, and listing s3:ListBucket", i+1, pattern)
			}
		}
	}
	return nil
}
