package console

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"strings"
	"time"

	"github.com/klauspost/compress/gzhttp"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Prefix is where the pages' files and sessions are. The page itself is at "/".
const Prefix = "/console/"

//go:embed pages
var embedded embed.FS

// Options of New. All functions may be called at the same time.
type Options struct {
	// SignIn says who has these credentials: fsapi.Unauthorized, fsapi.Busy after too many
	// wrong ones. from is the client's address without its port.
	SignIn func(ctx context.Context, from string, c Credentials) (Who, error)
	// Still says what somebody who signed in may do now: fsapi.Unauthorized if nothing.
	Still func(ctx context.Context, who Who) (Who, error)
	// Idle is how long a session lasts that nobody uses, Life how long any lasts.
	Idle, Life time.Duration
	// Cookie is the name of the cookie. Browsers send cookies to all ports of a host, so
	// each server needs its own.
	Cookie string
	Clock  clock.Clock
}

// Console serves the pages and knows who signed in. Safe for concurrent use.
type Console struct {
	o        Options
	sessions sessions
	files    map[string]file // by path below Prefix
	foreign  *http.CrossOriginProtection
}

// file is an embedded file.
type file struct {
	body []byte
	kind string
	etag string
}

// New makes a console.
func New(o Options) *Console {
	return &Console{
		o: o, files: readFiles(), foreign: http.NewCrossOriginProtection(),
		sessions: sessions{still: o.Still, idle: o.Idle, life: o.Life, clock: o.Clock, by: map[[sha256.Size]byte]*session{}},
	}
}

// readFiles reads what is embedded: that cannot fail.
func readFiles() map[string]file {
	files := map[string]file{}
	_ = fs.WalkDir(embedded, "pages", func(name string, d fs.DirEntry, _ error) error {
		if d.IsDir() {
			return nil
		}
		body, _ := embedded.ReadFile(name)
		sum := sha256.Sum256(body)
		files[strings.TrimPrefix(name, "pages/")] = file{body, httpdoor.MediaType(name), `"` + hex.EncodeToString(sum[:8]) + `"`}
		return nil
	})
	return files
}

// Who is whose browser sent a request: fsapi.Unauthorized for nobody's. ok is false where it
// has no session's cookie. The audit log hears of them.
func (c *Console) Who(r *http.Request) (who Who, ok bool, err error) {
	cookie, err := c.cookie(r)
	if err != nil {
		return Who{}, false, nil
	}
	one, err := c.sessions.find(r.Context(), cookie.Value)
	if err != nil {
		return Who{}, true, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key = one.who.Account, one.who.Key })
	if err := c.own(r); err != nil {
		return Who{}, true, err
	}
	return one.who, true, one.mayChange(r)
}

// own refuses what a page of another site sent. Without HTTPS browsers only say which site that
// is, so that a proxy must leave Host as it was.
func (c *Console) own(r *http.Request) error {
	if c.foreign.Check(r) == nil {
		return nil
	}
	return fsapi.Errorf(fsapi.Unauthorized, "this request is from a page of %s, and was sent to %s: if a proxy is between, let it pass the header Host on", r.Header.Get("Origin"), r.Host)
}

// ServeHTTP serves "/" and what is below Prefix.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	switch name := strings.TrimPrefix(r.URL.Path, Prefix); {
	case name == "session":
		c.session(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		h.Set("Allow", "GET, HEAD")
		fail(w, http.StatusMethodNotAllowed, fsapi.Errorf(fsapi.NotSupported, "pages are only read"))
	case r.URL.Path == "/":
		c.page(w)
	case strings.HasPrefix(r.URL.EscapedPath()+"/", oldFiles+"/"):
		redirectFiles(w, r)
	default:
		c.file(w, r, name)
	}
}

// page is the one page. Scripts run only if they have its nonce, or were loaded by one that
// has: a file of a user, which this server has at other paths, is none of them.
func (c *Console) page(w http.ResponseWriter) {
	nonce, h := rand.Text(), w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'nonce-"+nonce+"' 'strict-dynamic'; style-src 'self'; img-src 'self' data: blob:; media-src 'self'; frame-src 'self'; connect-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
	_, _ = w.Write([]byte(strings.ReplaceAll(string(c.files["index.html"].body), "NONCE", nonce))) // the client may have gone
}

func (c *Console) file(w http.ResponseWriter, r *http.Request, name string) {
	f, ok := c.files[name]
	if !ok || name == "index.html" {
		fail(w, http.StatusNotFound, fsapi.Errorf(fsapi.NotExist, "there is nothing at %s: the console is at /", r.URL.Path))
		return
	}
	h := w.Header()
	h.Set("Content-Type", f.kind)
	h.Set("Cache-Control", "no-cache") // a new version of the server has new pages
	h.Set("ETag", f.etag)
	gzhttp.GzipHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.ServeContent(w, r, name, time.Time{}, bytes.NewReader(f.body))
	})).ServeHTTP(w, r)
}

