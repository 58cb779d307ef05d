package authority

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const (
	early     = time.Hour   // for clients whose clocks are behind
	lookEvery = time.Second // at the host's names and addresses, at most
)

// Options of Open.
type Options struct {
	FS  osfs.FS
	Dir string // is made where it is missing
	// Host is the names and addresses by which clients reach the server.
	Host  func() []string
	Clock clock.Clock
	// Backup is what Authority.Backup returned, and Key the key it was given. The authority is
	// restored from it where Dir has neither its certificate nor its key. Nil: there is none.
	Backup, Key []byte
	// Shared says that other machines sign with the authority in Backup, too. It then replaces
	// whatever Dir has, unless only the certificate was removed there, which asks for a new one.
	Shared bool
	// Pair is the result of Authority.Pair on another machine. If it is set, that authority is
	// used, and Dir is neither read nor written.
	Pair []byte
}

// Authority signs the server's certificate. Safe for concurrent use.
type Authority struct {
	o      Options
	cert   *x509.Certificate
	key    *ecdsa.PrivateKey
	origin Origin

	mu     sync.Mutex
	now    *tls.Certificate // guarded by mu
	names  []string         // that now is for; guarded by mu
	looked time.Time        // at the host's names and addresses; guarded by mu
}

// Open reads the authority, restores it, or makes it at the first start.
func Open(o Options) (*Authority, error) {
	a := &Authority{o: o}
	if err := a.find(); err != nil {
		return nil, err
	}
	if end := a.cert.NotAfter; !o.Clock.Now().Before(end) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the certificate authority in %s expired at %s: remove %s, start again, and have clients trust the new one", o.Dir, end.Format(time.DateOnly), a.Path())
	}
	return a, a.renew()
}

// find sets the authority's certificate and key.
func (a *Authority) find() error {
	if a.o.Pair != nil {
		return a.parse(a.o.Pair, a.o.Pair)
	}
	err := a.load()
	switch {
	case errors.Is(err, os.ErrNotExist):
		err = a.restore()
	case a.o.Shared:
		err = a.conform(err)
	}
	if errors.Is(err, os.ErrNotExist) {
		a.origin, err = Created, a.create()
	}
	return err
}

// Pair is the authority's certificate and its secret key, as PEM.
func (a *Authority) Pair() ([]byte, error) {
	key, err := a.keyPEM()
	return append(a.PEM(), key...), fsapi.Wrap(fsapi.Other, err, "encode the key of the certificate authority")
}

// Path is the file with the authority's certificate, for clients to trust.
func (a *Authority) Path() string { return filepath.Join(a.o.Dir, "ca.pem") }

func (a *Authority) keyPath() string { return filepath.Join(a.o.Dir, "ca-key.pem") }

// PEM is what is in the file at Path.
func (a *Authority) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.cert.Raw})
}

// Fingerprint is the SHA-256 of the authority's certificate, as browsers and openssl show it.
func (a *Authority) Fingerprint() string {
	sum := sha256.Sum256(a.cert.Raw)
	return strings.ReplaceAll(fmt.Sprintf("% X", sum[:]), " ", ":")
}

func (a *Authority) read(path string) ([]byte, error) {
	f, err := a.o.FS.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, 1<<20))
}

// load reads what create wrote: os.ErrNotExist where there is no certificate.
func (a *Authority) load() error {
	cert, err := a.read(a.Path())
	if err != nil {
		return err
	}
	key, err := a.read(a.keyPath())
	if errors.Is(err, os.ErrNotExist) {
		return fsapi.Errorf(fsapi.Invalid, "%s is there, but its key %s is not: bring it back, or remove the first for a new authority", a.Path(), a.keyPath())
	}
	if err != nil {
		return err
	}
	return a.parse(cert, key)
}

// parse takes the authority from PEM.
func (a *Authority) parse(cert, key []byte) error {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "%s and %s are not a certificate and its key: %w", a.Path(), a.keyPath(), err)
	}
	ok := false
	if a.key, ok = pair.PrivateKey.(*ecdsa.PrivateKey); !ok || !pair.Leaf.IsCA {
		return fsapi.Errorf(fsapi.Invalid, "%s is not a certificate authority created by strake: for a certificate of your own use tls.mode = \"files\"", a.Path())
	}
	a.cert = pair.Leaf
	return nil
}

// create makes the authority.
func (a *Authority) create() (err error) {
	host := "this server"
	if names := a.o.Host(); len(names) > 0 {
		host = names[0]
	}
	if a.cert, a.key, err = NewRoot("Strake at "+host, a.o.Clock.Now(), early); err != nil {
		return err
	}
	return a.write()
}

// write stores the authority in its directory. The certificate is written last: without it
// nothing is there.
func (a *Authority) write() error {
	if err := a.o.FS.MkdirAll(a.o.Dir, 0o700); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make the directory of the certificate authority")
	}
	key, err := a.keyPEM()
	if err == nil {
		err = osfs.ReplaceFile(a.o.FS, a.keyPath(), key, 0o600)
	}
	if err == nil {
		err = osfs.ReplaceFile(a.o.FS, a.Path(), a.PEM(), 0o644)
	}
	return fsapi.Wrap(fsapi.IO, err, "write the certificate authority")
}

func (a *Authority) keyPEM() ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(a.key)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}

// renew makes the server's certificate for what the host is called now. REQUIRES mu, but in
// Open.
func (a *Authority) renew() error {
	key, err := NewKey()
	if err != nil {
		return err
	}
	now := a.o.Clock.Now()
	t := Leaf(a.cert, now, early, x509.ExtKeyUsageServerAuth)
	names := a.o.Host()
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else {
			t.DNSNames = append(t.DNSNames, name)
		}
	}
	if len(t.DNSNames) > 0 && len(t.DNSNames[0]) <= 64 { // RFC 5280 has no longer common names
		t.Subject.CommonName = t.DNSNames[0]
	}
	raw, err := x509.CreateCertificate(rand.Reader, t, a.cert, key.Public(), a.key)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "make the server's certificate")
	}
	leaf, err := x509.ParseCertificate(raw)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "read the server's new certificate")
	}
	a.now, a.names = &tls.Certificate{Certificate: [][]byte{raw, a.cert.Raw}, PrivateKey: key, Leaf: leaf}, names
	return nil
}

// Certificate is tls.Config.GetCertificate.
func (a *Authority) Certificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.o.Clock.Now()
	old := Renewable(a.now.Leaf, now) && a.now.Leaf.NotAfter.Before(a.cert.NotAfter)
	if old || a.moved(hello, now) {
		if err := a.renew(); err != nil {
			return nil, err
		}
	}
	return a.now, nil
}

// moved reports whether a client has reached the host by an address or name that the certificate
// does not have, and the host has others now, as after it took over a shared address. REQUIRES mu.
func (a *Authority) moved(hello *tls.ClientHelloInfo, now time.Time) bool {
	if hello == nil || hello.Conn == nil || now.Sub(a.looked).Abs() < lookEvery {
		return false
	}
	lacks := func(name string) bool { return name != "" && a.now.Leaf.VerifyHostname(name) != nil }
	if at, ok := hello.Conn.LocalAddr().(*net.TCPAddr); !lacks(hello.ServerName) && (!ok || !lacks(at.IP.String())) {
		return false
	}
	a.looked = now
	return !slices.Equal(a.names, a.o.Host())
}
