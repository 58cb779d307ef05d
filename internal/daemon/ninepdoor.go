package daemon

import (
	"context"
	"log/slog"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/textfile"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/ninep"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/stream"
)

// ninepDoor is the 9P door on its socket in the data directory, and on the network.
type ninepDoor struct {
	*ninep.Door
	s      *server
	socket string       // "": none
	listen atomic.Value // a string; unset: not on the network
}

func openNineP(_ context.Context, s *server, cfg *config.Config) (door, error) {
	c := &cfg.NineP
	if !c.Socket && c.Listen == "off" {
		return nil, nil // the door is off
	}
	served, err := newNineP(s.store.Volumes, groupsOf(s.store.Users), cfg, s.log)
	if err != nil {
		return nil, err
	}
	d := &ninepDoor{Door: served, s: s}
	if c.Socket {
		d.socket = filepath.Join(filepath.Dir(s.store.Dir.Socket()), "9p.sock")
		l, err := stream.ListenSocket(d.socket)
		if err != nil {
			return d, err
		}
		d.Serve(l)
	}
	return d, d.open(cfg)
}

// open starts the TCP listener, if one is configured.
func (d *ninepDoor) open(cfg *config.Config) error {
	l, err := d.s.listenFor("ninep", cfg)
	if l == nil || err != nil {
		return err
	}
	if d.listen.Store(l.Addr().String()); discovery.IsNonLoopback(d.address()) {
		d.s.log.Warn("the 9P door listens beyond this machine: 9P has no passwords or encryption, and trusts the machines in each [[export]]",
			"listen", d.address())
	}
	d.Serve(l)
	return nil
}

// address returns the address of the TCP listener, or "".
func (d *ninepDoor) address() string {
	at, _ := d.listen.Load().(string)
	return at
}

// adjust implements adjuster. Changing exports or adding a TCP listener keeps the mounts on the socket.
func (d *ninepDoor) adjust(_ context.Context, was, now *config.Config) (bool, error) {
	same := was.NineP
	same.Listen = now.NineP.Listen
	if err := d.SetExports(exportsOf(now)); err != nil || d.address() != "" || same != now.NineP {
		return false, err
	}
	return true, d.open(now)
}

func newNineP(volumes export.Volumes, groups *export.Groups, cfg *config.Config, log *slog.Logger) (*ninep.Door, error) {
	c := &cfg.NineP
	token, err := ninepToken(c.TokenFile)
	if err != nil {
		return nil, err
	}
	return ninep.New(ninep.Options{
		Volumes: volumes, Exports: exportsOf(cfg), Groups: groups, Token: token, User: lookupUID,
		Connections: c.Connections, Memory: cfg.MemorySizes().NineP, Log: log,
	})
}

// ninepToken reads the token that TCP clients must present. It returns "" if none is configured.
func ninepToken(file string) (string, error) {
	if file == "" {
		return "", nil
	}
	b, err := textfile.Read(file)
	if err != nil {
		return "", fsapi.Errorf(fsapi.Invalid, "ninep.token_file: %w", err)
	}
	token := strings.TrimSpace(string(textfile.Decode(b)))
	if token == "" || strings.ContainsAny(token, "@/, \t\n") { // it is a part of a mount option
		return "", fsapi.Errorf(fsapi.Invalid, "ninep.token_file: %s has no token, or one with a space or one of @/,", file)
	}
	return token, nil
}

func (d *ninepDoor) Announce(p *banner.Printer) {
	if d.address() != "" {
		p.Line("9p      %s", discovery.Address(d.address()))
	}
	if d.socket != "" {
		p.Line("9p      %s (mount it with: strake mount --via 9p DIR)", d.socket)
	}
}

// State implements health.DoorReporter.
func (d *ninepDoor) State() api.Door {
	out := ninepState(d.Door)
	out.Listen, out.Socket = d.address(), d.socket
	return out
}

func ninepState(d *ninep.Door) api.Door {
	out := api.Door{Name: "9p"}
	for _, c := range d.Clients() {
		out.Connections++
		for _, path := range c.Mounts {
			out.Mounts = append(out.Mounts, api.DoorMount{Client: c.Addr, Path: path})
		}
	}
	return out
}

// lookupUID returns the uid of a local user.
func lookupUID(name string) (uid uint32, ok bool) {
	u, err := user.Lookup(name)
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseUint(u.Uid, 10, 32)
	return uint32(n), err == nil
}
