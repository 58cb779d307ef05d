package member

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// dialTimeout covers the TCP, TLS and RPC handshakes.
const dialTimeout = 5 * time.Second

// dialService connects to a service at address. leaf is set once the peer is authenticated, even if it then refuses the
// service.
func dialService(
	ctx context.Context, address string, conf *tls.Config, q hello, c clock.Clock,
) (cl *rpc.Client, leaf *x509.Certificate, peer hello, err error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, nil, peer, explainDialError(address, err)
	}
	t := newGatheringClient(raw, conf)
	if err := t.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, nil, peer, explainDialError(address, err)
	}
	leaf = t.ConnectionState().PeerCertificates[0]
	q.Now, q.Release = c.Now().UnixMilli(), ownRelease()
	text, err := json.Marshal(q)
	if err != nil {
		return nil, nil, peer, err
	}
	cl, reply, err := rpc.Connect(ctx, t, versions, text, nil)
	if err != nil {
		if errors.Is(err, rpc.ErrBroken) {
			err = explainDialError(address, err)
		}
		return nil, leaf, peer, err
	}
	if err := json.Unmarshal(reply, &peer); err != nil {
		cl.Close()
		return nil, nil, peer, fsapi.Errorf(fsapi.Invalid, "cannot decode the answer of %s: %w", address, err)
	}
	return cl, leaf, peer, nil
}

// CallJSON sends a request as JSON and decodes the reply. It returns fsapi.Invalid for a malformed reply.
func CallJSON(ctx context.Context, c *rpc.Client, op uint16, request, reply any) error {
	head, err := json.Marshal(request)
	if err == nil {
		head, _, err = c.Call(ctx, op, head, nil, nil)
	}
	if err != nil {
		return err
	}
	return fsapi.Wrap(fsapi.Invalid, json.Unmarshal(head, reply), "decode the reply of another node")
}

// explainDialError turns a connection error into a message with a next step.
func explainDialError(address string, err error) error {
	var host x509.HostnameError
	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var refused *fsapi.Error
	var netErr net.Error
	switch {
	case errors.As(err, &refused): // from VerifyConnection
		return err
	case errors.As(err, &host) && strings.HasPrefix(host.Host, leaderPrefix):
		return fsapi.Errorf(fsapi.NoDevice, "the node at %s is not the leader, or is still taking over", address)
	case errors.As(err, &host):
		return fsapi.Errorf(fsapi.NoDevice, "another node of the cluster answers at %s", address)
	case errors.As(err, &unknown):
		return fsapi.Errorf(fsapi.NoDevice, "the server at %s is not a member of this cluster", address)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fsapi.Errorf(fsapi.NoDevice,
			"the certificate of the node at %s has expired, or a clock is wrong: if the clocks are right, join the node again with a new invite", address)
	case errors.Is(err, context.Canceled):
		return fsapi.Wrap(fsapi.Interrupted, err, "connect to "+address)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fsapi.Errorf(fsapi.NoDevice, "nothing listens at %s: check that 'strake serve' is running there", address)
	case fsapi.KindOf(err) == fsapi.TimedOut, errors.As(err, &netErr) && netErr.Timeout():
		return ErrNoResponse(address)
	}
	return fsapi.Errorf(fsapi.NoDevice, "%s cannot be reached: %w", address, err)
}

// ErrNoResponse returns the error for a machine that timed out.
func ErrNoResponse(address string) error {
	return fsapi.Errorf(fsapi.NoDevice, "%s does not answer: check that the machine is running, and that no firewall blocks it", address)
}

// Link holds two authenticated connections to another node, so that bulk data never delays control messages. Each is
// dialled on demand, and again after it breaks. Safe for concurrent use.
type Link struct {
	o       LinkOptions
	control lazyConn
	bulk    lazyConn

	leaf atomic.Pointer[x509.Certificate] // the peer's latest certificate
}

// LinkOptions configure NewLink.
type LinkOptions struct {
	Identity *Identity
	Service  string
	// Target returns the peer's addresses and node id. 0 means the current leader.
	Target func() (addresses []string, n NodeID)
	// KeyFingerprint is the fingerprint that the node's key must have; "": any. In a further group, the Roster has
	// the key and the address of a node.
	KeyFingerprint string
}

// lazyConn is one connection of a Link.
type lazyConn struct {
	dialMu chan struct{} // capacity 1: a mutex whose waiters can be cancelled
	mu     sync.Mutex
	client *rpc.Client // guarded by mu
	closed bool        // guarded by mu
}

// NewLink makes a link that has no connection yet.
func NewLink(o LinkOptions) *Link {
	l := &Link{o: o}
	l.control.dialMu, l.bulk.dialMu = make(chan struct{}, 1), make(chan struct{}, 1)
	return l
}

// Control returns the connection for small messages, or fsapi.NoDevice if the node is unreachable or too old.
func (l *Link) Control(ctx context.Context) (*rpc.Client, error) { return l.getOrDial(ctx, &l.control) }

