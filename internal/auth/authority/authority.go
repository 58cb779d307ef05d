package authority

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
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
	Host func() []string
	// Configured are those of Host that an administrator has named.
	Configured []string
	Clock      clock.Clock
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

	mu       sync.Mutex
	now      *tls.Certificate            // for the names that cert permits; guarded by mu
	names    []string                    // of the host when now was made; guarded by mu
	later    []string                    // those of names that only extended permits, sorted; guarded by mu
	extended *x509.Certificate           // cert, if later is empty; guarded by mu
	leaves   map[string]*tls.Certificate // for names in later, made at first use; guarded by mu
	looked   time.Time                   // at the host's names and addresses; guarded by mu
}

// Open reads the authority, restores it, or makes it at the first start.
func Open(o Options) (*Authority, error) {
	a := &Authority{o: o}
	if err := a.find(); err != nil {
		return nil, err
	}
	if end := a.cert.NotAfter; !o.Clock.Now().Before(end) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the certificate authority in %s expired at %s, and the clock says %s: if that is wrong, set it. Otherwise remove %s, start again, and have clients trust the new one",
			o.Dir, end.Format(time.DateOnly), o.Clock.Now().Format(time.DateOnly), a.Path())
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
	case a.o.Shared, err != nil && !errors.Is(err, errForeign): // damaged files are replaced too (D27)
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
	return append(encode(a.cert), key...), fsapi.Wrap(fsapi.Other, err, "encode the key of the certificate authority")
}

// Path is the file with the authority's certificate, for clients to trust.
func (a *Authority) Path() string { return filepath.Join(a.o.Dir, "ca.pem") }

func (a *Authority) keyPath() string { return filepath.Join(a.o.Dir, "ca-key.pem") }

// PEM is the certificate for clients to trust: that in the file at Path, extended by the names of Later.
func (a *Authority) PEM() []byte {
	cert, _ := a.current()
	return encode(cert)
}

// Fingerprint is the SHA-256 of the certificate from PEM, as browsers and openssl show it.
func (a *Authority) Fingerprint() string {
	cert, _ := a.current()
	return fingerprint(cert)
}

// FileFingerprint is Fingerprint for the file at Path.
func (a *Authority) FileFingerprint() string { return fingerprint(a.cert) }

// Later returns the names and addresses that the host has got since the authority was made, and that the name
// constraints of the file at Path do not permit.
func (a *Authority) Later() []string {
	_, later := a.current()
	return later
}

// current returns extended and later for what the host is called now.
func (a *Authority) current() (*x509.Certificate, []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !slices.Equal(a.later, a.laterOf(a.o.Host())) {
		_ = a.renew() // the next handshake reports the error
	}
	return a.extended, slices.Clone(a.later)
}

func encode(cert *x509.Certificate) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})
}

func fingerprint(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.Raw)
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

var errForeign = errors.New("not a certificate authority created by strake")

// parse takes the authority from PEM.
func (a *Authority) parse(cert, key []byte) error {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "%s and %s are not a certificate and its key: %w", a.Path(), a.keyPath(), err)
	}
	ok := false
	if a.key, ok = pair.PrivateKey.(*ecdsa.PrivateKey); !ok || !pair.Leaf.IsCA {
		return fsapi.Errorf(fsapi.Invalid, "%s is %w: for a certificate of your own use tls.mode = \"files\"", a.Path(), errForeign)
	}
	a.cert = pair.Leaf
	return nil
}

// create makes the authority.
func (a *Authority) create() (err error) {
	host, names := "this server", a.o.Host()
	if len(names) > 0 {
		host = names[0]
	}
	t := rootTemplate("Strake at "+host, a.o.Clock.Now(), early)
	constrain(t, names)
	if a.cert, a.key, err = newRoot(t); err != nil {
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
		err = osfs.ReplaceFile(a.o.FS, a.Path(), encode(a.cert), 0o644)
	}
	return fsapi.Wrap(fsapi.IO, err, "write the certificate authority")
}

func (a *Authority) keyPEM() ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(a.key)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}
