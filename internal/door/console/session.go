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

// CSRFHeader carries the session's CSRF token, which every mutating request needs. Another site may be able to
// make the browser send the cookie, but cannot learn the token.
const CSRFHeader = "Strake-Csrf"

// maxSessions bounds the number of sessions. Beyond it, a new one evicts the least recently used.
const maxSessions = 10_000

// Who identifies a signed-in user.
type Who struct {
	Name string // display name
	Role string // read, write or admin; or files, which allows only file access under the access policies
	// Account and Key name the user and the access key in the audit log.
	Account, Key string
	// Credential is the kind of secret that was used to sign in.
	Credential string
	// Grant returns the rights of that secret. In the result of Console.Who it also fails once the session has
	// ended.
	Grant access.Credential
}

// Credentials are the body of a sign-in: a token, or a name and a password.
type Credentials struct {
	Token    string `json:"token,omitempty"`
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	Code     string `json:"code,omitempty"` // of a second factor
}

// sessions is the table of browser sessions. It stores only the hashes of their cookies. It is safe for
// concurrent use.
type sessions struct {
	revalidate func(context.Context, Who) (Who, error)
	idle, life time.Duration
	clock      clock.Clock

	mu     sync.Mutex
	byHash map[[sha256.Size]byte]*session // by the hash of the cookie; guarded by mu
}

// session is one browser that signed in.
type session struct {
	who   Who
	csrf  string
	since time.Time
	used  time.Time
}

// expiry returns when a session expires unless it is used again.
func (s *sessions) expiry(sess *session) time.Time {
	end, latest := sess.used.Add(s.idle), sess.since.Add(s.life)
	if latest.Before(end) {
		return latest
	}
	return end
}

// begin makes a session and returns its cookie's value.
func (s *sessions) begin(who Who) (secret string, sess session) {
	secret = rand.Text()
	now := s.clock.Now()
	made := &session{who: who, csrf: rand.Text(), since: now, used: now}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.evictLocked(now)
	s.byHash[sha256.Sum256([]byte(secret))] = made
	return secret, *made
}

// evictLocked removes the expired sessions and, if the table is still full, the least recently used. REQUIRES mu.
func (s *sessions) evictLocked(now time.Time) {
	var oldest [sha256.Size]byte
	var used time.Time
	for key, sess := range s.byHash {
		if !now.Before(s.expiry(sess)) {
			delete(s.byHash, key)
		} else if used.IsZero() || sess.used.Before(used) {
			oldest, used = key, sess.used
		}
	}
	if len(s.byHash) >= maxSessions {
		delete(s.byHash, oldest)
	}
}

// end ends a session.
func (s *sessions) end(secret string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byHash, sha256.Sum256([]byte(secret)))
}

// find returns the session of a cookie, and resets its idle timer. It returns fsapi.Unauthorized if the session
// is unknown or expired, or if the credential with which it was opened is no longer valid.
func (s *sessions) find(ctx context.Context, secret string) (session, error) {
	key, now := sha256.Sum256([]byte(secret)), s.clock.Now()
	s.mu.Lock()
	sess := s.byHash[key]
	if sess != nil && !now.Before(s.expiry(sess)) {
		delete(s.byHash, key)
		sess = nil
	}
	if sess == nil {
		s.mu.Unlock()
		return session{}, fsapi.Errorf(fsapi.Unauthorized, "you are not signed in, or your session has expired: sign in")
	}
	sess.used = now
	found := *sess
	s.mu.Unlock()
	who, err := s.revalidate(ctx, found.who)
	if err != nil {
		if fsapi.KindOf(err) == fsapi.Unauthorized {
			s.end(secret)
		}
		return session{}, err
	}
	found.who = who
	found.who.Grant = func() (*access.Grant, error) {
		if !s.keepAlive(key) {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "you have signed out, or the session has expired: sign in")
		}
		return who.Grant()
	}
	return found, nil
}

// keepAlive reports whether a session still exists and is within its maximum lifetime, and resets its idle
// timer. Requests in progress call it, so that the idle timeout does not end a long transfer.
func (s *sessions) keepAlive(key [sha256.Size]byte) bool {
	now := s.clock.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	sess := s.byHash[key]
	if sess == nil || !now.Before(sess.since.Add(s.life)) {
		return false
	}
	sess.used = now
	return true
}

// safe reports whether requests of a method change nothing (RFC 9110, 9.2.1).
func safe(method string) bool {
	return method == http.MethodGet || method == http.MethodHead || method == http.MethodOptions
}

// checkCSRF refuses a mutating request that lacks the session's CSRF token.
func (s *session) checkCSRF(r *http.Request) error {
	if safe(r.Method) || subtle.ConstantTimeCompare([]byte(r.Header.Get(CSRFHeader)), []byte(s.csrf)) == 1 {
		return nil
	}
	return fsapi.Errorf(fsapi.Unauthorized, "the request has a browser's cookie but not the header %s of the console's pages: "+
		"programs send a token instead (Authorization: Bearer TOKEN)", CSRFHeader)
}
