package forward

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strconv"

	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/rpcbind"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	wire "github.com/strakefs/strake/internal/transport/wire/nlm"
	portmap "github.com/strakefs/strake/internal/transport/wire/rpcbind"
)

// PortMapper publishes the ports of the NFS programs: in the machine's rpcbind, or by answering on port 111
// itself. Not safe for concurrent use.
type PortMapper struct {
	c        *config.NFS
	log      *slog.Logger
	mapper   *oncrpc.Server    // nil: this process is not the port mapper
	registry *rpcbind.Registry // nil: the machine's rpcbind knows nothing of this process
}

// NewPortMapper returns a PortMapper that has published nothing yet.
func NewPortMapper(c *config.NFS, log *slog.Logger) *PortMapper { return &PortMapper{c: c, log: log} }

// MaxSmallCall is the size limit, in bytes, of a call to the RPC programs other than NFS.
const MaxSmallCall = 64 << 10

// PublishesNFS reports whether an NFS server that listens at an address should be published.
func PublishesNFS(c *config.NFS, at netip.AddrPort) bool {
	return c.PortMap == "on" || c.PortMap == "auto" && discovery.IsNonLoopback(at.String())
}

// NFSServices returns the RPC programs that answer over TCP.
func NFSServices(c *config.NFS, at netip.AddrPort) []rpcbind.Service {
	services := []rpcbind.Service{
		{Program: nfs3.Program, Version: nfs3.Version, Network: "tcp", Addr: at},
		{Program: nfs3.MountProgram, Version: nfs3.MountVersion, Network: "tcp", Addr: at},
	}
	if c.V4 {
		services = append(services, rpcbind.Service{Program: nfs3.Program, Version: 4, Network: "tcp", Addr: at})
	}
	if c.Locks {
		services = append(services, LockServices("tcp", at)...)
	}
	return services
}

// LockServices returns the NLM and NSM programs on a network, "tcp" or "udp".
func LockServices(network string, at netip.AddrPort) (out []rpcbind.Service) {
	for _, version := range []uint32{wire.Version1, wire.Version3, wire.Version4} {
		out = append(out, rpcbind.Service{Program: wire.Program, Version: version, Network: network, Addr: at})
	}
	return append(out, rpcbind.Service{Program: wire.MonitorProgram, Version: wire.MonitorVersion, Network: network, Addr: at})
}

// Publish registers services with the machine's rpcbind, or starts a port mapper if there is none. If another
// process has registered a program, it calls that program's entry in taken. Failures are only logged.
func (p *PortMapper) Publish(ctx context.Context, at netip.AddrPort, services []rpcbind.Service, taken map[uint32]func(netip.AddrPort)) {
	var err error
	if p.registry, err = rpcbind.Register(ctx, rpcbind.RegistryOptions{Services: services, Log: p.log, Taken: taken}); err == nil {
		return
	}
	if fsapi.KindOf(err) == fsapi.NoDevice {
		err = p.openMapper(at.Addr(), services)
	}
	if err != nil {
		p.log.Warn("cannot publish the NFS ports: clients must specify them, and cannot lock files (nfs.portmap)", "err", err)
	}
}

// openMapper starts this process's own port mapper.
func (p *PortMapper) openMapper(host netip.Addr, services []rpcbind.Service) error {
	at := net.JoinHostPort(host.String(), strconv.Itoa(portmap.Port))
	l, err := net.Listen("tcp", at)
	if err != nil {
		return err
	}
	c, err := net.ListenPacket("udp", at)
	if err != nil {
		return errors.Join(err, l.Close())
	}
	for _, network := range []string{"tcp", "udp"} {
		for version := portmap.Version2; version <= portmap.Version4; version++ {
			services = append(services, rpcbind.Service{
				Program: portmap.Program, Version: version, Network: network, Addr: netip.MustParseAddrPort(l.Addr().String()),
			})
		}
	}
	p.mapper = oncrpc.NewServer(oncrpc.Options{
		Name: "port mapper", Programs: []oncrpc.Program{rpcbind.Mapper(services)}, MaxRecord: MaxSmallCall,
		MaxConnections: p.c.Connections, Log: p.log,
	})
	p.mapper.Serve(stream.LimitClients(l, p.log))
	p.mapper.ServePacket(c)
	return nil
}

// Withdraw removes the registrations from rpcbind. p may be nil.
func (p *PortMapper) Withdraw() {
	if p != nil && p.registry != nil {
		p.registry.Close()
	}
}

// Close withdraws the registrations, and stops the port mapper. p may be nil.
func (p *PortMapper) Close(ctx context.Context) error {
	p.Withdraw()
	if p == nil || p.mapper == nil {
		return nil
	}
	return p.mapper.Shutdown(ctx)
}
