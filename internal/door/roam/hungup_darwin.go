package roam

import (
	"net"

	"golang.org/x/sys/unix"
)

// established is TCPS_ESTABLISHED of netinet/tcp_fsm.h.
const established = 4

// hungUp reports whether either end has closed a connection.
func hungUp(c *net.TCPConn) (closed bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return true
	}
	err = raw.Control(func(fd uintptr) {
		info, err := unix.GetsockoptTCPConnectionInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_CONNECTION_INFO)
		closed = err == nil && info.State != established
	})
	return closed || err != nil
}
