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

// Options of New. Volumes and Log must be set.
type Options struct {
	Volumes export.Volumes
	// Exports are for clients on the network; none: everything, for the superuser of this
	// machine.
	Exports []export.Export
	// Groups finds the groups of users, which 9P does not send; nil: the server knows nobody's.
	Groups *export.Groups
	// Token, where it is not empty, must be in what clients on the network attach to.
	Token string
	// User is the number of a user who is given by name; nil: there are no names.
	User func(name string) (uid uint32, ok bool)
	// Connections there may be of a listener; 0: 512. None ends for a new one: its client could
	// not come back.
	Connections int
	Memory      int // bytes for data on its way; 0: 64 MiB
	Log         *slog.Logger
}

// Door serves clients. Safe for concurrent use.
type Door struct {
	o       Options
	exports atomic.Pointer[export.Rules] // for clients on the network
	local   export.Rules                 // for those of this machine
	checker *export.Checker
	pool    *window.Pool
	fids    atomic.Int64 // of all connections
	crew    *stream.Crew
	net     *stream.Server[*conn]
}

// New makes a door that listens nowhere yet: fsapi.Invalid for exports that cannot be. Shutdown
// ends it.
func New(o Options) (*Door, error) {
	d := &Door{
		o:       o,
		checker: export.NewChecker(o.Volumes, o.Groups),
		pool:    window.NewPool(o.Memory),
		crew:    stream.NewCrew(),
		net:     stream.New(stream.Options[*conn]{Name: "9P", Most: cmp.Or(o.Connections, 512), Log: o.Log}),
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

// SetExports replaces the exports: fsapi.Invalid. A client is checked only when it attaches, so those on the
// network are disconnected unless exports were merely added.
func (d *Door) SetExports(list []export.Export) error {
	rules, kept, err := d.exports.Load().Change(list)
	if err != nil {
		return err
	}
	d.exports.Store(&rules)
	for _, c := range d.net.All() {
		if !kept && c.Client.IsValid() {
			_ = c.Close() // its reader ends the rest
		}
	}
	return nil
}

// Serve answers on l until Shutdown. The door owns l from then on.
func (d *Door) Serve(l net.Listener) {
	d.net.Serve(l, func(sc *stream.Conn) *conn { return newConn(d, sc) })
}

// Shutdown takes no more requests, lets those under way end within ctx, and closes all
// connections. What was written and not flushed is vfs's to store.
func (d *Door) Shutdown(ctx context.Context) error {
	defer d.crew.End()
	return d.net.Shutdown(ctx)
}

// rules are the exports in force for a client.
func (d *Door) rules(client netip.AddrPort) export.Rules {
	if client.IsValid() {
		return *d.exports.Load()
	}
	return d.local
}

// find is the export by which a client may use what it attaches to, and the path of that.
func (d *Door) find(ctx context.Context, client netip.AddrPort, aname string) (x *export.Rule, path string, err error) {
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
