package certs

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/strakefs/strake/internal/core/config"
)

// acmeAuthority is as much of RFC 8555 as one order takes. It believes signatures, but asks
// the server for the answer to its question.
type acmeAuthority struct {
	testing.TB
	url  string
	ask  string // kind of the question: http-01 or tls-alpn-01
	at   string // address of the server that answers it
	root *x509.Certificate
	key  *ecdsa.PrivateKey

	mu    sync.Mutex
	name  string // that is asked for; guarded by mu
	asked bool   // with the right answer; guarded by mu
	cert  []byte // guarded by mu
}

func newACMEAuthority(t testing.TB, ask string) *acmeAuthority {
	a := &acmeAuthority{TB: t, ask: ask}
	var err error
	if a.key, err = ecdsa.GenerateKey(elliptic.P256(), rand.Reader); err != nil {
		t.Fatal(err)
	}
	a.root = &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	raw, err := x509.CreateCertificate(rand.Reader, a.root, a.root, a.key.Public(), a.key)
	if err == nil {
		a.root, err = x509.ParseCertificate(raw)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewServer(a)
	t.Cleanup(s.Close)
	a.url = s.URL
	return a
}

// ServeHTTP implements http.Handler.
func (a *acmeAuthority) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w.Header().Set("Replay-Nonce", rand.Text())
	w.Header().Set("Location", a.url+r.URL.Path)
	var jws struct{ Payload string }
	body, err := io.ReadAll(r.Body)
	if err == nil && len(body) > 0 {
		err = json.Unmarshal(body, &jws)
	}
	payload, err2 := base64.RawURLEncoding.DecodeString(jws.Payload)
	if err != nil || err2 != nil {
		a.Errorf("%s: %v, %v", r.URL, err, err2)
	}
	status := map[bool]string{true: "valid", false: "pending"}[a.asked]
	switch r.URL.Path {
	case "/":
		a.answer(w, 200, map[string]string{"newNonce": a.url + "/nonce", "newAccount": a.url + "/account", "newOrder": a.url + "/order"})
	case "/nonce":
	case "/account":
		a.answer(w, 201, map[string]string{"status": "valid"})
	case "/order":
		var order struct{ Identifiers []struct{ Value string } }
		if err := json.Unmarshal(payload, &order); err == nil && len(order.Identifiers) == 1 {
			a.name = order.Identifiers[0].Value
		}
		code := map[bool]int{true: 200, false: 201}[len(payload) == 0] // to see it again, or a new one
		ready := map[string]string{"valid": "ready", "pending": "pending"}[status]
		a.answer(w, code, map[string]any{"status": ready, "authorizations": []string{a.url + "/authz"}, "finalize": a.url + "/finalize"})
	case "/authz":
		question := map[string]string{"type": a.ask, "url": a.url + "/question", "token": "a-token", "status": status}
		a.answer(w, 200, map[string]any{"status": status, "identifier": map[string]string{"type": "dns", "value": a.name}, "challenges": []any{question}})
	case "/question":
		a.asked = a.answered()
		a.answer(w, 200, map[string]string{"type": a.ask, "url": a.url + "/question", "token": "a-token", "status": "processing"})
	case "/finalize":
		var req struct{ CSR string }
		if err := json.Unmarshal(payload, &req); err != nil {
			a.Error(err)
		}
		a.sign(req.CSR)
		a.answer(w, 200, map[string]string{"status": "valid", "certificate": a.url + "/cert"})
	case "/cert":
		_, _ = w.Write(a.cert)
	default:
		a.Errorf("asked for %s", r.URL)
	}
}

func (a *acmeAuthority) answer(w http.ResponseWriter, status int, v any) {
	w.WriteHeader(status)
	if err := json.NewEncoder(w).Encode(v); err != nil {
		a.Error(err)
	}
}

// answered asks the server (RFC 8555, 8.3; RFC 8737, 3).
func (a *acmeAuthority) answered() bool {
	if a.ask == "tls-alpn-01" {
		c, err := tls.Dial("tcp", a.at, &tls.Config{ServerName: a.name, NextProtos: []string{acme.ALPNProto}, InsecureSkipVerify: true})
		if err != nil {
			a.Error(err)
			return false
		}
		defer c.Close()
		return c.ConnectionState().NegotiatedProtocol == acme.ALPNProto
	}
	req, err := http.NewRequestWithContext(a.Context(), http.MethodGet, "http://"+a.at+"/.well-known/acme-challenge/a-token", nil)
	if err != nil {
		a.Error(err)
		return false
	}
	req.Host = a.name
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		a.Error(err)
		return false
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return err == nil && strings.HasPrefix(string(b), "a-token.")
}

func (a *acmeAuthority) sign(request string) {
	der, err := base64.RawURLEncoding.DecodeString(request)
	if err != nil {
		a.Error(err)
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		a.Error(err)
		return
	}
	leaf := &x509.Certificate{ // not due for renewal, which would go on after the test
		SerialNumber: big.NewInt(2), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(0, 0, 90), DNSNames: csr.DNSNames,
	}
	raw, err := x509.CreateCertificate(rand.Reader, leaf, a.root, csr.PublicKey, a.key)
	if err != nil {
		a.Error(err)
	}
	a.cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw})
}

// A client gets a certificate that an authority made for the server's name, whichever way it
// asks whether the name is this server's.
func TestACME(t *testing.T) {
	for _, ask := range []string{"http-01", "tls-alpn-01"} {
		t.Run(ask, func(t *testing.T) {
			a := newACMEAuthority(t, ask)
			cfg := config.Default()
			cfg.TLS = config.TLS{Mode: "acme", Domains: []string{"nas.example.org"}, Directory: a.url + "/"}
			if ask == "http-01" {
				cfg.TLS.HTTP = "127.0.0.1:0"
			}
			log := slog.New(slog.DiscardHandler)
			s := New(Options{Config: func() *config.TLS { return &cfg.TLS }, ACMEDir: t.TempDir(), Log: log})
			if err := s.Load(t.Context()); err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := s.Shutdown(context.Background()); err != nil {
					t.Error(err)
				}
			}()
			secure, err := s.ForDoor("rest", "", "")
			if err != nil {
				t.Fatal(err)
			}
			web := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "hello") }))
			web.TLS, web.Config.ErrorLog = secure, slog.NewLogLogger(log.Handler(), slog.LevelInfo)
			web.StartTLS()
			defer web.Close()
			a.at = web.Listener.Addr().String()
			if ask == "http-01" {
				a.at = s.source.challenges.server.Addr
			}
			roots := x509.NewCertPool()
			roots.AddCert(a.root)
			c, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", web.Listener.Addr().String(), &tls.Config{RootCAs: roots, ServerName: cfg.TLS.Domains[0]})
			if err != nil {
				t.Fatal(err)
			}
			c.Close()
		})
	}
}
