package discovery

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestAddresses(t *testing.T) {
	names := []string{"*.example.org", "localhost", "nas.example.org"}
	for listen, want := range map[string][]string{
		"127.0.0.1:7420": {"127.0.0.1:7420"},
		"10.1.2.3:7420":  {"nas.example.org:7420", "10.1.2.3:7420"},
		"[fd00::1]:443":  {"nas.example.org:443", "[fd00::1]:443"},
	} {
		if got := Addresses(listen, names...); !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", listen, got, want)
		}
	}
	for _, listen := range []string{"0.0.0.0:7420", "[::]:7420", ":7420"} {
		for _, at := range Addresses(listen) {
			if a, err := netip.ParseAddrPort(at); err != nil || a.Addr().IsUnspecified() || !strings.HasSuffix(at, ":7420") {
				t.Errorf("%s is reached at %s", listen, at)
			}
		}
	}
}

func TestTheLocalNetworkComesFirst(t *testing.T) {
	on := func(ip, name string, flags net.Flags) ownAddress {
		return ownAddress{netip.MustParseAddr(ip), net.Interface{Name: name, Flags: flags}}
	}
	const running = net.FlagRunning
	got := rank([]ownAddress{
		on("127.0.0.1", "lo", running), on("172.17.0.1", "docker0", running), on("10.0.0.2", "eth1", 0), on("fe80::1", "eth0", running),
		on("100.64.0.1", "wg0", running|net.FlagPointToPoint), on("fd00::5", "eth0", running), on("192.168.1.5", "eth0", running),
	})
	if want := []string{"192.168.1.5", "fd00::5", "100.64.0.1", "10.0.0.2", "172.17.0.1"}; !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	many := []ownAddress{on("100.64.0.1", "wg0", running|net.FlagPointToPoint), on("192.168.1.5", "eth0", running)}
	for _, digit := range "123456789" {
		many = append(many, on("2001:db8::"+string(digit), "eth0", running))
	}
	if got := rank(many); len(got) != maxAddresses || got[0] != "192.168.1.5" || got[maxAddresses-1] != "100.64.0.1" {
		t.Errorf("with many IPv6 addresses: %v", got)
	}
}
