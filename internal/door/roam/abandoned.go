package roam

import (
	"errors"
	"net"
	"slices"
	"syscall"
)

// abandoned reports whether a client is known to have left a connection, although requests may be unread: it has closed
// its end, or the address that it connected to has moved to another machine.
func abandoned(c net.Conn) bool {
	t, ok := c.(*net.TCPConn)
	return ok && (hungUp(t) || addressMoved(t))
}

// addressMoved reports whether the connection's local address, such as a virtual IP, has left this machine.
// It connects a UDP socket, which sends nothing but needs a route. Binding alone would prove nothing, because
// ip_nonlocal_bind allows any address.
func addressMoved(c *net.TCPConn) bool {
	local, ok1 := c.LocalAddr().(*net.TCPAddr)
	client, ok2 := c.RemoteAddr().(*net.TCPAddr)
	if !ok1 || !ok2 {
		return false
	}
	from := &net.UDPAddr{IP: local.IP, Zone: local.Zone}
	to := &net.UDPAddr{IP: client.IP, Port: client.Port, Zone: client.Zone}
	probe, err := net.DialUDP("udp", from, to)
	if err == nil {
		_ = probe.Close()
	}
	return errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.ENETUNREACH) && !onInterface(local.IP)
}

// onInterface reports whether a local interface has ip. It returns true if the addresses cannot be listed.
func onInterface(ip net.IP) bool {
	all, err := net.InterfaceAddrs()
	return err != nil || slices.ContainsFunc(all, func(a net.Addr) bool {
		n, ok := a.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}
