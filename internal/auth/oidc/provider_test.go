package oidc_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/zitadel/oidc/v3/example/server/exampleop"
	"github.com/zitadel/oidc/v3/example/server/storage"
	zitadel "github.com/zitadel/oidc/v3/pkg/oidc"

	"github.com/strakefs/strake/internal/auth/oidc"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const redirect = "http://127.0.0.1/console/oidc/callback"

// provider is the OpenID provider of zitadel/oidc, which shares no code with this package. Like Authelia it has
// names, addresses and groups only in UserInfo.
type provider struct {
	*storage.Storage
	t       *testing.T
	url     string
	failing atomic.Bool            // UserInfo answers 503
	tokens  atomic.Pointer[string] // the last response of the token endpoint
}

// people implements storage.UserStore. The id is the name, and the password.
type people map[string]*storage.User

func (p people) GetUserByID(id string) *storage.User         { return p[id] }
func (p people) GetUserByUsername(name string) *storage.User { return p[name] }
func (p people) ExampleClientID() string                     { return storage.ServiceUserID }

func (p *provider) SetUserinfoFromToken(ctx context.Context, info *zitadel.UserInfo, token, subject, origin string) error {
	if groups := map[string][]string{"ann": {"family", "readonly"}, "eve": {"family"}, "max": {"family"}}[subject]; groups != nil {
		info.AppendClaims("groups", groups)
	}
	return p.Storage.SetUserinfoFromToken(ctx, info, token, subject, origin)
}

func startProvider(t *testing.T) *provider {
	users := people{}
	for name, email := range map[string]string{"ann": "ann@Example.org", "bob": "bob@example.org", "eve": "eve@example.org", "max": "max@notexample.org"} {
		users[name] = &storage.User{ID: name, Username: "user " + name, Password: name, Email: email, EmailVerified: name != "eve"}
	}
	clients := map[string]*storage.Client{"web": storage.WebClient("web", "s3cr3t/+", redirect), "public": storage.NativeClient("public", redirect)}
	s := httptest.NewUnstartedServer(nil)
	p := &provider{Storage: storage.NewStorageWithClients(users, clients), t: t, url: "http://" + s.Listener.Addr().String()}
	routes := exampleop.SetupServer(p.url, p, nil, false)
	s.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/userinfo" && p.failing.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.URL.Path == "/oauth/token":
			seen := httptest.NewRecorder()
			routes.ServeHTTP(seen, r)
			p.tokens.Store(new(seen.Body.String()))
			w.Header().Set("Content-Type", seen.Header().Get("Content-Type"))
			w.WriteHeader(seen.Code)
			_, _ = seen.Body.WriteTo(w)
		default:
			routes.ServeHTTP(w, r)
		}
	})
	s.Start()
	t.Cleanup(s.Close)
	return p
}

func (p *provider) verifier(change func(*oidc.Options)) *oidc.Verifier {
	o := oidc.Options{Issuer: p.url, ClientID: "web", ClientSecret: "s3cr3t/+", Scopes: []string{"profile", "email"}, UserClaim: "sub", PolicyClaim: "groups", Clock: clock.Real}
	if change != nil {
		change(&o)
	}
	return oidc.New(o)
}

// signIn does what a person and their browser do.
func (p *provider) signIn(v *oidc.Verifier, name string) (oidc.Person, error) {
	p.t.Helper()
	return browse(p.t, v, func(browser *http.Client, page *http.Response) (*http.Response, error) {
		return browser.PostForm(p.url+"/login/username", url.Values{"id": {page.Request.URL.Query().Get("authRequestID")}, "username": {name}, "password": {name}})
	})
}

