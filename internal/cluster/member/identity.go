package member

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	certificates "github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Identity holds a node's credentials for mutual TLS. It trusts only the cluster's CA. Safe for concurrent use.
type Identity struct {
	Cluster ClusterID
	NodeID  NodeID

	root  *x509.Certificate
	clock clock.Clock
	issue func() (*tls.Certificate, error) // renews the leader's certificate; nil on other nodes

	claimFunc atomic.Pointer[func() *Claim] // see SetClaim

	// In a further metadata group: see Membership.InGroup.
	group  uint32
	node   *Identity // has the certificate
	roster Roster
	leads  bool

	mu   sync.Mutex
	cert *tls.Certificate // guarded by mu
}

// Certificate returns the current certificate. On the leader, it renews one that expires soon.
func (i *Identity) Certificate() (*tls.Certificate, error) {
	if i.node != nil {
		return i.node.Certificate()
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.issue != nil && (i.cert == nil || certificates.Renewable(i.cert.Leaf, i.clock.Now())) {
		cert, err := i.issue()
		if err != nil {
			return nil, err
		}
		i.cert = cert
	}
	return i.cert, nil
}

func (i *Identity) setCertificate(c *tls.Certificate) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.cert = c
}

func (i *Identity) roots() *x509.CertPool {
	pool := x509.NewCertPool()
	pool.AddCert(i.root)
	return pool
}

// serverTLS returns the configuration for accepting connections. authenticate verifies the client's certificate after
// the handshake, so that the client can get a precise error.
func (i *Identity) serverTLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ClientAuth: tls.RequestClientCert, Time: i.clock.Now, SessionTicketsDisabled: true,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return i.Certificate() },
	}
}

// clientTLS returns the configuration for dialling node n, or the leader if n is 0.
func (i *Identity) clientTLS(n NodeID) *tls.Config {
	conf := &tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: i.roots(), ServerName: nodeCertName(i.Cluster, n), Time: i.clock.Now,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return i.Certificate() },
	}
	if n == 0 {
		conf.ServerName = leaderCertName(i.Cluster)
	}
	if i.group != 0 {
		conf.ServerName, conf.InsecureSkipVerify = groupName(i.group, n == 0), true // no certificate has that name
		conf.VerifyConnection = func(s tls.ConnectionState) error {
			if c, err := i.identify(s.PeerCertificates, true); err != nil || c.NodeID != n && (n != 0 || !c.IsLeader) {
				return fsapi.Errorf(fsapi.NoDevice, "another machine answers than the cluster map says")
			}
			return nil
		}
	}
	return conf
}

// Caller identifies the peer of a connection.
type Caller struct {
	NodeID         NodeID // 0: it presented no certificate
	IsLeader       bool
	KeyFingerprint string // fingerprint of its key
	Address        string // its IP address, without a port
	Claim          *Claim // nil: it stated no history
}

// authenticate identifies a peer by its certificates. It returns fsapi.Unauthorized if they are not valid in this
// cluster, and the zero Caller if there are none.
func (i *Identity) authenticate(chain []*x509.Certificate) (c Caller, err error) {
	if len(chain) == 0 {
		return c, nil
	}
	leaf := chain[0]
	now := i.clock.Now()
	_, err = leaf.Verify(x509.VerifyOptions{Roots: i.roots(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return c, fsapi.Errorf(fsapi.Unauthorized,
			"the certificate of this node is valid from %s to %s, and it is %s here: correct the clock that is wrong; if the certificate has expired, join again with a new invite",
			leaf.NotBefore.Format(time.DateOnly), leaf.NotAfter.Format(time.DateOnly), now.UTC().Format(time.RFC3339))
	case err != nil:
		return c, fsapi.Errorf(fsapi.Unauthorized, "this node belongs to another cluster: its certificate was not issued by cluster %s", i.Cluster)
	}
	if c.NodeID = certNodeNumber(leaf, i.Cluster); c.NodeID == 0 {
		return c, fsapi.Errorf(fsapi.Unauthorized, "the certificate does not belong to a node")
	}
	c.IsLeader = slices.Contains(leaf.DNSNames, leaderCertName(i.Cluster))
	c.KeyFingerprint, err = fingerprint(leaf.PublicKey)
	return c, err
}
