package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxUserInfo bounds a response of UserInfo, in bytes.
const maxUserInfo = 1 << 20

// errNoAccessToken means that the UserInfo endpoint refused the token (RFC 6750, 3.1), as it does for an ID
// token.
var errNoAccessToken = errors.New("it does not accept the token")

// needsUserInfo reports whether the token lacks a claim that UserInfo may supply. In the code flow, a provider
// may return the claims of requested scopes only there (OpenID Connect Core 1.0, 5.4).
func (v *Verifier) needsUserInfo(t *token) bool {
	return !v.o.NoUserInfo && t.from.userInfoURL != "" &&
		slices.ContainsFunc(append(v.required(), v.o.PolicyClaim), func(path string) bool { return v.claim(claimSets{t.claims}, path) == nil })
}

// expectsPolicies reports whether a custom claim or scope shows that the provider is meant to assign policies.
// If not, the default policy may be intended for all users, and a token need not be valid for UserInfo.
func (v *Verifier) expectsPolicies() bool {
	standard := []string{"openid", "profile", "email", "address", "phone", "offline_access"}
	return v.o.PolicyClaim != "policy" || slices.ContainsFunc(v.o.Scopes, func(s string) bool { return !slices.Contains(standard, s) })
}

// userInfo asks for the claims about the subject of t (5.3). The errors are those of Verify.
func (v *Verifier) userInfo(ctx context.Context, t *token, accessToken string) (claims, error) {
	body, signed, err := v.fetchUserInfo(ctx, t.from.userInfoURL, accessToken)
	if err != nil {
		kind := fsapi.TimedOut
		if errors.Is(err, errNoAccessToken) {
			kind = fsapi.Unauthorized
		}
		return nil, fsapi.Errorf(kind,
			"the UserInfo endpoint of %s failed (%w): try again later. "+
				"If its tokens have all claims, an administrator can set oidc.userinfo = false", v.o.Issuer, err)
	}
	var info claims
	if signed {
		body, err = t.from.keys.VerifySignature(ctx, strings.TrimSpace(string(body)))
	}
	if err == nil {
		err = json.Unmarshal(body, &info)
	}
	switch { // 5.3.2
	case err != nil:
	case info.text("sub") != t.Subject:
		err = errors.New("it is about another person than the token")
	case signed && info["iss"] != nil && info.text("iss") != t.Issuer:
		err = errors.New("it is from another issuer")
	case signed && info["aud"] != nil && !slices.Contains(values(info["aud"]), v.o.ClientID):
		err = errors.New("it is for another client")
	}
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the UserInfo response of %s is not valid: %w", v.o.Issuer, err)
	}
	return info, nil
}

func (v *Verifier) fetchUserInfo(ctx context.Context, url, accessToken string) (body []byte, signed bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, false, err
	}
	if req.URL.Scheme != "https" && strings.HasPrefix(v.o.Issuer, "https:") {
		return nil, false, fmt.Errorf("%s has no TLS", url)
	}
	req.Header.Set("Authorization", "Bearer "+accessToken)
	resp, err := v.httpClient.Do(req)
	if err != nil {
		return nil, false, err
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden:
		return nil, false, errNoAccessToken
	default:
		return nil, false, errors.New(resp.Status)
	}
	body, err = io.ReadAll(http.MaxBytesReader(nil, resp.Body, maxUserInfo))
	kind, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type"))
	return body, kind == "application/jwt", err
}
