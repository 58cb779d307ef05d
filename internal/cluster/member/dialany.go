package member

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// CAFingerprint is the SHA-256 of the certificate of the cluster's authority, in hexadecimal.
func (i *Identity) CAFingerprint() string {
	sum := sha256.Sum256(i.root.Raw)
	return hex.EncodeToString(sum[:])
}

// DialAny connects to a service of whichever node of this cluster is at address. peer is set once the node is
// authenticated, even if it then refuses the service.
func (i *Identity) DialAny(ctx context.Context, address, service string) (_ *rpc.Client, peer Caller, err error) {
	conf := i.clientTLS(i.NodeID)  // any node ID but 0, which means the leader
	conf.InsecureSkipVerify = true // no name is expected: VerifyConnection checks the rest
	conf.VerifyConnection = func(s tls.ConnectionState) error {
		if _, err := i.authenticate(s.PeerCertificates); err != nil {
			return fsapi.Errorf(fsapi.NoDevice, "the server at %s has no valid certificate of this cluster", address)
		}
		return nil
	}
	cl, leaf, _, err := dialService(ctx, address, conf, hello{Service: service}, i.clock)
	if leaf != nil {
		peer, _ = i.authenticate([]*x509.Certificate{leaf}) // VerifyConnection has checked it
	}
	return cl, peer, err
}

// DialPinned is like DialAny, for a machine that is not a member and knows only Identity.CAFingerprint.
func DialPinned(ctx context.Context, address, service, authority string) (*rpc.Client, error) {
	pin, err := hex.DecodeString(authority)
	if err != nil || len(pin) != sha256.Size {
		return nil, fsapi.Errorf(fsapi.Invalid, "%q is not the hash of an authority", authority)
	}
	cl, _, _, err := dialService(ctx, address, &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection finds the authority by its hash
		VerifyConnection: func(s tls.ConnectionState) error {
			_, err := verifyPinnedCA(s.PeerCertificates, [sha256.Size]byte(pin), clock.Real.Now())
			return err
		},
	}, hello{Service: service}, clock.Real)
	return cl, err
}

// ErrClone returns the error for a machine whose data directory is a copy of a running node's (rollback and clone
// detection, D17).
func ErrClone(name, address string) error {
	return fsapi.Errorf(fsapi.Exist, "node %s is running at %s, and this machine has a copy of its data directory. Stop this server. "+
		"To add this machine as a new node, empty its data directory and run 'strake cluster join'. To replace %[1]s, stop that one and restart this one",
		name, address)
}
