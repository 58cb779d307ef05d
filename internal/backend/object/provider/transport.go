package provider

import (
	"net"
	"net/http"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// With HTTP/2 all requests share one connection, and a retry would use a dead one again. A connection
	// is pinged after pingAfter of silence, and closed if pingTimeout passes without a reply.
	pingAfter   = 10 * time.Second
	pingTimeout = 40 * time.Second
	// maxUnsent bounds the bytes that wait in the kernel. A ping queues behind them, and a whole send buffer
	// takes minutes on a slow uplink. Bytes in flight do not count, so a fast line stays full.
	maxUnsent = 32 << 10
	// maxIdleConns matches the default concurrency of a bucket drive.
	maxIdleConns = 64
)

// NewTransport returns an HTTP transport with the settings of TuneTransport.
func NewTransport() *http.Transport {
	t := http.DefaultTransport.(*http.Transport).Clone()
	TuneTransport(t)
	return t
}

// TuneTransport gives an unused transport the connection settings that all providers share. It keeps those for TLS and proxies.
func TuneTransport(t *http.Transport) {
	t.DialContext = (&net.Dialer{Timeout: 30 * time.Second, Control: limitUnsent}).DialContext
	t.MaxIdleConnsPerHost = maxIdleConns
	t.HTTP2 = &http.HTTP2Config{SendPingTimeout: pingAfter, PingTimeout: pingTimeout}
}

func limitUnsent(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent) // some sandboxes lack it
	})
}
