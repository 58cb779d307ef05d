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

// Times of calls of the machine's rpcbind.
const (
	callTime   = 3 * time.Second
	checkEvery = 30 * time.Second // that it still knows the services: it may have been restarted
)

// RegistryOptions are those of Register. Services and Log must be set.
type RegistryOptions struct {
	Services []Service
	// At is the rpcbind; not valid: that of this machine.
	At netip.AddrPort
	// Taken is told which server has a program in place of this one, and that none has (not
	// valid), whenever that changes; nil: the log is.
	Taken map[uint32]func(by netip.AddrPort)
	Log   *slog.Logger
}

// Registry keeps services registered with an rpcbind until Close.
type Registry struct {
	o      RegistryOptions
	want   []rpcbind.Mapping
	cancel context.CancelFunc
	done   sync.WaitGroup

	taken map[uint32]netip.AddrPort // programs that others have; of the goroutine after Register
	ours  map[int]bool              // by index in want
}

// Register registers services. fsapi.NoDevice where there is no rpcbind.
func Register(ctx context.Context, o RegistryOptions) (*Registry, error) {
	if !o.At.IsValid() {
		o.At = netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), rpcbind.Port)
	}
	r := &Registry{o: o, want: mappings(o.Services), taken: map[uint32]netip.AddrPort{}, ours: map[int]bool{}}
	if err := r.check(ctx); err != nil {
		r.withdraw()
		return nil, err
	}
	ctx, r.cancel = context.WithCancel(context.Background())
	r.done.Go(func() {
		for clock.Sleep(ctx, clock.Real, checkEvery) == nil {
			if err := r.check(ctx); err != nil && ctx.Err() == nil {
				o.Log.Debug("rpcbind does not answer", "err", err)
			}
		}
	})
	return r, nil
}

// Close takes the services out.
func (r *Registry) Close() {
	r.cancel()
	r.done.Wait()
	r.withdraw()
}

func (r *Registry) withdraw() {
	for i := range r.ours {
		if _, err := r.call(context.Background(), rpcbind.ProcUnset, r.want[i]); err != nil {
			r.o.Log.Warn("rpcbind still sends clients to this server", "err", err)
			return
		}
	}
}

// call changes a mapping, and reports whether rpcbind did so. It believes reserved ports only.
func (r *Registry) call(ctx context.Context, procedure uint32, m rpcbind.Mapping) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	c := rpcmsg.Call{Program: rpcbind.Program, Version: rpcbind.Version4, Procedure: procedure}
	res, err := oncrpc.Caller{Reserved: true}.Call(ctx, "udp", r.o.At.String(), c, m.Append(nil))
	return res.Bool(), err
}

// known are all mappings of the rpcbind.
func (r *Registry) known(ctx context.Context) ([]rpcbind.Mapping, error) {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	c := rpcmsg.Call{Program: rpcbind.Program, Version: rpcbind.Version4, Procedure: rpcbind.ProcDump}
	res, err := oncrpc.Call(ctx, "tcp", r.o.At.String(), c, nil)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.NoDevice, err, "ask rpcbind")
	}
	list := rpcbind.ReadList(&res, rpcbind.Version4)
	return list, res.End()
}

// check registers what rpcbind does not know.
func (r *Registry) check(ctx context.Context) error {
	known, err := r.known(ctx)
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
			if by, there := r.answers(ctx, known[j]); there {
				delete(r.ours, i)
				if !taken[m.Program].IsValid() || m.Netid == "udp" {
					taken[m.Program] = by
				}
				continue
			}
			if _, err := r.call(ctx, rpcbind.ProcUnset, known[j]); err != nil { // of a server that ended without a word
				return err
			}
		}
		did, err := r.call(ctx, rpcbind.ProcSet, m)
		if err != nil {
			return err
		}
		if !did {
			return fsapi.Errorf(fsapi.NotPermitted, "rpcbind refuses program %d: it takes those of the superuser", m.Program)
		}
		r.ours[i] = true
	}
	r.tell(taken)
	return nil
}

// answers reports whether there may be a server at a mapping of this machine, and where.
func (r *Registry) answers(ctx context.Context, m rpcbind.Mapping) (at netip.AddrPort, there bool) {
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
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	_, err = oncrpc.Call(ctx, network, at.String(), rpcmsg.Call{Program: m.Program, Version: m.Version}, nil)
	return at, !errors.Is(err, syscall.ECONNREFUSED)
}

// tell says who has programs in place of this server, where that changed.
func (r *Registry) tell(taken map[uint32]netip.AddrPort) {
	for _, m := range r.want {
		by, was := taken[m.Program], r.taken[m.Program]
		if by.IsValid() == was.IsValid() {
			continue
		}
		r.taken[m.Program] = by
		if fn := r.o.Taken[m.Program]; fn != nil {
			fn(by)
		} else if by.IsValid() {
			r.o.Log.Warn("another server of this machine has a program, and clients are sent to that", "program", m.Program, "at", by)
		}
	}
}
