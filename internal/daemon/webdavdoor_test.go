package daemon

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/config"
)

// What is put by WebDAV, over TLS and as the first user, REST reads.
func TestWebDAVDoor(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := config.Default()
	cfg.Data.Dir, cfg.Rest.Listen, cfg.WebDAV.Listen = filepath.Join(dir, "data"), "127.0.0.1:0", "127.0.0.1:0"
	cfg.WebDAV.TLSCert, cfg.WebDAV.TLSKey = filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	cert, key := selfSigned(t)
	for path, b := range map[string][]byte{cfg.WebDAV.TLSCert: cert, cfg.WebDAV.TLSKey: key} {
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s := newServer(slog.New(slog.DiscardHandler), nil)
	said, out := io.Pipe()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.run(ctx, cfg, out) }()
	at := map[string]string{}
	for lines := bufio.NewScanner(said); lines.Scan() && !strings.HasPrefix(lines.Text(), "ready"); {
		if f := strings.Fields(lines.Text()); len(f) > 1 {
			at[f[0]] = f[1]
		}
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	defer client.CloseIdleConnections()
	do := func(method, url, body string, sign func(r *http.Request)) string {
		t.Helper()
		r, err := http.NewRequest(method, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		sign(r)
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		b, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode > 299 {
			t.Errorf("%s %s: %d %s, %v", method, url, resp.StatusCode, b, err)
		}
		return string(b)
	}
	if !strings.HasPrefix(at["webdav"], "https://127.0.0.1:") {
		t.Fatalf("it is announced at %q", at["webdav"])
	}
	do(http.MethodPut, at["webdav"]+"f", "hello", func(r *http.Request) { r.SetBasicAuth(s.first.User, s.first.Secret) })
	secret, err := os.ReadFile(s.store.Dir.Token())
	if err != nil {
		t.Fatal(err)
	}
	token := func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(secret))) }
	if got := do(http.MethodGet, at["rest"]+"/files/f", "", token) + do(http.MethodGet, at["webdav"]+"f", "", token); got != "hellohello" {
		t.Errorf("the doors read %q", got)
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// selfSigned returns a certificate and its key, in PEM.
func selfSigned(t *testing.T) (cert, key []byte) {
	t.Helper()
	srv := httptest.NewTLSServer(nil)
	defer srv.Close()
	c := srv.TLS.Certificates[0]
	der, err := x509.MarshalPKCS8PrivateKey(c.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Certificate[0]}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
}
