package ninep

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/window"
)

// doorName is the name of this door in credentials.
const doorName = "9p"

// Options configures a Door. Volumes and Log are required.
type Options struct {
	Volumes export.Volumes
	// Exports applies to network clients. If it is empty, everything is exported to this machine's superuser
	// only.
	Exports []export.Export
	// Groups resolves group memberships, which 9P does not transmit. If nil, no memberships are known.
	Groups *export.Groups
	// Token, if not empty, is a secret that network clients must send as aname=TOKEN@/DIRECTORY.
	Token string
	// User resolves the uname of a Tattach. If nil, only numeric users are known.
	User func(name string) (uid uint32, ok bool)
	// Connections limits the connections per listener; the default is 512. An existing connection is never
	// evicted, because its client could not resume the session.
	Connections int
	Memory      int // bytes for read and write buffers; the default is 64 MiB
	Log         *slog.Logger
}

// Door is the 9P server. It is safe for concurrent use.
type Door struct {
	o       Options
	exports atomic.Pointer[export.Rules] // for clients on the network
	local   export.Rules                 // for clients on a Unix socket
	checker *export.Checker
	pool    *window.Pool
	fids    atomic.Int64 // number of fids across all connections
	workers *stream.WorkerPool
	net     *stream.Server[*conn]
}

// New returns a Door without listeners, which the caller must shut down. It returns fsapi.Invalid for invalid
// exports.
func New(o Options) (*Door, error) {
	d := &Door{
		o:       o,
		checker: export.NewChecker(o.Volumes, o.Groups),
		pool:    window.NewPool(o.Memory),
		workers: stream.NewWorkerPool(),
		net:     stream.New(stream.Options[*conn]{Name: "9P", MaxConns: cmp.Or(o.Connections, 512), Log: o.Log}),
	}
	exports, err := export.Check(o.Exports)
	if err != nil {
		return nil, err
	}
	d.exports.Store(&exports)
	if d.local, err = export.Check(nil); err != nil {
		return nil, err
	}
	return d, nil
}

// SetExports replaces the exports, or returns fsapi.Invalid. Clients are admitted only at Tattach, so it
// disconnects all network clients unless exports were only added.
func (d *Door) SetExports(list []export.Export) error {
	rules, kept, err := d.exports.Load().Change(list)
	if err != nil {
		return err
	}
	d.exports.Store(&rules)
	for _, c := range d.net.All() {
		if !kept && c.Client.IsValid() {
			_ = c.Close() // the reading goroutine cleans up
		}
	}
	return nil
}

// Serve accepts connections on l until Shutdown. It takes ownership of l.
func (d *Door) Serve(l net.Listener) {
	d.net.Serve(l, func(sc *stream.Conn) *conn { return newConn(d, sc) })
}

// Shutdown stops accepting requests, waits for those in flight until ctx is done, and closes all connections.
// Storing unsynced writes is left to vfs.
func (d *Door) Shutdown(ctx context.Context) error {
	defer d.workers.Close()
	return d.net.Shutdown(ctx)
}

// rules returns the exports that apply to a client. A Unix socket client has the zero address.
func (d *Door) rules(client netip.AddrPort) export.Rules {
	if client.IsValid() {
		return *d.exports.Load()
	}
	return d.local
}

// findExport checks the token in aname, and returns the path in aname and the export that grants it to the
// client.
func (d *Door) findExport(ctx context.Context, client netip.AddrPort, aname string) (x *export.Rule, path string, err error) {
	if client.IsValid() && d.o.Token != "" {
		token, rest, _ := strings.Cut(aname, "@")
		have, want := sha256.Sum256([]byte(token)), sha256.Sum256([]byte(d.o.Token))
		if subtle.ConstantTimeCompare(have[:], want[:]) == 0 {
			return nil, "", fsapi.Errorf(fsapi.Unauthorized, "no token, or a wrong one: mount with aname=TOKEN@/DIRECTORY")
		}
		aname = rest
	}
	path = export.Clean(aname)
	x, err = d.rules(client).For(ctx, path, client)
	return x, path, err
}
