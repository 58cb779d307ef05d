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

// nfsLocks is what clients of the NFS door need besides it: locks, and a way to find the ports.
type nfsLocks struct {
	s         *server
	c         *config.NFS
	nfs       *nfs.Door
	door      *nlm.Door      // nil: clients cannot lock files
	datagrams *oncrpc.Server // of the small programs, on the port of NFS; nil: none
	relayed   *oncrpc.Server // of the calls that other nodes pass on; nil: none
	ports     *forward.PortMapper
}

// openNFSLocks reserves the locks that clients had when the server ended. Doors that lock files
// are to be opened after it.
func (s *server) openNFSLocks(d *nfs.Door, c *config.NFS) (*nfsLocks, error) {
	x := &nfsLocks{s: s, c: c, nfs: d}
	if !c.Locks {
		return x, nil
	}
	name, err := os.Hostname()
	if err != nil {
		name = "strake"
	}
	o := nlm.Options{Find: x.find, Reserve: s.store.Volumes.ReserveLocks, Grace: c.Grace, Name: name, Elsewhere: s.stack.nodes.CallbackDialer, Clock: s.store.Clock, Log: s.log}
	if s.store.Follower == nil {
		o.Records = s.store.Meta
	}
	x.door, err = nlm.New(o)
	return x, err
}

// find is of nlm.Options. A client has the number that its volume had when it was mounted, and locks must know a volume by one.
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

// start lets clients find the programs, once NFS listens at an address. Without it they can
// still mount, if they know the port: what fails is only logged.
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
				wire.MonitorProgram: x.door.UseMonitor, // the machine's own does what the door's would
				wire.Program:        x.displaced,
			}
		}
		x.ports = forward.NewPortMapper(c, x.s.log)
		x.ports.Publish(ctx, at, services, taken)
	}
	if x.door != nil {
		x.relayed = oncrpc.NewServer(oncrpc.Options{
			Name: "NLM of nodes", Programs: []oncrpc.Program{oncrpc.Relayed(x.programs())}, MaxRecord: 2 * oncrpc.MaxRelayed, MaxConnections: c.Connections, Log: x.s.log,
		})
		x.relayed.Serve(x.s.gates.Add(nlmGate, forward.NewForwardedGate(nfsAddr)))
		x.door.Start()
	}
}

// openDatagrams serves the small programs by UDP, too: status monitors use nothing else. NFS
// itself is better off without.
func (x *nfsLocks) openDatagrams(at netip.AddrPort) (netip.AddrPort, bool) {
	c, err := net.ListenPacket("udp", at.String())
	if err != nil { // the port is taken: any other will do
		c, err = net.ListenPacket("udp", netip.AddrPortFrom(at.Addr(), 0).String())
	}
	if err != nil {
		x.s.log.Warn("clients of NFS cannot tell that they were restarted: their locks will stay", "err", err)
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
		// The machine's status monitor calls nowhere else.
		loopback := netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), udp.Port())
		if c, err = net.ListenPacket("udp", loopback.String()); err == nil {
			x.datagrams.ServePacket(c)
		} else {
			x.s.log.Warn("a status monitor on this machine cannot tell which clients of NFS were restarted", "err", err)
		}
	}
	return udp, true
}

// displaced says that clients find another lock manager of this machine, or that they do not any
// more. A kernel has one while it has NFS mounted with locks.
func (x *nfsLocks) displaced(by netip.AddrPort) {
	if by.IsValid() {
		x.s.log.Warn("clients of NFS cannot lock files: this machine has another lock manager. If that is its kernel's, unmount what it has mounted by NFS, or mount that with nolock", "at", by)
		return
	}
	x.s.log.Info("clients of NFS can lock files again")
}

// close ends the programs, and notes which locks clients have.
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
