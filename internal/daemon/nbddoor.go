package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"path/filepath"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/door/nbd"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/stream"
)

// nbdDoor is the NBD door on its socket in the data directory, and on the network.
type nbdDoor struct {
	*nbd.Door
	s      *server
	socket string // "": none
	port   atomic.Pointer[nbdPort]
}

// nbdPort describes the NBD door's TCP listener.
type nbdPort struct {
	listen string // "": nowhere
	secure bool
}

func openNBD(_ context.Context, s *server, cfg *config.Config) (door, error) {
	c := &cfg.NBD
	if !c.Socket && c.Listen == "off" {
		return nil, nil // the door is off
	}
	d := &nbdDoor{Door: nbd.New(nbd.Options{Volumes: s.store.Volumes, Exclusive: c.Exclusive, Scale: cfg.Scale(), Writers: &s.stack.writers, Log: s.log}), s: s}
	d.port.Store(&nbdPort{})
	if c.Socket {
		d.socket = nbdSocket(&s.store.Node)
		l, err := stream.ListenSocket(d.socket)
		if err != nil {
			return d, err
		}
		d.Serve(l, nil)
	}
	return d, d.open(cfg)
}

// adjust implements adjuster. A door without a TCP listener can gain one without disconnecting the devices on its
// socket.
func (d *nbdDoor) adjust(_ context.Context, was, now *config.Config) (bool, error) {
	if d.port.Load().listen != "" || was.NBD.Exclusive != now.NBD.Exclusive {
		return false, nil
	}
	return true, d.open(now)
}

// nbdSocket returns the path of the NBD door's Unix socket, or "" if that is off.
func nbdSocket(n *datadir.Node) string {
	if !n.Config.NBD.Socket {
		return ""
	}
	return filepath.Join(filepath.Dir(n.Dir.Socket()), "nbd.sock")
}

// open starts the TCP listener, if one is configured.
func (d *nbdDoor) open(cfg *config.Config) error {
	s, c := d.s, &cfg.NBD
	if c.Listen == "off" {
		s.certs.Forget("nbd")
		return nil
	}
	secure, err := s.nbdTLS(c)
	if err != nil {
		return err
	}
	l, err := s.listenFor("nbd", cfg)
	if l == nil || err != nil {
		return err
	}
	listen := l.Addr().String()
	d.port.Store(&nbdPort{listen, secure != nil})
	switch {
	case !discovery.IsNonLoopback(listen):
	case secure == nil:
		s.log.Warn("the NBD door listens beyond this machine without TLS: "+
			"whoever reaches it can read and change every device (nbd.tls_cert, nbd.client_ca)", "listen", listen)
	case c.ClientCA == "":
		s.log.Warn("the NBD door asks for no certificates of clients: whoever reaches it can read and change every device (nbd.client_ca)", "listen", listen)
	}
	d.Serve(l, secure)
	return nil
}

// nbdTLS returns the TLS configuration of the TCP listener, or nil without TLS.
func (s *server) nbdTLS(c *config.NBD) (*tls.Config, error) {
	t, err := s.certs.ForDoor("nbd", c.TLSCert, c.TLSKey)
	if err != nil {
		return nil, err
	}
	return t, requireClientCerts(t, c)
}

// requireClientCerts makes t require client certificates if nbd.client_ca is set. t may be nil.
func requireClientCerts(t *tls.Config, c *config.NBD) error {
	if t == nil || c.ClientCA == "" {
		return nil
	}
	pem, err := textfile.Read(c.ClientCA)
	if err != nil {
		return fsapi.Errorf(fsapi.Invalid, "nbd.client_ca: %w", err)
	}
	t.ClientAuth, t.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
	if !t.ClientCAs.AppendCertsFromPEM(textfile.Decode(pem)) {
		return fsapi.Errorf(fsapi.Invalid, "nbd.client_ca: %s holds no certificate", c.ClientCA)
	}
	return nil
}

func (d *nbdDoor) Announce(p *banner.Printer) {
	if at := d.port.Load(); at.listen != "" {
		with := ""
		if at.secure {
			with = ", over TLS"
		}
		p.Line("nbd     %s%s", discovery.Address(at.listen), with)
	}
	if d.socket != "" {
		p.Line("nbd     %s (disks: strake nbd create NAME SIZE)", d.socket)
	}
}

// State implements health.DoorReporter.
func (d *nbdDoor) State() api.Door {
	out := nbdState(d.Door)
	out.Listen, out.Socket = d.port.Load().listen, d.socket
	return out
}

func nbdState(d *nbd.Door) api.Door {
	out := api.Door{Name: "nbd"}
	for _, c := range d.Clients() {
		out.Connections++
		if c.Device != "" {
			out.Mounts = append(out.Mounts, api.DoorMount{Client: c.Addr, Path: c.Device})
		}
	}
	return out
}
