package daemon

import (
	"context"
	"errors"
	"net"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/nbd"
	"github.com/strakefs/strake/internal/door/nfs"
	"github.com/strakefs/strake/internal/door/ninep"
	"github.com/strakefs/strake/internal/door/nlm"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/vfs"
)

// The NFS, NBD and 9P doors of a cluster node serve its TCP ports. The sockets in the data directory, the lock
// manager and the UDP services of NFS stay with the leader's own doors.

// nlmGate names the listener to which nodes forward NLM and NSM calls on the leader.
const nlmGate = forward.NodeGate + "nlm"

// mustWaitForLeader reports whether a call must block instead of failing while there is no leader. NBD and 9P have
// no "try again" reply, and a file system whose block device returns an error goes read-only.
func mustWaitForLeader(ctx context.Context) bool {
	door := vfs.CallerOf(ctx).Door
	return door == "nbd" || door == "9p"
}

// nodeNFS is the NFS door of a node.
type nodeNFS struct {
	*oncrpc.Server
	door  *nfs.Door
	locks *oncrpc.Relay
}

func openNodeNFS(_ context.Context, h *doorHost) (door, error) {
	l, err := h.listen("nfs")
	if l == nil || err != nil {
		return nil, err
	}
	d, err := nfs.New(nfs.Options{
		Volumes: h.volumes, Exports: exportsOf(h.cfg), Groups: groupsOf(h.users), Key: filehandleKey(h.storeKey),
		Writers: &h.node.Writers, Remote: true, Log: h.log,
		V4: nfs4Options(h.cfg, vfs.HostID(h.node.Number()), h.node.Volumes.Original, h.node.Volumes.AllNames),
	})
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	locks := oncrpc.NewRelay(func(ctx context.Context) (net.Conn, error) { return h.node.Dial(ctx, nlmGate) })
	programs := d.Programs()
	if h.cfg.NFS.Locks {
		programs = append(programs, nlm.Relaying(locks)...)
	}
	srv := newNFSServer(h.cfg, programs, h.log)
	srv.Serve(l)
	return &nodeNFS{srv, d, locks}, nil
}

// Shutdown ends the running calls, and makes the clients' writes durable.
func (d *nodeNFS) Shutdown(ctx context.Context) error {
	defer d.locks.Close()
	return errors.Join(d.Server.Shutdown(ctx), d.door.Close())
}

func (d *nodeNFS) adjust(_ context.Context, _, now *config.Config) (bool, error) {
	return false, d.door.SetExports(exportsOf(now))
}

func (*nodeNFS) Announce(*banner.Printer) {}

// State implements health.DoorReporter.
func (d *nodeNFS) State() api.Door { return nfsState(d.Server, d.door) }

// nodeNBD is the NBD door of a node.
type nodeNBD struct{ *nbd.Door }

func openNodeNBD(_ context.Context, h *doorHost) (door, error) {
	c := &h.cfg.NBD
	l, err := h.listen("nbd")
	if l == nil || err != nil {
		h.certs.Forget("nbd")
		return nil, err
	}
	secure, err := h.certs.ForDoor("nbd", c.TLSCert, c.TLSKey)
	if err == nil {
		err = requireClientCerts(secure, c)
	}
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	d := nbd.New(nbd.Options{Volumes: h.volumes, Exclusive: c.Exclusive, Scale: h.cfg.Scale(), Writers: &h.node.Writers, Log: h.log})
	d.Serve(l, secure)
	return nodeNBD{d}, nil
}

func (nodeNBD) Announce(*banner.Printer) {}

// State implements health.DoorReporter.
func (d nodeNBD) State() api.Door { return nbdState(d.Door) }

// nodeNineP is the 9P door of a node.
type nodeNineP struct{ *ninep.Door }

func openNodeNineP(_ context.Context, h *doorHost) (door, error) {
	l, err := h.listen("ninep")
	if l == nil || err != nil {
		return nil, err
	}
	d, err := newNineP(h.volumes, groupsOf(h.users), h.cfg, h.log)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	d.Serve(l)
	return nodeNineP{d}, nil
}

func (d nodeNineP) adjust(_ context.Context, _, now *config.Config) (bool, error) {
	return false, d.SetExports(exportsOf(now))
}

func (nodeNineP) Announce(*banner.Printer) {}

// State implements health.DoorReporter.
func (d nodeNineP) State() api.Door { return ninepState(d.Door) }
