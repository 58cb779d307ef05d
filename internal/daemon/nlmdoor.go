package daemon

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs"
	"github.com/strakefs/strake/internal/door/nlm"
	"github.com/strakefs/strake/internal/door/rpcbind"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	wire "github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/vfs"
)

// nfsLocks runs the side protocols of NFSv3: the lock manager (NLM), the status monitor (NSM) and rpcbind.
type nfsLocks struct {
	s         *server
	c         *config.NFS
	nfs       *nfs.Door
	door      *nlm.Door      // nil: clients cannot lock files
	datagrams *oncrpc.Server // serves MOUNT, NLM and NSM over UDP; may be nil
	relayed   *oncrpc.Server // serves the NLM and NSM calls that other nodes forward; may be nil
	ports     *forward.PortMapper
}

// openNFSLocks reserves the locks that clients held when the server stopped, so that they can reclaim them. It
// must run before other doors that lock files open.
func (s *server) openNFSLocks(d *nfs.Door, c *config.NFS) (*nfsLocks, error) {
	x := &nfsLocks{s: s, c: c, nfs: d}
	if !c.Locks {
		return x, nil
	}
	name, err := os.Hostname()
	if err != nil {
		name = "strake"
	}
	o := nlm.Options{
		Find: x.find, Reserve: s.store.Volumes.ReserveLocks, Grace: c.Grace, Name: name,
		Elsewhere: s.stack.nodes.CallbackDialer, Clock: s.store.Clock, Log: s.log,
	}
	if s.store.Follower == nil {
		o.Records = s.store.Meta
	}
	x.door, err = nlm.New(o)
	return x, err
}

// find implements nlm.Options.Find. A filehandle has the id that its volume had at mount time, which a move
// changes. Locks need one id per volume, so find returns the original one.
func (x *nfsLocks) find(ctx context.Context, r *oncrpc.Request, filehandle []byte) (vfs.FS, fsapi.VolumeID, fsapi.Ino, error) {
	fs, id, ino, err := x.nfs.Find(ctx, r, filehandle)
	return fs, x.s.store.Volumes.Numbers.Original(id), ino, err
}

func (x *nfsLocks) programs() []oncrpc.Program {
	if x.door == nil {
		return nil
	}
	return x.door.Programs()
}

// start registers the programs with rpcbind once NFS listens, and starts the lock manager. Failures are only
// logged, because clients that know the port can still mount.
func (x *nfsLocks) start(ctx context.Context, nfsAddr net.Addr) {
	at := netip.MustParseAddrPort(nfsAddr.String())
	c := x.c
	if services := forward.NFSServices(c, at); forward.PublishesNFS(c, at) {
		if udp, ok := x.openDatagrams(at); ok {
			services = append(services, rpcbind.Service{Program: nfs3.MountProgram, Version: nfs3.MountVersion, Network: "udp", Addr: udp})
			if x.door != nil {
				services = append(services, forward.LockServices("udp", udp)...)
			}
		}
		var taken map[uint32]func(netip.AddrPort)
		if x.door != nil {
			taken = map[uint32]func(netip.AddrPort){
				wire.MonitorProgram: x.door.UseMonitor, // use the host's status monitor instead of the door's
				wire.Program:        x.displaced,
			}
		}
		x.ports = forward.NewPortMapper(c, x.s.log)
		x.ports.Publish(ctx, at, services, taken)
	}
	if x.door != nil {
		x.relayed = oncrpc.NewServer(oncrpc.Options{
			Name: "NLM of nodes", Programs: []oncrpc.Program{oncrpc.Relayed(x.programs())},
			MaxRecord: 2 * oncrpc.MaxRelayed, MaxConnections: c.Connections, Log: x.s.log,
		})
		x.relayed.Serve(x.s.gates.Add(nlmGate, forward.NewForwardedGate(nfsAddr)))
		x.door.Start()
	}
}

// openDatagrams serves MOUNT, NLM and NSM over UDP, which status monitors require. NFS itself stays on TCP.
func (x *nfsLocks) openDatagrams(at netip.AddrPort) (netip.AddrPort, bool) {
	c, err := net.ListenPacket("udp", at.String())
	if err != nil { // the port is taken: any other will do
		c, err = net.ListenPacket("udp", netip.AddrPortFrom(at.Addr(), 0).String())
	}
	if err != nil {
		x.s.log.Warn("NFS clients cannot report their restarts, so their old locks will stay", "err", err)
		return netip.AddrPort{}, false
	}
	programs := x.programs()
	for _, p := range x.nfs.Programs() {
		if p.Number == nfs3.MountProgram {
			programs = append(programs, p)
		}
	}
	x.datagrams = oncrpc.NewServer(oncrpc.Options{Name: "NFS (UDP)", Programs: programs, MaxRecord: forward.MaxSmallCall, Log: x.s.log})
	x.datagrams.ServePacket(c)
	udp := netip.MustParseAddrPort(c.LocalAddr().String())
	if x.door != nil && !udp.Addr().IsUnspecified() && !udp.Addr().IsLoopback() {
		// The host's status monitor sends its callbacks only to the loopback address.
		loopback := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), udp.Port())
		if c, err = net.ListenPacket("udp", loopback.String()); err == nil {
			x.datagrams.ServePacket(c)
		} else {
			x.s.log.Warn("a status monitor on this machine cannot report restarts of NFS clients", "err", err)
		}
	}
	return udp, true
}

// displaced logs that another lock manager has taken the NLM registration or, if by is invalid, has released it.
// The kernel runs one while it has an NFS mount with locking.
func (x *nfsLocks) displaced(by netip.AddrPort) {
	if by.IsValid() {
		x.s.log.Warn("clients of NFS cannot lock files: this machine has another lock manager. If that is its kernel's, "+
			"unmount what it has mounted by NFS, or mount that with nolock", "at", by)
		return
	}
	x.s.log.Info("clients of NFS can lock files again")
}

// close stops the programs, and records the clients' locks.
func (x *nfsLocks) close(ctx context.Context) error {
	errs := []error{x.ports.Close(ctx)}
	for _, srv := range []*oncrpc.Server{x.datagrams, x.relayed} {
		if srv != nil {
			errs = append(errs, srv.Shutdown(ctx))
		}
	}
	if x.door != nil {
		errs = append(errs, x.door.Close())
	}
	return errors.Join(errs...)
}
