// Package oidc says whom a token of OpenID Connect is about.
//
// It owns: how the issuer and its keys are found, what a token must have to be believed,
// which of its claims are a name and policies, and how a browser gets one. It must not know users, nor what becomes
// of who was believed.
//
// It starts no goroutine, but go-oidc has one while it fetches keys, which the timeout of the
// client bounds.
package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of asking the issuer.
const (
	answerTime = 10 * time.Second
	retryAfter = 5 * time.Second // it was asked who it is, and did not say
)

// Options of New.
type Options struct {
	Issuer   string // URL
	ClientID string // for whom tokens must be
	// ClientSecret and Scopes are for a Login. The secret may be empty; the scope openid is implied.
	ClientSecret string
	Scopes       []string
	// UserClaim and PolicyClaim name the claims that hold somebody's name, and the names of
	// their policies: a list, or a text with commas or spaces. Dots lead into nested objects.
	UserClaim, PolicyClaim string
	Clock                  clock.Clock
}

// Person is whom a token is about.
type Person struct {
	Name     string
	Policies []string
}

// Verifier checks tokens. Safe for concurrent use.
type Verifier struct {
	o          Options
	httpClient *http.Client

	mu       sync.Mutex
	provider *provider // nil: the issuer was not reached yet; guarded by mu
	failed   error     // of the last attempt to reach it; guarded by mu
	tried    time.Time // when that was; guarded by mu

	probing  sync.Mutex // held by probe; not mu, as tokens can be checked while the issuer is down
	probed   time.Time  // guarded by probing
	probeErr error      // guarded by probing
}

// provider is what discovery found.
type provider struct {
	*oidc.IDTokenVerifier
	endpoint oauth2.Endpoint
	methods  []string // by which a client may show its secret
}

// New makes a verifier. The issuer is asked when the first token comes: a server starts
// also while that is away.
func New(o Options) *Verifier {
	return &Verifier{o: o, httpClient: &http.Client{Timeout: answerTime}}
}

// issuer finds the issuer's keys, once.
func (v *Verifier) issuer(ctx context.Context) (*provider, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	now := v.o.Clock.Now()
	if v.provider != nil || v.failed != nil && now.Sub(v.tried) < retryAfter {
		return v.provider, v.failed
	}
	v.tried = now
	p, err := oidc.NewProvider(oidc.ClientContext(context.WithoutCancel(ctx), v.httpClient), v.o.Issuer)
	if err != nil {
		v.failed = fsapi.Errorf(fsapi.TimedOut, "discovery of the issuer %s (oidc.issuer) failed: %w", v.o.Issuer, err)
		return nil, v.failed
	}
	var more struct {
		Methods []string `json:"token_endpoint_auth_methods_supported"`
	}
	_ = p.Claims(&more) // without them, the default method holds
	v.provider, v.failed = &provider{p.Verifier(&oidc.Config{ClientID: v.o.ClientID, Now: v.o.Clock.Now}), p.Endpoint(), more.Methods}, nil
	return v.provider, nil
}

// Verify says whom a token is about: fsapi.Unauthorized where it is not to be believed,
// fsapi.TimedOut where the issuer cannot be asked.
func (v *Verifier) Verify(ctx context.Context, token string) (Person, error) {
	t, err := v.verify(ctx, token)
	if err != nil {
		return Person{}, err
	}
	return v.person(t)
}

// verify checks the signature, issuer, audience and expiry of a token.
func (v *Verifier) verify(ctx context.Context, token string) (*oidc.IDToken, error) {
	issuer, err := v.issuer(ctx)
	if err != nil {
		return nil, err
	}
	t, err := issuer.Verify(ctx, token)
	var expired *oidc.TokenExpiredError
	switch {
	case errors.As(err, &expired):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the token expired at %s: get another from %s", expired.Expiry.UTC().Format(time.RFC3339), v.o.Issuer)
	case err != nil:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the token is not valid: %w", err)
	}
	return t, nil
}

func (v *Verifier) person(t *oidc.IDToken) (Person, error) {
	var claims map[string]json.RawMessage
	if err := t.Claims(&claims); err != nil {
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "the token is not understood: %w", err)
	}
	var p Person
	if err := json.Unmarshal(claim(claims, v.o.UserClaim), &p.Name); err != nil || p.Name == "" {
		return Person{}, fsapi.Errorf(fsapi.Unauthorized, "the token has no name in its claim %q (oidc.user_claim)", v.o.UserClaim)
	}
	p.Policies = list(claim(claims, v.o.PolicyClaim))
	return p, nil
}

// claim is the value at a path such as realm_access.roles; nil: there is none. Names may have dots themselves, as
// https://example.org/roles has: at each level the longest name that the object has is taken.
func claim(object map[string]json.RawMessage, path string) json.RawMessage {
	if value, ok := object[path]; ok {
		return value
	}
	for end := strings.LastIndexByte(path, '.'); end > 0; end = strings.LastIndexByte(path[:end], '.') {
		var inner map[string]json.RawMessage
		if json.Unmarshal(object[path[:end]], &inner) == nil {
			return claim(inner, path[end+1:])
		}
	}
	return nil
}

// list reads names from a list or a text; nil where it is neither.
func list(claim json.RawMessage) (names []string) {
	if json.Unmarshal(claim, &names) == nil {
		return names
	}
	var text string
	if json.Unmarshal(claim, &text) != nil {
		return nil
	}
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}
