package s3

import (
	"encoding/xml"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
)

type publicXML struct {
	XMLName xml.Name `xml:"PublicAccessBlockConfiguration"`
	NS      string   `xml:"xmlns,attr,omitempty"`
	access.PublicBlock
}

func (q *request) getPublicBlock() error {
	block := q.b.settings.PublicBlock()
	if block == nil {
		return refuse("NoSuchPublicAccessBlockConfiguration", "The public access block configuration was not found")
	}
	return q.xml(http.StatusOK, publicXML{NS: namespace, PublicBlock: *block})
}

func (q *request) putPublicBlock() error {
	var in publicXML
	if err := q.document(&in); err != nil {
		return err
	}
	if err := q.setRules(func(s *settings) { s.SetPublicBlock(&in.PublicBlock) }); err != nil {
		return err
	}
	return q.empty(http.StatusOK)
}

func (q *request) deletePublicBlock() error {
	if err := q.setRules(func(s *settings) { s.SetPublicBlock(nil) }); err != nil {
		return err
	}
	return q.empty(http.StatusNoContent)
}

// block is what holds for the bucket.
func (b *bucket) block() access.PublicBlock {
	if b == nil {
		return access.PublicBlock{}
	}
	return b.settings.Block()
}

// mayGrant refuses lists that let everybody in where the bucket blocks them.
func (q *request) mayGrant(list []grant) error {
	if q.b.block().BlockACLs && slices.ContainsFunc(list, grant.Public) {
		return refuse("AccessDenied", "The bucket blocks public access control lists")
	}
	return nil
}

// isPublic reports whether a policy lets everybody do something usual.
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
