package daemon

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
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
	socket string // "": none
	listen string // "": not on the network
	secure bool
}

func openNBD(_ context.Context, s *server) (door, error) {
	c := &s.cfg.NBD
	if !c.Socket && c.Listen == "off" {
		return nil, nil //nolint:nilnil // nobody wants it
	}
	d := &nbdDoor{Door: nbd.New(nbd.Options{Volumes: s.store.Volumes, Exclusive: c.Exclusive, Guests: &s.stack.guests, Log: s.log})}
	if c.Socket {
		d.socket = nbdSocket(&s.store.Node)
		l, err := stream.ListenSocket(d.socket)
		if err != nil {
			return d, err
		}
		d.Serve(l, nil)
	}
	if c.Listen == "off" {
		return d, nil
	}
	return d, d.open(s)
}

// nbdSocket is where the NBD door serves this machine; "": nowhere.
func nbdSocket(n *datadir.Node) string {
	if !n.Config.NBD.Socket {
		return ""
	}
	return filepath.Join(filepath.Dir(n.Dir.Socket()), "nbd.sock")
}

// open listens on the network.
func (d *nbdDoor) open(s *server) error {
	c := &s.cfg.NBD
	secure, err := s.nbdTLS()
	if err != nil {
		return err
	}
	l, err := s.listenFor("nbd")
	if err != nil {
		return err
	}
	d.listen, d.secure = l.Addr().String(), secure != nil
	switch {
	case !discovery.Beyond(d.listen):
	case secure == nil:
		s.log.Warn("the NBD door listens beyond this machine without TLS: whoever reaches it can read and change every device (nbd.tls_cert, nbd.client_ca)", "listen", d.listen)
	case c.ClientCA == "":
		s.log.Warn("the NBD door asks for no certificates of clients: whoever reaches it can read and change every device (nbd.client_ca)", "listen", d.listen)
	}
	d.Serve(l, secure)
	return nil
}

// nbdTLS is what the NBD door wants of clients on the network; nil: no TLS.
func (s *server) nbdTLS() (*tls.Config, error) {
	c := &s.cfg.NBD
	t, err := s.certs.ForDoor("nbd", c.TLSCert, c.TLSKey)
	if err != nil || t == nil || c.ClientCA == "" {
		return t, err
	}
	pem, err := os.ReadFile(c.ClientCA)
	if err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "nbd.client_ca: %w", err)
	}
	t.ClientAuth, t.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
	if !t.ClientCAs.AppendCertsFromPEM(textfile.Decode(pem)) {
		return nil, fsapi.Errorf(fsapi.Invalid, "nbd.client_ca: %s holds no certificate", c.ClientCA)
	}
	return t, nil
}

func (d *nbdDoor) Announce(p *banner.Printer) {
	if d.listen != "" {
		with := ""
		if d.secure {
			with = ", over TLS"
		}
		p.Line("nbd     %s%s", d.listen, with)
	}
	if d.socket != "" {
		p.Line("nbd     %s (disks: strake device create NAME SIZE)", d.socket)
	}
}

// State implements health.DoorReporter.
func (d *nbdDoor) State() api.Door {
	out := api.Door{Name: "nbd", Listen: d.listen, Socket: d.socket}
	for _, c := range d.Clients() {
		out.Connections++
		if c.Device != "" {
			out.Mounts = append(out.Mounts, api.DoorMount{Client: c.Addr, Path: c.Device})
		}
	}
	return out
}
