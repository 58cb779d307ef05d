package member

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net"
	"time"

	certificates "github.com/strakefs/strake/internal/auth/authority"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// joinService is the leader's service for invited machines. Its only call takes a joinRequest and returns a joinReply.
const (
	joinService = "join"
	opJoin      = 1
)

// maxSkew is the largest clock difference with which a machine may join.
const maxSkew = 5 * time.Minute

// joinRequest is a machine's request to join, sent as JSON.
type joinRequest struct {
	Invite    [8]byte  `json:"invite"`
	Secret    [16]byte `json:"secret"`
	CSR       []byte   `json:"csr"`  // PKCS #10 (RFC 2986), of the node's key
	Name      string   `json:"name"` // the requested node name
	Address   string   `json:"address"`
	Site      string   `json:"site,omitempty"`
	Rack      string   `json:"rack,omitempty"`
	Now       int64    `json:"now"` // milliseconds since the Unix epoch
	Level     Level    `json:"level,omitempty"`
	HasDrives bool     `json:"drives,omitempty"` // its configuration lists drives
	NFS4      bool     `json:"nfs4,omitempty"`   // set from 0.10.0 on
}

// joinReply is sent as JSON.
type joinReply struct {
	Cluster     ClusterID `json:"cluster"`
	NodeID      NodeID    `json:"number"`
	Certificate []byte    `json:"certificate"`    // DER
	Name        string    `json:"name,omitempty"` // not the one asked for, if the node replaces another
	Role        Role      `json:"role,omitempty"`
}

// JoinOptions configure Join.
type JoinOptions struct {
	FS     osfs.FS
	Dir    string // where to store the Membership
	Invite *Invite
	Name   string
	// Address is where the leader can reach this node: HOST:PORT, or :PORT for the source address of the request.
	Address    string
	Site, Rack string
	HasDrives  bool // its configuration lists drives
	Clock      clock.Clock
}

// Join makes this machine a node. It stores its key before the first request, so it can be retried after a lost reply.
func Join(ctx context.Context, o JoinOptions) (*Membership, error) {
	if err := config.CheckNodeName(o.Name); err != nil {
		return nil, err
	}
	rec, key, err := readMember(o.FS, o.Dir)
	if errors.Is(err, fsapi.NotExist) {
		rec = memberRecord{FormatVersion: recordVersion}
		if key, err = certificates.NewKey(); err == nil {
			rec.Key, err = x509.MarshalPKCS8PrivateKey(key)
		}
		if err == nil {
			err = writeMember(o.FS, o.Dir, &rec)
		}
	}
	if err != nil {
		return nil, err
	}
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Other, err, "ask for a certificate")
	}
	req := &joinRequest{
		Invite: o.Invite.ID, Secret: o.Invite.Secret, CSR: csr, Name: o.Name, Address: o.Address,
		Site: o.Site, Rack: o.Rack, Level: NewestLevel, HasDrives: o.HasDrives, NFS4: true,
	}
	var errs []error
	for _, at := range o.Invite.Addresses {
		a, root, err := sendJoinRequest(ctx, at, req, o)
		if (errors.Is(err, fsapi.NoDevice) || errors.Is(err, fsapi.NotSupported)) && ctx.Err() == nil { // unreachable, or not the leader now
			errs = append(errs, err)
			continue
		}
		if err != nil {
			return nil, err
		}
		rec.Cluster, rec.NodeID, rec.Name = a.Cluster, a.NodeID, cmp.Or(a.Name, o.Name)
		rec.Authority, rec.Certificate, rec.LeaderAddresses = root.Raw, a.Certificate, o.Invite.Addresses
		rec.Role = a.Role
		m, err := newMembership(o.FS, o.Dir, rec, key, o.Clock)
		if err != nil {
			return nil, err
		}
		return m, writeMember(o.FS, o.Dir, &rec)
	}
	return nil, fsapi.Errorf(fsapi.NoDevice,
		"the cluster cannot be reached from here:\n%w\nIf the leader has another address, make an invite there with 'strake cluster invite --address HOST:%d'",
		errors.Join(errs...), DefaultPort)
}

