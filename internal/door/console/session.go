package console

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"net/http"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// CSRFHeader is the header with which the pages show that a request which changes something is
// theirs. Other sites can send requests with the cookie, but cannot know this.
const CSRFHeader = "Strake-Csrf"

// mostSessions bounds how many there are. A new one ends that which was not used for longest.
const mostSessions = 10_000

// Who is somebody who signed in.
type Who struct {
	Name string // for people
	Role string // read, write or admin; files: what policies allow, and no administration
	// Account and Key are what the audit log calls them and their access key.
	Account, Key string
	// Credential is the kind of secret that they signed in with.
	Credential string
	// Grant is what that secret allows. In the result of Console.Who it also ends with the session.
	Grant access.Credential
}

// Credentials are what somebody signs in with: a token, or a name and a secret.
type Credentials struct {
	Token    string `json:"token,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	Code     string `json:"code,omitempty"` // of a second factor
}

// sessions are those who signed in. Safe for concurrent use.
type sessions struct {
	still      func(context.Context, Who) (Who, error)
	idle, life time.Duration
	clock      clock.Clock

	mu sync.Mutex
	by map[[sha256.Size]byte]*session // by the hash of the cookie; guarded by mu
}

// session is one browser that signed in.
type session struct {
	who   Who
	csrf  string
	since time.Time
	used  time.Time
}

// ends is when a session is over if nobody uses it any more.
func (s *sessions) ends(one *session) time.Time {
	end, most := one.used.Add(s.idle), one.since.Add(s.life)
	if most.Before(end) {
		return most
	}
	return end
}

// begin makes a session and returns its cookie's value.
func (s *sessions) begin(who Who) (secret string, one session) {
	secret = rand.Text()
	now := s.clock.Now()
	made := &session{who: who, csrf: rand.Text(), since: now, used: now}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tidy(now)
	s.by[sha256.Sum256([]byte(secret))] = made
	return secret, *made
}

// tidy makes room for another session. REQUIRES mu.
func (s *sessions) tidy(now time.Time) {
	var oldest [sha256.Size]byte
	var used time.Time
	for key, one := range s.by {
		if !now.Before(s.ends(one)) {
			delete(s.by, key)
		} else if used.IsZero() || one.used.Before(used) {
			oldest, used = key, one.used
		}
	}
	if len(s.by) >= mostSessions {
		delete(s.by, oldest)
	}
}

// end ends a session.
func (s *sessions) end(secret string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.by, sha256.Sum256([]byte(secret)))
}

// find is the session of a cookie: fsapi.Unauthorized where there is none, it is over, or what
// was signed in with holds no more.
func (s *sessions) find(ctx context.Context, secret string) (session, error) {
	key, now := sha256.Sum256([]byte(secret)), s.clock.Now()
	s.mu.Lock()
	one := s.by[key]
	if one != nil && !now.Before(s.ends(one)) {
		delete(s.by, key)
		one = nil
	}
	if one == nil {
		s.mu.Unlock()
		return session{}, fsapi.Errorf(fsapi.Unauthorized, "you are not signed in, or your session has expired: sign in")
	}
	one.used = now
	found := *one
	s.mu.Unlock()
	who, err := s.still(ctx, found.who)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Unauthorized {
			s.end(secret)
		}
		return session{}, err
	}
	found.who = who
	found.who.Grant = func() (*access.Grant, error) {
		if !s.open(key) {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "you have signed out, or the session has expired: sign in")
		}
		return who.Grant()
	}
	return found, nil
}

// open reports whether a session was neither ended nor has outlived its life. A request in progress
// counts as use, so the idle time does not cut a long transfer.
func (s *sessions) open(key [sha256.Size]byte) bool {
	now := s.clock.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.by[key]
	if one == nil || !now.Before(one.since.Add(s.life)) {
		return false
	}
	one.used = now
	return true
}

// safe reports whether requests of a method change nothing (RFC 9110, 9.2.1).
func safe(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// mayChange refuses a request that changes something and does not come from the pages.
func (s *session) mayChange(r *http.Request) error {
	if safe(r.Method) || subtle.ConstantTimeCompare([]byte(r.Header.Get(CSRFHeader)), []byte(s.csrf)) == 1 {
		return nil
	}
	return fsapi.Errorf(fsapi.Unauthorized, "the request has a browser's cookie but not the header %s of the console's pages: programs send a token instead (Authorization: Bearer TOKEN)", CSRFHeader)
}
