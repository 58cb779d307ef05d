package share

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Password guards a link.
type Password struct {
	// Check fails with fsapi.Unauthorized for a wrong password, and with fsapi.Busy after too many. from
	// is the visitor's address without its port.
	Check func(ctx context.Context, from, password string) error
	// Key signs the cookies that prove that a visitor gave the password. It must be secret.
	Key []byte
}

const (
	cookieName = "strake-link"
	cookieLife = 12 * time.Hour
	maxForm    = 8 << 10 // bytes
)

// unlock checks the password of a link. If it returns false, it has written the response. Programs send the
// password by Basic authentication, with any user name. Browsers post a form and get a cookie.
func (d *Door) unlock(w http.ResponseWriter, r *http.Request, secret string, p *Password) bool {
	w.Header().Set("Cache-Control", "private, no-cache")
	if r.Method == http.MethodPost {
		d.takeForm(w, r, secret, p)
		return false
	}
	for _, c := range r.CookiesNamed(cookieName) {
		text, _, _ := strings.Cut(c.Value, ".")
		end, _ := strconv.ParseInt(text, 10, 64) // a malformed time yields 0, which has expired
		if d.o.Clock.Now().Unix() < end && hmac.Equal([]byte(c.Value), []byte(p.cookie(secret, end))) {
			return true
		}
	}
	var err error
	if _, password, given := r.BasicAuth(); given {
		if err = p.Check(r.Context(), httpdoor.Client(r).Address, password); err == nil {
			return true
		}
	}
	askPassword(w, r, err)
	return false
}

// cookie returns a signed value that unlocks the link until the Unix time end. It needs no state on the server,
// so it survives a failover.
func (p *Password) cookie(secret string, end int64) string {
	text, mac := strconv.FormatInt(end, 10), hmac.New(sha256.New, p.Key)
	mac.Write([]byte(secret + "." + text))
	return text + "." + hex.EncodeToString(mac.Sum(nil))
}

func (d *Door) takeForm(w http.ResponseWriter, r *http.Request, secret string, p *Password) {
	audit.Note(r.Context(), func(e *audit.Event) { e.Action = "give the password of a link" })
	r.Body = http.MaxBytesReader(w, r.Body, maxForm)
	client := httpdoor.Client(r)
	if err := p.Check(r.Context(), client.Address, r.PostFormValue("password")); err != nil {
		askPassword(w, r, err)
		return
	}
	http.SetCookie(w, &http.Cookie{
		Name: cookieName, Value: p.cookie(secret, d.o.Clock.Now().Add(cookieLife).Unix()), Path: Prefix + secret,
		HttpOnly: true, Secure: client.TLS, SameSite: http.SameSiteLaxMode, // links are opened from mail and chat
	})
	http.Redirect(w, r, r.URL.RequestURI(), http.StatusSeeOther)
}

// askPassword responds to a request without the right password. err is nil if the request had none. The
// response reveals nothing about the link's target.
func askPassword(w http.ResponseWriter, r *http.Request, err error) {
	status, text := http.StatusUnauthorized, ""
	switch {
	case err == nil:
	case errors.Is(err, fsapi.Unauthorized):
		text = "The password is wrong."
	case errors.Is(err, fsapi.Busy):
		status, text = http.StatusTooManyRequests, "There were too many wrong passwords. Wait a minute, and try again."
		w.Header().Set("Retry-After", "60")
	default:
		status, text = http.StatusServiceUnavailable, "The password cannot be checked now. Try again later."
	}
	browser := r.Header.Get("Sec-Fetch-Mode") != "" || strings.Contains(r.Header.Get("Accept"), "text/html")
	scheme := "Basic"
	if browser {
		scheme = "Form" // Basic would open the browser's own dialog, which asks for a name
	}
	if status == http.StatusUnauthorized {
		w.Header().Set("WWW-Authenticate", scheme+` realm="link", charset="UTF-8"`)
	}
	switch {
	case browser && r.Method != http.MethodPut:
		_ = (&page{Title: "Password", Locked: true, Error: text}).write(w, status) // the visitor may have gone
	case text != "":
		http.Error(w, text, status)
	default:
		http.Error(w, "This link needs its password. In a browser, load the page again. With curl, add -u :PASSWORD", status)
	}
}
