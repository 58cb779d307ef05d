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
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// dialTime is how long it may take until a machine has answered.
const dialTime = 5 * time.Second

// connect opens a connection for a service. now is what the other end's clock says. leaf is set once the other end
// has proven that it has its key, also with an error.
func connect(ctx context.Context, address string, conf *tls.Config, service string, c clock.Clock) (cl *rpc.Client, leaf *x509.Certificate, now time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, dialTime)
	defer cancel()
	raw, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, nil, now, unreachable(address, err)
	}
	t := tls.Client(raw, conf)
	if err := t.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		return nil, nil, now, unreachable(address, err)
	}
	leaf = t.ConnectionState().PeerCertificates[0]
	text, err := json.Marshal(hello{Service: service, Now: c.Now().UnixMilli()})
	if err != nil {
		return nil, nil, now, err
	}
	cl, answer, err := rpc.Connect(ctx, t, versions, text, nil)
	if err != nil {
		if errors.Is(err, rpc.ErrBroken) {
			err = unreachable(address, err)
		}
		return nil, leaf, now, err
	}
	var h hello
	if err := json.Unmarshal(answer, &h); err != nil {
		cl.Close()
		return nil, nil, now, fsapi.Errorf(fsapi.Invalid, "cannot decode the answer of %s: %w", address, err)
	}
	return cl, leaf, time.UnixMilli(h.Now), nil
}

// unreachable says why there is no connection to an address, and what may help.
func unreachable(address string, err error) error {
	var host x509.HostnameError
	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var refused *fsapi.Error
	var late net.Error
	switch {
	case errors.As(err, &refused): // by who looked at the certificate
		return err
	case errors.As(err, &host) && strings.HasPrefix(host.Host, leaderPrefix):
		return fsapi.Errorf(fsapi.NoDevice, "the node at %s is not the leader, or is still taking over", address)
	case errors.As(err, &host):
		return fsapi.Errorf(fsapi.NoDevice, "another node of the cluster answers at %s", address)
	case errors.As(err, &unknown):
		return fsapi.Errorf(fsapi.NoDevice, "the server at %s is not a member of this cluster", address)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fsapi.Errorf(fsapi.NoDevice, "the certificate of the node at %s has expired, or a clock is wrong: if the clocks are right, join the node again with a new invite", address)
	case errors.Is(err, context.Canceled):
		return fsapi.Wrap(fsapi.Interrupted, err, "connect to "+address)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fsapi.Errorf(fsapi.NoDevice, "nothing listens at %s: check that 'strake serve' is running there", address)
	case fsapi.KindOf(err) == fsapi.TimedOut, errors.As(err, &late) && late.Timeout():
		return Silent(address)
	}
	return fsapi.Errorf(fsapi.NoDevice, "%s cannot be reached: %w", address, err)
}

// Silent says that a machine does not answer, and what may help.
func Silent(address string) error {
	return fsapi.Errorf(fsapi.NoDevice, "%s does not answer: check that the machine is running, and that no firewall blocks it", address)
}

// Link is the connections to another node: one for control, whose messages are small, and one for
// bulk data. They are made when they are needed, and again when they have ended. Safe for
// concurrent use.
type Link struct {
	o       LinkOptions
	control lane
	bulk    lane

	mu   sync.Mutex
	leaf *x509.Certificate // that the node showed last; guarded by mu
}

// LinkOptions are those of NewLink.
type LinkOptions struct {
	Identity *Identity
	Service  string
	// To is where the node is, and its number; 0 is whichever is the leader.
	To func() (addresses []string, n Number)
	// Key is the fingerprint that the node's key must have; "": any.
	Key string
}

// lane is one connection.
type lane struct {
	turn   chan struct{} // holds one: the turn to connect, for which callers wait no longer than their ctx
	mu     sync.Mutex
	client *rpc.Client // guarded by mu
	closed bool        // guarded by mu
}

// NewLink makes a link that has no connection yet.
func NewLink(o LinkOptions) *Link {
	l := &Link{o: o}
	l.control.turn, l.bulk.turn = make(chan struct{}, 1), make(chan struct{}, 1)
	return l
}

