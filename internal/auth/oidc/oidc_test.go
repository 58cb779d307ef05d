package oidc_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/oidc"
	"github.com/strakefs/strake/internal/auth/oidc/oidctest"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func token(i *oidctest.Issuer, more oidctest.Claims) string { return i.Token(now, more) }

var now = time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)

func verifier(i *oidctest.Issuer) (*oidc.Verifier, *clocktest.Manual) {
	c := clocktest.NewManual(now)
	return oidc.New(oidc.Options{Issuer: i.URL, ClientID: oidctest.ClientID, UserClaim: "sub", PolicyClaim: "policy", Clock: c}), c
}

func TestPerson(t *testing.T) {
	i := oidctest.Start(t)
	v, _ := verifier(i)
	for _, c := range []struct {
		policy any
		want   []string
	}{
		{nil, nil}, {"readonly", []string{"readonly"}}, {"a, b", []string{"a", "b"}}, {[]string{"a", "b"}, []string{"a", "b"}}, {[]string{}, nil},
	} {
		p, err := v.Verify(t.Context(), token(i, oidctest.Claims{"policy": c.policy}))
		if err != nil || p.Name != "ann" || !slices.Equal(p.Policies, c.want) {
			t.Errorf("%v: %+v, %v", c.policy, p, err)
		}
	}
	i.Rotate()
	if _, err := v.Verify(t.Context(), token(i, nil)); err != nil {
		t.Errorf("after the issuer's key was replaced: %v", err)
	}
}

