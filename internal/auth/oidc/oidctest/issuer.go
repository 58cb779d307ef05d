// Package oidctest is a small issuer of OpenID Connect on loopback, for tests.
//
// It owns: its key, and what tokens say. It must not know who checks them.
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

// ClientID is for whom tokens are.
const ClientID = "strake"

// Claims are what a token says.
type Claims = map[string]any

// Issuer makes tokens until the test ends.
type Issuer struct {
	testing.TB
	URL string

	mu   sync.Mutex
	key  *ecdsa.PrivateKey // guarded by mu
	kid  int               // guarded by mu
	away bool              // guarded by mu

	client Client                // guarded by mu
	codes  map[string]url.Values // the requests that codes were given for; guarded by mu
}

// Start starts an issuer.
func Start(t testing.TB) *Issuer {
	i := &Issuer{TB: t, codes: map[string]url.Values{}}
	i.Rotate()
	mux := http.NewServeMux()
	mux.HandleFunc("/.well-known/openid-configuration", func(w http.ResponseWriter, _ *http.Request) {
		i.answer(w, map[string]any{
			"issuer": i.URL, "jwks_uri": i.URL + "/keys", "id_token_signing_alg_values_supported": []string{"ES256"},
			"authorization_endpoint": strings.Replace(i.URL, "127.0.0.1", "localhost", 1) + "/authorize", // to browsers, another site
			"token_endpoint":         i.URL + "/token", "userinfo_endpoint": i.URL + "/userinfo",
		})
	})
	mux.HandleFunc("GET /authorize", i.authorize)
	mux.HandleFunc("POST /token", i.token)
	mux.HandleFunc("GET /userinfo", i.userInfo)
	mux.HandleFunc("/keys", func(w http.ResponseWriter, _ *http.Request) { i.answer(w, map[string]any{"keys": []any{i.public()}}) })
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	i.URL = s.URL
	return i
}

func (i *Issuer) answer(w http.ResponseWriter, v any) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.away {
		http.Error(w, "away", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(v); err != nil {
		i.Error(err)
	}
}

// public is the key as clients get it (RFC 7517).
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

// Away has the issuer answer nothing useful, or again what it should.
func (i *Issuer) Away(away bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.away = away
}

// Encode is base64 as tokens have it (RFC 7515).
func Encode(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// Token is one about ann for an hour from now; claims are besides those, or in their place.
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