// Control is the connection for small messages: fsapi.NoDevice where the node cannot be reached.
func (l *Link) Control(ctx context.Context) (*rpc.Client, error) { return l.get(ctx, &l.control) }

// Bulk is the connection for data.
func (l *Link) Bulk(ctx context.Context) (*rpc.Client, error) { return l.get(ctx, &l.bulk) }

// live is the connection if there is one.
func (c *lane) live() (*rpc.Client, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, fsapi.Errorf(fsapi.Closed, "the connection to the node was closed")
	}
	if c.client != nil {
		select {
		case <-c.client.Done():
			c.client = nil
		default:
		}
	}
	return c.client, nil
}

func (l *Link) get(ctx context.Context, c *lane) (*rpc.Client, error) {
	if cl, err := c.live(); cl != nil || err != nil {
		return cl, err
	}
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "connect to the node")
	}
	defer func() { <-c.turn }()
	if cl, err := c.live(); cl != nil || err != nil {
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

func (l *Link) dial(ctx context.Context) (*rpc.Client, error) {
	addresses, n := l.o.To()
	i := l.o.Identity
	name := nodeName(i.Cluster, n)
	if n == 0 {
		name = leaderName(i.Cluster)
	}
	conf := i.client(name)
	conf.VerifyConnection = func(s tls.ConnectionState) error {
		if l.o.Key == "" {
			return nil
		}
		if key, err := fingerprint(s.PeerCertificates[0].PublicKey); err != nil || key != l.o.Key {
			return fsapi.Errorf(fsapi.NoDevice, "the node has another key than when it joined: join it again, with an invite of 'strake cluster invite --replace NAME'")
		}
		return nil
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	attempts := make(chan attempt) // unbuffered: a connection that nobody takes is closed
	var errs []error
	for begun := 0; len(errs) < len(addresses); {
		var next <-chan time.Time
		if begun < len(addresses) {
			go l.attempt(ctx, addresses[begun], conf, attempts)
			begun, next = begun+1, time.After(dialStagger)
		}
		select {
		case <-next:
		case <-ctx.Done():
			return nil, unreachable(strings.Join(addresses[:begun], ", "), ctx.Err())
		case a := <-attempts:
			if a.err != nil {
				errs = append(errs, a.err)
				continue
			}
			l.mu.Lock()
			l.leaf = a.leaf
			l.mu.Unlock()
			return a.client, nil
		}
	}
	if len(errs) == 1 {
		return nil, errs[0]
	}
	return nil, fsapi.Errorf(fsapi.NoDevice, "the node cannot be reached: %w", errors.Join(errs...))
}

// dialStagger is how long an address has to itself before the next is tried, too: a dead machine must not hold up the
// search for the leader.
const dialStagger = 250 * time.Millisecond

// attempt is what came of dialing one address.
type attempt struct {
	client *rpc.Client
	leaf   *x509.Certificate
	err    error
}

func (l *Link) attempt(ctx context.Context, address string, conf *tls.Config, to chan<- attempt) {
	cl, leaf, _, err := connect(ctx, address, conf, l.o.Service, l.o.Identity.clock)
	select {
	case to <- attempt{cl, leaf, err}:
	case <-ctx.Done():
		if err == nil {
			cl.Close()
		}
	}
}

// Seen is the certificate that the node showed last; nil: none.
func (l *Link) Seen() *x509.Certificate {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leaf
}

// Drop ends the connections there are, and the calls on them: the node is found silent before a
// connection notices it. The next call connects again.
func (l *Link) Drop() { l.end(false) }

// Close ends the connections for good.
func (l *Link) Close() { l.end(true) }

func (l *Link) end(closed bool) {
	for _, c := range []*lane{&l.control, &l.bulk} {
		c.mu.Lock()
		cl := c.client
		c.client, c.closed = nil, c.closed || closed
		c.mu.Unlock()
		if cl != nil {
			cl.Close()
		}
	}
}