// session signs in (POST) and out (DELETE), and tells the pages who they are (GET).
func (c *Console) session(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		cookie, err := c.cookie(r)
		if err != nil {
			fail(w, http.StatusUnauthorized, fsapi.Errorf(fsapi.Unauthorized, "you are not signed in"))
			return
		}
		one, err := c.sessions.find(r.Context(), cookie.Value)
		if err != nil {
			fail(w, httpdoor.Status(fsapi.KindOf(err)), err)
			return
		}
		c.tell(w, &one)
	case http.MethodPost:
		if err := c.signIn(w, r); err != nil {
			fail(w, httpdoor.Status(fsapi.KindOf(err)), err)
		}
	case http.MethodDelete: // browsers send the cookie with requests of this site only
		for _, one := range r.Cookies() {
			if strings.TrimPrefix(one.Name, secured) == c.o.Cookie {
				c.sessions.end(one.Value)
			}
		}
		c.setCookie(w, r, "", -1)
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("Allow", "GET, HEAD, POST, DELETE")
		fail(w, http.StatusMethodNotAllowed, fsapi.Errorf(fsapi.NotSupported, "%s does nothing here", r.Method))
	}
}

// maxCredentials bounds the body of a sign-in, in bytes.
const maxCredentials = 16 << 10

func (c *Console) signIn(w http.ResponseWriter, r *http.Request) error {
	if err := c.own(r); err != nil {
		return err
	}
	var given Credentials
	d := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxCredentials))
	d.DisallowUnknownFields()
	if err := d.Decode(&given); err != nil {
		return fsapi.Errorf(fsapi.Invalid, `this takes {"token":…} or {"user":…,"password":…,"code":…}: %w`, err)
	}
	given.Token, given.User = strings.TrimSpace(given.Token), strings.TrimSpace(given.User)
	if given.Token == "" && (given.User == "" || given.Password == "") {
		return fsapi.Errorf(fsapi.Invalid, "give a token, or a user or access key with its secret")
	}
	if given.Token == "" && !httpdoor.Private(r) {
		return fsapi.Errorf(fsapi.NotPermitted, "others could read the secret on the way: open this page with https (tls.mode in the server's configuration), or through ssh")
	}
	who, err := c.o.SignIn(r.Context(), audit.ClientAddress(r), given)
	if err != nil {
		return err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key, e.Action, e.Changes = who.Account, who.Key, "sign in", true })
	secret, one := c.sessions.begin(who)
	c.setCookie(w, r, secret, int(c.o.Life.Seconds()))
	c.tell(w, &one)
	return nil
}

// secured is before the name of a cookie that only goes over TLS. Browsers keep such from being
// replaced without TLS (RFC 6265bis, 5.7), so that who signs in both ways needs two names.
const secured = "__Host-"

// cookie is that of a request's session.
func (c *Console) cookie(r *http.Request) (*http.Cookie, error) {
	if one, err := r.Cookie(secured + c.o.Cookie); err == nil {
		return one, nil
	}
	return r.Cookie(c.o.Cookie)
}

// setCookie sets the cookie; age is in seconds, and negative to take it away. TLS may end at a
// proxy before this server: the browser says in Origin how it got the page.
func (c *Console) setCookie(w http.ResponseWriter, r *http.Request, value string, age int) {
	one := http.Cookie{Name: c.o.Cookie, Value: value, Path: "/", MaxAge: age, HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if httpdoor.Client(r).TLS || strings.HasPrefix(r.Header.Get("Origin"), "https://") {
		one.Name, one.Secure = secured+one.Name, true
	}
	http.SetCookie(w, &one)
}

// told is what pages learn of their session.
type told struct {
	User string    `json:"user"`
	Role string    `json:"role"`
	CSRF string    `json:"csrf"`
	Ends time.Time `json:"ends"` // if nobody uses it any more
}

func (c *Console) tell(w http.ResponseWriter, one *session) {
	answer(w, http.StatusOK, told{one.who.Name, one.who.Role, one.csrf, c.sessions.ends(one)})
}

func fail(w http.ResponseWriter, status int, err error) {
	kind := fsapi.KindOf(err)
	var tooLarge *http.MaxBytesError
	if errors.As(err, &tooLarge) {
		status = http.StatusRequestEntityTooLarge
	}
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", `Bearer realm="strake"`) // RFC 9110, 15.5.2
	}
	answer(w, status, api.Error{Kind: kind.Error(), Code: int(kind), Message: err.Error(), Field: fsapi.FieldOf(err)})
}

func answer(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client may have gone
}
