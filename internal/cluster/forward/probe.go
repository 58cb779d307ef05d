package forward

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// peekTimeout is how long a client may take to send a request that is to be recognized as a probe.
const peekTimeout = time.Second

// peekProbe detects a health check at the start of a plaintext S3 connection, without consuming any bytes. It
// returns the kind of check and the size of the request.
func peekProbe(now *config.Config, section string, c net.Conn) (p httpdoor.Probe, size int) {
	if level, _ := now.SecurityOf(section); section != "s3" || level != config.Plain {
		return httpdoor.NoProbe, 0
	}
	first := peek(c)
	if !bytes.Contains(first, []byte(httpdoor.ProbePath)) {
		return httpdoor.NoProbe, 0
	}
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(first)))
	if err != nil {
		return httpdoor.NoProbe, 0
	}
	return httpdoor.ProbeOf(r, now.S3.Domains, now.S3.WebsiteDomains), len(first)
}

// peek returns the first bytes of c without consuming them, or nothing after an error or peekTimeout.
func peek(c net.Conn) []byte {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	_ = c.SetReadDeadline(time.Now().Add(peekTimeout))
	defer func() { _ = c.SetReadDeadline(time.Time{}) }()
	buf, n := make([]byte, 2<<10), 0
	_ = raw.Read(func(fd uintptr) bool { // the next read sees any lasting error
		n, _, err = syscall.Recvfrom(int(fd), buf, syscall.MSG_PEEK)
		return !errors.Is(err, syscall.EAGAIN)
	})
	return buf[:max(n, 0)]
}

// answerProbe replies to a health check as a node that is alive but not ready, and closes c.
func answerProbe(c net.Conn, p httpdoor.Probe, size int) {
	_ = c.SetDeadline(time.Now().Add(peekTimeout))
	_, _ = io.CopyN(io.Discard, c, int64(size)) // unread bytes would reset the connection
	status := p.Status(false)
	_, _ = fmt.Fprintf(c, "HTTP/1.1 %d %s\r\nCache-Control: no-store\r\nConnection: close\r\nContent-Length: 0\r\n\r\n",
		status, http.StatusText(status))
	_ = c.Close()
}

// passWithoutLease hands an S3 connection with TLS to this node's Host even though it has no lease. The proxy
// cannot recognize a health check inside TLS. The door answers one at once, and makes other requests wait for a
// leader.
func (x *Proxy) passWithoutLease(section string, c net.Conn) bool {
	if level, _ := x.o.Config.Now().SecurityOf(section); section != "s3" || level == config.Plain {
		return false
	}
	h := x.host.Load()
	if h == nil || x.Leads() || !h.Opened(section) {
		return false
	}
	return h.gates.get(section).Pass(c)
}
