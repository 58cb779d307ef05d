package s3

import (
	"encoding/xml"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

type publicXML struct {
	XMLName xml.Name `xml:"PublicAccessBlockConfiguration"`
	NS      string   `xml:"xmlns,attr,omitempty"`
	access.PublicBlock
}

func (q *request) getPublicBlock() error {
	block := q.bucket.settings.PublicBlock()
	if block == nil {
		return apiErrorf("NoSuchPublicAccessBlockConfiguration", "The public access block configuration was not found")
	}
	return q.replyXML(http.StatusOK, publicXML{NS: namespace, PublicBlock: *block})
}

func (q *request) putPublicBlock() error {
	var in publicXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if err := q.updateAccessRules(func(s *bucketSettings) { s.SetPublicBlock(&in.PublicBlock) }); err != nil {
		return err
	}
	return q.replyEmpty(http.StatusOK)
}

func (q *request) deletePublicBlock() error {
	if err := q.updateAccessRules(func(s *bucketSettings) { s.SetPublicBlock(nil) }); err != nil {
		return err
	}
	return q.replyEmpty(http.StatusNoContent)
}

// checkPublicACL rejects a public ACL if the bucket blocks those.
func (q *request) checkPublicACL(list []objectmeta.Grant) error {
	if q.bucket.settings.Block().BlockACLs && slices.ContainsFunc(list, objectmeta.Grant.Public) {
		return apiErrorf("AccessDenied", "The bucket blocks public access control lists")
	}
	return nil
}

// isPublic reports whether a policy lets anonymous users read, write or list.
func isPublic(policy *iam.Document, bucket string) bool {
	for _, action := range []string{"s3:GetObject", "s3:PutObject", "s3:ListBucket"} {
		for _, resource := range []string{bucket, bucket + "/*"} {
			if iam.Nobody().May(&iam.Request{Action: action, Resource: resource}, policy, false) == nil {
				return true
			}
		}
	}
	return false
}
