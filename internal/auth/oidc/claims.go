package oidc

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// claims are a JSON object: the payload of a token, or a response of UserInfo.
type claims map[string]json.RawMessage

// at returns the value at a dotted path such as realm_access.roles, or nil. Claim names can contain dots
// themselves, as in https://example.org/roles, so the longest matching name wins at each level.
func (c claims) at(path string) json.RawMessage {
	if value, ok := c[path]; ok {
		return value
	}
	for end := strings.LastIndexByte(path, '.'); end > 0; end = strings.LastIndexByte(path[:end], '.') {
		var inner claims
		if json.Unmarshal(c[path[:end]], &inner) == nil {
			return inner.at(path[end+1:])
		}
	}
	return nil
}

// text returns a string claim, or "" if it is missing or has another type.
func (c claims) text(name string) string { return text(c[name]) }

func text(value json.RawMessage) (s string) {
	_ = json.Unmarshal(value, &s) // other types leave s empty
	return s
}

// values returns the elements of a JSON array as strings, and treats any other value as an array of one.
// Numbers and booleans keep their JSON text.
func values(value json.RawMessage) (list []string) {
	var elements []json.RawMessage
	if json.Unmarshal(value, &elements) != nil {
		elements = []json.RawMessage{value}
	}
	for _, e := range elements {
		s := string(e)
		_ = json.Unmarshal(e, &s) // only a string loses its quotes
		list = append(list, s)
	}
	return list
}

// claimSets holds the claims about a user in order of precedence: the token's, then any from UserInfo.
type claimSets []claims

// find returns the first value at path that is neither null nor empty, or nil.
func (a claimSets) find(path string) json.RawMessage {
	for _, c := range a {
		if value := c.at(path); slices.ContainsFunc(values(value), func(s string) bool { return s != "" && s != "null" }) {
			return value
		}
	}
	return nil
}

// claim is like claimSets.find, but ignores an email claim that is not verified (OpenID Connect Core 1.0, 5.1).
// Some providers send email_verified as a string.
func (v *Verifier) claim(a claimSets, path string) json.RawMessage {
	if path == "email" && !v.o.TrustEmail {
		a = slices.DeleteFunc(slices.Clone(a), func(c claims) bool { return !slices.Equal(values(c["email_verified"]), []string{"true"}) })
	}
	return a.find(path)
}

// required returns the paths of the claims that every sign-in needs.
func (v *Verifier) required() []string {
	paths := []string{v.o.UserClaim}
	if len(v.o.AllowedDomains) > 0 {
		paths = append(paths, "email")
	}
	for _, rule := range v.o.AllowedClaims {
		path, _, _ := strings.Cut(rule, "=")
		paths = append(paths, path)
	}
	return paths
}

// person applies the allow-lists, and extracts the user's name and policies. granted lists the granted scopes,
// and is empty if the provider did not report them.
func (v *Verifier) person(t *token, a claimSets, granted string) (p Person, err error) {
	for _, path := range v.required() {
		switch {
		case v.claim(a, path) != nil:
		case a.find(path) != nil:
			return p, fsapi.Errorf(fsapi.Unauthorized,
				"%s does not say that your email address is verified: verify it there. "+
					"If people cannot choose their address, an administrator can set oidc.trust_email", v.o.Issuer)
		default:
			return p, fsapi.Errorf(fsapi.Unauthorized,
				"%s sent no claim %q, without which you may not sign in here: an administrator may have to add its scope to oidc.scopes",
				v.o.Issuer, path)
		}
	}
	if err := v.allow(a); err != nil {
		return p, err
	}
	if p.Name = text(v.claim(a, v.o.UserClaim)); p.Name == "" {
		return p, fsapi.Errorf(fsapi.Unauthorized, "the token has no name in its claim %q (oidc.user_claim)", v.o.UserClaim)
	}
	switch v.o.UserClaim {
	case "preferred_username", "email", "name", "nickname", "given_name", "family_name", "phone_number", "upn", "unique_name":
		p.Subject = t.Subject
	}
	p.Policies, err = v.policies(a, granted)
	return p, err
}

// allow applies the allow-lists.
func (v *Verifier) allow(a claimSets) error {
	if len(v.o.AllowedDomains) > 0 {
		email := text(v.claim(a, "email"))
		_, domain, _ := strings.Cut(email, "@")
		// Equal lengths keep out letters of Unicode that fold to ASCII.
		if !slices.ContainsFunc(v.o.AllowedDomains, func(d string) bool { return len(d) == len(domain) && strings.EqualFold(d, domain) }) {
			return fsapi.Errorf(fsapi.Unauthorized, "%.300q may not sign in here: an administrator must add its domain to oidc.allowed_domains", email)
		}
	}
	for _, rule := range v.o.AllowedClaims {
		path, _, _ := strings.Cut(rule, "=")
		if !slices.ContainsFunc(values(v.claim(a, path)), func(s string) bool { return slices.Contains(v.o.AllowedClaims, path+"="+s) }) {
			return fsapi.Errorf(fsapi.Unauthorized, "you may not sign in here: your claim %q has none of the values of oidc.allowed_claims", path)
		}
	}
	return nil
}

// policies reads the policy claim. It fails if the claim may exist but cannot be read, because the default
// policy might allow more than the user's real ones.
func (v *Verifier) policies(a claimSets, granted string) (names []string, err error) {
	path := v.o.PolicyClaim
	switch value := a.find(path); {
	case value == nil:
	case json.Unmarshal(value, &names) == nil:
		return names, nil
	case text(value) != "":
		return strings.FieldsFunc(text(value), func(r rune) bool { return r == ',' || r == ' ' }), nil
	default:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the claim %q is no list of names and no text: an administrator must check oidc.policy_claim", path)
	}
	if a.find("_claim_names."+path) != nil { // a distributed claim (5.6.2), as Entra ID sends for users with many groups
		return nil, fsapi.Errorf(fsapi.Unauthorized, "%s only refers to another source for the claim %q: have it send the claim itself", v.o.Issuer, path)
	}
	if granted != "" && slices.Contains(v.o.Scopes, path) && !slices.Contains(strings.Fields(granted), path) {
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"the scope %q was not granted, so your policies are not known: "+
				"sign in again and allow it, or have an administrator allow it for the client %s", path, v.o.ClientID)
	}
	return nil, nil
}
