package s3

import (
	"encoding/xml"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
)

// Groups that may be granted something, by their URIs.
const (
	everybody = access.Everybody
	signedIn  = access.SignedIn
)

// grant lets somebody do something with a bucket or an object. A list that is nil is that
// of what is private: the owner may do everything, and nobody else anything.
type grant = access.ACLEntry

// grantTo is a grant to the user of an account.
func grantTo(account, may string) grant {
	return grant{To: iam.CanonicalID(account), Name: iam.AccountName(account), May: may}
}

// canned are the lists that have a name.
func canned(name, owner, bucketOwner string) ([]grant, bool) {
	own := grantTo(owner, "FULL_CONTROL")
	switch name {
	case "private":
		return nil, true
	case "public-read":
		return []grant{{To: everybody, May: "READ"}, own}, true
	case "public-read-write":
		return []grant{{To: everybody, May: "READ"}, {To: everybody, May: "WRITE"}, own}, true
	case "authenticated-read":
		return []grant{{To: signedIn, May: "READ"}, own}, true
	case "bucket-owner-read":
		return []grant{own, grantTo(bucketOwner, "READ")}, true
	case "bucket-owner-full-control":
		return []grant{own, grantTo(bucketOwner, "FULL_CONTROL")}, true
	}
	return nil, false
}

// grantsOf reads the access control list of a request's headers; nil where there is none.
func (q *request) grantsOf(owner, bucketOwner string) ([]grant, error) {
	name := q.r.Header.Get("X-Amz-Acl")
	var list []grant
	for _, may := range []string{"READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"} {
		header := "X-Amz-Grant-" + strings.ReplaceAll(may, "_", "-")
		for who := range strings.SplitSeq(strings.Join(q.r.Header.Values(header), ","), ",") {
			kind, value, ok := strings.Cut(strings.TrimSpace(who), "=")
			if !ok {
				continue
			}
			g := grant{To: strings.Trim(value, `"`), May: may}
			if err := q.known(&g, kind); err != nil {
				return nil, err
			}
			list = append(list, g)
		}
	}
	if name == "" {
		return list, nil
	}
	if len(list) > 0 {
		return nil, refuse("InvalidRequest", "Specifying both Canned ACLs and Header Grants is not allowed")
	}
	list, ok := canned(name, owner, bucketOwner)
	if !ok {
		return nil, refuse("InvalidArgument", "There is no canned ACL %q", name)
	}
	return list, nil
}

// known refuses grants to users and groups that there are not, and names the user.
func (q *request) known(g *grant, kind string) error {
	switch kind {
	case "id", "CanonicalUser":
		for _, u := range q.o.Users.Users() {
			if iam.CanonicalID(q.o.Users.Account(u.Name)) == g.To {
				g.Name = u.Name
				return nil
			}
		}
		return refuse("InvalidArgument", "Invalid id: no user has the canonical id %s", g.To)
	case "uri", "Group":
		if g.To == everybody || g.To == signedIn {
			return nil
		}
		return refuse("InvalidArgument", "Invalid group uri: %s", g.To)
	case "emailAddress", "AmazonCustomerByEmail":
		return refuse("UnresolvableGrantByEmailAddress", "The email address you provided does not match any account on record.")
	}
	return refuse("MalformedACLError", "The XML you provided was not well-formed or did not validate against our published schema: a grantee of type %q", kind)
}

// The document of an access control list.
type (
	aclXML struct {
		XMLName xml.Name   `xml:"AccessControlPolicy"`
		NS      string     `xml:"xmlns,attr,omitempty"`
		Owner   ownerXML   `xml:"Owner"`
		Grants  []grantXML `xml:"AccessControlList>Grant"`
	}
	grantXML struct {
		Grantee    granteeXML
		Permission string
	}
	granteeXML struct {
		XSI         string `xml:"xmlns:xsi,attr,omitempty"`
		Type        string `xml:"xsi:type,attr,omitempty"`
		ID          string `xml:",omitempty"`
		DisplayName string `xml:",omitempty"`
		URI         string `xml:",omitempty"`
	}
	// granteeIn is a grantee as it is read: encoding/xml drops the prefix of attributes.
	granteeIn struct {
		Type string `xml:"type,attr"`
		ID   string
		URI  string
	}
)

