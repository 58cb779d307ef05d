//go:build !linux

package nbd

import "net"

// peerPID returns 0: on this platform, all processes at the socket count as one client.
func peerPID(net.Conn) int { return 0 }
