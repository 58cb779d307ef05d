package mount

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// Options describe a mount.
type Options struct {
	// Dial opens a session with the server.
	Dial        func(ctx context.Context, readOnly bool) (net.Conn, error)
	Server      string      // shown as the source of the mount
	HasFailover func() bool // reports whether Dial can find another leader
	Volume      string      // "": the default one
	Dir         string      // made if missing
	Options     string      // as of mount(8), and spool=DIR or spool=off
	AllowOther  bool
	Scale       memory.Scale // of caches and buffers; 0: 1
	// LocalUser is the local account that owns the files of the user whom Dial signs in as. It is nil if Dial
	// uses a token.
	LocalUser *LocalUser
	Embedded  bool // the mount is part of a larger process, which notifies systemd itself
	// BeforeMount, where set, is called when the session is open. It may wait; an error ends Run.
	BeforeMount func(context.Context) error
	// RestartTimeout is fuse.Restart.Timeout, unless the option restart_timeout sets it. Run continues a mount that an earlier
	// process has parked at Dir, and parks its own as keeper.StopOf says.
	RestartTimeout time.Duration
	// Replace has a process that serves Dir park its mount for this one.
	Replace bool
	// LocksKeptUntil is how long nobody else gets the locks of a parked mount that had no session.
	LocksKeptUntil time.Time
	// Mounted, where set, is called with localmount.Restartable.ID before ready, and Parked when the mount is left to the next process.
	Mounted func(id string)
	Parked  func()
	// BeforePark, if set, is called before a stop parks the mount with open files. Their programs still run.
	BeforePark func()
	// Node is remote.Options.Node.
	Node string
	// ServersChanged, where set, is called when Dial should ask for the addresses of the servers again. It must not block.
	ServersChanged func()
	// Revoked, where set, is called when the server has permanently revoked the mount's access. It must not
	// block.
	Revoked func()
	// Offline, where set, enables offline mode for laptops. The mount then starts without the server, fails calls
	// instead of waiting for it, and keeps unsent writes and offline folders in this directory. It needs
	// LocalUser.
	Offline OfflineDir
	// OfflineKey is the preferred key file for Offline.
	OfflineKey string
	// Force, once closed, makes an unmount stop waiting for the server. It may be nil.
	Force <-chan struct{}
	// Places has the spool, unless Offline is set, and the orphans to deliver.
	Places Places
	// User names the user whom Dial signs in as; "": none. A mount delivers only the orphans of its own user.
	User string
	// StoreID, where set, returns the store's id if the connections of Dial do not have it (client.StoreOf).
	StoreID func(context.Context) (string, error)
}

// LocalUser is the local owner of a user's files.
type LocalUser = remote.LocalUser

// OfflineDir has the unsent writes and offline folders of a mount, and OfflineSettings say which those folders are.
type (
	OfflineDir      = offline.Dir
	OfflineSettings = offline.Settings
)

// kernelCacheTimeout is how long the kernel caches names and attributes. Most changes invalidate them sooner.
// remote.Options.SelectiveNotices relies on its being short.
const kernelCacheTimeout = time.Second

// FailoverTimeout is how long a server may be silent before the mount dials again, if there are several.
const FailoverTimeout = 2500 * time.Millisecond

// In offline mode, the mount redials after the server has been silent for laptopIdleTimeout, and fails calls
// after a further unreachableTimeout. That is longer than a cluster takes to elect a leader.
const (
	laptopIdleTimeout  = 5 * time.Second
	unreachableTimeout = 7 * time.Second
)

// remoteMount is a mount that Run serves. Safe for concurrent use.
type remoteMount struct {
	o       Options
	log     *slog.Logger
	rec     record    // constant once the kernel has mounted
	owner   io.Closer // of the spool; nil if there is none, or it is Options.Offline
	fs      *offline.FS
	parked  localmount.Parked // taken from its keeper, and not resumed yet; may be nil
	server  localmount.Server
	mounted atomic.Bool            // server is set
	store   atomic.Pointer[string] // the store of the first connection that has named one
	orphans *orphanSender

	syncs struct { // read-locked during a sync
		sync.RWMutex
		closed bool
	}
	closing    context.Context // ends before fs is closed
	beginClose context.CancelFunc
	requests   chan bool // unmount requests; true does not wait for the server
	ended      chan struct{}
	err        error                 // of the unmount; valid once ended is closed
	final      atomic.Pointer[State] // set once the session is closed
	replies    sync.WaitGroup        // to clients of the control socket
}