// Bulk is like Control, for data.
func (l *Link) Bulk(ctx context.Context) (*rpc.Client, error) { return l.getOrDial(ctx, &l.bulk) }

// current returns the open connection, or nil.
func (c *lazyConn) current() (*rpc.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, fsapi.Errorf(fsapi.Closed, "the connection to the node was closed")
	}
	if c.client != nil {
		if chans.IsClosed(c.client.Done()) {
			c.client = nil
		}
	}
	return c.client, nil
}

func (l *Link) getOrDial(ctx context.Context, c *lazyConn) (*rpc.Client, error) {
	if cl, err := c.current(); cl != nil || err != nil {
		return cl, err
	}
	select {
	case c.dialMu <- struct{}{}:
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "connect to the node")
	}
	defer func() { <-c.dialMu }()
	if cl, err := c.current(); cl != nil || err != nil {
		return cl, err
	}
	cl, err := l.dial(ctx)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		go cl.Close()
		return nil, fsapi.Errorf(fsapi.Closed, "the connection to the node was closed")
	}
	c.client = cl
	return cl, nil
}

// dial tries the peer's addresses with staggered starts, and returns the first connection that succeeds.
func (l *Link) dial(ctx context.Context) (*rpc.Client, error) {
	addresses, n := l.o.Target()
	i := l.o.Identity
	if l.o.KeyFingerprint == revokedKey {
		return nil, fsapi.Errorf(fsapi.NoDevice, "it was removed from the cluster after the backup of this metadata, and stays refused")
	}
	conf := i.clientTLS(n)
	if i.group != 0 && n != 0 {
		m, _ := i.roster(n)
		addresses = []string{m.Address}
	} else if l.o.KeyFingerprint != "" {
		conf.VerifyConnection = func(s tls.ConnectionState) error {
			if key, err := fingerprint(s.PeerCertificates[0].PublicKey); err != nil || key != l.o.KeyFingerprint {
				return fsapi.Errorf(fsapi.NoDevice,
					"the node has another key than when it joined: join it again, with an invite of 'strake cluster invite --replace NAME'")
			}
			return nil
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	attempts := make(chan dialResult) // unbuffered, so that dialAddress closes a connection that comes too late
	var errs []error
	for started := 0; len(errs) < len(addresses); {
		var next <-chan time.Time
		if started < len(addresses) {
			go l.dialAddress(ctx, addresses[started], conf, attempts)
			started, next = started+1, time.After(dialStagger)
		}
		select {
		case <-next:
		case <-ctx.Done():
			return nil, explainDialError(strings.Join(addresses[:started], ", "), ctx.Err())
		case a := <-attempts:
			if a.err != nil {
				errs = append(errs, a.err)
				continue
			}
			l.leaf.Store(a.leaf)
			return a.client, nil
		}
	}
	if len(errs) == 1 {
		return nil, errs[0]
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "the node cannot be reached: %w", errors.Join(errs...))
}

// dialStagger is the delay before the next address is dialled in parallel: a dead machine must not hold up the
// search for the leader.
const dialStagger = 250 * time.Millisecond

// dialResult is the outcome of dialling one address.
type dialResult struct {
	client *rpc.Client
	leaf   *x509.Certificate
	err    error
}

func (l *Link) dialAddress(ctx context.Context, address string, conf *tls.Config, to chan<- dialResult) {
	claim := l.o.Identity.claim()
	cl, leaf, peer, err := dialService(ctx, address, conf, hello{Service: l.o.Service, Leads: l.o.Identity.leads, Claim: claim}, l.o.Identity.clock)
	if err == nil {
		err = l.o.Identity.checkServer(ctx, address, peer.Release)
		if err == nil && !peer.ChecksClaims && claim != nil && claim.MayBeTrial() { // it would obey this leader unasked
			err = fsapi.Errorf(fsapi.NoDevice, "the node at %s is left to the cluster from which this metadata was recovered: "+
				"if that is gone for good, run 'strake cluster adopt %s' on this server", address, claim.History)
		}
		if err != nil {
			cl.Close()
		}
	}
	select {
	case to <- dialResult{cl, leaf, err}:
	case <-ctx.Done():
		if err == nil {
			cl.Close()
		}
	}
}

// PeerCertificate returns the certificate that the node last presented, or nil.
func (l *Link) PeerCertificate() *x509.Certificate { return l.leaf.Load() }

// DropConnections closes the connections and fails their calls, for a node that is found unresponsive before they time out. The
// next call reconnects.
func (l *Link) DropConnections() { l.disconnect(false) }

// Close ends the connections for good.
func (l *Link) Close() { l.disconnect(true) }

func (l *Link) disconnect(permanently bool) {
	for _, c := range []*lazyConn{&l.control, &l.bulk} {
		c.mu.Lock()
		cl := c.client
		c.client, c.closed = nil, c.closed || permanently
		c.mu.Unlock()
		if cl != nil {
			cl.Close()
		}
	}
}
