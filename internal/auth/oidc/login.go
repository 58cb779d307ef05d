package oidc

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"net/http"
	"slices"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Login is one run of the authorization code flow (OpenID Connect Core 1.0, 3.1). The state, the nonce and the
// PKCE verifier (RFC 7636) are derived from Secret, so the server stores nothing and any node can finish the
// flow.
type Login struct {
	Secret   string // random; known only to the browser, in a cookie
	Redirect string // the redirect URI
}

func (l Login) derive(purpose string) string {
	mac := hmac.New(sha256.New, []byte(l.Secret))
	mac.Write([]byte(purpose))
	return base64.RawURLEncoding.EncodeToString(mac.Sum(nil))
}

func (l Login) matches(purpose, value string) bool {
	return l.Secret != "" && subtle.ConstantTimeCompare([]byte(l.derive(purpose)), []byte(value)) == 1
}

// AuthResponse holds the parameters of the authentication response, with which the provider redirects the browser
// back (3.1.2.5 and 3.1.2.6).
type AuthResponse struct {
	State, Code        string
	Error, Description string
}

func (v *Verifier) client(ctx context.Context, l Login) (*oauth2.Config, error) {
	p, err := v.discover(ctx)
	if err != nil {
		return nil, err
	}
	if p.endpoint.AuthURL == "" || p.endpoint.TokenURL == "" {
		return nil, fsapi.Errorf(fsapi.NotSupported,
			"the issuer %s (oidc.issuer) has no sign-in page: it names no authorization_endpoint or token_endpoint", v.o.Issuer)
	}
	c := &oauth2.Config{
		ClientID: v.o.ClientID, ClientSecret: v.o.ClientSecret, Endpoint: p.endpoint, RedirectURL: l.Redirect,
		Scopes: []string{oidc.ScopeOpenID},
	}
	c.Scopes = append(c.Scopes, slices.DeleteFunc(slices.Clone(v.o.Scopes), func(s string) bool { return s == oidc.ScopeOpenID })...)
	// By default the library tries both methods of client authentication with the single-use code, and reports
	// only the second error.
	c.Endpoint.AuthStyle = oauth2.AuthStyleInHeader
	if v.o.ClientSecret == "" || slices.Contains(p.methods, "client_secret_post") && !slices.Contains(p.methods, "client_secret_basic") {
		c.Endpoint.AuthStyle = oauth2.AuthStyleInParams
	}
	return c, nil
}

// probe checks that the provider is reachable, so that no browser is redirected to a page that does not load.
// The result is cached for retryAfter.
func (v *Verifier) probe(ctx context.Context) error {
	v.probing.Lock()
	defer v.probing.Unlock()
	if v.o.Clock.Now().Sub(v.probed) < retryAfter {
		return v.probeErr
	}
	_, err := oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), v.httpClient), v.o.Issuer)
	if v.probed, v.probeErr = v.o.Clock.Now(), nil; err != nil {
		v.probeErr = fsapi.Errorf(fsapi.TimedOut,
			"%s does not answer as an OpenID Connect provider: try again later, or have an administrator check oidc.issuer (%.200s)",
			v.o.Issuer, err.Error())
	}
	return v.probeErr
}

// LoginURL returns the URL of the authentication request, to which the browser is redirected. It returns
// fsapi.TimedOut if the provider is unreachable.
func (v *Verifier) LoginURL(ctx context.Context, l Login) (string, error) {
	if err := v.probe(ctx); err != nil {
		return "", err
	}
	c, err := v.client(ctx, l)
	if err != nil {
		return "", err
	}
	return c.AuthCodeURL(l.derive("state"), oidc.Nonce(l.derive("nonce")), oauth2.S256ChallengeOption(l.derive("verifier"))), nil
}

// Finish checks the state, exchanges the authorization code, validates the ID token, and returns its user. It
// returns the same errors as Verify.
func (v *Verifier) Finish(ctx context.Context, l Login, a AuthResponse) (Person, error) {
	switch {
	case !l.matches("state", a.State):
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "this sign-in has expired, or was begun in another browser or at another address: sign in again")
	case a.Error != "" || a.Code == "":
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "%s did not sign you in: %.300s", v.o.Issuer, cmp.Or(a.Description, a.Error, "it sent no code"))
	}
	c, err := v.client(ctx, l)
	if err != nil {
		return Person{}, err
	}
	tokens, err := c.Exchange(oidc.ClientContext(ctx, v.httpClient), a.Code, oauth2.VerifierOption(l.derive("verifier")))
	if err != nil {
		return Person{}, v.explain(err, l)
	}
	raw, _ := tokens.Extra("id_token").(string)
	if raw == "" {
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "%s sent no ID token: allow the scope openid for the client %s there", v.o.Issuer, v.o.ClientID)
	}
	t, err := v.verify(ctx, raw)
	if err != nil {
		return Person{}, err
	}
	switch party := t.claims.text("azp"); { // 3.1.3.7, steps 3 to 5 and 11
	case party != v.o.ClientID && (party != "" || len(t.Audience) > 1):
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "the token was issued to another client than %s (oidc.client_id)", v.o.ClientID)
	case !l.matches("nonce", t.Nonce):
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "the token belongs to another sign-in: sign in again")
	}
	sets := claimSets{t.claims}
	if v.needsUserInfo(t) {
		info, err := v.userInfo(ctx, t, tokens.AccessToken)
		if err != nil {
			return Person{}, err
		}
		sets = append(sets, info)
	}
	granted, _ := tokens.Extra("scope").(string)
	return v.person(t, sets, granted)
}

// explain adds advice to an error of the token endpoint (RFC 6749, 5.2). It omits a response body in any other
// format.
func (v *Verifier) explain(err error, l Login) error {
	refused, ok := errors.AsType[*oauth2.RetrieveError](err)
	switch {
	case !ok:
		return fsapi.Errorf(fsapi.TimedOut, "%s does not answer: try again later (%w)", v.o.Issuer, err)
	case refused.Response.StatusCode >= http.StatusInternalServerError:
		return fsapi.Errorf(fsapi.TimedOut, "%s answered %s: try again later", v.o.Issuer, refused.Response.Status)
	case refused.ErrorCode == "invalid_client" || refused.ErrorCode == "unauthorized_client" || refused.Response.StatusCode == http.StatusUnauthorized:
		return fsapi.Errorf(fsapi.Unauthorized,
			"%s does not accept this server as its client %s: an administrator must check oidc.client_id and oidc.client_secret",
			v.o.Issuer, v.o.ClientID)
	}
	return fsapi.Errorf(fsapi.Unauthorized,
		"%s refused the sign-in (%.300s): sign in again. If that fails too, an administrator must register the redirect URI %s there",
		v.o.Issuer, cmp.Or(refused.ErrorDescription, refused.ErrorCode, refused.Response.Status), l.Redirect)
}