// Run mounts the volume, calls ready, and serves until ctx ends or the volume is unmounted. It then waits
// until the server has made everything durable, and logs while that takes long. A value on again, sent when
// the user interrupts once more, ends the wait, and leaves the rest in the spool. Run fails unless the server has
// everything. hides tells ready that the mount covers existing files.
func Run(ctx context.Context, again <-chan struct{}, o Options, ready func(hides bool)) error {
	log, err := telemetry.NewLogger(os.Stderr, "info", "text")
	if err != nil {
		return err
	}
	m := &remoteMount{o: o, log: log, requests: make(chan bool), ended: make(chan struct{})}
	m.closing, m.beginClose = context.WithCancel(context.Background())
	defer m.beginClose()
	local, err := m.open(ctx)
	if err != nil {
		m.returnParked()
		m.releaseSpool()
		return err
	}
	if err := m.attach(ctx, local); err != nil {
		m.returnParked()
		closeErr := m.fs.Close(ctx)
		m.releaseSpool()
		return errors.Join(err, closeErr)
	}
	stopListening, err := m.listen()
	if err != nil {
		log.Warn("strake umount will not wait until everything is saved", "err", err)
		stopListening = func() {}
	}
	var delivering sync.WaitGroup
	if !local.ReadOnly {
		delivering.Go(func() { m.watchOrphans(m.closing) })
	}
	if m.o.Mounted != nil {
		m.o.Mounted(m.server.ID())
	}
	ready(m.server.Hides())
	m.notify("READY=1")

	force := m.awaitUnmount(ctx)
	m.notify("STOPPING=1")
	m.err = m.unmount(ctx, again, force)
	delivering.Wait()
	m.final.Store(new(m.state()))
	m.releaseSpool() // before the replies, since the next mount may follow at once
	stopListening()
	close(m.ended)
	m.replies.Wait()
	return m.err
}

// open creates the spool, opens the session, and returns the options for the kernel's mount.
func (m *remoteMount) open(ctx context.Context) (*localmount.Options, error) {
	local := &localmount.Options{Options: fuse.Options{Dir: m.o.Dir, AllowOther: m.o.AllowOther, Scale: m.o.Scale}}
	local.Restart.Timeout = m.o.RestartTimeout
	if m.o.LocalUser != nil {
		local.Owner = &m.o.LocalUser.Uid
	}
	spoolOption, options, err := cutSpoolOption(m.o.Options)
	if err != nil {
		return nil, err
	}
	if err := local.Set(options); err != nil {
		return nil, err
	}
	dir, err := filepath.Abs(m.o.Dir)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+m.o.Dir)
	}
	m.rec = record{
		LocalUser: m.o.LocalUser, Dir: mountinfo.Resolve(mountinfo.Table("self"), dir), Data: m.o.Places.Data, Laptop: m.o.Offline != "",
		Socket: controlSocket(dir), MountNS: namespace("mnt"), NetNS: namespace("net"),
	}
	session := m.sessionOptions(local.ReadOnly)
	if m.rec.Laptop { // its calls fail instead of waiting
		local.Restart.Timeout = 0
	}
	if m.parked, err = m.takeParked(ctx, session); err != nil {
		return nil, err
	}
	m.orphans = newOrphanSender(m.o.Places, session)
	if filepath.IsAbs(spoolOption) {
		m.orphans.places.roots = append(slices.Clip(m.o.Places.roots), root{dir: spoolOption})
	}
	var noSpool error
	switch {
	case m.rec.Laptop && spoolOption != "":
		return nil, fsapi.Errorf(fsapi.Invalid, "the mount of strake connect keeps its spool in %s: leave out the mount option spool", m.o.Offline)
	case m.rec.Laptop:
		session.Soft = unreachableTimeout
		m.rec.Spool, m.rec.KeyFile = m.o.Offline, keyApart(m.o.OfflineKey, string(m.o.Offline), m.rec.Dir)
		if why := (root{dir: string(m.o.Offline)}).checkLasting(m.rec.Dir); why != nil {
			m.rec.volatile = true
			m.log.Warn("there is no disk for unsent changes, so closing a file waits for the server: keep this directory on a local disk", "why", why)
		}
	case !local.ReadOnly && spoolOption != spoolOff:
		m.owner, noSpool = m.o.Places.newSpool(spoolOption, &m.rec)
	}
	session.Dir, session.LocalUser, session.AwaitWatchers = dir, m.o.LocalUser, m.settle
	session.ServersChanged, session.OnRevoked = m.o.ServersChanged, m.o.Revoked
	session.WriteBack, session.OnLockLoss, session.Node = m.writeBack, m.noteLockLoss, m.o.Node
	if m.parked != nil {
		session.Predecessor = m.parked.Session()
	}
	localmount.Suit(&session, local)
	if m.fs, err = openFS(ctx, &m.rec, session); err != nil {
		return nil, err
	}
	m.orphans.losses = &m.fs.Session().Losses
	if noSpool != nil {
		m.log.Warn("there is no disk for unsent changes, so closing a file waits for the server: name a directory on a local disk with the mount option spool=DIR", "why", noSpool)
	}
	return local, nil
}

func openFS(ctx context.Context, r *record, o remote.Options) (*offline.FS, error) {
	return offline.Open(ctx, offline.Disk{Dir: r.Spool, KeyFile: r.KeyFile, Volatile: r.volatile}, o)
}

