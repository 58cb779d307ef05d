package forward

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"syscall"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/stream"
)

// UsualPort returns the default port of the REST door, or of a door that supports listen = "auto".
func UsualPort(door string) string {
	return strconv.Itoa(map[string]int{"rest": 7420, "s3": 7421, "webdav": 7422, "nfs": 2049}[door])
}

// listen opens the port of a door, whose clients count towards the process's budget; nil if the door is off.
func listen(door string, c *config.Config, log *slog.Logger) (net.Listener, error) {
	l, err := bind(door, c)
	if l == nil || err != nil {
		return nil, err
	}
	return stream.LimitClients(l, log), nil
}

// bind opens the port of a door; nil if the door is off. auto means the usual port on loopback, or a free
// one if that is taken.
func bind(door string, c *config.Config) (net.Listener, error) {
	where, advice := c.ListenOf(door), "give another address, or off"
	switch where {
	case "":
		return nil, nil // nil is no port
	case "auto":
		if l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", UsualPort(door))); err == nil {
			return l, nil
		}
		where = "127.0.0.1:0"
	}
	if door == "rest" && c.OriginOf("rest.listen") != config.FromShared && c.OriginOf("rest.listen") != config.FromFile {
		advice = "give another with --listen, such as 127.0.0.1:0 for any free port"
	}
	return ListenTCP(door+".listen", where, advice)
}

// ListenTCP listens on where, the value of the configuration key key. Its error suggests a remedy, which
// includes hint if the port is taken or privileged.
func ListenTCP(key, where, hint string) (net.Listener, error) {
	l, err := net.Listen("tcp", where)
	kind, advice := fsapi.Invalid, hint
	switch {
	case err == nil:
		return l, nil
	case errors.Is(err, syscall.EADDRINUSE):
		kind, advice = fsapi.Busy, "another program has it: "+hint
	case errors.Is(err, syscall.EACCES):
		kind, advice = fsapi.Access, "ports below 1024 need root or CAP_NET_BIND_SERVICE: "+hint
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		advice = "this machine has no such address: give one of its own, or 0.0.0.0 for all"
	}
	return nil, fsapi.InField(key, fsapi.Errorf(kind, "%s=%s: %w (%s)", key, where, err, advice))
}

// CheckPorts test-binds the ports that a change of the configuration from was to now would open. It tolerates a
// port in use if the same change releases that port.
func CheckPorts(was, now *config.Config) error {
	portOf := func(door, at string) string {
		if _, port, err := net.SplitHostPort(at); at != "auto" || err == nil {
			return port
		}
		return UsualPort(door)
	}
	wanted := map[string]string{} // addresses, by key
	var keys, freed []string
	change := func(door, key, from, to string) {
		if from == to {
			return
		}
		freed = append(freed, portOf(door, from))
		if to != "" && to != "auto" {
			keys = append(keys, key)
			wanted[key] = to
		}
	}
	for _, door := range config.Doors() {
		change(door, door+".listen", was.ListenOf(door), now.ListenOf(door))
	}
	change("", "tls.http", was.TLS.HTTP, now.TLS.HTTP)
	var errs []error
	for _, key := range keys {
		l, err := ListenTCP(key, wanted[key], "stop it, or give another port")
		if err == nil {
			defer func() { _ = l.Close() }() // hold it until the end, to detect two doors on one port
		} else if !errors.Is(err, syscall.EADDRINUSE) || !slices.Contains(freed, portOf("", wanted[key])) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// proxyPort is an open port of a Proxy.
type proxyPort struct {
	net.Listener
	wanted string // config.Config.ListenOf when it was opened
}

// applyConfig opens and closes ports to match the configuration. Failing to open a default port is only logged,
// because several nodes may run on one machine.
func (x *Proxy) applyConfig(_ context.Context, now *config.Config) error {
	if was := x.applied.Swap(now); was != nil && config.Reopens("nfs", was, now) {
		x.withdraw()
	}
	var errs []error
	for _, door := range config.Doors() {
		switch _, err := x.open(door); {
		case err == nil || x.ctx.Err() != nil:
		case now.OriginOf(door+".listen") != config.FromDefault:
			x.logOnce("cannot open a port for clients on this node; trying again", door, err)
			errs = append(errs, err)
		default:
			x.logOnce("cannot open a port for clients on this node", door, err)
		}
	}
	x.publish()
	return errors.Join(errs...)
}

// doorAddress is open for a door on this node, whether or not the node leads. If the port cannot be opened, it
// returns the configured address: the door still serves the clients that other nodes forward, and only applyConfig
// reports the port. An error here would end each term that this node wins.
func (x *Proxy) doorAddress(door string) (net.Addr, error) {
	at, err := x.open(door)
	if err == nil || x.ctx.Err() != nil {
		return at, err
	}
	configured, invalid := net.ResolveTCPAddr("tcp", x.o.Config.Now().ListenOf(door))
	if invalid != nil {
		return nil, err
	}
	if configured.IP == nil { // as a listener reports it
		configured.IP = net.IPv6unspecified
	}
	return configured, nil
}

// open opens the port of a door unless it is open as configured. The address is nil if the door is off.
func (x *Proxy) open(door string) (net.Addr, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	c := x.o.Config.Now()
	for _, other := range config.Doors() { // all of them, since this door may get the port of another
		if p, ok := x.ports[other]; ok && p.wanted != c.ListenOf(other) {
			_ = p.Close() // established connections are not affected
			delete(x.ports, other)
		}
	}
	if p, ok := x.ports[door]; ok {
		return p.Addr(), nil
	}
	if x.ctx.Err() != nil {
		return nil, fsapi.Errorf(fsapi.Closed, "this node is stopping")
	}
	l, err := listen(door, c, x.o.Log)
	if l == nil || err != nil {
		return nil, err
	}
	x.ports[door] = proxyPort{l, c.ListenOf(door)}
	x.running.Go(func() { x.accept(door, l) })
	return l.Addr(), nil
}
