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
	backdate          = time.Hour   // subtracted from NotBefore, for clients whose clocks are behind
	hostCheckInterval = time.Second // the least time between checks of the host's names and addresses
)

// Options of Open.
type Options struct {
	FS  osfs.FS
	Dir string // created if it is missing
	// Host returns the names and addresses by which clients reach the server.
	Host func() []string
	// Configured lists the names from Host that an administrator has set explicitly.
	Configured []string
	Clock      clock.Clock
	// Backup is an earlier result of Authority.Backup, or nil, and Key encrypts it. The authority is restored
	// from it if Dir has neither the certificate nor the key, or if they are damaged.
	Backup, Key []byte
	// Shared is true if other machines also sign with the authority in Backup. The backup then overrides Dir,
	// unless only the certificate was removed there, which is how an administrator requests a new authority.
	Shared bool
	// Pair is the result of Authority.Pair on another machine. If it is set, that authority is
	// used, and Dir is neither read nor written.
	Pair []byte
}

// Authority issues and renews the server's TLS certificates. It is safe for concurrent use.
type Authority struct {
	o      Options
	cert   *x509.Certificate
	key    *ecdsa.PrivateKey
	origin Origin

	mu          sync.Mutex
	mainLeaf    *tls.Certificate            // for the names that cert permits; guarded by mu
	names       []string                    // the host's names when mainLeaf was issued; guarded by mu
	later       []string                    // the names that cert does not permit and extended does, sorted; guarded by mu
	extended    *x509.Certificate           // cert with later added to its name constraints; guarded by mu
	leaves      map[string]*tls.Certificate // for names in later, made at first use; guarded by mu
	hostChecked time.Time                   // when hostChanged last read the host's names; guarded by mu
}

// Open reads the authority, restores it, or makes it at the first start.
func Open(o Options) (*Authority, error) {
	a := &Authority{o: o}
	if err := a.find(); err != nil {
		return nil, err
	}
	if end := a.cert.NotAfter; !o.Clock.Now().Before(end) {
		return nil, fsapi.Errorf(fsapi.Invalid,
			"the certificate authority in %s expired at %s, and the clock says %s: if that is wrong, set it. "+
				"Otherwise remove %s, start again, and have clients trust the new one",
			o.Dir, end.Format(time.DateOnly), o.Clock.Now().Format(time.DateOnly), a.Path())
	}
	return a, a.renew()
}

// find loads, restores or creates the authority's certificate and key.
func (a *Authority) find() error {
	if a.o.Pair != nil {
		return a.parse(a.o.Pair, a.o.Pair)
	}
	err := a.load()
	switch {
	case errors.Is(err, os.ErrNotExist):
		err = a.restore()
	case a.o.Shared, err != nil && !errors.Is(err, errForeign): // damaged files are replaced too (D27)
		err = a.preferBackup(err)
	}
	if errors.Is(err, os.ErrNotExist) {
		a.origin, err = Created, a.create()
	}
	return err
}

// Pair returns the authority's certificate and private key as PEM.
func (a *Authority) Pair() ([]byte, error) {
	key, err := a.keyPEM()
	return append(encode(a.cert), key...), fsapi.Wrap(fsapi.Other, err, "encode the key of the certificate authority")
}

// Path returns the path of the CA certificate that clients install.
func (a *Authority) Path() string { return filepath.Join(a.o.Dir, "ca.pem") }

func (a *Authority) keyPath() string { return filepath.Join(a.o.Dir, "ca-key.pem") }

// PEM returns the CA certificate for clients to trust. It is the one at Path, extended by the names from Later.
func (a *Authority) PEM() []byte {
	cert, _ := a.current()
	return encode(cert)
}

// Fingerprint returns the SHA-256 of the certificate from PEM, in the notation of browsers and openssl.
func (a *Authority) Fingerprint() string {
	cert, _ := a.current()
	return fingerprint(cert)
}

// FileFingerprint returns the fingerprint of the certificate at Path.
func (a *Authority) FileFingerprint() string { return fingerprint(a.cert) }

// Later returns the names and addresses that the host has got since the authority was made, and that the name
// constraints of the file at Path do not permit.
func (a *Authority) Later() []string {
	_, later := a.current()
	return later
}

// current returns a.extended and a.later, after updating them for the host's current names.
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

// load reads the certificate and key from the directory. It returns os.ErrNotExist if there is no certificate.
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

// parse sets the authority's certificate and key from PEM.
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

// create generates and stores a new authority.
func (a *Authority) create() (err error) {
	host, names := "this server", a.o.Host()
	if len(names) > 0 {
		host = names[0]
	}
	t := rootTemplate("Strake at "+host, a.o.Clock.Now(), backdate)
	constrain(t, names)
	if a.cert, a.key, err = newRoot(t); err != nil {
		return err
	}
	return a.write()
}

// write stores the authority in its directory. The certificate goes last, because its presence marks the
// authority as complete.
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