// sessionOptions returns the options that the mount's session shares with those that deliver orphans.
func (m *remoteMount) sessionOptions(readOnly bool) remote.Options {
	return remote.Options{
		IdleTimeout: func() time.Duration {
			if m.o.HasFailover() {
				return FailoverTimeout
			} else if m.o.Offline != "" {
				return laptopIdleTimeout
			}
			return 0
		},
		Dial: func(ctx context.Context) (net.Conn, error) {
			conn, err := m.o.Dial(ctx, readOnly)
			if store := client.StoreOf(conn); store != "" {
				m.store.CompareAndSwap(nil, &store)
			}
			return conn, err
		},
		Volume: m.o.Volume, Host: machineName(), Version: api.Version(), SinceBoot: host.Uptime, Log: m.log, MemoryScale: m.o.Scale,
	}
}

// attach delivers the orphans, and has the kernel mount the session.
func (m *remoteMount) attach(ctx context.Context, local *localmount.Options) (err error) {
	local.FS, local.Log, local.Shared = mountedFS{m.fs}, m.log, true
	local.Losses = mountedFS{m.fs}
	if local.Name == "" { // else fsname is among the options
		local.Name = m.o.Server
		if volume := cmp.Or(m.o.Volume, m.fs.Volume()); volume != "" { // unknown without the server
			local.Name += "/" + volume
		}
	}
	local.EntryTimeout, local.AttrTimeout, local.NegativeTimeout = kernelCacheTimeout, kernelCacheTimeout, kernelCacheTimeout
	local.Watched = func() bool { return true }
	m.rec.Source = local.Name
	if err := m.describeRestart(ctx, &local.Restart); err != nil && !m.rec.Laptop {
		return err
	}
	if parked := m.parked; parked != nil {
		m.parked = nil
		if err := m.resume(ctx, parked, local); err != nil {
			return err
		}
	}
	if m.rec.Identity, err = m.identify(ctx, m.fs.Session()); err != nil && !m.rec.Laptop { // a laptop mounts without its server
		return err
	}
	if m.owner != nil { // before the first write: no mount would deliver a spool without an identity
		if err := spool(m.rec.Spool).save(&m.rec); err != nil {
			return fsapi.Errorf(fsapi.IO, "prepare the spool: %w. Free some space, or mount with -o spool=off", err)
		}
	}
	if !local.ReadOnly && !m.rec.Laptop {
		waiting, cancel := context.WithTimeout(ctx, orphanWait)
		m.orphans.deliverAll(waiting, m.rec.Identity)
		cancel()
	}
	if m.o.BeforeMount != nil {
		if err := m.o.BeforeMount(ctx); err != nil {
			return err
		}
	}
	if m.server != nil {
		m.server.Start()
		return nil
	}
	server, err := localmount.Mount(*local)
	if err == nil {
		m.setServer(server, local)
	}
	return err
}

// identify asks the server for the mount's identity. Volume is 0 after an error.
func (m *remoteMount) identify(ctx context.Context, session *remote.FS) (id identity, err error) {
	id.User = m.o.User
	if id.Store, err = m.storeID(ctx); err == nil {
		id.Volume, err = volumeIdentity(ctx, session)
	}
	return id, err
}

func (m *remoteMount) storeID(ctx context.Context) (string, error) {
	if store := m.store.Load(); store != nil {
		return *store, nil
	}
	if m.o.StoreID == nil {
		return "", nil
	}
	return m.o.StoreID(ctx)
}

// watchOrphans delivers orphans until ctx ends.
func (m *remoteMount) watchOrphans(ctx context.Context) {
	id := m.rec.Identity
	for clock.Sleep(ctx, clock.Real, orphanScan) == nil {
		switch {
		case !m.fs.Session().Presence.Connected():
		case id.Volume == 0:
			id, _ = m.identify(ctx, m.fs.Session()) // tried again at the next scan
		default:
			m.orphans.deliverAll(ctx, id)
		}
	}
}

// releaseSpool removes the spool, or leaves it as an orphan. The session must be closed.
func (m *remoteMount) releaseSpool() {
	if m.owner != nil {
		spool(m.rec.Spool).removeIfEmpty(&m.rec)
		_ = m.owner.Close()
	}
}

// settle implements remote.Options.AwaitWatchers.
func (m *remoteMount) settle(ctx context.Context) error {
	if !m.mounted.Load() {
		return nil
	}
	return m.server.Settle(ctx)
}

// writeBack implements remote.Options.WriteBack.
func (m *remoteMount) writeBack(ctx context.Context) error {
	if !m.mounted.Load() {
		return nil
	}
	return m.server.WriteBack(ctx)
}

// notify reports a state to systemd, unless the mount is embedded.
func (m *remoteMount) notify(state string) {
	if !m.o.Embedded {
		sdnotify.Notify(state)
	}
}
