package oncrpc

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
)

// Caller selects the source address of outgoing calls. The zero value leaves it to the operating system.
type Caller struct {
	// Local is the source IP address, for peers that identify this machine by it.
	Local netip.Addr
	// Reserved selects a privileged source port, if the process may bind one. Some peers trust no other.
	Reserved bool
	// Dial, if set, opens all connections instead, so that calls can originate from another machine. It uses
	// TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

// The range of privileged source ports. Lower ports are left to servers.
const (
	lowestReserved  = 665
	highestReserved = 1023
	reservedTries   = 20 // random ports to try; a closed connection holds its port in TIME_WAIT for a minute
)

// Connect dials a peer. It falls back to an unprivileged port if it cannot bind a privileged one.
func (from Caller) Connect(ctx context.Context, network, address string) (net.Conn, error) {
	if from.Dial != nil {
		return from.Dial(ctx, address)
	}
	if !strings.HasPrefix(network, "tcp") && !strings.HasPrefix(network, "udp") {
		from = Caller{}
	}
	if from.Reserved {
		for range reservedTries {
			c, err := from.dialFrom(ctx, network, address, lowestReserved+rand.IntN(highestReserved-lowestReserved+1))
			switch {
			case errors.Is(err, syscall.EADDRINUSE), errors.Is(err, syscall.EADDRNOTAVAIL) && !from.Local.IsValid():
				continue
			case !errors.Is(err, os.ErrPermission):
				return c, err
			}
			break
		}
	}
	return from.dialFrom(ctx, network, address, 0)
}

func (from Caller) dialFrom(ctx context.Context, network, address string, port int) (net.Conn, error) {
	d := net.Dialer{}
	if from.Local.IsValid() || port != 0 {
		local := netip.AddrPortFrom(from.Local, uint16(port))
		if strings.HasPrefix(network, "udp") {
			d.LocalAddr = net.UDPAddrFromAddrPort(local)
		} else {
			d.LocalAddr = net.TCPAddrFromAddrPort(local)
		}
	}
	return d.DialContext(ctx, network, address)
}