func (q *request) showACL(owner string, list []grant) error {
	if list == nil {
		list = []grant{grantTo(owner, "FULL_CONTROL")}
	}
	out := aclXML{NS: namespace, Owner: ownerOf(owner)}
	for _, g := range list {
		x := grantXML{Permission: g.May, Grantee: granteeXML{XSI: "http://www.w3.org/2001/XMLSchema-instance", Type: "CanonicalUser", ID: g.To, DisplayName: g.Name}}
		if g.To == everybody || g.To == signedIn {
			x.Grantee.Type, x.Grantee.ID, x.Grantee.URI = "Group", "", g.To
		}
		out.Grants = append(out.Grants, x)
	}
	return q.xml(http.StatusOK, out)
}

// readACL reads a list from the headers or the body.
func (q *request) readACL(owner string) ([]grant, error) {
	if q.b.settings.ACLsOff() {
		return nil, noACLs()
	}
	list, err := q.grantsOf(owner, q.ownerOf(q.b))
	if err != nil || list != nil || q.r.Header.Get("X-Amz-Acl") != "" {
		return list, errors.Join(err, q.mayGrant(list))
	}
	var in struct {
		XMLName xml.Name `xml:"AccessControlPolicy"`
		Owner   struct{ ID string }
		List    *struct {
			Grant []struct {
				Grantee    granteeIn
				Permission string
			}
		} `xml:"AccessControlList"`
	}
	if err := q.document(&in); err != nil {
		return nil, err
	}
	if in.List == nil {
		return nil, refuse("MalformedACLError", "The XML you provided was not well-formed or did not validate against our published schema")
	}
	if in.Owner.ID != "" && in.Owner.ID != iam.CanonicalID(owner) {
		return nil, refuse("AccessDenied", "The owner cannot be changed")
	}
	list = []grant{}
	for _, g := range in.List.Grant {
		if !slices.Contains([]string{"READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"}, g.Permission) {
			return nil, refuse("MalformedACLError", "There is no permission %q", g.Permission)
		}
		one := grant{To: g.Grantee.ID + g.Grantee.URI, May: g.Permission}
		if err := q.known(&one, g.Grantee.Type); err != nil {
			return nil, err
		}
		list = append(list, one)
	}
	return list, q.mayGrant(list)
}

func (q *request) getBucketACL() error { return q.showACL(q.ownerOf(q.b), q.b.settings.ACL()) }

func (q *request) putBucketACL() error {
	list, err := q.readACL(q.ownerOf(q.b))
	if err != nil {
		return err
	}
	err = q.setRules(func(s *settings) {
		if !s.ACLsOff() { // they may have been turned off meanwhile
			s.Grants = list
		}
	})
	if err != nil {
		return err
	}
	if q.b.settings.ACLsOff() {
		return noACLs()
	}
	return q.empty(http.StatusOK)
}

func (q *request) getObjectACL() error {
	o, err := q.wanted("s3:GetObjectAcl")
	if err != nil {
		return err
	}
	if q.b.settings.ACLsOff() {
		return q.showACL(q.ownerOf(q.b), nil)
	}
	return q.showACL(q.objectOwner(&o.rec), o.rec.Grants)
}

func (q *request) putObjectACL() error {
	o, err := q.wanted("s3:PutObjectAcl")
	if err != nil {
		return err
	}
	list, err := q.readACL(q.objectOwner(&o.rec))
	if err != nil {
		return err
	}
	if err := q.rewrite(o, "s3:PutObjectAcl", func(r *record) { r.setACL(list) }); err != nil {
		return err
	}
	return q.empty(http.StatusOK)
}
