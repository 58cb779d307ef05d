package console

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// rig is a console whose only token is "right".
type rig struct {
	*testing.T
	*Console
	clock *clocktest.Manual
	gone  bool // the token was deleted
	base  string
}

func newRig(t *testing.T) *rig {
	r := &rig{T: t, clock: clocktest.NewManual(time.Now())}
	r.Console = New(Options{
		SignIn: func(_ context.Context, _ string, c Credentials) (Who, error) {
			if c.Token != "right" {
				return Who{}, fsapi.Errorf(fsapi.Unauthorized, "no")
			}
			return Who{Name: "token first", Account: "token/first", Role: "admin", Credential: "x"}, nil
		},
		Revalidate: func(_ context.Context, who Who) (Who, error) {
			if r.gone {
				return who, fsapi.Errorf(fsapi.Unauthorized, "it was deleted")
			}
			return who, nil
		},
		Idle: time.Hour, Life: 3 * time.Hour, Cookie: "c", Clock: r.clock,
	})
	s := httptest.NewServer(r.Console)
	t.Cleanup(s.Close)
	r.base = s.URL
	return r
}

func (r *rig) do(method, path, body string, headers ...string) (*http.Response, string) {
	r.Helper()
	req, err := http.NewRequest(method, r.base+path, strings.NewReader(body))
	if err != nil {
		r.Fatal(err)
	}
	for _, h := range headers {
		k, v, _ := strings.Cut(h, ": ")
		req.Header.Set(k, v)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		r.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		r.Fatal(err)
	}
	return resp, string(b)
}

// signIn returns the headers of a browser that signed in, and of its pages.
func (r *rig) signIn() (cookie, csrf string) {
	r.Helper()
	resp, body := r.do("POST", "/console/session", `{"token":" right "}`)
	if resp.StatusCode != http.StatusOK || len(resp.Cookies()) != 1 {
		r.Fatalf("%s: %s", resp.Status, body)
	}
	c := resp.Cookies()[0]
	if !c.HttpOnly || c.SameSite != http.SameSiteStrictMode {
		r.Errorf("scripts or other sites can use the cookie: %+v", c)
	}
	var told struct{ CSRF string }
	if err := json.Unmarshal([]byte(body), &told); err != nil {
		r.Fatal(err)
	}
	return "Cookie: c=" + c.Value, CSRFHeader + ": " + told.CSRF
}

// who asks for the maker of a request, as the REST door does.
func (r *rig) who(method string, headers ...string) error {
	req := httptest.NewRequest(method, "/v1/status", nil)
	for _, h := range headers {
		k, v, _ := strings.Cut(h, ": ")
		req.Header.Set(k, v)
	}
	_, ok, err := r.Who(req)
	if !ok {
		r.Fatal("the cookie is not seen")
	}
	return err
}

func TestSessions(t *testing.T) {
	r := newRig(t)
	for body, want := range map[string]int{`{"token":"wrong"}`: 401, `{}`: 400, `{"user":"a"}`: 400, `nothing`: 400, `{"other":1}`: 400, `{"token":"` + strings.Repeat("x", 1<<20) + `"}`: 413} {
		if resp, text := r.do("POST", "/console/session", body); resp.StatusCode != want || len(resp.Cookies()) != 0 {
			t.Errorf("%.40s: %s %s", body, resp.Status, text)
		}
	}
	cookie, csrf := r.signIn()
	if err := r.who("GET", cookie); err != nil {
		t.Error(err)
	}
	if err := r.who("POST", cookie, csrf); err != nil {
		t.Error(err)
	}
	for what, headers := range map[string][]string{
		"without the header of the pages": {cookie}, "with a wrong one": {cookie, CSRFHeader + ": x"},
		"from another site": {cookie, csrf, "Sec-Fetch-Site: cross-site"},
	} {
		if err := r.who("POST", headers...); fsapi.KindOf(err) != fsapi.Unauthorized {
			t.Errorf("a change %s: %v", what, err)
		}
	}

	r.gone = true
	if err := r.who("GET", cookie); fsapi.KindOf(err) != fsapi.Unauthorized {
		t.Errorf("after the token was deleted: %v", err)
	}
	r.gone = false
	if err := r.who("GET", cookie); err == nil {
		t.Error("the session lives again")
	}
}

// The audit log knows who did something in the console.
func TestAudited(t *testing.T) {
	r := newRig(t)
	cookie, csrf := r.signIn()
	var noted audit.Event
	h := (*audit.Log)(nil).Handler("rest", http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		if _, _, err := r.Who(q); err != nil {
			t.Error(err)
		}
		audit.Note(q.Context(), func(e *audit.Event) { noted = *e })
	}))
	q := httptest.NewRequest(http.MethodPost, "/v1/admin/volumes", nil)
	for _, header := range []string{cookie, csrf} {
		k, v, _ := strings.Cut(header, ": ")
		q.Header.Set(k, v)
	}
	h.ServeHTTP(httptest.NewRecorder(), q)
	if noted.User != "token/first" {
		t.Errorf("it says that %q did it", noted.User)
	}
}

// The secret of a user, which also opens S3 and WebDAV, goes over a network with TLS only.
func TestNoSecretInTheOpen(t *testing.T) {
	r := newRig(t)
	for from, want := range map[string]int{"192.0.2.1:999": http.StatusForbidden, "[::1]:999": http.StatusUnauthorized} {
		req := httptest.NewRequest(http.MethodPost, Prefix+"session", strings.NewReader(`{"user":"ann","password":"secret"}`))
		req.RemoteAddr = from
		w := httptest.NewRecorder()
		r.ServeHTTP(w, req)
		if w.Code != want {
			t.Errorf("from %s: %d %s", from, w.Code, w.Body)
		}
	}
}

