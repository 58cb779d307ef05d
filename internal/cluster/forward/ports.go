package forward

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"syscall"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// UsualPort is the usual port of the REST door, or of one whose listen may be auto.
func UsualPort(door string) string {
	return strconv.Itoa(map[string]int{"rest": 7420, "s3": 7421, "webdav": 7422, "nfs": 2049}[door])
}

// listen opens the port of a door; nil if the door is off. auto means the usual port on loopback, or a free
// one if that is taken.
func listen(door string, c *config.Config) (net.Listener, error) {
	where, advice := c.ListenOf(door), "give another address, or off"
	switch where {
	case "":
		return nil, nil //nolint:nilnil // nil is no port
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

// ListenTCP listens on where, the value of the configuration key key. Its error says what to do: other, if the
// address is taken.
func ListenTCP(key, where, other string) (net.Listener, error) {
	l, err := net.Listen("tcp", where)
	kind, advice := fsapi.Invalid, other
	switch {
	case err == nil:
		return l, nil
	case errors.Is(err, syscall.EADDRINUSE):
		kind, advice = fsapi.Busy, "another program has it: "+other
	case errors.Is(err, syscall.EACCES):
		kind, advice = fsapi.Access, "ports below 1024 need root or CAP_NET_BIND_SERVICE: "+other
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		advice = "this machine has no such address: give one of its own, or 0.0.0.0 for all"
	}
	return nil, fsapi.InField(key, fsapi.Errorf(kind, "%s=%s: %w (%s)", key, where, err, advice))
}

// CheckPorts tries the ports that this machine would open if its configuration changed from was to now. A
// port that is taken passes if the change may free it.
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
		if from != to {
			freed = append(freed, portOf(door, from))
		}
		if from != to && to != "" && to != "auto" {
			keys, wanted[key] = append(keys, key), to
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
			defer func() { _ = l.Close() }() // only at the end, so that two doors cannot have one port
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

// follow makes the ports match the configuration. It does not fail for a port that nobody has asked for, as
// when several nodes run on one machine.
func (x *Proxy) follow(_ context.Context, now *config.Config) error {
	if was := x.published.Swap(now); was != nil && config.Reopens("nfs", was, now) {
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

// open opens the port of a door unless it is open as configured. The address is nil if the door is off.
func (x *Proxy) open(door string) (net.Addr, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	c := x.o.Config.Now()
	for _, other := range config.Doors() { // all of them, since this door may get the port of another
		if p, ok := x.ports[other]; ok && p.wanted != c.ListenOf(other) {
			_ = p.Close() // its clients stay
			delete(x.ports, other)
		}
	}
	if p, ok := x.ports[door]; ok {
		return p.Addr(), nil
	}
	if x.ctx.Err() != nil {
		return nil, fsapi.Errorf(fsapi.Closed, "this node is stopping")
	}
	l, err := listen(door, c)
	if l == nil || err != nil {
		return nil, err
	}
	x.ports[door] = proxyPort{l, c.ListenOf(door)}
	x.running.Go(func() { x.accept(door, l) })
	return l.Addr(), nil
}
