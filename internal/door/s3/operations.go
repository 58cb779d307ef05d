package s3

import (
	"net/http"

	"github.com/strakefs/strake/internal/transport/wire/s3import"
)

// operation maps a kind of S3 request to its handler and required permission.
type operation struct {
	method        string
	object        bool   // addresses a key, not a bucket
	subresource   string // query parameter that selects it; may be ""
	header        string // header that selects it; may be ""
	action        string // policy action to authorize; "" if the handler does that
	tagged        bool   // action is authorized with the tags in x-amz-tagging
	keysInBody    bool   // the handler authorizes action, with condition keys from the body
	createsBucket bool
	// service marks an operation that addresses no bucket.
	service bool
	// anyNode marks a mutation that need not run on the leader: see Door.servableByAnyNode.
	anyNode bool
	run     func(*request) error
}

// tagKeys returns the policy condition keys for the tags that op takes from the headers.
func (op *operation) tagKeys(h http.Header) map[string][]string {
	if !op.tagged {
		return nil
	}
	list, _ := tagsOfHeader(h.Get("X-Amz-Tagging"), false) // the handler rejects an invalid header
	return requestTags(list)
}

// operations returns the dispatch table. The first match wins.
func operations() []operation {
	const get, put, post, del, head = http.MethodGet, http.MethodPut, http.MethodPost, http.MethodDelete, http.MethodHead
	return []operation{
		{method: get, service: true, subresource: "events", run: serveEvents},
		{method: get, service: true, run: (*request).listBuckets},

		{method: get, subresource: s3import.Query, action: "s3:ListBucketVersions", run: listImported},
		{method: post, subresource: s3import.Query, run: putImportState},
		{method: post, object: true, subresource: s3import.Query, run: importChange},

		{method: get, subresource: "location", action: "s3:GetBucketLocation", run: (*request).getLocation},
		{method: get, subresource: "versioning", action: "s3:GetBucketVersioning", run: (*request).getVersioning},
		{method: put, subresource: "versioning", action: "s3:PutBucketVersioning", run: (*request).putVersioning},
		{method: get, subresource: "policy", action: "s3:GetBucketPolicy", run: (*request).getPolicy},
		{method: put, subresource: "policy", action: "s3:PutBucketPolicy", run: (*request).putPolicy},
		{method: del, subresource: "policy", action: "s3:DeleteBucketPolicy", run: (*request).deletePolicy},
		{method: get, subresource: "policyStatus", action: "s3:GetBucketPolicyStatus", run: (*request).getPolicyStatus},
		{method: get, subresource: "cors", action: "s3:GetBucketCORS", run: (*request).getCORS},
		{method: put, subresource: "cors", action: "s3:PutBucketCORS", run: (*request).putCORS},
		{method: del, subresource: "cors", action: "s3:PutBucketCORS", run: (*request).deleteCORS},
		{method: get, subresource: "tagging", action: "s3:GetBucketTagging", run: (*request).getBucketTags},
		{method: put, subresource: "tagging", action: "s3:PutBucketTagging", run: (*request).putBucketTags},
		{method: del, subresource: "tagging", action: "s3:PutBucketTagging", run: (*request).deleteBucketTags},
		{method: get, subresource: "acl", action: "s3:GetBucketAcl", run: (*request).getBucketACL},
		{method: put, subresource: "acl", action: "s3:PutBucketAcl", run: (*request).putBucketACL},
		{method: get, subresource: "object-lock", action: "s3:GetBucketObjectLockConfiguration", run: (*request).getLock},
		{method: put, subresource: "object-lock", action: "s3:PutBucketObjectLockConfiguration", run: (*request).putLock},
		{method: get, subresource: "encryption", action: "s3:GetEncryptionConfiguration", run: (*request).getEncryption},
		{method: put, subresource: "encryption", action: "s3:PutEncryptionConfiguration", run: (*request).putEncryption},
		{method: del, subresource: "encryption", action: "s3:PutEncryptionConfiguration", run: (*request).deleteEncryption},
		{method: get, subresource: "lifecycle", action: "s3:GetLifecycleConfiguration", run: (*request).getLifecycle},
		{method: put, subresource: "lifecycle", action: "s3:PutLifecycleConfiguration", run: (*request).putLifecycle},
		{method: del, subresource: "lifecycle", action: "s3:PutLifecycleConfiguration", run: (*request).deleteLifecycle},
		{method: get, subresource: "publicAccessBlock", action: "s3:GetBucketPublicAccessBlock", run: (*request).getPublicBlock},
		{method: put, subresource: "publicAccessBlock", action: "s3:PutBucketPublicAccessBlock", run: (*request).putPublicBlock},
		{method: del, subresource: "publicAccessBlock", action: "s3:PutBucketPublicAccessBlock", run: (*request).deletePublicBlock},
		{method: get, subresource: "notification", action: "s3:GetBucketNotification", run: (*request).getNotification},
		{method: put, subresource: "notification", action: "s3:PutBucketNotification", run: (*request).putNotification},
		{method: get, subresource: "website", action: "s3:GetBucketWebsite", run: (*request).getWebsite},
		{method: put, subresource: "website", action: "s3:PutBucketWebsite", run: (*request).putWebsite},
		{method: del, subresource: "website", action: "s3:DeleteBucketWebsite", run: (*request).deleteWebsite},
		{
			method: get, subresource: "replication", action: "s3:GetReplicationConfiguration",
			run: notConfigured("ReplicationConfigurationNotFoundError", "The replication configuration was not found"),
		},
		{method: get, subresource: "ownershipControls", action: "s3:GetBucketOwnershipControls", run: (*request).getOwnership},
		{method: put, subresource: "ownershipControls", action: "s3:PutBucketOwnershipControls", run: (*request).putOwnership},
		{method: del, subresource: "ownershipControls", action: "s3:PutBucketOwnershipControls", run: (*request).deleteOwnership},
		{method: get, subresource: "logging", action: "s3:GetBucketLogging", run: (*request).getLogging},
		{method: get, subresource: "accelerate", action: "s3:GetAccelerateConfiguration", run: (*request).getAcceleration},
		{method: get, subresource: "requestPayment", action: "s3:GetBucketRequestPayment", run: (*request).getPayer},
		{method: get, subresource: "uploads", action: listUploadsAction, run: (*request).listUploads},
		{method: get, subresource: "events", run: serveEvents},
		{method: get, subresource: "versions", action: "s3:ListBucketVersions", run: (*request).listVersions},
		{method: get, subresource: "list-type", action: "s3:ListBucket", run: (*request).listV2},
		{method: get, action: "s3:ListBucket", run: (*request).listV1},
		{method: head, action: "s3:ListBucket", run: (*request).headBucket},
		{method: put, createsBucket: true, action: "s3:CreateBucket", run: (*request).createBucket},
		{method: del, header: "X-Minio-Force-Delete", action: "s3:DeleteBucket", run: forceDeleteBucket},
		{method: del, action: "s3:DeleteBucket", run: (*request).deleteBucket},
		{method: post, subresource: "delete", anyNode: true, run: (*request).deleteObjects},

		{method: get, object: true, subresource: "acl", run: (*request).getObjectACL},
		{method: put, object: true, subresource: "acl", anyNode: true, run: (*request).putObjectACL},
		{method: get, object: true, subresource: "tagging", run: (*request).getTags},
		{method: put, object: true, subresource: "tagging", anyNode: true, run: (*request).putTags},
		{method: del, object: true, subresource: "tagging", anyNode: true, run: (*request).deleteTags},
		{method: get, object: true, subresource: "retention", action: "s3:GetObjectRetention", run: (*request).getRetention},
		{method: put, object: true, subresource: "retention", action: "s3:PutObjectRetention", keysInBody: true, run: (*request).putRetention},
		{method: get, object: true, subresource: "legal-hold", action: "s3:GetObjectLegalHold", run: (*request).getLegalHold},
		{method: put, object: true, subresource: "legal-hold", action: "s3:PutObjectLegalHold", keysInBody: true, run: (*request).putLegalHold},
		{method: get, object: true, subresource: "attributes", run: (*request).getAttributes},
		{method: get, object: true, subresource: "uploadId", action: "s3:ListMultipartUploadParts", run: (*request).listParts},
		{
			method: put, object: true, subresource: "uploadId", header: "X-Amz-Copy-Source", action: "s3:PutObject", anyNode: true,
			run: (*request).copyPart,
		},
		{method: put, object: true, subresource: "uploadId", action: "s3:PutObject", anyNode: true, run: (*request).putPart},
		{method: post, object: true, subresource: "uploads", action: "s3:PutObject", tagged: true, anyNode: true, run: (*request).createUpload},
		{method: post, object: true, subresource: "uploadId", action: "s3:PutObject", run: (*request).completeUpload},
		{method: del, object: true, subresource: "uploadId", action: "s3:AbortMultipartUpload", run: (*request).abortUpload},
		{method: get, object: true, run: (*request).getObject},
		{method: head, object: true, run: (*request).getObject},
		{method: put, object: true, header: "X-Amz-Copy-Source", anyNode: true, run: (*request).copyObject},
		{method: put, object: true, anyNode: true, run: (*request).putObject},
		{method: del, object: true, anyNode: true, run: (*request).deleteObject},
	}
}

// notConfigured returns a handler that reports an unsupported setting as unset, because tools query every setting.
func notConfigured(code, message string) func(*request) error {
	return func(*request) error { return apiErrorf(code, "%s", message) }
}

// selectOperation returns the request's operation. It rejects unsupported headers and parameters.
func (q *request) selectOperation() (*operation, error) {
	op := matchOperation(q)
	if err := q.filter.check(op, q.r.Header, q.query); err != nil {
		return nil, err
	}
	if op.run == nil {
		return nil, &apiError{
			Code: "MethodNotAllowed", Message: "The specified method is not allowed against this resource.",
			header: http.Header{"Allow": {"GET, HEAD, PUT, POST, DELETE"}},
		}
	}
	return op, nil
}

// matchOperation finds the operation of a request. Its run is nil if there is none.
func matchOperation(q *request) *operation {
	for i := range q.ops {
		op := &q.ops[i]
		if op.method == q.r.Method && op.service == (q.bucketName == "") && op.object == (q.key != "" && !op.service) &&
			(op.subresource == "" || q.query.Has(op.subresource)) && (op.header == "" || q.r.Header[op.header] != nil) {
			return op
		}
	}
	return &operation{method: q.r.Method, object: q.key != ""}
}
