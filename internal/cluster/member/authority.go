package member

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"time"

	certificates "github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// certBackdate is how long before issue a certificate is valid, so that a machine with a slow clock can connect and get
// a clear error.
const certBackdate = 48 * time.Hour

// ClusterID uniquely identifies a cluster.
type ClusterID [16]byte

// String is the id in 32 hexadecimal digits.
func (id ClusterID) String() string { return hex.EncodeToString(id[:]) }

// MarshalText implements encoding.TextMarshaler.
func (id ClusterID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *ClusterID) UnmarshalText(text []byte) error {
	b, err := hex.DecodeString(string(text))
	if err != nil || len(b) != len(id) {
		return fsapi.Errorf(fsapi.Corrupt, "%q is not a cluster id", text)
	}
	*id = ClusterID(b)
	return nil
}

// NodeID identifies a node within its cluster. 0 means none.
type NodeID uint32

func nodeCertName(id ClusterID, n NodeID) string { return fmt.Sprintf("node-%d.%s.strake", n, id) }

// leaderPrefix begins the name that only the serving leader has a certificate for.
const leaderPrefix = "home."

func leaderCertName(id ClusterID) string { return leaderPrefix + id.String() + ".strake" }

// certNodeNumber returns the node that a certificate names in this cluster, or 0.
func certNodeNumber(c *x509.Certificate, id ClusterID) NodeID {
	for _, name := range c.DNSNames {
		if text, ok := strings.CutSuffix(name, "."+id.String()+".strake"); ok {
			if n, err := strconv.ParseUint(strings.TrimPrefix(text, "node-"), 10, 32); err == nil {
				return NodeID(n)
			}
		}
	}
	return 0
}

// authority is the cluster's CA. It signs the certificates of nodes.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// fingerprint returns the SHA-256 of a public key, in hexadecimal.
func fingerprint(public any) (string, error) {
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		return "", fsapi.Wrap(fsapi.Invalid, err, "read a public key")
	}
	sum := sha256.Sum256(der)
	return hex.EncodeToString(sum[:]), nil
}

func newAuthority(id ClusterID, now time.Time) (*authority, error) {
	cert, key, err := certificates.NewRoot("Strake cluster "+id.String()[:8], now, certBackdate)
	return &authority{cert, key}, err
}

// issueCert returns a node's certificate in DER. If leader is set, it also carries the leader's name.
func (a *authority) issueCert(id ClusterID, n NodeID, public crypto.PublicKey, leader bool, now time.Time) ([]byte, error) {
	t := certificates.Leaf(a.cert, now, certBackdate, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
	t.NotBefore = a.cert.NotBefore // if now is ahead, the certificate must still work after the clocks are corrected
	t.Subject = pkix.Name{CommonName: fmt.Sprintf("node %d", n), Organization: []string{"Strake"}}
	t.DNSNames = []string{nodeCertName(id, n)}
	if leader {
		t.DNSNames = append(t.DNSNames, leaderCertName(id))
	}
	raw, err := x509.CreateCertificate(rand.Reader, t, a.cert, public, a.key)
	return raw, fsapi.Wrap(fsapi.Other, err, "make the certificate of a node")
}

// tlsCertificate combines a certificate and its key. The chain includes the CA, which a joining machine checks against
// its invite.
func tlsCertificate(leaf []byte, key *ecdsa.PrivateKey, root *x509.Certificate) (*tls.Certificate, error) {
	cert, err := x509.ParseCertificate(leaf)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the certificate of a node")
	}
	if !key.PublicKey.Equal(cert.PublicKey) {
		return nil, fsapi.Errorf(fsapi.Corrupt, "the certificate of this node does not match its key")
	}
	return &tls.Certificate{Certificate: [][]byte{leaf, root.Raw}, PrivateKey: key, Leaf: cert}, nil
}

// issueTLS returns a new certificate for this node's own key.
func (a *authority) issueTLS(i *Identity, key *ecdsa.PrivateKey, leader bool) (*tls.Certificate, error) {
	leaf, err := a.issueCert(i.Cluster, i.NodeID, key.Public(), leader, i.clock.Now())
	if err != nil {
		return nil, err
	}
	return tlsCertificate(leaf, key, a.cert)
}
