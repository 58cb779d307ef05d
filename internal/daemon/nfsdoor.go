package daemon

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"log/slog"
	"slices"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs"
	"github.com/strakefs/strake/internal/door/nfs/compound"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/vfs"
)

// nfsDoor is the NFS door with its address.
type nfsDoor struct {
	*oncrpc.Server
	door   *nfs.Door
	listen string
	locks  *nfsLocks
}

func openNFS(ctx context.Context, s *server, cfg *config.Config) (door, error) {
	l, err := s.listenFor("nfs", cfg)
	if l == nil || err != nil {
		return nil, err
	}
	o := nfs.Options{
		Volumes: s.store.Volumes, Exports: exportsOf(cfg), Groups: groupsOf(s.store.Users),
		Key: filehandleKey(s.store.Keys.StoreKey()), Writers: &s.stack.writers, Log: s.log,
	}
	if o.V4 = nfs4Options(cfg, 0, s.store.Volumes.Numbers.Original, s.volumeNames); o.V4 != nil {
		_, o.V4.Cluster = s.stack.nodes.Table.Leader()
	}
	beyond := discovery.IsNonLoopback(l.Addr().String())
	d, err := nfs.New(o)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	if beyond {
		s.log.Warn("the NFS door listens beyond this machine: NFS has no passwords or encryption, and trusts the machines in each [[export]]",
			"listen", l.Addr())
	}
	locks, err := s.openNFSLocks(d, &cfg.NFS)
	if err != nil {
		return nil, errors.Join(err, l.Close(), d.Close())
	}
	srv := newNFSServer(cfg, slices.Concat(d.Programs(), locks.programs()), s.log)
	srv.Serve(l)
	locks.start(ctx, l.Addr())
	return &nfsDoor{srv, d, l.Addr().String(), locks}, nil
}

// volumeNames implements compound.Options.Names.
func (s *server) volumeNames() (names []string) {
	for _, e := range s.store.Volumes.Entries() {
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return names
}

// nfs4Options returns nil if NFSv4 is off.
func nfs4Options(c *config.Config, host vfs.HostID, original func(fsapi.VolumeID) fsapi.VolumeID, names func() []string) *compound.Options {
	if !c.NFS.V4 {
		return nil
	}
	return &compound.Options{
		Host: host, Original: original, Names: names, Lease: c.NFS.Lease, Grace: c.NFS.Grace, Delegations: c.NFS.Delegations, Clock: clock.Real,
		Cluster: host != 0,
	}
}

// filehandleKey derives the key for NFS filehandles from the store key, so that they are valid on all nodes.
func filehandleKey(storeKey []byte) []byte {
	key := hmac.New(sha256.New, storeKey)
	key.Write([]byte("NFS filehandles"))
	return key.Sum(nil)
}

func newNFSServer(c *config.Config, programs []oncrpc.Program, log *slog.Logger) *oncrpc.Server {
	return oncrpc.NewServer(oncrpc.Options{
		Name: "NFS", Programs: programs, MaxRecord: nfs.MaxTransfer + 64<<10, MaxConnections: c.NFS.Connections, Memory: c.MemorySizes().NFS, Log: log,
	})
}

// Shutdown ends the running calls, and makes the clients' writes and locks durable.
func (d *nfsDoor) Shutdown(ctx context.Context) error {
	d.locks.ports.Withdraw()
	return errors.Join(d.Server.Shutdown(ctx), d.locks.close(ctx), d.door.Close())
}

func (d *nfsDoor) adjust(_ context.Context, _, now *config.Config) (bool, error) {
	return false, d.door.SetExports(exportsOf(now))
}

func (d *nfsDoor) Announce(p *banner.Printer) {
	p.Line("nfs     %s (mount it with: strake mount --via nfs DIR)", discovery.Address(d.listen))
}

// Holder implements admin.Locker.
func (d *nfsDoor) Holder(o vfs.LockOwner) string {
	if d.locks.door == nil {
		return ""
	}
	return d.locks.door.Client(o)
}

// FreeLocks implements admin.Locker.
func (d *nfsDoor) FreeLocks(client string) (int, bool) {
	if d.locks.door == nil {
		return 0, false
	}
	return d.locks.door.Free(client)
}

// State implements health.DoorReporter.
func (d *nfsDoor) State() api.Door {
	out := nfsState(d.Server, d.door)
	out.Listen = d.listen
	return out
}

func nfsState(srv *oncrpc.Server, d *nfs.Door) api.Door {
	out := api.Door{Name: "nfs", Connections: srv.Connections()}
	for _, m := range d.Mounts() {
		out.Mounts = append(out.Mounts, api.DoorMount{Client: m.Host, Path: m.Dir})
	}
	return out
}
