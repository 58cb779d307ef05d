package s3

import (
	"cmp"
	"encoding/xml"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Ownership controls decide who owns new objects and whether ACLs apply. An owner other than the bucket's is stored both in the
// record and as a grant, so that every door can authorize by the ACL alone. The bucket owner always keeps full access.

type ownershipXML struct {
	XMLName xml.Name           `xml:"OwnershipControls"`
	NS      string             `xml:"xmlns,attr,omitempty"`
	Rules   []ownershipRuleXML `xml:"Rule"`
}

type ownershipRuleXML struct{ ObjectOwnership access.Ownership }

const ownershipChoices = "give BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter"

func errACLsDisabled() error {
	return apiErrorf("AccessControlListNotSupported",
		"The bucket does not allow ACLs: its object ownership is BucketOwnerEnforced. Use a policy")
}

func (q *request) getOwnership() error {
	o := q.bucket.settings.Ownership()
	if o == "" {
		return apiErrorf("OwnershipControlsNotFoundError", "The bucket ownership controls were not found")
	}
	return q.replyXML(http.StatusOK, ownershipXML{NS: namespace, Rules: []ownershipRuleXML{{o}}})
}

func (q *request) putOwnership() error {
	var in ownershipXML
	if err := q.readXML(&in); err != nil {
		return err
	}
	if len(in.Rules) != 1 || !in.Rules[0].ObjectOwnership.Valid() {
		return apiErrorf("MalformedXML", "OwnershipControls needs one Rule with an ObjectOwnership: %s", ownershipChoices)
	}
	var conflict error
	err := q.updateAccessRules(func(s *bucketSettings) {
		conflict = s.changeOwnership(in.Rules[0].ObjectOwnership, q.bucketOwner(q.bucket))
	})
	if err := cmp.Or(err, conflict); err != nil {
		return err
	}
	return q.replyEmpty(http.StatusOK)
}

func (q *request) deleteOwnership() error {
	if err := q.updateAccessRules(func(s *bucketSettings) { s.SetOwnership("") }); err != nil {
		return err
	}
	return q.replyEmpty(http.StatusNoContent)
}

// changeOwnership sets the object ownership, unless that would disable a bucket ACL with grants to other users.
func (s *bucketSettings) changeOwnership(o access.Ownership, owner string) error {
	if o == access.OwnerEnforced && grantsOthers(s.ACL(), owner, owner) {
		return apiErrorf("InvalidBucketAclWithObjectOwnership",
			"Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting: make its ACL private first")
	}
	s.SetOwnership(o)
	return nil
}

// initOwnership gives a new bucket the ownership that the request names.
func (s *bucketSettings) initOwnership(h http.Header) error {
	switch o := access.Ownership(h.Get("X-Amz-Object-Ownership")); {
	case o == "":
		return nil
	case o.Valid():
		return s.changeOwnership(o, s.Owner)
	default:
		return apiErrorf("InvalidArgument", "Invalid x-amz-object-ownership header: %q; %s", o, ownershipChoices)
	}
}

// grantsOthers reports whether a list names anybody but the owners of an object and its bucket.
func grantsOthers(list []objectmeta.Grant, owner, bucketOwner string) bool {
	return slices.ContainsFunc(list, func(g objectmeta.Grant) bool {
		return g.Grantee != iam.CanonicalID(bucketOwner) && g.Grantee != iam.CanonicalID(owner)
	})
}

// objectOwner returns the account that owns an object.
func (q *request) objectOwner(r *objectmeta.Record) string {
	if r.Owner == "" || q.bucket.settings.ACLsOff() {
		return q.bucketOwner(q.bucket)
	}
	return r.Owner
}

// setACL sets the object's ACL. A private ACL is stored as nil only if the bucket owner owns the object.
func setACL(r *objectmeta.Record, list []objectmeta.Grant) {
	if r.Grants = list; list == nil && r.Owner != "" {
		r.Grants = []objectmeta.Grant{grantTo(r.Owner, "FULL_CONTROL")}
	}
}

// assignOwner gives a new object its owner, and the ACL of the request's headers.
func (q *request) assignOwner(r *objectmeta.Record) error {
	bucketOwner, name := q.bucketOwner(q.bucket), q.r.Header.Get("X-Amz-Acl")
	fullControl := name == "bucket-owner-full-control"
	o := q.bucket.settings.Ownership()
	if (o == access.ObjectWriter || o == access.OwnerPreferred && !fullControl) && q.user.Name != "" && q.user.Account() != bucketOwner {
		r.Owner = q.user.Account()
	}
	owner := cmp.Or(r.Owner, bucketOwner)
	list, err := q.parseACLHeaders(owner, bucketOwner)
	if err != nil {
		return err
	}
	if o == access.OwnerEnforced { // only an ACL that changes nothing is accepted
		if grantsOthers(list, owner, bucketOwner) || name != "" && !fullControl && q.user.Account() != bucketOwner {
			return errACLsDisabled()
		}
		return nil
	}
	setACL(r, list)
	if err := q.checkPublicACL(list); err != nil || !grantsOthers(list, owner, bucketOwner) {
		return err
	}
	return q.authorize("s3:PutObjectAcl", q.key) // permission to write does not include granting access
}
