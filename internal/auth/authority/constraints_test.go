package authority_test

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/osfs"
)

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// accepts reports whether Go, and OpenSSL if it is installed, accept a server's certificate for a name.
func (r *rig) accepts(ca []byte, leaf *x509.Certificate, name string) bool {
	r.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	_, err := leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
	if openssl, missing := exec.LookPath("openssl"); missing == nil {
		file, check := filepath.Join(r.TempDir(), "ca.pem"), "-verify_hostname"
		r.must(os.WriteFile(file, ca, 0o600))
		if net.ParseIP(name) != nil {
			check = "-verify_ip"
		}
		cmd := exec.Command(openssl, "verify", "-CAfile", file, "-purpose", "sslserver", check, name)
		cmd.Stdin = bytes.NewReader(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: leaf.Raw}))
		if out, failed := cmd.CombinedOutput(); (failed == nil) != (err == nil) {
			r.Errorf("%s: Go says %v, and OpenSSL %s", name, err, out)
		}
	}
	return err == nil
}

// Whoever has the key of the authority cannot pass for other people's sites.
func TestConstraints(t *testing.T) {
	r := newRig(t)
	r.dir, r.host = t.TempDir(), []string{"files.example.org", "nas", "cloud", "cloud.local", "(none)", "93.184.216.34"}
	r.open()
	both, err := r.a.Pair()
	r.must(err)
	root, err := tls.X509KeyPair(both, both)
	r.must(err)
	key, err := authority.NewKey()
	r.must(err)
	for name, want := range map[string]bool{
		"files.example.org": true, "nas": true, "other.local": true, "93.184.216.34": true, "192.168.7.9": true, "fd00::9": true,
		"www.example.org": false, "myfiles.example.org": false, "bank.cloud": false, "93.184.216.35": false, "2606:2800::1": false,
	} {
		template := authority.Leaf(root.Leaf, time.Now(), time.Hour, x509.ExtKeyUsageServerAuth)
		if ip := net.ParseIP(name); ip != nil {
			template.IPAddresses = []net.IP{ip}
		} else {
			template.DNSNames = []string{name}
		}
		raw, err := x509.CreateCertificate(rand.Reader, template, root.Leaf, key.Public(), root.PrivateKey)
		r.must(err)
		leaf, err := x509.ParseCertificate(raw)
		r.must(err)
		if got := r.accepts(r.a.PEM(), leaf, name); got != want {
			t.Errorf("a certificate for %s is accepted: %v", name, got)
		}
	}
	if _, err := r.connect(r.a.PEM(), "cloud.local"); err != nil {
		t.Errorf("names that cannot be permitted spoil the certificate: %v", err)
	}
}

// addresses is a connection of which only the two ends are known.
type addresses struct {
	net.Conn
	local, remote string
}

func (c addresses) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.ParseIP(c.local)} }
func (c addresses) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.remote)} }

// Later private names need nothing, public ones a newer ca.pem. No client loses a name, and paired ones accept all.
func TestLaterNames(t *testing.T) {
	r := newRig(t)
	first := r.a.PEM()
	o := authority.Options{FS: osfs.OS{}, Dir: r.dir, Clock: r.clock, Host: func() []string { return r.host }, Configured: []string{"93.184.216.35"}}
	a, err := authority.Open(o)
	r.must(err)
	r.host = append(r.host, "attic.local", "10.1.2.3", "2606:2800::1")
	if !bytes.Equal(a.PEM(), first) {
		t.Error("private names, or a new IPv6 prefix, have changed the authority")
	}
	r.host = append(r.host, "files.example.org")
	second := a.PEM()
	r.host = append(r.host, "attic", "93.184.216.34", "93.184.216.35")
	third := a.PEM()
	paired := pairing.ClientTLS(&api.ServerIdentity{Authority: string(first)}, nil, "")
	for _, c := range []struct {
		name, local, remote string
		since               int
	}{
		{"nas", "10.1.2.3", "8.8.8.8", 0},
		{"attic.local", "10.1.2.3", "10.1.2.4", 0},
		{"10.1.2.3", "10.1.2.3", "10.1.2.4", 0},
		{"10.1.2.3", "10.1.2.3", "100.64.0.9", 0}, // through a VPN
		{"10.1.2.3", "10.1.2.3", "8.8.8.8", 2},    // it might have dialled the router
		{"files.example.org", "10.1.2.3", "10.1.2.4", 1},
		{"attic", "10.1.2.3", "10.1.2.4", 2},
		{"93.184.216.34", "93.184.216.34", "8.8.8.8", 2},
		{"93.184.216.35", "10.1.2.3", "8.8.8.8", 2}, // a router's
	} {
		hello := &tls.ClientHelloInfo{Conn: addresses{local: c.local, remote: c.remote}}
		if net.ParseIP(c.name) == nil {
			hello.ServerName = c.name
		}
		cert, err := a.Certificate(hello)
		r.must(err)
		for i, ca := range [][]byte{first, second, third} {
			if got := r.accepts(ca, cert.Leaf, c.name); got != (i >= c.since) {
				t.Errorf("authority %d is good for %s: %v", i, c.name, got)
			}
		}
		if err := paired.VerifyConnection(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert.Leaf}}); err != nil {
			t.Errorf("a paired computer at %s: %v", c.name, err)
		}
	}
	r.open()
	if file, _ := os.ReadFile(r.a.Path()); !bytes.Equal(file, first) || !bytes.Equal(r.a.PEM(), third) {
		t.Error("the file has changed, or a restart has changed the extended certificate")
	}
}

// A node that has joined later is reached as NAME.local with the first ca.pem.
func TestLaterNode(t *testing.T) {
	r := newRig(t)
	ca := r.a.PEM()
	r.host = append(r.host, authority.WithLocal([]string{"attic", "10.1.2.3"})...)
	r.clock.Advance(time.Minute)
	if _, err := r.connect(ca, "attic.local"); err != nil {
		t.Error(err)
	}
}

// An authority of an earlier release stays as it is, and signs for any name.
func TestUnconstrainedAuthority(t *testing.T) {
	r := newRig(t)
	cert, key, err := authority.NewRoot("old", time.Now(), time.Hour)
	r.must(err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	r.must(err)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})
	r.must(os.WriteFile(r.a.Path(), ca, 0o600))
	r.must(os.WriteFile(filepath.Join(r.dir, "ca-key.pem"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600))
	r.host = append(r.host, "files.example.org")
	r.open()
	if _, err := r.connect(ca, "files.example.org"); err != nil || !bytes.Equal(r.a.PEM(), ca) {
		t.Errorf("the authority has changed, or %v", err)
	}
}
