package console

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// ProviderPrefix is the URL path of the endpoints for OpenID Connect.
const ProviderPrefix = Prefix + "oidc/"

// loginLife is how many seconds a user has to sign in at the provider.
const loginLife = 15 * 60

// Login is one attempt to sign in at a provider.
type Login struct {
	Secret   string // random; the browser keeps it in a cookie
	Redirect string // the redirect URI of the callback
}

// Answer holds the parameters of the provider's authorization response.
type Answer struct {
	State       string `json:"state"`
	Code        string `json:"code"`
	Error       string `json:"error"`
	Description string `json:"error_description"`
}

// Provider is an OpenID Connect provider. It must be safe for concurrent use.
type Provider interface {
	// Name returns the display name, or "" if no provider is configured.
	Name() string
	// Begin returns the URL of the provider's sign-in page.
	Begin(ctx context.Context, l Login) (string, error)
	// Finish verifies the response and returns the user. from is the client's address without its port.
	Finish(ctx context.Context, from string, l Login, a Answer) (Who, error)
}

// providerDoor serves ProviderPrefix.
//
// The provider's redirect is a cross-site request, so it carries no SameSite=Strict cookie. The callback
// therefore only passes the response on to the page, which finishes the sign-in with a same-site request.
type providerDoor struct {
	c *Console
	p Provider
}

// WithProvider returns the handler of ProviderPrefix.
func (c *Console) WithProvider(p Provider) http.Handler { return &providerDoor{c, p} }

// ServeHTTP implements http.Handler.
func (d *providerDoor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
	var err error
	switch r.Method + " " + strings.TrimPrefix(r.URL.Path, ProviderPrefix) {
	case "GET provider":
		writeJSON(w, http.StatusOK, map[string]string{"name": d.p.Name()})
	case "POST begin":
		err = d.begin(w, r)
	case "GET callback":
		h.Set("Location", "/#oidc?"+r.URL.Query().Encode())
		w.WriteHeader(http.StatusSeeOther)
	case "POST finish":
		err = d.finish(w, r)
	default:
		err = fsapi.Errorf(fsapi.NotExist, "there is nothing at %s %s: the console is at /", r.Method, r.URL.Path)
	}
	if err != nil {
		fail(w, httpdoor.Status(fsapi.KindOf(err)), err)
	}
}

// login returns the Login for a request and the cookie that carries its secret, both still without that secret.
// The redirect URI is derived from Origin, which is also correct behind a proxy.
func (d *providerDoor) login(r *http.Request) (Login, *http.Cookie, error) {
	if err := d.c.checkOrigin(r); err != nil {
		return Login{}, nil, err
	}
	at, err := url.Parse(r.Header.Get("Origin"))
	if err != nil || at.Host == "" || at.Scheme != "http" && at.Scheme != "https" {
		return Login{}, nil, fsapi.Errorf(fsapi.Invalid, "this is for the console's sign-in page, and needs the header Origin: programs use POST /v1/session")
	}
	cookie := &http.Cookie{Name: d.c.o.Cookie + "-login", Path: "/", MaxAge: loginLife, HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if at.Scheme == "https" {
		cookie.Name, cookie.Secure = securePrefix+cookie.Name, true
	}
	return Login{Redirect: at.Scheme + "://" + at.Host + ProviderPrefix + "callback"}, cookie, nil
}

func (d *providerDoor) begin(w http.ResponseWriter, r *http.Request) error {
	l, cookie, err := d.login(r)
	if err != nil {
		return err
	}
	l.Secret = rand.Text()
	to, err := d.p.Begin(r.Context(), l)
	if err != nil {
		return err
	}
	cookie.Value = l.Secret
	http.SetCookie(w, cookie)
	writeJSON(w, http.StatusOK, map[string]string{"url": to})
	return nil
}

func (d *providerDoor) finish(w http.ResponseWriter, r *http.Request) error {
	l, cookie, err := d.login(r)
	if err != nil {
		return err
	}
	var a Answer
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxCredentials)).Decode(&a); err != nil {
		return fsapi.Errorf(fsapi.Invalid, `this takes {"state":…,"code":…}: %w`, err)
	}
	if sent, err := r.Cookie(cookie.Name); err == nil {
		l.Secret = sent.Value
	}
	who, err := d.p.Finish(r.Context(), audit.ClientAddress(r), l, a)
	if err != nil {
		return err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key, e.Action = who.Account, who.Key, "sign in" })
	cookie.MaxAge = -1
	http.SetCookie(w, cookie)
	secret, sess := d.c.sessions.begin(who)
	d.c.setCookie(w, r, secret, int(d.c.o.Life.Seconds()))
	d.c.writeSession(w, &sess)
	return nil
}
