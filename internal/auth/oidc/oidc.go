// Package oidc authenticates users through an OpenID Connect provider.
//
// It discovers the provider and its keys, validates tokens, maps their claims to a name and policies, applies
// the allow-lists, and runs the authorization code flow for browsers. It must not depend on the user table or
// on what the caller does with the result.
//
// It starts no goroutine, but go-oidc has one while it fetches keys, which the timeout of the
// client bounds.
package oidc

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/ratelimit"
)

// Limits on requests to the provider.
const (
	requestTimeout = 10 * time.Second
	retryAfter     = 5 * time.Second // the pause after a failed discovery
	keyFetchRate   = 4               // per second
)

// Options of New.
type Options struct {
	Issuer   string // URL
	ClientID string // the audience that tokens must have
	// ClientSecret and Scopes are for a Login. The secret may be empty; the scope openid is implied.
	ClientSecret string
	Scopes       []string
	// UserClaim names the claim with the user's name. PolicyClaim names the one with their policies, as an
	// array or as a string separated by commas or spaces. Dots select nested objects.
	UserClaim, PolicyClaim string
	// NoUserInfo disables fetching missing claims from the UserInfo endpoint.
	NoUserInfo bool
	// TrustedClients are the other clients whose tokens Verify accepts, if ClientID is in their audience.
	TrustedClients []string
	// TrustEmail takes the claim email as verified, whatever email_verified says.
	TrustEmail bool
	// AllowedDomains, unless empty, admits only users with an email address in one of these domains.
	AllowedDomains []string
	// AllowedClaims has entries CLAIM=VALUE. Each claim that is named must have one of its values.
	AllowedClaims []string
	Clock         clock.Clock
}

// Person is the user that a valid token identifies.
type Person struct {
	Name     string
	Policies []string // empty if the provider names none, so that a default may apply
	// Subject is the sub claim. It is set only if Name comes from a claim that need not be unique or stable
	// (OpenID Connect Core 1.0, 5.7), so that the caller can distinguish people with the same name.
	Subject string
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

// provider holds the result of discovery.
type provider struct {
	*oidc.IDTokenVerifier
	keys        oidc.KeySet // for signed responses of UserInfo
	endpoint    oauth2.Endpoint
	userInfoURL string   // empty: it has none
	methods     []string // the token endpoint's methods of client authentication
}

// New returns a Verifier. Discovery is deferred until first use, so that the server can start while the
// provider is down.
func New(o Options) *Verifier {
	return &Verifier{o: o, httpClient: &http.Client{Timeout: requestTimeout}}
}

// discover fetches the provider's metadata. It caches a success forever, and a failure for retryAfter.
func (v *Verifier) discover(ctx context.Context) (*provider, error) {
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
		Keys    string   `json:"jwks_uri"`
	}
	_ = p.Claims(&more) // without them, the default method holds
	forKeys := oidc.ClientContext(context.Background(), &http.Client{
		Timeout: requestTimeout, Transport: throttledTransport{ratelimit.New(clock.Real, keyFetchRate)},
	})
	v.provider, v.failed = &provider{
		IDTokenVerifier: p.VerifierContext(forKeys, &oidc.Config{ClientID: v.o.ClientID, Now: v.o.Clock.Now}),
		keys:            oidc.NewRemoteKeySet(forKeys, more.Keys),
		endpoint:        p.Endpoint(), userInfoURL: p.UserInfoEndpoint(), methods: more.Methods,
	}, nil
	return v.provider, nil
}

// Verify validates an ID token or a JWT access token that a program presents, and returns its user. It returns
// fsapi.Unauthorized if the token is invalid or the user is not allowed, and fsapi.TimedOut if the provider is
// unreachable.
func (v *Verifier) Verify(ctx context.Context, token string) (Person, error) {
	t, err := v.verify(ctx, token)
	if err != nil {
		return Person{}, err
	}
	a := claimSets{t.claims}
	if v.needsUserInfo(t) {
		info, err := v.userInfo(ctx, t, token)
		switch {
		case err == nil:
			a = append(a, info)
		case !errors.Is(err, errNoAccessToken):
			return Person{}, err
		case a.find(v.o.PolicyClaim) == nil && v.expectsPolicies():
			return Person{}, fsapi.Errorf(fsapi.Unauthorized, "the token has no claim %q (oidc.policy_claim), and %s does not accept it for UserInfo: "+
				"have the provider put that claim into its tokens. If it does so for all who have policies, set oidc.userinfo = false",
				v.o.PolicyClaim, v.o.Issuer)
		}
	}
	return v.person(t, a, t.claims.text("scope"))
}

// token is a verified token.
type token struct {
	*oidc.IDToken
	claims claims
	from   *provider
}

// verify checks the signature, issuer, audience, authorized party and expiry of a token (OpenID Connect Core 1.0, 3.1.3.7).
func (v *Verifier) verify(ctx context.Context, raw string) (*token, error) {
	issuer, err := v.discover(ctx)
	if err != nil {
		return nil, err
	}
	t := &token{from: issuer}
	if t.IDToken, err = issuer.Verify(ctx, raw); err == nil {
		err = t.Claims(&t.claims)
	}
	var expired *oidc.TokenExpiredError
	switch party := t.claims.text("azp"); {
	case errors.As(err, &expired):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the token expired at %s: get another from %s", expired.Expiry.UTC().Format(time.RFC3339), v.o.Issuer)
	case err != nil:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the token is not valid: %w", err)
	case t.Subject == "":
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the token is not valid: it has no claim sub")
	case party != "" && party != v.o.ClientID && !slices.Contains(v.o.TrustedClients, party):
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"the token was issued to another client, %.100q: "+
				"get one for %s, or have an administrator add that client to oidc.trusted_clients", party, v.o.ClientID)
	}
	return t, nil
}

// throttledTransport limits the rate of requests. Every forged token makes go-oidc fetch the keys again.
type throttledTransport struct{ limit *ratelimit.Limiter }

// RoundTrip implements http.RoundTripper.
func (t throttledTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := t.limit.Wait(r.Context(), 1); err != nil {
		return nil, err
	}
	return http.DefaultTransport.RoundTrip(r)
}
