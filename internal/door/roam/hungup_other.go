//go:build !linux && !darwin

package roam

import "net"

// hungUp cannot tell here without reading from the connection.
func hungUp(*net.TCPConn) bool { return false }
