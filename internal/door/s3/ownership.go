package s3

import (
	"cmp"
	"encoding/xml"
	"net/http"
	"slices"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
)

// Ownership controls say who owns new objects, and whether ACLs count. An owner other than the bucket's is a name in
// the record and a grant in the ACL, so that every door decides by the ACL alone. The bucket's owner never loses a right.

type ownershipXML struct {
	XMLName xml.Name           `xml:"OwnershipControls"`
	NS      string             `xml:"xmlns,attr,omitempty"`
	Rules   []ownershipRuleXML `xml:"Rule"`
}

type ownershipRuleXML struct{ ObjectOwnership access.Ownership }

const ownershipChoices = "give BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter"

func noACLs() error {
	return refuse("AccessControlListNotSupported", "The bucket does not allow ACLs: its object ownership is BucketOwnerEnforced. Use a policy")
}

func (q *request) getOwnership() error {
	o := q.b.settings.Ownership()
	if o == "" {
		return refuse("OwnershipControlsNotFoundError", "The bucket ownership controls were not found")
	}
	return q.xml(http.StatusOK, ownershipXML{NS: namespace, Rules: []ownershipRuleXML{{o}}})
}

func (q *request) putOwnership() error {
	var in ownershipXML
	if err := q.document(&in); err != nil {
		return err
	}
	if len(in.Rules) != 1 || !in.Rules[0].ObjectOwnership.Valid() {
		return refuse("MalformedXML", "OwnershipControls needs one Rule with an ObjectOwnership: %s", ownershipChoices)
	}
	var conflict error
	err := q.setRules(func(s *settings) { conflict = s.own(in.Rules[0].ObjectOwnership, q.ownerOf(q.b)) })
	if err := cmp.Or(err, conflict); err != nil {
		return err
	}
	return q.empty(http.StatusOK)
}

func (q *request) deleteOwnership() error {
	if err := q.setRules(func(s *settings) { s.SetOwnership("") }); err != nil {
		return err
	}
	return q.empty(http.StatusNoContent)
}

// own sets the ownership of a bucket, unless that would turn off an ACL which lets in others than its owner.
func (s *settings) own(o access.Ownership, owner string) error {
	if o == access.OwnerEnforced && grantsOthers(s.ACL(), owner, owner) {
		return refuse("InvalidBucketAclWithObjectOwnership", "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting: make its ACL private first")
	}
	s.SetOwnership(o)
	return nil
}

// ownAsAsked gives a new bucket the ownership that the request names.
func (s *settings) ownAsAsked(h http.Header) error {
	switch o := access.Ownership(h.Get("X-Amz-Object-Ownership")); {
	case o == "":
		return nil
	case o.Valid():
		return s.own(o, s.Owner)
	default:
		return refuse("InvalidArgument", "Invalid x-amz-object-ownership header: %q; %s", o, ownershipChoices)
	}
}

// grantsOthers reports whether a list names anybody but the owners of an object and its bucket.
func grantsOthers(list []grant, owner, bucketOwner string) bool {
	return slices.ContainsFunc(list, func(g grant) bool { return g.To != iam.CanonicalID(bucketOwner) && g.To != iam.CanonicalID(owner) })
}

// objectOwner is the account that owns an object.
func (q *request) objectOwner(r *record) string {
	if r.Owner == "" || q.b.settings.ACLsOff() {
		return q.ownerOf(q.b)
	}
	return r.Owner
}

// setACL gives an object a list. The private one is nil only for objects of the bucket's owner.
func (r *record) setACL(list []grant) {
	if r.Grants = list; list == nil && r.Owner != "" {
		r.Grants = []grant{grantTo(r.Owner, "FULL_CONTROL")}
	}
}

// assignOwner gives a new object its owner, and the ACL of the request's headers.
func (q *request) assignOwner(r *record) error {
	bucketOwner, name := q.ownerOf(q.b), q.r.Header.Get("X-Amz-Acl")
	given := name == "bucket-owner-full-control"
	o := q.b.settings.Ownership()
	if (o == access.ObjectWriter || o == access.OwnerPreferred && !given) && q.who.Name != "" && q.who.Account() != bucketOwner {
		r.Owner = q.who.Account()
	}
	owner := cmp.Or(r.Owner, bucketOwner)
	list, err := q.grantsOf(owner, bucketOwner)
	if err != nil {
		return err
	}
	if o == access.OwnerEnforced { // a list is accepted if it says what holds anyway
		if grantsOthers(list, owner, bucketOwner) || name != "" && !given && q.who.Account() != bucketOwner {
			return noACLs()
		}
		return nil
	}
	r.setACL(list)
	if err := q.mayGrant(list); err != nil || !grantsOthers(list, owner, bucketOwner) {
		return err
	}
	return q.allow("s3:PutObjectAcl", q.key) // who may write may not thereby let others in
}
