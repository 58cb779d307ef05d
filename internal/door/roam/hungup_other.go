//go:build !linux && !darwin

package roam

import "net"

// hungUp always returns false: on this platform, only reading from the connection would reveal its state.
func hungUp(*net.TCPConn) bool { return false }
