package rpcbind

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/rpcbind"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

const (
	callTimeout   = 3 * time.Second
	checkInterval = 30 * time.Second // rpcbind may lose its registrations when it restarts
)

// RegistryOptions configures a Registry. Services and Log are required.
type RegistryOptions struct {
	Services []Service
	// At is the address of rpcbind. The default is 127.0.0.1:111.
	At netip.AddrPort
	// Taken has optional callbacks by program number. A callback gets the address of another server that has
	// registered the program, or the zero address once that server is gone. Without one, the conflict is
	// logged.
	Taken map[uint32]func(by netip.AddrPort)
	Log   *slog.Logger
}

// Registry keeps services registered with rpcbind until Close. It replaces the stale entries of dead servers,
// but never the entry of a server that may be running.
type Registry struct {
	o      RegistryOptions
	want   []rpcbind.Mapping
	cancel context.CancelFunc
	done   sync.WaitGroup

	taken map[uint32]netip.AddrPort // programs that other servers have registered; owned by the background goroutine
	ours  map[int]bool              // indexes in want that are registered to this server
}

// Register registers the services and rechecks them periodically. It returns fsapi.NoDevice if rpcbind is
// unreachable.
func Register(ctx context.Context, o RegistryOptions) (*Registry, error) {
	if !o.At.IsValid() {
		o.At = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), rpcbind.Port)
	}
	r := &Registry{o: o, want: mappings(o.Services), taken: map[uint32]netip.AddrPort{}, ours: map[int]bool{}}
	if err := r.reconcile(ctx); err != nil {
		r.unregister()
		return nil, err
	}
	ctx, r.cancel = context.WithCancel(context.Background())
	r.done.Go(func() {
		for clock.Sleep(ctx, clock.Real, checkInterval) == nil {
			if err := r.reconcile(ctx); err != nil && ctx.Err() == nil {
				o.Log.Debug("cannot refresh the registrations with rpcbind", "err", err)
			}
		}
	})
	return r, nil
}

// Close stops the checks and unregisters the services.
func (r *Registry) Close() {
	r.cancel()
	r.done.Wait()
	r.unregister()
}

func (r *Registry) unregister() {
	for i := range r.ours {
		if _, err := r.call(context.Background(), rpcbind.ProcUnset, r.want[i]); err != nil {
			r.o.Log.Warn("cannot unregister from rpcbind: it still directs clients to this server", "err", err)
			return
		}
	}
}

// call sends SET or UNSET, and reports whether rpcbind accepted it. rpcbind trusts only privileged source
// ports.
func (r *Registry) call(ctx context.Context, procedure uint32, m rpcbind.Mapping) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c := rpcmsg.Call{Program: rpcbind.Program, Version: rpcbind.Version4, Procedure: procedure}
	res, err := oncrpc.Caller{Reserved: true}.Call(ctx, "udp", r.o.At.String(), c, m.Append(nil))
	return res.Bool(), err
}

// dump returns all of rpcbind's entries.
func (r *Registry) dump(ctx context.Context) ([]rpcbind.Mapping, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	c := rpcmsg.Call{Program: rpcbind.Program, Version: rpcbind.Version4, Procedure: rpcbind.ProcDump}
	res, err := oncrpc.Call(ctx, "tcp", r.o.At.String(), c, nil)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.NoDevice, err, "ask rpcbind")
	}
	list := rpcbind.ReadList(&res, rpcbind.Version4)
	return list, res.End()
}

// reconcile registers each service that is missing from rpcbind or has a stale entry.
func (r *Registry) reconcile(ctx context.Context) error {
	known, err := r.dump(ctx)
	if err != nil {
		return err
	}
	taken := map[uint32]netip.AddrPort{}
	for i, m := range r.want {
		j := slices.IndexFunc(known, func(k rpcbind.Mapping) bool {
			return k.Program == m.Program && k.Version == m.Version && k.Netid == m.Netid
		})
		if j >= 0 && known[j].Addr == m.Addr {
			r.ours[i] = true
			continue
		}
		if j >= 0 {
			if by, alive := r.probe(ctx, known[j]); alive {
				delete(r.ours, i)
				if !taken[m.Program].IsValid() || m.Netid == "udp" {
					taken[m.Program] = by
				}
				continue
			}
			if _, err := r.call(ctx, rpcbind.ProcUnset, known[j]); err != nil { // left behind by a server that crashed
				return err
			}
		}
		accepted, err := r.call(ctx, rpcbind.ProcSet, m)
		if err != nil {
			return err
		}
		if !accepted {
			return fsapi.Errorf(fsapi.NotPermitted, "rpcbind refuses program %d: only root may register programs", m.Program)
		}
		r.ours[i] = true
	}
	r.reportConflicts(taken)
	return nil
}

// probe sends a NULL call to a local entry, and returns its address. The server counts as alive unless the
// connection is refused.
func (r *Registry) probe(ctx context.Context, m rpcbind.Mapping) (at netip.AddrPort, alive bool) {
	at, err := rpcbind.ParseUaddr(m.Addr)
	if err != nil {
		return at, true
	}
	if at.Addr() == netip.IPv4Unspecified() {
		at = netip.AddrPortFrom(r.o.At.Addr(), at.Port())
	} else if at.Addr().IsUnspecified() {
		at = netip.AddrPortFrom(netip.IPv6Loopback(), at.Port())
	}
	network := strings.TrimSuffix(m.Netid, "6")
	if network != "tcp" && network != "udp" {
		return at, true
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	_, err = oncrpc.Call(ctx, network, at.String(), rpcmsg.Call{Program: m.Program, Version: m.Version}, nil)
	return at, !errors.Is(err, syscall.ECONNREFUSED)
}

// reportConflicts reports each program that another server has taken or given up since the last check.
func (r *Registry) reportConflicts(taken map[uint32]netip.AddrPort) {
	for _, m := range r.want {
		by, was := taken[m.Program], r.taken[m.Program]
		if by.IsValid() == was.IsValid() {
			continue
		}
		r.taken[m.Program] = by
		if fn := r.o.Taken[m.Program]; fn != nil {
			fn(by)
		} else if by.IsValid() {
			r.o.Log.Warn("rpcbind directs clients to another server that has registered this RPC program", "program", m.Program, "at", by)
		}
	}
}
