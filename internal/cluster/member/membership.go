package member

import (
	"crypto/ecdsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// memberFile is the name of a Membership's file in its directory.
const memberFile = "member"

// memberRecord is a Membership as it is stored, as JSON.
type memberRecord struct {
	FormatVersion int    `json:"form"` // 1
	Key           []byte `json:"key"`  // PKCS #8
	// The remaining fields are set once the node has joined.
	Cluster         ClusterID `json:"cluster"`
	NodeID          NodeID    `json:"number,omitempty"`
	Name            string    `json:"name,omitempty"`
	Role            Role      `json:"role,omitempty"`        // with which it joined
	Authority       []byte    `json:"authority,omitempty"`   // its certificate, DER
	Certificate     []byte    `json:"certificate,omitempty"` // DER
	LeaderAddresses []string  `json:"home,omitempty"`        // where the leader was reached last
}

// Membership is a node's stored identity and the leader's last known addresses. Each change replaces the file
// atomically before it takes effect. Safe for concurrent use.
type Membership struct {
	*Identity
	fs  osfs.FS
	dir string
	key *ecdsa.PrivateKey

	mu  sync.Mutex // held during update
	rec atomic.Pointer[memberRecord]
}

// OpenMembership reads the membership in dir. It returns fsapi.NotExist if this machine has not joined.
func OpenMembership(fsys osfs.FS, dir string, c clock.Clock) (*Membership, error) {
	rec, key, err := readMember(fsys, dir)
	if err != nil {
		return nil, err
	}
	if rec.NodeID == 0 {
		return nil, fsapi.Errorf(fsapi.NotExist, "this machine has not joined a cluster")
	}
	return newMembership(fsys, dir, rec, key, c)
}

func newMembership(fsys osfs.FS, dir string, rec memberRecord, key *ecdsa.PrivateKey, c clock.Clock) (*Membership, error) {
	root, err := x509.ParseCertificate(rec.Authority)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Corrupt, err, "read the cluster's authority in "+dir)
	}
	cert, err := tlsCertificate(rec.Certificate, key, root)
	if err != nil {
		return nil, err
	}
	m := &Membership{fs: fsys, dir: dir, key: key}
	m.rec.Store(&rec)
	m.Identity = &Identity{Cluster: rec.Cluster, NodeID: rec.NodeID, root: root, clock: c, cert: cert}
	return m, nil
}

func readMember(fsys osfs.FS, dir string) (rec memberRecord, key *ecdsa.PrivateKey, err error) {
	name := path.Join(dir, memberFile)
	switch err := ReadJSON(fsys, name, &rec); {
	case fsapi.KindOf(err) == fsapi.NotExist:
		return rec, nil, fsapi.Errorf(fsapi.NotExist, "there is no %s: this machine has not joined a cluster", name)
	case fsapi.KindOf(err) == fsapi.Corrupt:
		return rec, nil, fsapi.Errorf(fsapi.Corrupt, "%s is damaged: remove it and its copy, and join again with a new invite: %w", name, errors.Unwrap(err))
	case err != nil:
		return rec, nil, fsapi.Wrap(fsapi.IO, errors.Unwrap(err), "read the membership of this node")
	case rec.FormatVersion != recordVersion:
		return rec, nil, fsapi.Errorf(fsapi.NotSupported,
			"%s has format version %d, which this release does not know; use a newer one", name, rec.FormatVersion)
	}
	k, err := x509.ParsePKCS8PrivateKey(rec.Key)
	key, ok := k.(*ecdsa.PrivateKey)
	if err != nil || !ok {
		return rec, nil, fsapi.Errorf(fsapi.Corrupt, "the key in %s is damaged: remove the file and its copy, and join again with a new invite", name)
	}
	return rec, key, nil
}

func writeMember(fsys osfs.FS, dir string, rec *memberRecord) error {
	return WriteJSON(fsys, path.Join(dir, memberFile), rec)
}

// Name returns the node's name in the cluster.
func (m *Membership) Name() string { return m.rec.Load().Name }

// Role returns the role with which the node joined. A storage node may have become a full one since; no other role changes.
func (m *Membership) Role() Role { return m.rec.Load().Role }

// LeaderAddresses returns the leader's last known addresses.
func (m *Membership) LeaderAddresses() []string { return m.rec.Load().LeaderAddresses }

// MatchesInvite reports whether an invite is for the cluster that this node is in.
func (m *Membership) MatchesInvite(i *Invite) bool { return sha256.Sum256(m.root.Raw) == i.CAHash }

// SetLeaderAddresses stores the leader's addresses. It ignores an empty list.
func (m *Membership) SetLeaderAddresses(addresses []string) error {
	if len(addresses) == 0 || slices.Equal(addresses, m.LeaderAddresses()) {
		return nil
	}
	return m.update(func(r *memberRecord) { r.LeaderAddresses = addresses }, nil)
}

// Renew stores and uses a new certificate. It returns fsapi.Invalid unless the CA issued it for this node.
func (m *Membership) Renew(leaf []byte) error {
	cert, err := tlsCertificate(leaf, m.key, m.root)
	if err != nil {
		return err
	}
	if certNodeNumber(cert.Leaf, m.Cluster) != m.NodeID || cert.Leaf.CheckSignatureFrom(m.root) != nil {
		return fsapi.Errorf(fsapi.Invalid, "the certificate does not belong to this node")
	}
	return m.update(func(r *memberRecord) { r.Certificate = leaf }, cert)
}

func (m *Membership) update(fn func(r *memberRecord), cert *tls.Certificate) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	next := *m.rec.Load()
	fn(&next)
	if m.group == 0 {
		if err := writeMember(m.fs, m.dir, &next); err != nil {
			return err
		}
	}
	m.rec.Store(&next)
	if cert != nil {
		m.setCertificate(cert)
	}
	return nil
}

// Forget deletes the membership file. It does not notify the cluster.
func (m *Membership) Forget() error {
	err := m.fs.Remove(path.Join(m.dir, memberFile))
	if err == nil {
		err = m.fs.SyncDir(m.dir)
	}
	return fsapi.Wrap(fsapi.IO, err, "remove the membership of this node")
}
