//go:build linux

package gate

import (
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// credential is how an identity proves who it is. A door takes some of them.
type credential int

const (
	byNothing credential = iota
	byToken
	byKey  // a user's access key
	byLink // the secret in a share link
	byUID  // the kernel or an exported machine says so
)

// identity is somebody who comes to the doors, and what the issuer of the credential meant them to have.
type identity struct {
	name string
	by   credential

	within       []string // directories that it may use; nil: all
	admin        bool
	readOnly     bool
	uid          uint32 // that it has on files
	user         string
	policies     []string
	revoke       func(*rig, *identity) // nil: it cannot be revoked
	revoked      bool
	id, secret   string // of its token, key or link
	sessionToken string // of temporary credentials
}

const ownerUID = 1001

// policies are the users' access policies besides the built-in ones.
var policies = map[string]string{
	"team": `{"Version": "2012-10-17", "Statement": {"Effect": "Allow",
		"Action": ["s3:GetObject*", "s3:PutObject", "s3:DeleteObject", "s3:DeleteObjectVersion", "s3:ListBucket*", "s3:AbortMultipartUpload"],
		"Resource": ["arn:aws:s3:::team", "arn:aws:s3:::team/*", "arn:aws:s3:::history", "arn:aws:s3:::history/*"]}}`,
	"deny-folder": `{"Version": "2012-10-17", "Statement": [
		{"Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::*/denied/*"},
		{"Effect": "Deny", "Action": "s3:ListBucket", "Resource": "*", "Condition": {"StringLike": {"s3:prefix": "*/denied/*"}}}]}`,
	"keep-versions": `{"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Action": "s3:DeleteObjectVersion", "Resource": "*"}}`,
}

// newIdentities are all identities, without their secrets. Between them they meet every kind of revocation.
func newIdentities() []*identity {
	return []*identity{
		{name: "admin token", by: byToken, admin: true, revoke: deleteToken},
		{name: "write token", by: byToken, revoke: deleteToken},
		{name: "read token", by: byToken, readOnly: true, revoke: deleteToken},
		{name: "directory token", by: byToken, within: []string{team}, revoke: deleteToken},
		{name: "directory token with versions", by: byToken, within: []string{history}, revoke: deleteToken},

		{name: "administrator", by: byKey, user: "boss", admin: true, policies: []string{"admin"}, revoke: disableUser},
		{name: "owner", by: byKey, user: "ann", uid: ownerUID, within: []string{team, history, private, privateHistory},
			policies: []string{"team", "ownbuckets"}, revoke: deleteUser},
		{name: "another user", by: byKey, user: "bob", uid: 1002, within: []string{team, history},
			policies: []string{"team", "ownbuckets", "deny-folder"}, revoke: deleteKey},
		{name: "user who must keep versions", by: byKey, user: "cat", uid: 1003, within: []string{team, history},
			policies: []string{"team", "ownbuckets", "keep-versions"}, revoke: takePolicy},

		{name: "link to everything", by: byLink, readOnly: true, within: []string{"/"}, revoke: deleteLink},
		{name: "link to a directory", by: byLink, readOnly: true, within: []string{team}, revoke: deleteLink},

		{name: "root", by: byUID, admin: true},
		{name: "uid of the owner", by: byUID, uid: ownerUID},
		{name: "another uid", by: byUID, uid: 1002},
		{name: "root of a directory export", by: byUID, admin: true, within: []string{team}, revoke: deleteExport},

		{name: "nobody", by: byNothing, within: []string{}},
	}
}

// successor is a new user who has the name and the uid of the deleted owner.
func successor() *identity {
	return &identity{name: "successor of the owner", by: byKey, user: "ann", uid: ownerUID, within: []string{team, history}, policies: []string{"team", "ownbuckets"}}
}

func below(p, dir string) bool { return dir == "/" || p == dir || strings.HasPrefix(p, dir+"/") }

func (who *identity) reaches(p string) bool {
	return !who.revoked && (who.within == nil || slices.ContainsFunc(who.within, func(dir string) bool { return below(p, dir) }))
}

func (who *identity) has(policy string) bool { return slices.Contains(who.policies, policy) }

// unconfined reports whether no path limits the identity. Only then is it promised the snapshots
// and the trash, where bytes have other paths.
func (who *identity) unconfined() bool { return who.within == nil && who.by != byKey }

// top is the directory that a token, link or export is for.
func (who *identity) top() string {
	if who.by == byKey || len(who.within) == 0 {
		return "/"
	}
	return who.within[0]
}

// issue gives the identity its credential.
func (r *rig) issue(who *identity) error {
	switch who.by {
	case byToken:
		req := api.TokenCreate{Name: r.unique("token"), Role: "write"}
		if who.admin {
			req.Role = "admin"
		} else if who.readOnly {
			req.Role = "read"
		}
		if who.within != nil {
			req.Path, req.Volumes = who.top(), strings.Fields(prefix(""))
		}
		token, err := call[api.Token](r, http.MethodPost, "/v1/admin/tokens", req)
		who.id, who.secret = req.Name, token.Secret
		return err
	case byKey:
		made, err := call[api.UserCreated](r, http.MethodPost, "/v1/admin/users", api.UserCreate{Name: who.user, UID: &who.uid, GID: &who.uid, Policies: who.policies})
		if err == nil {
			who.id, who.secret = made.Key.ID, made.Key.Secret
		}
		return err
	case byLink:
		link, err := call[api.Share](r, http.MethodPost, "/v1/admin/shares", linkTo(who.top()))
		who.id, who.secret = link.ID, link.Link
		return err
	}
	return nil
}

func linkTo(p string) api.ShareCreate {
	return api.ShareCreate{Path: p, Expires: time.Now().Add(24 * time.Hour)}
}

func deleteToken(r *rig, who *identity) { post(r, "/v1/admin/tokens/delete", api.Named{Name: who.id}) }
func deleteLink(r *rig, who *identity)  { post(r, "/v1/admin/shares/delete", api.ShareID{ID: who.id}) }
func deleteUser(r *rig, who *identity)  { post(r, "/v1/admin/users/delete", api.Named{Name: who.user}) }

func deleteExport(r *rig, _ *identity) { r.setExports(wholeExport) }

func deleteKey(r *rig, who *identity) {
	post(r, "/v1/admin/access-keys/delete", api.Named{Name: who.id})
}

func disableUser(r *rig, who *identity) {
	post(r, "/v1/admin/users/set", api.UserSet{Name: who.user, Disabled: new(true)})
}

func takePolicy(r *rig, who *identity) {
	post(r, "/v1/admin/users/set", api.UserSet{Name: who.user, RemovePolicies: []string{"team"}})
}