func TestSessionsEnd(t *testing.T) {
	r := newRig(t)
	cookie, _ := r.signIn()
	for range 3 { // used now and again it lasts until its life is over
		r.clock.Advance(50 * time.Minute)
		if err := r.who("GET", cookie); err != nil {
			t.Fatal(err)
		}
	}
	r.clock.Advance(50 * time.Minute)
	if r.who("GET", cookie) == nil {
		t.Error("a session lasts longer than its life")
	}
	idle, _ := r.signIn()
	r.clock.Advance(time.Hour)
	if r.who("GET", idle) == nil {
		t.Error("a session that nobody used goes on")
	}
	left, _ := r.signIn()
	if resp, _ := r.do("DELETE", "/console/session", "", left); resp.StatusCode != http.StatusNoContent {
		t.Error(resp.Status)
	}
	if r.who("GET", left) == nil {
		t.Error("who signed out is signed in")
	}
}

// Without HTTPS a proxy must leave Host as it was: who forgot that learns it.
func TestProxyThatChangesHost(t *testing.T) {
	r := newRig(t)
	resp, text := r.do("POST", "/console/session", `{"token":"right"}`, "Origin: http://nas")
	if resp.StatusCode != http.StatusUnauthorized || resp.Header.Get("WWW-Authenticate") == "" || !strings.Contains(text, "pass the header Host on") {
		t.Errorf("%s %v: %s", resp.Status, resp.Header, text)
	}
	if resp, text := r.do("POST", "/console/session", `{"token":"right"}`, "Origin: "+r.base); resp.StatusCode != http.StatusOK {
		t.Errorf("%s: %s", resp.Status, text)
	}
}

// A cookie that was got over TLS goes over nothing else, also where a proxy ends TLS. Browsers do
// not let it be replaced without TLS: there it has another name.
func TestCookieBehindProxy(t *testing.T) {
	r := newRig(t)
	resp, _ := r.do("POST", "/console/session", `{"token":"right"}`, "Origin: https://nas.example.org", "Sec-Fetch-Site: same-origin")
	if len(resp.Cookies()) != 1 || !resp.Cookies()[0].Secure || resp.Cookies()[0].Name != "__Host-c" {
		t.Fatalf("%s: %v", resp.Status, resp.Cookies())
	}
	private := "__Host-c=" + resp.Cookies()[0].Value
	if err := r.who("GET", "Cookie: "+private); err != nil {
		t.Error(err)
	}
	plain, _ := r.signIn()
	if resp, _ := r.do("DELETE", "/console/session", "", plain+"; "+private, "Origin: https://nas.example.org", "Sec-Fetch-Site: same-origin"); resp.Cookies()[0].Name != "__Host-c" {
		t.Errorf("the cookie stays: %v", resp.Cookies())
	}
	if r.who("GET", "Cookie: "+private) == nil || r.who("GET", plain) == nil {
		t.Error("who signed out is signed in")
	}
}

// Only scripts that the page itself names run, and all of it is small.
func TestPages(t *testing.T) {
	r := newRig(t)
	resp, page := r.do("GET", "/", "")
	nonce := regexp.MustCompile(`'nonce-(\w+)'`).FindStringSubmatch(resp.Header.Get("Content-Security-Policy"))
	if nonce == nil || !strings.Contains(page, `nonce="`+nonce[1]+`"`) {
		t.Errorf("the page's script does not run: %s", resp.Header.Get("Content-Security-Policy"))
	}
	if _, again := r.do("GET", "/", ""); again == page {
		t.Error("the nonce is always the same")
	}
	all := 0
	for name := range r.files {
		if name == "index.html" {
			continue
		}
		resp, body := r.do("GET", Prefix+name, "", "Accept-Encoding: gzip") // with this header, the client does not decompress
		if all += len(body); resp.StatusCode != http.StatusOK || strings.HasSuffix(name, ".js") && !strings.HasPrefix(resp.Header.Get("Content-Type"), "text/javascript") {
			t.Errorf("%s: %s %s", name, resp.Status, resp.Header.Get("Content-Type"))
		}
		// A proxy that compresses makes the tag a weak one (RFC 9110, 13.1.2).
		if resp, _ := r.do("GET", Prefix+name, "", `If-None-Match: "x", W/`+resp.Header.Get("ETag")); resp.StatusCode != http.StatusNotModified {
			t.Errorf("%s is sent again: %s", name, resp.Status)
		}
	}
	if all > 160_000 { // a browser loads each page when it is opened
		t.Errorf("a browser downloads %d bytes for all pages", all)
	}
	for path, want := range map[string]int{"/console/nothing.js": 404, "/console/../console.go": 404, "/console/index.html": 404} {
		if resp, _ := r.do("GET", path, ""); resp.StatusCode != want {
			t.Errorf("%s: %s", path, resp.Status)
		}
	}
}

func TestReleasedAddressOfFiles(t *testing.T) {
	r := newRig(t)
	for from, want := range map[string]string{
		"":                        "/#files//",
		"home/anna/":              "/#files//home/anna/",
		"@photos":                 "/#files/photos/",
		"%40photos/2026/":         "/#files/photos/2026/",
		"caf%E9/a%23b%3F.txt":     "/v1/files/caf%E9/a%23b%3F.txt?volume=",
		"@photos/2026/@horse.jpg": "/v1/files/2026/@horse.jpg?volume=photos",
	} {
		w := httptest.NewRecorder()
		r.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/console/files/"+from, nil))
		if got := w.Header().Get("Location"); w.Code != http.StatusFound || got != want {
			t.Errorf("%q: %d to %s, want %s", from, w.Code, got, want)
		}
	}
}
