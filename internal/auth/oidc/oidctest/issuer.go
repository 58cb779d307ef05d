// Package oidctest runs a minimal OpenID Connect provider on the loopback interface, for tests.
//
// It signs tokens with any claims that a test chooses, and must not depend on the code that verifies them.
package oidctest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// ClientID is the default audience of tokens.
const ClientID = "strake"

// Claims is the payload of a token.
type Claims = map[string]any

// Issuer makes tokens until the test ends.
type Issuer struct {
	testing.TB
	URL string

	mu   sync.Mutex
	key  *ecdsa.PrivateKey // guarded by mu
	kid  int               // guarded by mu
	down bool              // guarded by mu

	client Client                // guarded by mu
	codes  map[string]url.Values // the authentication request for each unused code; guarded by mu
}

// Start starts an issuer.
func Start(t testing.TB) *Issuer {
	i := &Issuer{TB: t, codes: map[string]url.Values{}}
	i.Rotate()
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		i.writeJSON(w, map[string]any{
			"issuer": i.URL, "jwks_uri": i.URL + "/keys", "id_token_signing_alg_values_supported": []string{"ES256"},
			"authorization_endpoint": strings.Replace(i.URL, "127.0.0.1", "localhost", 1) + "/authorize", // to browsers, another site
			"token_endpoint":         i.URL + "/token", "userinfo_endpoint": i.URL + "/userinfo",
		})
	})
	mux.HandleFunc("GET /authorize", i.authorize)
	mux.HandleFunc("POST /token", i.token)
	mux.HandleFunc("GET /userinfo", i.userInfo)
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) {
		i.writeJSON(w, map[string]any{"keys": []any{i.public()}})
	})
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	i.URL = s.URL
	return i
}

func (i *Issuer) writeJSON(w http.ResponseWriter, v any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.down {
		http.Error(w, "away", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(v); err != nil {
		i.Error(err)
	}
}

// public returns the public key as a JWK (RFC 7517).
func (i *Issuer) public() map[string]string {
	i.mu.Lock()
	defer i.mu.Unlock()
	point, err := i.key.PublicKey.Bytes() // 4, x, y
	if err != nil {
		i.Error(err)
		return nil
	}
	return map[string]string{
		"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": strconv.Itoa(i.kid), "x": Encode(point[1:33]), "y": Encode(point[33:]),
	}
}

// Rotate replaces the key.
func (i *Issuer) Rotate() {
	i.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		i.Fatal(err)
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.key, i.kid = key, i.kid+1
}

// SetDown starts or ends a simulated outage, during which the JSON endpoints return status 503.
func (i *Issuer) SetDown(down bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.down = down
}

// Encode returns b in unpadded base64url (RFC 7515).
func Encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// Token returns a signed token for the subject "ann" that expires an hour after now. more adds or overrides
// claims.
func (i *Issuer) Token(now time.Time, more Claims) string {
	i.Helper()
	c := Claims{"iss": i.URL, "aud": ClientID, "sub": "ann", "exp": now.Add(time.Hour).Unix(), "iat": now.Unix()}
	maps.Copy(c, more)
	i.mu.Lock()
	defer i.mu.Unlock()
	head, err := json.Marshal(map[string]string{"alg": "ES256", "kid": strconv.Itoa(i.kid)})
	if err != nil {
		i.Fatal(err)
	}
	body, err := json.Marshal(c)
	if err != nil {
		i.Fatal(err)
	}
	text := Encode(head) + "." + Encode(body)
	sum := sha256.Sum256([]byte(text))
	r, s, err := ecdsa.Sign(rand.Reader, i.key, sum[:])
	if err != nil {
		i.Fatal(err)
	}
	return text + "." + Encode(append(r.FillBytes(make([]byte, 32)), s.FillBytes(make([]byte, 32))...))
}
