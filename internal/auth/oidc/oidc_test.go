package oidc_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/oidc"
	"github.com/strakefs/strake/internal/auth/oidc/oidctest"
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
		{nil, nil}, {"readonly", []string{"readonly"}}, {"a, b", []string{"a", "b"}}, {[]string{"a", "b"}, []string{"a", "b"}}, {7, nil},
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
		"nothing":               "",
		"no token":              "a.b.c",
		"ended":                 token(i, oidctest.Claims{"exp": now.Add(-time.Minute).Unix()}),
		"for another client":    token(i, oidctest.Claims{"aud": "other"}),
		"of another issuer":     token(i, oidctest.Claims{"iss": other.URL}),
		"signed by another":     token(other, oidctest.Claims{"iss": i.URL}),
		"without a name":        token(i, oidctest.Claims{"sub": ""}),
		"with a number as name": token(i, oidctest.Claims{"sub": 7}),
		"without a signature":   oidctest.Encode([]byte(`{"alg":"none"}`)) + "." + parts[1] + ".",
		"changed":               parts[0] + "." + oidctest.Encode([]byte(`{"iss":"`+i.URL+`","aud":"strake","sub":"eve","exp":9999999999}`)) + "." + parts[2],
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
	i.Away(true)
	if _, err := v.Verify(t.Context(), token(i, nil)); !errors.Is(err, fsapi.TimedOut) || !strings.Contains(err.Error(), i.URL) {
		t.Errorf("%v", err)
	}
	i.Away(false)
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
	for path, want := range map[string]string{"realm_access.roles": "nested", "a.b": "dotted", "https://example.org/roles": "url", "sub.x": "", "realm_access": ""} {
		v := oidc.New(oidc.Options{Issuer: i.URL, ClientID: oidctest.ClientID, UserClaim: "kubernetes.io.pod.name", PolicyClaim: path, Clock: clocktest.NewManual(now)})
		if p, err := v.Verify(t.Context(), signed); err != nil || p.Name != "app" || strings.Join(p.Policies, ",") != want {
			t.Errorf("%s: %+v, %v", path, p, err)
		}
	}
}
