package s3

import (
	"encoding/xml"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// An ACL is a list of grants, stored in the bucket's settings or the object's record. A nil list means private.

// grantTo returns a grant of permission to an account.
func grantTo(account, permission string) objectmeta.Grant {
	return objectmeta.Grant{Grantee: iam.CanonicalID(account), Name: iam.AccountName(account), Permission: permission}
}

// cannedACL expands the name of a canned ACL. It reports false for an unknown name.
func cannedACL(name, owner, bucketOwner string) ([]objectmeta.Grant, bool) {
	ownerGrant := grantTo(owner, "FULL_CONTROL")
	switch name {
	case "private":
		return nil, true
	case "public-read":
		return []objectmeta.Grant{{Grantee: objectmeta.AllUsers, Permission: "READ"}, ownerGrant}, true
	case "public-read-write":
		return []objectmeta.Grant{
			{Grantee: objectmeta.AllUsers, Permission: "READ"}, {Grantee: objectmeta.AllUsers, Permission: "WRITE"}, ownerGrant,
		}, true
	case "authenticated-read":
		return []objectmeta.Grant{{Grantee: objectmeta.AuthenticatedUsers, Permission: "READ"}, ownerGrant}, true
	case "bucket-owner-read":
		return []objectmeta.Grant{ownerGrant, grantTo(bucketOwner, "READ")}, true
	case "bucket-owner-full-control":
		return []objectmeta.Grant{ownerGrant, grantTo(bucketOwner, "FULL_CONTROL")}, true
	}
	return nil, false
}

// parseACLHeaders returns the ACL in the request's headers, or nil if there is none.
func (q *request) parseACLHeaders(owner, bucketOwner string) ([]objectmeta.Grant, error) {
	name := q.r.Header.Get("X-Amz-Acl")
	var list []objectmeta.Grant
	for _, permission := range []string{"READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"} {
		header := "X-Amz-Grant-" + strings.ReplaceAll(permission, "_", "-")
		for grantee := range strings.SplitSeq(strings.Join(q.r.Header.Values(header), ","), ",") {
			kind, value, ok := strings.Cut(strings.TrimSpace(grantee), "=")
			if !ok {
				continue
			}
			g := objectmeta.Grant{Grantee: strings.Trim(value, `"`), Permission: permission}
			if err := q.resolveGrantee(&g, kind); err != nil {
				return nil, err
			}
			list = append(list, g)
		}
	}
	if name == "" {
		return list, nil
	}
	if len(list) > 0 {
		return nil, apiErrorf("InvalidRequest", "Specifying both Canned ACLs and Header Grants is not allowed")
	}
	list, ok := cannedACL(name, owner, bucketOwner)
	if !ok {
		return nil, apiErrorf("InvalidArgument", "There is no canned ACL %q", name)
	}
	return list, nil
}

// resolveGrantee rejects a grant to an unknown user or group, and fills in the user's name.
func (q *request) resolveGrantee(g *objectmeta.Grant, kind string) error {
	switch kind {
	case "id", "CanonicalUser":
		for _, u := range q.opts.Users.Users() {
			if iam.CanonicalID(q.opts.Users.Account(u.Name)) == g.Grantee {
				g.Name = u.Name
				return nil
			}
		}
		return apiErrorf("InvalidArgument", "Invalid id: no user has the canonical id %s", g.Grantee)
	case "uri", "Group":
		if g.Grantee == objectmeta.AllUsers || g.Grantee == objectmeta.AuthenticatedUsers {
			return nil
		}
		return apiErrorf("InvalidArgument", "Invalid group uri: %s", g.Grantee)
	case "emailAddress", "AmazonCustomerByEmail":
		return apiErrorf("UnresolvableGrantByEmailAddress", "The email address you provided does not match any account on record.")
	}
	return apiErrorf("MalformedACLError",
		"The XML you provided was not well-formed or did not validate against our published schema: a grantee of type %q", kind)
}

// The XML form of an ACL.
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
	// granteeIn decodes a grantee. It differs from granteeXML because encoding/xml drops attribute prefixes.
	granteeIn struct {
		Type string `xml:"type,attr"`
		ID   string
		URI  string
		// These are accepted and ignored. resolveGrantee refuses a grant by e-mail address.
		DisplayName, EmailAddress string
	}
)

