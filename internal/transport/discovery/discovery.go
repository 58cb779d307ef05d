// Package discovery announces a server in the local network and finds servers
// there: DNS-based service discovery (RFC 6763) over multicast DNS (RFC 6762),
// service type _strake._tcp. Nodes of a cluster that look for each other use
// _strake-node._tcp.
//
// The package also lists the addresses at which other machines can reach this one. Any host can answer a
// multicast query, so callers must authenticate the servers that they find.
//
// Announce and Find start goroutines in the dnssd library. Those that probe for a name or announce it may outlive the call by seconds.
package discovery

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/brutella/dnssd"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const service = "_strake._tcp"

// Service describes a server to announce.
type Service struct {
	Name    string // instance name; dnssd makes it unique in the network
	Address string // HOST:PORT that the REST door listens at
	Version string
	TLS     bool
}

// Server describes a discovered server.
type Server struct {
	Name    string `json:"name"`
	Address string `json:"address"` // HOST:PORT
	Version string `json:"version"`
	TLS     bool   `json:"tls"`
}

// URL returns the base URL of the server's REST API.
func (s *Server) URL() string {
	if s.TLS {
		return "https://" + s.Address
	}
	return "http://" + s.Address
}

// IsNonLoopback reports whether address is a valid HOST:PORT whose host is neither a loopback address nor localhost.
func IsNonLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil || host == "localhost" {
		return false
	}
	ip := net.ParseIP(host)
	return ip == nil || !ip.IsLoopback()
}

// Announce announces a server until ctx is done, on the interface that has its address, or on all interfaces
// for a wildcard. It returns fsapi.Invalid for a loopback address. dnssd reads the interfaces only at startup,
// so Announce restarts it when the machine's addresses change.
func Announce(ctx context.Context, s Service) error {
	c := dnssd.Config{Name: s.Name, Type: service, Text: map[string]string{"v": "1", "version": s.Version, "tls": strconv.FormatBool(s.TLS)}}
	for ctx.Err() == nil {
		before := rank(ownAddresses())
		round, changed := context.WithCancel(ctx)
		go func() {
			defer changed()
			for clock.Sleep(round, clock.Real, pollInterval) == nil {
				if !slices.Equal(before, rank(ownAddresses())) {
					return
				}
			}
		}()
		err := announce(round, s.Address, c)
		if err != nil && (len(before) > 0 || errors.Is(err, fsapi.Invalid)) { // else the network is not up yet
			changed()
			return err
		}
		<-round.Done()
	}
	return nil
}

// announce runs a responder for c until ctx is done. It takes the port and the interfaces from address.
func announce(ctx context.Context, address string, c dnssd.Config) error {
	host, portText, err := net.SplitHostPort(address)
	if err != nil || !IsNonLoopback(address) {
		return fsapi.Errorf(fsapi.Invalid, "a server that listens at %q is not reached from other machines: it is not announced", address)
	}
	if c.Port, err = strconv.Atoi(portText); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "announce %s: no port", address)
	}
	if c.Ifaces, err = interfacesOf(host); err != nil {
		return err
	}
	if runtime.GOOS == "darwin" {
		// The port is shared with mDNSResponder, which renames the Mac if another responder claims its host
		// name.
		c.Host = "strake-" + strings.ReplaceAll(cmp.Or(c.Host, c.Name), ".", "-")
	}
	srv, err := dnssd.NewService(c)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "announce the server")
	}
	r, err := dnssd.NewResponder()
	if err == nil {
		_, err = r.Add(srv)
	}
	if err == nil {
		err = r.Respond(ctx)
		// Respond reads its list of services last without its mutex. A probe after a conflict, which a change of address can
		// cause, may outlive it and write that list. This call removes nothing, but takes the mutex, and so orders the two.
		r.Remove(nil)
	}
	if ctx.Err() != nil {
		return nil
	}
	return fsapi.Wrap(fsapi.IO, err, "announce the server in the local network")
}