// browse goes to the provider's page, calls submit there, and finishes with the redirect that this leads to.
func browse(t *testing.T, v *oidc.Verifier, submit func(*http.Client, *http.Response) (*http.Response, error)) (oidc.Person, error) {
	t.Helper()
	login := oidc.Login{Secret: rand.Text(), Redirect: redirect}
	browser := &http.Client{CheckRedirect: func(r *http.Request, _ []*http.Request) error {
		if strings.HasPrefix(r.URL.String(), redirect) {
			return http.ErrUseLastResponse
		}
		return nil
	}}
	to, err := v.LoginURL(t.Context(), login)
	if err != nil {
		t.Fatal(err)
	}
	page, err := browser.Get(to)
	if err != nil {
		t.Fatal(err)
	}
	defer page.Body.Close()
	if submit != nil {
		if page, err = submit(browser, page); err != nil {
			t.Fatal(err)
		}
		defer page.Body.Close()
	}
	back, err := page.Location()
	if err != nil {
		t.Fatalf("%s: %s", page.Request.URL, page.Status)
	}
	return v.Finish(t.Context(), login, oidc.AuthResponse{State: back.Query().Get("state"), Code: back.Query().Get("code")})
}

// idToken is that of the last sign-in.
func (p *provider) idToken() string {
	_, rest, _ := strings.Cut(*p.tokens.Load(), `"id_token":"`)
	token, _, _ := strings.Cut(rest, `"`)
	return token
}

func refused(t *testing.T, p oidc.Person, err error, kind fsapi.Kind, words string) {
	t.Helper()
	if !errors.Is(err, kind) || !strings.Contains(err.Error(), words) {
		t.Errorf("got %+v, %v; want %v with %q", p, err, kind, words)
	}
}

func TestIndependentProvider(t *testing.T) {
	p := startProvider(t)
	v := p.verifier(nil)
	public := p.verifier(func(o *oidc.Options) { o.ClientID, o.ClientSecret, o.UserClaim = "public", "", "preferred_username" })
	if who, err := p.signIn(public, "ann"); err != nil || who.Name != "user ann" || who.Subject != "ann" {
		t.Errorf("a public client, and a name from UserInfo: %+v, %v", who, err)
	}
	who, err := v.Verify(t.Context(), p.idToken())
	refused(t, who, err, fsapi.Unauthorized, "audience")
	if who, err := p.signIn(v, "bob"); err != nil || who.Name != "bob" || who.Policies != nil {
		t.Errorf("without groups: %+v, %v", who, err)
	}
	if who, err := p.signIn(v, "ann"); err != nil || !slices.Equal(who.Policies, []string{"family", "readonly"}) {
		t.Errorf("groups from UserInfo: %+v, %v", who, err)
	}

	// Her ID token does not show her groups, so it must not give her the default.
	who, err = v.Verify(t.Context(), p.idToken())
	refused(t, who, err, fsapi.Unauthorized, `no claim "groups"`)
	for what, change := range map[string]func(*oidc.Options){
		"no policies are expected": func(o *oidc.Options) { o.PolicyClaim = "policy" }, "tokens are complete": func(o *oidc.Options) { o.NoUserInfo = true },
	} {
		if who, err := p.verifier(change).Verify(t.Context(), p.idToken()); err != nil || who.Name != "ann" {
			t.Errorf("%s: %+v, %v", what, who, err)
		}
	}

	allowing := p.verifier(func(o *oidc.Options) {
		o.UserClaim, o.AllowedDomains, o.AllowedClaims = "email", []string{"example.org"}, []string{"groups=staff", "groups=family"}
	})
	if who, err := p.signIn(allowing, "ann"); err != nil || who.Name != "ann@Example.org" {
		t.Errorf("on both lists: %+v, %v", who, err)
	}
	for name, words := range map[string]string{"bob": `no claim "groups"`, "eve": "verified", "max": "oidc.allowed_domains"} {
		who, err := p.signIn(allowing, name)
		refused(t, who, err, fsapi.Unauthorized, words)
	}

	p.failing.Store(true)
	who, err = p.signIn(v, "ann")
	refused(t, who, err, fsapi.TimedOut, "UserInfo")
}
