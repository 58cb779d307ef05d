package nbd

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/vfs"
)

// maxConnections limits the connections per listener.
const maxConnections = 128

// handshakeTimeout limits the time from connecting to attaching a device.
const handshakeTimeout = time.Minute

// socketBytes is the send buffer size for Unix sockets, which lack TCP's autotuning. It lets a large reply be
// written without waiting for the client several times.
const socketBytes = 1 << 20

// Volumes finds volumes.
type Volumes interface {
	// Volume returns the named volume, or fsapi.NotExist. The name "" selects the default volume.
	Volume(name string) (fs vfs.FS, resolved string, err error)
	// Names lists all volumes, starting with the default volume.
	Names() []string
}

// Options configures a Door. Volumes and Log are required.
type Options struct {
	Volumes Volumes
	// Exclusive allows only one connection per device, unless an option in the export name overrides it.
	Exclusive bool
	// Writers orders writable connections across nodes. It is nil if no other node serves the volumes.
	Writers *roam.Table
	Scale   memory.Scale // scales poolBytes; 0 means 1
	Log     *slog.Logger
}

// poolBytes is the default size of the buffer pool that all clients share.
const poolBytes = 64 << 20

// Door serves the devices of all volumes. Safe for concurrent use.
type Door struct {
	o       Options
	pool    *window.Pool
	workers *stream.WorkerPool
	net     *stream.Server[*conn]
	ctx     context.Context // for vfs calls

	attachments attachmentTable
	stopping    atomic.Bool
}

// New returns a Door without listeners. Call Shutdown to release it.
func New(o Options) *Door {
	d := &Door{
		o:       o,
		workers: stream.NewWorkerPool(),
		pool:    window.NewPool(int(cmp.Or(o.Scale, 1).Buffer(poolBytes, 8<<20))),
		net:     stream.New(stream.Options[*conn]{Name: "NBD", MaxConns: maxConnections, Log: o.Log}),
	}
	d.ctx = d.net.Context()
	return d
}

// Serve takes ownership of l and serves it until Shutdown. If secure is not nil, clients must use TLS.
func (d *Door) Serve(l net.Listener, secure *tls.Config) {
	d.net.Serve(l, func(sc *stream.Conn) *conn {
		if u, ok := sc.Conn.(*net.UnixConn); ok {
			_ = u.SetWriteBuffer(socketBytes) // a failure only costs speed
		}
		ctx := vfs.WithCaller(d.ctx, vfs.Caller{Door: "nbd", Address: vfs.AddressOf(sc.Client)})
		return &conn{Conn: sc, d: d, ctx: ctx, net: sc.Conn, secure: secure, in: bufio.NewReaderSize(sc, 64<<10)}
	})
}

// Shutdown stops reading requests, waits for those in flight until ctx is done, and closes all connections. It
// syncs their devices, which stay reserved for the clients.
func (d *Door) Shutdown(ctx context.Context) error {
	d.stopping.Store(true)
	defer d.workers.Close()
	return d.net.Shutdown(ctx)
}