func TestTokensNotBelieved(t *testing.T) {
	i, other := oidctest.Start(t), oidctest.Start(t)
	v, _ := verifier(i)
	good := token(i, nil)
	parts := strings.Split(good, ".")
	for what, token := range map[string]string{
		"nothing":                         "",
		"no token":                        "a.b.c",
		"ended":                           token(i, oidctest.Claims{"exp": now.Add(-time.Minute).Unix()}),
		"for another client":              token(i, oidctest.Claims{"aud": "other"}),
		"of another issuer":               token(i, oidctest.Claims{"iss": other.URL}),
		"signed by another":               token(other, oidctest.Claims{"iss": i.URL}),
		"issued to another client":        token(i, oidctest.Claims{"aud": []string{"other", oidctest.ClientID}, "azp": "other"}),
		"with policies that are no names": token(i, oidctest.Claims{"policy": []any{"readonly", 7}}),
		"with policies elsewhere":         token(i, oidctest.Claims{"_claim_names": oidctest.Claims{"policy": "src1"}}),
		"without a name":                  token(i, oidctest.Claims{"sub": ""}),
		"with a number as name":           token(i, oidctest.Claims{"sub": 7}),
		"without a signature":             oidctest.Encode([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".",
		"changed":                         parts[0] + "." + oidctest.Encode([]byte(`{"iss":"`+i.URL+`","aud":"strake","sub":"eve","exp":9999999999}`)) + "." + parts[2],
	} {
		if p, err := v.Verify(t.Context(), token); !errors.Is(err, fsapi.Unauthorized) {
			t.Errorf("%s: %+v, %v", what, p, err)
		}
	}
}

// An issuer that is away when the first token comes is asked again, not at once.
func TestIssuerAway(t *testing.T) {
	i := oidctest.Start(t)
	v, c := verifier(i)
	i.SetDown(true)
	if _, err := v.Verify(t.Context(), token(i, nil)); !errors.Is(err, fsapi.TimedOut) || !strings.Contains(err.Error(), i.URL) {
		t.Errorf("%v", err)
	}
	i.SetDown(false)
	if _, err := v.Verify(t.Context(), token(i, nil)); !errors.Is(err, fsapi.TimedOut) {
		t.Errorf("asked again at once: %v", err)
	}
	c.Advance(time.Minute)
	if _, err := v.Verify(t.Context(), token(i, nil)); err != nil {
		t.Error(err)
	}
}

func TestNestedClaims(t *testing.T) {
	i := oidctest.Start(t)
	signed := token(i, oidctest.Claims{
		"kubernetes.io": oidctest.Claims{"pod": oidctest.Claims{"name": "app"}}, "realm_access": oidctest.Claims{"roles": []string{"nested"}},
		"a.b": "dotted", "a": oidctest.Claims{"b": "hidden"}, "https://example.org/roles": "url",
	})
	for path, want := range map[string]string{"realm_access.roles": "nested", "a.b": "dotted", "https://example.org/roles": "url", "sub.x": ""} {
		v := oidc.New(oidc.Options{Issuer: i.URL, ClientID: oidctest.ClientID, UserClaim: "kubernetes.io.pod.name", PolicyClaim: path, NoUserInfo: true, Clock: clocktest.NewManual(now)})
		if p, err := v.Verify(t.Context(), signed); err != nil || p.Name != "app" || strings.Join(p.Policies, ",") != want {
			t.Errorf("%s: %+v, %v", path, p, err)
		}
	}
}

// UserInfo counts only if it is the issuer's word to this client about the token's subject, in the code flow as for a
// program's token.
func TestUserInfo(t *testing.T) {
	i, other := oidctest.Start(t), oidctest.Start(t)
	v := oidc.New(oidc.Options{Issuer: i.URL, ClientID: oidctest.ClientID, UserClaim: "sub", PolicyClaim: "groups", Scopes: []string{"groups"}, Clock: clock.Real})
	for what, c := range map[string]struct {
		info    any
		refusal string
	}{
		"plain":              {oidctest.Claims{"sub": "ann", "groups": "readonly"}, ""},
		"signed":             {token(i, oidctest.Claims{"groups": "readonly"}), ""},
		"about another":      {oidctest.Claims{"sub": "bob", "groups": "admin"}, "another person"},
		"about nobody":       {oidctest.Claims{}, "another person"},
		"no object":          {[]string{"ann"}, "not valid"},
		"signed by another":  {token(other, oidctest.Claims{"iss": i.URL}), "not valid"},
		"of another issuer":  {token(i, oidctest.Claims{"iss": other.URL}), "another issuer"},
		"for another client": {token(i, oidctest.Claims{"aud": "other"}), "another client"},
	} {
		t.Run(what, func(t *testing.T) {
			check := func(p oidc.Person, err error) {
				t.Helper()
				if c.refusal != "" {
					refused(t, p, err, fsapi.Unauthorized, c.refusal)
				} else if err != nil || !slices.Equal(p.Policies, []string{"readonly"}) {
					t.Errorf("%+v, %v", p, err)
				}
			}
			i.Register(oidctest.Client{Redirect: redirect, UserInfo: c.info})
			check(browse(t, v, nil))
			check(v.Verify(t.Context(), i.Token(time.Now(), nil)))
		})
	}

	// A person can strike a scope from the address that their browser is sent to.
	i.Register(oidctest.Client{Redirect: redirect, Scope: "openid"})
	p, err := browse(t, v, nil)
	refused(t, p, err, fsapi.Unauthorized, "was not granted")
}

func TestAllowLists(t *testing.T) {
	i := oidctest.Start(t)
	domain, claims := oidc.Options{AllowedDomains: []string{"kiel.example"}}, oidc.Options{AllowedClaims: []string{"org.team=a b", "org.team=c", "staff=true"}}
	for n, c := range []struct {
		o      oidc.Options
		claims oidctest.Claims
		in     bool
	}{
		{domain, oidctest.Claims{"email": "a@kiel.example", "email_verified": "true"}, true},
		{domain, oidctest.Claims{"email": "a@kiel.example"}, false},
		{domain, oidctest.Claims{"email": "a@sub.kiel.example", "email_verified": true}, false},
		{domain, oidctest.Claims{"email": "a@kiel.example@other.example", "email_verified": true}, false},
		{domain, oidctest.Claims{"email": "a@\u212aiel.example", "email_verified": true}, false}, // the Kelvin sign
		{oidc.Options{AllowedDomains: domain.AllowedDomains, TrustEmail: true}, oidctest.Claims{"email": "a@kiel.example"}, true},
		{oidc.Options{AllowedClaims: []string{"email=a@kiel.example"}}, oidctest.Claims{"email": "a@kiel.example", "email_verified": false}, false},
		{claims, oidctest.Claims{"org": oidctest.Claims{"team": []string{"x", "a b"}}, "staff": true}, true},
		{claims, oidctest.Claims{"org": oidctest.Claims{"team": "not c"}, "staff": true}, false},
		{claims, oidctest.Claims{"org": oidctest.Claims{"team": "c"}, "staff": false}, false},
		{oidc.Options{TrustedClients: []string{"ci"}}, oidctest.Claims{"azp": "ci"}, true},
	} {
		c.o.Issuer, c.o.ClientID, c.o.UserClaim, c.o.PolicyClaim, c.o.Clock = i.URL, oidctest.ClientID, "sub", "policy", clocktest.NewManual(now)
		if p, err := oidc.New(c.o).Verify(t.Context(), token(i, c.claims)); (err == nil) != c.in {
			t.Errorf("%d: %v: %+v, %v", n, c.claims, p, err)
		}
	}
}
