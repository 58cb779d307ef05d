package authority_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

type rig struct {
	testing.TB
	dir   string
	clock *clocktest.Manual
	host  []string
	a     *authority.Authority
}

func newRig(t testing.TB) *rig {
	r := &rig{TB: t, dir: filepath.Join(t.TempDir(), "tls"), clock: clocktest.NewManual(time.Now()), host: []string{"nas", "nas.local", "127.0.0.1"}}
	r.open()
	return r
}

func (r *rig) open() {
	r.Helper()
	var err error
	if r.a, err = r.try(); err != nil {
		r.Fatal(err)
	}
}

func (r *rig) try() (*authority.Authority, error) {
	return authority.Open(authority.Options{FS: osfs.OS{}, Dir: r.dir, Clock: r.clock, Host: func() []string { return r.host }})
}

// connect is the certificate that a client gets who trusts an authority and wants a name.
func (r *rig) connect(ca []byte, name string) (*x509.Certificate, error) {
	r.Helper()
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{GetCertificate: r.a.Certificate, Time: r.clock.Now})
	if err != nil {
		r.Fatal(err)
	}
	defer l.Close()
	served := make(chan struct{})
	go func() {
		defer close(served)
		if c, err := l.Accept(); err == nil {
			_ = c.(*tls.Conn).Handshake() // the client says what is wrong
			c.Close()
		}
	}()
	defer func() { <-served }()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", l.Addr().String(), &tls.Config{RootCAs: roots, ServerName: name, Time: r.clock.Now})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0], nil
}

// Who trusts the authority once reaches the server by all its names, after restarts, and
// for as long as it runs.
func TestOneTrust(t *testing.T) {
	r := newRig(t)
	ca, err := os.ReadFile(r.a.Path())
	if err != nil || !bytes.Equal(ca, r.a.PEM()) {
		t.Fatalf("%s, %v", ca, err)
	}
	for _, name := range []string{"nas", "nas.local", "127.0.0.1"} {
		if _, err := r.connect(ca, name); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := r.connect(ca, "example.org"); err == nil {
		t.Error("it passes for example.org")
	}
	r.open()
	first, err := r.connect(ca, "nas")
	if err != nil {
		t.Fatal(err)
	}
	r.clock.Advance(59 * 24 * time.Hour)
	if c, err := r.connect(ca, "nas"); err != nil || !c.Equal(first) {
		t.Errorf("renewed long before its end, or %v", err)
	}
	for range 20 { // five years without a restart
		r.clock.Advance(89 * 24 * time.Hour)
		if _, err := r.connect(ca, "nas"); err != nil {
			t.Fatal(err)
		}
	}
	if c, err := r.connect(ca, "nas"); err != nil || c.Equal(first) {
		t.Errorf("never renewed, or %v", err)
	}
	r.clock.Advance(-365 * 24 * time.Hour)
	if _, err := r.connect(ca, "nas"); err != nil {
		t.Errorf("after a date that was ahead is corrected: %v", err)
	}
}

// A host that gets another address has a certificate for it soon.
func TestMovedHost(t *testing.T) {
	r := newRig(t)
	r.host = []string{"nas"}
	r.open()
	if _, err := r.connect(r.a.PEM(), "127.0.0.1"); err == nil {
		t.Fatal("the certificate has an address that the host did not have")
	}
	r.host = append(r.host, "127.0.0.1")
	r.clock.Advance(time.Minute)
	c, err := r.connect(r.a.PEM(), "127.0.0.1")
	if err != nil || !slices.Contains(c.DNSNames, "nas") {
		t.Errorf("%v", err)
	}
}

func TestFiles(t *testing.T) {
	r := newRig(t)
	key := filepath.Join(r.dir, "ca-key.pem")
	if st, err := os.Stat(key); err != nil || st.Mode().Perm() != 0o600 {
		t.Errorf("the key has mode %v, %v", st.Mode(), err)
	}
	was, err := os.ReadFile(key)
	if err != nil {
		t.Fatal(err)
	}
	fails := func(what string) {
		t.Helper()
		if _, err := r.try(); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := os.Remove(key); err != nil {
		t.Fatal(err)
	}
	fails("without its key")
	if err := os.WriteFile(key, []byte("rubbish"), 0o600); err != nil {
		t.Fatal(err)
	}
	fails("with a broken key")
	if err := os.WriteFile(key, was, 0o600); err != nil {
		t.Fatal(err)
	}
	old := r.a.Fingerprint()
	r.open()
	if r.a.Fingerprint() != old {
		t.Error("another authority after a restart")
	}
	r.clock.Advance(21 * 365 * 24 * time.Hour)
	fails("after its end")
	if err := os.Remove(r.a.Path()); err != nil {
		t.Fatal(err)
	}
	r.open()
	if r.a.Fingerprint() == old {
		t.Error("the old authority came back")
	}
}

// Machines that share an authority end up with the one in the backup, whatever they had, and one without a
// directory signs with it, too.
func TestSharedAuthority(t *testing.T) {
	first, other := newRig(t), newRig(t)
	o := authority.Options{FS: osfs.OS{}, Dir: first.dir, Clock: first.clock, Host: func() []string { return first.host }, Key: make([]byte, 32), Shared: true}
	a, err := authority.Open(o)
	if err == nil {
		o.Backup, err = a.Backup()
	}
	pair, perr := first.a.Pair()
	if err := errors.Join(err, perr); err != nil {
		t.Fatal(err)
	}
	o.Dir = other.dir
	for _, o := range []authority.Options{o, {Pair: pair, Clock: o.Clock, Host: o.Host}} {
		if other.a, err = authority.Open(o); err != nil {
			t.Fatal(err)
		}
		if _, err := other.connect(first.a.PEM(), "nas"); err != nil {
			t.Error(err)
		}
	}
	if err := os.Remove(filepath.Join(other.dir, "ca.pem")); err != nil {
		t.Fatal(err)
	}
	if a, err = authority.Open(o); err != nil || a.Origin() != authority.Created {
		t.Errorf("no new authority after its certificate was removed: %v", err)
	}
}

func TestDamagedFilesAreRestored(t *testing.T) {
	r := newRig(t)
	o := authority.Options{FS: osfs.OS{}, Dir: r.dir, Clock: r.clock, Host: func() []string { return r.host }, Key: make([]byte, 32)}
	a, err := authority.Open(o)
	r.must(err)
	o.Backup, err = a.Backup()
	r.must(err)
	for _, name := range []string{"ca.pem", "ca-key.pem"} {
		r.must(os.Truncate(filepath.Join(r.dir, name), 100))
		if a, err = authority.Open(o); err != nil || a.FileFingerprint() != r.a.FileFingerprint() {
			t.Errorf("%s was not restored: %v", name, err)
		}
	}
}
