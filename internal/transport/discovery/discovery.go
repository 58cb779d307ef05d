// Package discovery announces a server in the local network and finds servers
// there: DNS-based service discovery (RFC 6763) over multicast DNS (RFC 6762),
// service type _strake._tcp. Nodes of a cluster that look for each other use
// _strake-node._tcp.
//
// It owns: what is announced and how it is understood, and the addresses at which
// others reach this machine. It must not know what a server serves. What is found is said by whoever answers: it proves nothing.
//
// Announce and Find start the goroutines of the library below them and return
// when these have ended.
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

// Service is what is announced.
type Service struct {
	Name    string // of this server, for people; the library makes it unique in the network
	Address string // HOST:PORT that the REST door listens at
	Version string
	TLS     bool
}

// Server is what was found.
type Server struct {
	Name    string `json:"name"`
	Address string `json:"address"` // HOST:PORT
	Version string `json:"version"`
	TLS     bool   `json:"tls"`
}

// URL is where the server's REST door is.
func (s *Server) URL() string {
	if s.TLS {
		return "https://" + s.Address
	}
	return "http://" + s.Address
}

// Beyond reports whether an address is reached from other machines.
func Beyond(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil || host == "localhost" {
		return false
	}
	ip := net.ParseIP(host)
	return ip == nil || !ip.IsLoopback()
}

// Announce announces a server until ctx ends: on every interface, or where it
// listens at one address on the interface that has it. A server that listens
// on loopback only is not announced: fsapi.Invalid. The library keeps to the interfaces
// that it found at its start, so it starts again when the machine's addresses change.
func Announce(ctx context.Context, s Service) error {
	c := dnssd.Config{Name: s.Name, Type: service, Text: map[string]string{"v": "1", "version": s.Version, "tls": strconv.FormatBool(s.TLS)}}
	for ctx.Err() == nil {
		before := rank(ownAddresses())
		round, changed := context.WithCancel(ctx)
		go func() {
			defer changed()
			for clock.Sleep(round, clock.Real, lookInterval) == nil {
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

// announce announces c, with the port and the interfaces of an address.
func announce(ctx context.Context, address string, c dnssd.Config) error {
	host, portText, err := net.SplitHostPort(address)
	if err != nil || !Beyond(address) {
		return fsapi.Errorf(fsapi.Invalid, "a server that listens at %q is not reached from other machines: it is not announced", address)
	}
	if c.Port, err = strconv.Atoi(portText); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "announce %s: no port", address)
	}
	if c.Ifaces, err = interfacesOf(host); err != nil {
		return err
	}
	if runtime.GOOS == "darwin" {
		// The port is shared with mDNSResponder, which renames the Mac if somebody else claims its host name.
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
	}
	if ctx.Err() != nil {
		return nil
	}
	return fsapi.Wrap(fsapi.IO, err, "announce the server in the local network")
}

// interfacesOf names the interface that has an address; none for all.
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

// Find asks the local network for servers and returns those that answered
// within a time, by name. No answer is no error.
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

// Watch is Find for a client that can verify its server: it calls found, in this goroutine, with a URL for every
// address of every server as soon as that has answered.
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

// browse calls add, in this goroutine, for each answer about a service type within a time, perhaps more than once.
//
// A lookup sends one query, and reports each service once. A service that is starting may miss that query, or be seen
// first by its probes, which have no text. So browse repeats the lookup.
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
	// The library's readers end only with a context that was cancelled: after a deadline they spin for ever.
	lookup, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	defer time.AfterFunc(wait, cancel).Stop()
	if err := dnssd.LookupType(lookup, service+".local.", add, func(dnssd.BrowseEntry) {}); !errors.Is(err, context.Canceled) {
		return fsapi.Wrap(fsapi.IO, err, "ask the local network for servers")
	}
	return nil
}

// serverOf is what an answer says, with the address that is most likely to be
// reached: IPv4, then IPv6 that is not of one link only.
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
