package daemon

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/auth/oidc/oidctest"
	"github.com/strakefs/strake/internal/core/api"
)

// oidcBrowser does what the console's sign-in page does.
type oidcBrowser struct {
	*linkRig
	http *http.Client
}

func (r *linkRig) browser() *oidcBrowser {
	jar, err := cookiejar.New(nil)
	r.must(err)
	return &oidcBrowser{r, &http.Client{Jar: jar, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
}

// send returns the answer's text, and where it leads.
func (b *oidcBrowser) send(method, to, body string) (text, location string) {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), method, to, strings.NewReader(body))
	b.must(err)
	req.Header.Set("Origin", b.rest)
	resp, err := b.http.Do(req)
	b.must(err)
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	b.must(err)
	return string(all), resp.Header.Get("Location")
}

// visit goes to the provider and back, and returns its answer as the page posts it.
func (b *oidcBrowser) visit() string {
	b.t.Helper()
	text, _ := b.send("POST", b.rest+"/console/oidc/begin", "")
	var to struct{ URL string }
	b.must(json.Unmarshal([]byte(text), &to))
	_, back := b.send("GET", to.URL, "")
	_, page := b.send("GET", back, "")
	q, err := url.ParseQuery(strings.TrimPrefix(page, "/#oidc?"))
	b.must(err)
	return `{"state": "` + q.Get("state") + `", "code": "` + q.Get("code") + `"}`
}

func (b *oidcBrowser) finish(answer, want string) {
	b.t.Helper()
	if text, _ := b.send("POST", b.rest+"/console/oidc/finish", answer); !strings.Contains(text, want) {
		b.t.Errorf("got %s, want %q", text, want)
	}
}

func TestConsoleOIDC(t *testing.T) {
	t.Parallel()
	r, issuer := newLinkRig(t), oidctest.Start(t)
	configure := func(set map[string]string) {
		body, err := json.Marshal(api.SettingsChange{Set: set})
		r.must(err)
		r.expect(200, "", "POST", r.rest+"/v1/admin/config", string(body), r.boss)
	}
	register := func(secret string, claims oidctest.Claims) {
		issuer.Register(oidctest.Client{Redirect: r.rest + "/console/oidc/callback", Secret: secret, Claims: claims})
	}
	r.expect(200, `"name":""`, "GET", r.rest+"/console/oidc/provider", "")
	configure(map[string]string{"oidc.issuer": issuer.URL, "oidc.client_id": oidctest.ClientID})
	r.expect(200, `"name":"127.0.0.1"`, "GET", r.rest+"/console/oidc/provider", "")
	r.expect(401, "", "POST", r.rest+"/console/oidc/begin", "", "Origin: https://elsewhere.example")

	b, other := r.browser(), r.browser()
	register("", oidctest.Claims{"policy": "readonly"})
	answer := b.visit()
	other.visit()
	other.finish(answer, "another browser")
	b.finish(answer, `"user":"ann","role":"files"`)
	if text, _ := b.send("GET", r.rest+"/v1/files/box/a.txt", ""); text != "private" {
		t.Errorf("signed in: %s", text)
	}
	if text, _ := b.send("POST", r.rest+"/v1/admin/shares", ""); !strings.Contains(text, "Strake-Csrf") {
		t.Errorf("a change without the pages' header: %s", text)
	}
	b.finish(answer, "has expired")

	for want, claims := range map[string]oidctest.Claims{
		"oidc.policies": nil, "another sign-in": {"nonce": "x"}, "is a user here": {"sub": "admin", "policy": "admin"},
		"another client": {"aud": []string{oidctest.ClientID, "other"}},
	} {
		register("", claims)
		other.finish(other.visit(), want)
	}
	if text, _ := other.send("GET", r.rest+"/console/session", ""); !strings.Contains(text, "not signed in") {
		t.Errorf("after refusals: %s", text)
	}

	configure(map[string]string{"oidc.policy_claim": "realm_access.roles"})
	register("", oidctest.Claims{"sub": "f:0b1c:ann/x", "realm_access": oidctest.Claims{"roles": []string{"offline_access", "readonly"}}})
	other.finish(other.visit(), `"user":"f:0b1c:ann%2Fx","role":"files"`)
	configure(map[string]string{"oidc.policy_claim": "policy"})

	// A name that people choose stays with the first who used it, until an administrator frees it.
	configure(map[string]string{"oidc.user_claim": "preferred_username", "oidc.allowed_claims": "team=a"})
	as := func(subject, team, want string) {
		t.Helper()
		register("", oidctest.Claims{"sub": subject, "preferred_username": "kim", "policy": "readonly", "team": team})
		other.finish(other.visit(), want)
	}
	as("0", "b", "oidc.allowed_claims")
	as("1", "a", `"user":"kim"`)
	as("2", "a", "strake user remove kim")
	as("1", "a", `"user":"kim"`)
	r.expect(200, "", "POST", r.rest+"/v1/admin/users/delete", `{"name": "kim"}`, r.boss)
	if text, _ := other.send("GET", r.rest+"/v1/files/box/a.txt", ""); text == "private" {
		t.Error("the former owner of the name is still signed in")
	}
	as("2", "a", `"user":"kim"`)
	configure(map[string]string{"oidc.user_claim": "sub", "oidc.allowed_claims": "[]"})

	const secret = "s3cr3t/+"
	register(secret, oidctest.Claims{"policy": "admin"})
	b.finish(b.visit(), "oidc.client_secret")
	configure(map[string]string{"oidc.client_secret": secret})
	b.finish(b.visit(), `"role":"admin"`)
	if text := r.expect(200, "(set)", "GET", r.rest+"/v1/admin/config", "", r.boss); strings.Contains(text, "s3cr3t") {
		t.Error("the settings show the client secret")
	}

	answer = b.visit()
	issuer.Register(oidctest.Client{Redirect: "https://nas.example/", Secret: secret})
	b.finish(answer, "register the redirect URI "+r.rest+"/console/oidc/callback")
	issuer.SetDown(true)
	b.finish(answer, "try again later")
	configure(map[string]string{"oidc.scopes": "email"})
	r.expect(504, "does not answer", "POST", r.rest+"/console/oidc/begin", "", "Origin: "+r.rest)
}