// sendJoinRequest calls the leader at address. It sends the secret only after verifying the server against the invite's
// CA hash.
func sendJoinRequest(ctx context.Context, address string, req *joinRequest, o JoinOptions) (a joinReply, root *x509.Certificate, err error) {
	conf := &tls.Config{
		MinVersion: tls.VersionTLS13, Time: o.Clock.Now,
		InsecureSkipVerify: true, // the authority is not known yet: VerifyConnection finds it by its hash
		VerifyConnection: func(s tls.ConnectionState) error {
			root, err = verifyPinnedCA(s.PeerCertificates, o.Invite.CAHash, o.Clock.Now())
			if err != nil {
				return fsapi.Errorf(fsapi.Unauthorized,
					"the server at %s is not in the cluster that the invite is for: nothing was sent to it. Check that the invite is the right one (%w)",
					address, err)
			}
			return nil
		},
	}
	cl, _, leader, err := dialService(ctx, address, conf, hello{Service: joinService}, o.Clock)
	if err != nil {
		return a, nil, err
	}
	defer cl.Close()
	localTime := o.Clock.Now()
	if err := checkClockSkew(localTime.Sub(time.UnixMilli(leader.Now))); err != nil {
		return a, nil, err
	}
	req.Now = localTime.UnixMilli()
	err = CallJSON(ctx, cl, opJoin, req, &a)
	if errors.Is(err, rpc.ErrBroken) {
		return a, nil, fsapi.Errorf(fsapi.IO, "the connection was lost before the answer came: run the same command again (%w)", err)
	}
	return a, root, err
}

// checkClockSkew returns fsapi.Invalid if a joining machine's clock is off by more than maxSkew.
func checkClockSkew(ahead time.Duration) error {
	if ahead.Abs() <= maxSkew {
		return nil
	}
	word := "ahead of"
	if ahead < 0 {
		word = "behind"
	}
	return fsapi.Errorf(fsapi.Invalid,
		"the clock of this machine is %v %s that of the cluster: set it, as with 'timedatectl set-ntp true', and join again with the same invite",
		ahead.Abs().Round(time.Second), word)
}

// verifyPinnedCA returns the certificate in chain whose hash is pin, after verifying the leaf against it.
func verifyPinnedCA(chain []*x509.Certificate, pin [32]byte, now time.Time) (*x509.Certificate, error) {
	for _, c := range chain[1:] {
		if sha256.Sum256(c.Raw) != pin {
			continue
		}
		roots := x509.NewCertPool()
		roots.AddCert(c)
		_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
		return c, err
	}
	return nil, errors.New("it shows another authority")
}

// JoinService returns the service that admits invited machines, and calls onJoin for each. running, if set, reports
// whether a member is alive and so must not be replaced.
func (t *Table) JoinService(onJoin func(NodeID), running func(context.Context, NodeID) bool) Service {
	return Stateless(joinService, Anybody, func(ctx context.Context, from Caller, c *rpc.Call) (rpc.Reply, error) {
		var req joinRequest
		if c.Op != opJoin {
			return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported, "there is no call %d", c.Op)
		}
		if err := json.Unmarshal(c.Head, &req); err != nil {
			return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "the request to join cannot be read: %w", err)
		}
		if err := checkClockSkew(time.UnixMilli(req.Now).Sub(t.clock.Now())); err != nil {
			return rpc.Reply{}, err
		}
		csr, err := x509.ParseCertificateRequest(req.CSR)
		if err == nil {
			err = csr.CheckSignature()
		}
		if err != nil {
			return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "the request for a certificate is damaged: %w", err)
		}
		host, port, err := net.SplitHostPort(req.Address)
		if err != nil {
			return rpc.Reply{}, fsapi.Errorf(fsapi.Invalid, "%q is not an address: want HOST:PORT or :PORT", req.Address)
		}
		if host == "" {
			req.Address = net.JoinHostPort(from.Address, port)
		}
		key, err := fingerprint(csr.PublicKey)
		if err != nil {
			return rpc.Reply{}, err
		}
		if old := t.memberToReplace(&req, key); old.NodeID != 0 && running != nil && running(ctx, old.NodeID) {
			return rpc.Reply{}, ErrNodeRunning(&old)
		}
		a, err := t.acceptJoin(ctx, &req, key, csr.PublicKey)
		if err != nil {
			return rpc.Reply{}, err
		}
		onJoin(a.NodeID)
		text, err := json.Marshal(a)
		return rpc.Reply{Head: text}, err
	})
}
