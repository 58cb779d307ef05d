package authority

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Lifetimes of certificates, including those that other packages make with NewRoot and Leaf.
const (
	rootLifetime = 20 * 365 * 24 * time.Hour
	leafLifetime = 90 * 24 * time.Hour
	renewBefore  = 30 * 24 * time.Hour // a leaf is renewed this long before it expires
)

// NewKey makes a key for a certificate: ECDSA on P-256.
func NewKey() (*ecdsa.PrivateKey, error) { return ecdsa.GenerateKey(elliptic.P256(), rand.Reader) }

// NewRoot creates a CA certificate that is valid for 20 years, and its key. NotBefore is backdated by early,
// for machines whose clocks are behind. The certificate has no name constraints, so it must not go into a
// device's trust store.
func NewRoot(name string, now time.Time, early time.Duration) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	return newRoot(rootTemplate(name, now, early))
}

func rootTemplate(name string, now time.Time, early time.Duration) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber: serial(), NotBefore: now.Add(-early), NotAfter: now.Add(rootLifetime),
		Subject: pkix.Name{CommonName: name, Organization: []string{"Strake"}},
		IsCA:    true, MaxPathLenZero: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
}

func newRoot(t *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey, error) {
	key, err := NewKey()
	if err != nil {
		return nil, nil, err
	}
	cert, err := selfSign(t, key)
	return cert, key, err
}

// selfSign is deterministic (RFC 6979): the same template and key give the same certificate on every node.
func selfSign(t *x509.Certificate, key *ecdsa.PrivateKey) (*x509.Certificate, error) {
	raw, err := x509.CreateCertificate(nil, t, t, key.Public(), key)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "make a certificate authority")
	}
	cert, err := x509.ParseCertificate(raw)
	return cert, fsapi.Wrap(fsapi.Other, err, "read the new certificate authority")
}

// Leaf returns the template of a certificate for root to sign. It expires after 90 days, or with the root if
// that is sooner. The caller adds the subject and its names.
func Leaf(root *x509.Certificate, now time.Time, early time.Duration, use ...x509.ExtKeyUsage) *x509.Certificate {
	t := &x509.Certificate{
		SerialNumber: serial(), NotBefore: now.Add(-early), NotAfter: now.Add(leafLifetime),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: use,
	}
	if t.NotAfter.After(root.NotAfter) {
		t.NotAfter = root.NotAfter
	}
	return t
}

// Renewable reports whether a certificate from Leaf is due for renewal, which it is in its last 30 days.
func Renewable(c *x509.Certificate, now time.Time) bool {
	return now.After(c.NotAfter.Add(-renewBefore))
}

func serial() *big.Int {
	b := make([]byte, 16)
	rand.Read(b)
	b[0] &= 0x7f // positive (RFC 5280, 4.1.2.2)
	return new(big.Int).SetBytes(b)
}
