package nbd

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/vfs"
)

// maxConnections there are of one listener.
const maxConnections = 128

// handshakeTime is how long a client may take until it uses a device.
const handshakeTime = time.Minute

// socketBytes is the send buffer of a Unix socket, which does not grow by itself as that of TCP does. A large reply
// then leaves without waiting for the client several times.
const socketBytes = 1 << 20

// Volumes finds volumes.
type Volumes interface {
	// Volume finds a volume's FS; "" is the default volume. fsapi.NotExist.
	Volume(name string) (fs vfs.FS, resolved string, err error)
	// Names are those of all volumes, the default one first.
	Names() []string
}

// Options of New. Volumes and Log must be set.
type Options struct {
	Volumes Volumes
	// Exclusive gives a device to one connection at a time, unless the name of the
	// export asks for something else.
	Exclusive bool
	// Writers is where connections that may write are registered; nil: no other node serves the volumes.
	Writers *roam.Table
	Scale   memory.Scale // of the memory for data in flight; 0: 1
	Log     *slog.Logger
}

// poolBytes is the usual memory for data in flight, of all clients together.
const poolBytes = 64 << 20

// Door serves the devices of all volumes. Safe for concurrent use.
type Door struct {
	o       Options
	pool    *window.Pool
	workers *stream.Crew
	net     *stream.Server[*conn]
	ctx     context.Context // of the calls of vfs
}

// New makes a door that listens nowhere yet. Shutdown ends it.
func New(o Options) *Door {
	d := &Door{o: o, workers: stream.NewCrew(), pool: window.NewPool(int(cmp.Or(o.Scale, 1).Buffer(poolBytes, 8<<20))), net: stream.New(stream.Options[*conn]{Name: "NBD", Most: maxConnections, Log: o.Log})}
	d.ctx = d.net.Context()
	return d
}

// Serve answers on l until Shutdown: where secure is not nil, over TLS only. The door owns
// l from then on.
func (d *Door) Serve(l net.Listener, secure *tls.Config) {
	d.net.Serve(l, func(sc *stream.Conn) *conn {
		if u, ok := sc.Conn.(*net.UnixConn); ok {
			_ = u.SetWriteBuffer(socketBytes) // a small one is only slower
		}
		return &conn{Conn: sc, d: d, ctx: vfs.WithCaller(d.ctx, vfs.Caller{Door: "nbd", Address: vfs.AddressOf(sc.Client)}), net: sc.Conn, secure: secure, in: bufio.NewReaderSize(sc, 64<<10)}
	})
}

// Shutdown takes no more requests, lets those under way end within ctx, and closes all
// connections. What was written and not flushed is vfs's to store.
func (d *Door) Shutdown(ctx context.Context) error {
	defer d.workers.End()
	return d.net.Shutdown(ctx)
}
