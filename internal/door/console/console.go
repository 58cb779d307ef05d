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

// Prefix is the URL path of the static files and of the session endpoint. The page itself is at "/".
const Prefix = "/console/"

//go:embed pages
var embedded embed.FS

// Options configure New. All functions must be safe for concurrent use.
type Options struct {
	// SignIn authenticates credentials. It returns fsapi.Unauthorized if they are wrong, and fsapi.Busy after
	// too many failures. from is the client's address without its port.
	SignIn func(ctx context.Context, from string, c Credentials) (Who, error)
	// Revalidate is called on every request, and returns the current rights of a signed-in user. The error
	// fsapi.Unauthorized ends the session.
	Revalidate func(ctx context.Context, who Who) (Who, error)
	// Idle is the inactivity timeout of a session, and Life its maximum lifetime.
	Idle, Life time.Duration
	// Cookie is the name of the cookie. Browsers send cookies to all ports of a host, so
	// each server needs its own.
	Cookie string
	Clock  clock.Clock
}

// Console serves the pages and holds the sessions. It is safe for concurrent use.
type Console struct {
	o           Options
	sessions    sessions
	files       map[string]file // by path below Prefix
	crossOrigin *http.CrossOriginProtection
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
		o: o, files: readFiles(), crossOrigin: http.NewCrossOriginProtection(),
		sessions: sessions{revalidate: o.Revalidate, idle: o.Idle, life: o.Life, clock: o.Clock, byHash: map[[sha256.Size]byte]*session{}},
	}
}

// readFiles loads the embedded files. Reading them cannot fail.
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

// Who authenticates a request by its session cookie, and adds the user to the audit event. ok is false if the
// request has no such cookie. The error is fsapi.Unauthorized if the session is invalid, or if the request
// fails the origin or CSRF check.
func (c *Console) Who(r *http.Request) (who Who, ok bool, err error) {
	cookie, err := c.cookie(r)
	if err != nil {
		return Who{}, false, nil
	}
	sess, err := c.sessions.find(r.Context(), cookie.Value)
	if err != nil {
		return Who{}, true, err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key = sess.who.Account, sess.who.Key })
	if err := c.checkOrigin(r); err != nil {
		return Who{}, true, err
	}
	return sess.who, true, sess.checkCSRF(r)
}

// checkOrigin refuses a cross-origin request. Without HTTPS, browsers send no Sec-Fetch-Site, and the check
// compares Origin with Host. A proxy must therefore preserve Host.
func (c *Console) checkOrigin(r *http.Request) error {
	if c.crossOrigin.Check(r) == nil {
		return nil
	}
	return fsapi.Errorf(fsapi.Unauthorized,
		"this request is from a page of %s, and was sent to %s: if a proxy is between, let it pass the header Host on",
		r.Header.Get("Origin"), r.Host)
}

// ServeHTTP serves "/" and the paths below Prefix.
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

// page serves the console's single HTML page. Its Content-Security-Policy runs only scripts that carry the
// nonce, and those that they load. That excludes users' files, which the same origin serves at other paths.
func (c *Console) page(w http.ResponseWriter) {
	nonce, h := rand.Text(), w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Frame-Options", "DENY")
	h.Set("Content-Security-Policy", "default-src 'none'; script-src 'nonce-"+nonce+"' 'strict-dynamic'; "+
		"style-src 'self'; img-src 'self' data: blob:; media-src 'self'; frame-src 'self'; connect-src 'self'; "+
		"manifest-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'")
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

// session serves the session endpoint: POST signs in, DELETE signs out, and GET describes the current session.
func (c *Console) session(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		cookie, err := c.cookie(r)
		if err != nil {
			fail(w, http.StatusUnauthorized, fsapi.Errorf(fsapi.Unauthorized, "you are not signed in"))
			return
		}
		sess, err := c.sessions.find(r.Context(), cookie.Value)
		if err != nil {
			fail(w, httpdoor.Status(fsapi.KindOf(err)), err)
			return
		}
		c.writeSession(w, &sess)
	case http.MethodPost:
		if err := c.signIn(w, r); err != nil {
			fail(w, httpdoor.Status(fsapi.KindOf(err)), err)
		}
	case http.MethodDelete: // needs no CSRF token, because the cookie is SameSite=Strict
		for _, cookie := range r.Cookies() {
			if strings.TrimPrefix(cookie.Name, securePrefix) == c.o.Cookie {
				c.sessions.end(cookie.Value)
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
	if err := c.checkOrigin(r); err != nil {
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
		return fsapi.Errorf(fsapi.NotPermitted,
			"others could read the secret on the way: open this page with https (tls.mode in the server's configuration), or through ssh")
	}
	who, err := c.o.SignIn(r.Context(), audit.ClientAddress(r), given)
	if err != nil {
		return err
	}
	audit.Note(r.Context(), func(e *audit.Event) { e.User, e.Key, e.Action, e.Changes = who.Account, who.Key, "sign in", true })
	secret, sess := c.sessions.begin(who)
	c.setCookie(w, r, secret, int(c.o.Life.Seconds()))
	c.writeSession(w, &sess)
	return nil
}

// securePrefix starts the name of a cookie that is sent only over TLS. Browsers do not let plain HTTP replace a
// Secure cookie (RFC 6265bis, 5.7), so a user who signs in both ways needs two cookie names.
const securePrefix = "__Host-"

// cookie returns the request's session cookie, and prefers the secure one.
func (c *Console) cookie(r *http.Request) (*http.Cookie, error) {
	if cookie, err := r.Cookie(securePrefix + c.o.Cookie); err == nil {
		return cookie, nil
	}
	return r.Cookie(c.o.Cookie)
}

// setCookie sets the session cookie. age is in seconds, and a negative value deletes the cookie. A proxy may
// terminate TLS, so an Origin with https also makes the cookie secure.
func (c *Console) setCookie(w http.ResponseWriter, r *http.Request, value string, age int) {
	cookie := http.Cookie{Name: c.o.Cookie, Value: value, Path: "/", MaxAge: age, HttpOnly: true, SameSite: http.SameSiteStrictMode}
	if httpdoor.Client(r).TLS || strings.HasPrefix(r.Header.Get("Origin"), "https://") {
		cookie.Name, cookie.Secure = securePrefix+cookie.Name, true
	}
	http.SetCookie(w, &cookie)
}

// sessionInfo is the reply of the session endpoint.
type sessionInfo struct {
	User string    `json:"user"`
	Role string    `json:"role"`
	CSRF string    `json:"csrf"`
	Ends time.Time `json:"ends"` // when the session expires unless it is used again
}

func (c *Console) writeSession(w http.ResponseWriter, sess *session) {
	writeJSON(w, http.StatusOK, sessionInfo{sess.who.Name, sess.who.Role, sess.csrf, c.sessions.expiry(sess)})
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
	writeJSON(w, status, api.Error{Kind: kind.Error(), Code: int(kind), Message: err.Error(), Field: fsapi.FieldOf(err)})
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // the client may have gone
}