// interfacesOf returns the name of the interface with the IP address host. For a wildcard or a host name it
// returns nil, which selects all interfaces.
func interfacesOf(host string) ([]string, error) {
	want := net.ParseIP(host)
	if want == nil || want.IsUnspecified() {
		return nil, nil
	}
	all, err := net.Interfaces()
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "list network interfaces")
	}
	for _, i := range all {
		addrs, err := i.Addrs()
		if err != nil {
			continue
		}
		for _, a := range addrs {
			if n, ok := a.(*net.IPNet); ok && n.IP.Equal(want) {
				return []string{i.Name}, nil
			}
		}
	}
	return nil, fsapi.Errorf(fsapi.NotExist, "no interface has the address %s, which is to be announced", host)
}

// Find returns the servers that respond within wait, sorted by name. Finding none is not an error.
func Find(ctx context.Context, wait time.Duration) ([]Server, error) {
	found := map[string]Server{}
	err := browse(ctx, service, wait, func(e dnssd.BrowseEntry) {
		if s, ok := serverOf(&e); ok {
			found[e.Name] = s
		}
	})
	if err != nil {
		return nil, err
	}
	list := slices.AppendSeq([]Server{}, maps.Values(found))
	slices.SortFunc(list, func(a, b Server) int { return cmp.Compare(a.Name, b.Name) })
	return list, nil
}

// Watch is like Find, but calls found with a URL for each address of each server as the responses arrive. It
// calls found in this goroutine, possibly with duplicates. It suits a client that can authenticate its server.
func Watch(ctx context.Context, wait time.Duration, found func(url string)) error {
	return browse(ctx, service, wait, func(e dnssd.BrowseEntry) {
		for _, ip := range e.IPs {
			one := e
			one.IPs = []net.IP{ip}
			if s, ok := serverOf(&one); ok && ip.IsGlobalUnicast() {
				found(s.URL())
			}
		}
	})
}

// firstQueryInterval is the time after which a query is first repeated. The interval then doubles (RFC 6762, 5.2).
const firstQueryInterval = time.Second

// browse calls add, in this goroutine, for each instance of service that responds within wait, possibly more
// than once.
//
// A dnssd lookup sends one query and reports each instance once. An instance that is starting may miss the
// query, or be seen first through its probes, which have no TXT record. browse therefore repeats the lookup.
func browse(ctx context.Context, service string, wait time.Duration, add func(dnssd.BrowseEntry)) (err error) {
	for interval := firstQueryInterval; wait > 0 && err == nil && ctx.Err() == nil; interval *= 2 {
		err = lookUp(ctx, service, min(wait, interval), func(e dnssd.BrowseEntry) {
			if len(e.Text) > 0 {
				add(e)
			}
		})
		wait -= interval
	}
	return err
}

func lookUp(ctx context.Context, service string, wait time.Duration, add func(dnssd.BrowseEntry)) error {
	// The readers of dnssd stop only on context.Canceled. After a deadline they would spin forever.
	lookup, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	defer time.AfterFunc(wait, cancel).Stop()
	if err := dnssd.LookupType(lookup, service+".local.", add, func(dnssd.BrowseEntry) {}); !errors.Is(err, context.Canceled) {
		return fsapi.Wrap(fsapi.IO, err, "ask the local network for servers")
	}
	return nil
}

// serverOf converts a response to a Server. It prefers an IPv4 address, and then IPv6 that is not link-local.
func serverOf(e *dnssd.BrowseEntry) (Server, bool) {
	best := -1
	rank := func(ip net.IP) int {
		switch {
		case ip.To4() != nil && !ip.IsLoopback():
			return 0
		case !ip.IsLinkLocalUnicast() && !ip.IsLoopback():
			return 1
		}
		return 2
	}
	for i, ip := range e.IPs {
		if best < 0 || rank(ip) < rank(e.IPs[best]) {
			best = i
		}
	}
	if best < 0 || e.Port < 1 || e.Port > 65535 {
		return Server{}, false
	}
	host := e.IPs[best].String()
	if e.IPs[best].IsLinkLocalUnicast() && e.IPs[best].To4() == nil {
		host += "%" + e.IfaceName
	}
	tls, err := strconv.ParseBool(e.Text["tls"])
	return Server{
		Name: e.Name, Address: net.JoinHostPort(host, strconv.Itoa(e.Port)), Version: e.Text["version"], TLS: tls && err == nil,
	}, true
}