func (q *request) replyACL(owner string, list []objectmeta.Grant) error {
	if list == nil {
		list = []objectmeta.Grant{grantTo(owner, "FULL_CONTROL")}
	}
	out := aclXML{NS: namespace, Owner: ownerOf(owner)}
	for _, g := range list {
		const xsi = "http://www.w3.org/2001/XMLSchema-instance"
		x := grantXML{Permission: g.Permission, Grantee: granteeXML{XSI: xsi, Type: "CanonicalUser", ID: g.Grantee, DisplayName: g.Name}}
		if g.Grantee == objectmeta.AllUsers || g.Grantee == objectmeta.AuthenticatedUsers {
			x.Grantee.Type, x.Grantee.ID, x.Grantee.URI = "Group", "", g.Grantee
		}
		out.Grants = append(out.Grants, x)
	}
	return q.replyXML(http.StatusOK, out)
}

// readACL parses and validates the ACL in the headers or, failing that, in the body.
func (q *request) readACL(owner string) ([]objectmeta.Grant, error) {
	if q.bucket.settings.ACLsOff() {
		return nil, errACLsDisabled()
	}
	list, err := q.parseACLHeaders(owner, q.bucketOwner(q.bucket))
	if err != nil || list != nil || q.r.Header.Get("X-Amz-Acl") != "" {
		return list, errors.Join(err, q.checkPublicACL(list))
	}
	var in struct {
		XMLName xml.Name `xml:"AccessControlPolicy"`
		Owner   ownerXML
		List    *struct {
			Grant []struct {
				Grantee    granteeIn
				Permission string
			}
		} `xml:"AccessControlList"`
	}
	if err := q.readXML(&in); err != nil {
		return nil, err
	}
	if in.List == nil {
		return nil, apiErrorf("MalformedACLError", "The XML you provided was not well-formed or did not validate against our published schema")
	}
	if in.Owner.ID != "" && in.Owner.ID != iam.CanonicalID(owner) {
		return nil, apiErrorf("AccessDenied", "The owner cannot be changed")
	}
	list = []objectmeta.Grant{}
	for _, g := range in.List.Grant {
		if !slices.Contains([]string{"READ", "WRITE", "READ_ACP", "WRITE_ACP", "FULL_CONTROL"}, g.Permission) {
			return nil, apiErrorf("MalformedACLError", "There is no permission %q", g.Permission)
		}
		entry := objectmeta.Grant{Grantee: g.Grantee.ID + g.Grantee.URI, Permission: g.Permission}
		if err := q.resolveGrantee(&entry, g.Grantee.Type); err != nil {
			return nil, err
		}
		list = append(list, entry)
	}
	return list, q.checkPublicACL(list)
}

func (q *request) getBucketACL() error {
	return q.replyACL(q.bucketOwner(q.bucket), q.bucket.settings.ACL())
}

func (q *request) putBucketACL() error {
	list, err := q.readACL(q.bucketOwner(q.bucket))
	if err != nil {
		return err
	}
	err = q.updateAccessRules(func(s *bucketSettings) {
		if !s.ACLsOff() { // they may have been turned off meanwhile
			s.Grants = list
		}
	})
	if err != nil {
		return err
	}
	if q.bucket.settings.ACLsOff() {
		return errACLsDisabled()
	}
	return q.replyEmpty(http.StatusOK)
}

func (q *request) getObjectACL() error {
	o, err := q.findAuthorized("s3:GetObjectAcl", nil)
	if err != nil {
		return err
	}
	if q.bucket.settings.ACLsOff() {
		return q.replyACL(q.bucketOwner(q.bucket), nil)
	}
	return q.replyACL(q.objectOwner(&o.Record), o.Record.Grants)
}

func (q *request) putObjectACL() error {
	o, err := q.findAuthorized("s3:PutObjectAcl", nil)
	if err != nil {
		return err
	}
	list, err := q.readACL(q.objectOwner(&o.Record))
	if err != nil {
		return err
	}
	if err := q.updateRecord(o, "s3:PutObjectAcl", nil, func(r *objectmeta.Record) { setACL(r, list) }); err != nil {
		return err
	}
	return q.replyEmpty(http.StatusOK)
}
