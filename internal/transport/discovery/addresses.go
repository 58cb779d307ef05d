package discovery

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// maxAddresses limits the interface addresses that Addresses lists. Container hosts have many.
const maxAddresses = 8

// Addresses returns the HOST:PORT addresses to show to clients of a door that listens at listen, best first.
// The result is never empty, and wildcards are replaced by interface addresses. names, the host names in the
// door's certificate, come first unless the door listens on loopback. Reachability is not tested.
func Addresses(listen string, names ...string) []string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil || !IsNonLoopback(listen) {
		return []string{listen}
	}
	hosts := []string{host}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		hosts = rank(ownAddresses())
	}
	var list []string
	for _, h := range slices.Concat(names, hosts) {
		at := net.JoinHostPort(h, port)
		if IsNonLoopback(at) && !strings.Contains(h, "*") && !net.ParseIP(h).IsUnspecified() && !slices.Contains(list, at) {
			list = append(list, at)
		}
	}
	if len(list) == 0 { // there is no network now
		return []string{net.JoinHostPort("127.0.0.1", port)}
	}
	return list
}

// Address returns the first result of Addresses.
func Address(listen string, names ...string) string { return Addresses(listen, names...)[0] }

// URLs returns the results of Addresses as URLs with the given scheme and no path.
func URLs(scheme, listen string, names ...string) []string {
	list := Addresses(listen, names...)
	for i := range list {
		list[i] = scheme + "://" + list[i]
	}
	return list
}

// ownAddress is an address of one of this machine's interfaces.
type ownAddress struct {
	ip    netip.Addr
	iface net.Interface
}

// ownAddresses lists the addresses of the interfaces that are up; none on an error.
func ownAddresses() (list []ownAddress) {
	all, _ := net.Interfaces()
	for _, i := range all {
		if i.Flags&net.FlagUp == 0 {
			continue
		}
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				list = append(list, ownAddress{p.Addr().Unmap(), i})
			}
		}
	}
	return list
}

// rank returns up to maxAddresses addresses that other machines can use, best first for a client on the LAN. It
// modifies all.
func rank(all []ownAddress) (hosts []string) {
	all = slices.DeleteFunc(all, func(a ownAddress) bool { return !a.ip.IsGlobalUnicast() })
	slices.SortStableFunc(all, func(a, b ownAddress) int { return cmp.Or(a.distance()-b.distance(), a.ip.BitLen()-b.ip.BitLen()) })
	// The many IPv6 addresses of one interface must not push out the only one of a VPN.
	for i := len(all) - 1; i > 0 && len(all) > maxAddresses; i-- {
		alike := func(a ownAddress) bool { return a.iface.Name == all[i].iface.Name && a.ip.Is4() == all[i].ip.Is4() }
		if all[i].distance() > vpnDistance || slices.ContainsFunc(all[:i], alike) {
			all = slices.Delete(all, i, i+1)
		}
	}
	for _, a := range all[:min(len(all), maxAddresses)] {
		hosts = append(hosts, a.ip.String())
	}
	return hosts
}

// vpnDistance is the distance of a VPN's address.
const vpnDistance = 1

// distance ranks an address: the LAN is 0, followed by VPNs, unplugged interfaces, and bridges for containers
// and virtual machines.
func (a ownAddress) distance() int {
	forGuests := slices.ContainsFunc([]string{"docker", "br-", "virbr", "podman", "cni", "flannel", "lxcbr", "lxdbr", "vboxnet", "vmnet", "bridge1"},
		func(prefix string) bool { return strings.HasPrefix(a.iface.Name, prefix) })
	switch {
	case forGuests:
		return 3
	case a.iface.Flags&net.FlagRunning == 0: // no cable
		return 2
	case a.iface.Flags&net.FlagPointToPoint != 0:
		return vpnDistance
	}
	return 0
}

// pollInterval is how often the interfaces are checked for changes. Listing many of them takes milliseconds.
const pollInterval = 5 * time.Second

// URLCache caches the latest result of URLs. The zero value is ready, and it is safe for concurrent use.
type URLCache struct {
	mu   sync.Mutex
	door string    // guarded by mu
	at   time.Time // guarded by mu
	urls []string  // guarded by mu
}

// Get returns the URLs for a door that listens at SCHEME://HOST:PORT, or nil if door is empty. They are at most
// pollInterval old. The caller must not modify them.
func (c *URLCache) Get(door string, now time.Time) []string {
	scheme, listen, ok := strings.Cut(door, "://")
	if !ok {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if door != c.door || now.Sub(c.at).Abs() >= pollInterval {
		c.door, c.at, c.urls = door, now, URLs(scheme, listen)
	}
	return c.urls
}
