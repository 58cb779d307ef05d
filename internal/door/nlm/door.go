package nlm

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

// door is the name in the owners of locks. What begins with "nfs:" counts as the NFS door's.
const door = "nfs:nlm"

// Records are small values that survive restarts. Safe for concurrent use.
type Records interface {
	// PutSetting and DeleteSetting return when the change is durable.
	PutSetting(ctx context.Context, name string, value []byte) error
	DeleteSetting(ctx context.Context, name string) error
	// Settings calls fn for all whose names begin with prefix, until it returns false.
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
}

// Options of New. Find, Reserve and Name must be set.
type Options struct {
	// Find is the file of a filehandle, for the client that sent it: fsapi.Stale,
	// fsapi.BadHandle, fsapi.Access.
	Find func(ctx context.Context, r *oncrpc.Request, filehandle []byte) (vfs.FS, fsapi.VolumeID, fsapi.Ino, error)
	// Reserve is local.LockTable.Reserve of a volume; release may be nil where that is gone.
	Reserve func(volume fsapi.VolumeID, inodes map[fsapi.Ino]bool) (release func())
	// Records tell which hosts have locks; nil: nobody can reclaim any after a restart.
	Records Records
	// Grace is how long clients have for that, at most.
	Grace time.Duration
	// Name is that of this machine, for clients.
	Name string
	// Elsewhere is the machine that has an address, by which clients know the server, and a way to
	// call them from there; dial is nil where that is this machine, or nobody knows. Nil: always.
	Elsewhere func(local netip.Addr) (dial func(ctx context.Context, address string) (net.Conn, error), name string)
	// Locate finds a program on a client; nil: oncrpc.Caller.Locate.
	Locate func(ctx context.Context, from oncrpc.Caller, network string, host netip.Addr, program, version uint32) (netip.AddrPort, error)

	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

// Bounds of what clients can make the server keep.
const (
	maxHosts = 1 << 14
	maxLocks = 1 << 16 // ranges that a host has locked
	maxWaits = 1 << 12 // locks that a host waits for
	maxCalls = 256     // results that are being sent by calls
)

// Hosts without locks are forgotten. Their records go soon, for a crash would reserve locks that
// nobody had, but not at once: each costs a write to the disk.
const (
	tendEvery  = 5 * time.Second
	recordTime = 10 * time.Second
	idleTime   = 10 * time.Minute
)

// Door answers calls. Safe for concurrent use.
type Door struct {
	o       Options
	seed    maphash.Seed
	ctx     context.Context // of what runs besides calls
	cancel  context.CancelFunc
	tasks   sync.WaitGroup
	calls   chan struct{} // has a value for each result that is being sent
	state   uint32        // of this server's status monitor
	grace   grace
	shares  shares
	grants  grants
	monitor monitor
	places  places

	mu     sync.Mutex
	closed bool              // guarded by mu
	hosts  map[hostKey]*host // guarded by mu
	last   uint32            // number of the newest host; guarded by mu
}

// New makes a door. Where hosts had locks when the server ended, it reserves them and tells the
// hosts. Close ends it.
func New(o Options) (*Door, error) {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.Locate == nil {
		o.Locate = func(
			ctx context.Context, from oncrpc.Caller, network string, host netip.Addr, program, version uint32,
		) (netip.AddrPort, error) {
			return from.Locate(ctx, network, host, program, version)
		}
	}
	d := &Door{o: o, seed: maphash.MakeSeed(), calls: make(chan struct{}, maxCalls), hosts: map[hostKey]*host{}}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	if o.Records != nil {
		if err := d.recall(); err != nil {
			d.cancel()
			d.grace.end()
			return nil, err
		}
	}
	d.tasks.Go(d.tend)
	return d, nil
}

// Start tells clients that the server was restarted, where they had locks. It is to be called
// once, when they can reach the programs.
func (d *Door) Start() {
	for _, h := range d.all() {
		if h.had {
			d.run(func() { d.notify(h) })
		}
	}
	d.run(d.awaitGrace)
}

// run starts a goroutine; false where the door is closed.
func (d *Door) run(fn func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.tasks.Go(fn)
	}
	return !d.closed
}

// Close notes who has which locks, and gives them back. No call may be under way.
func (d *Door) Close() error {
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	d.cancel()
	d.tasks.Wait()
	var errs []error
	for _, h := range d.all() {
		h.mu.Lock()
		errs = append(errs, h.part())
		h.free()
		h.mu.Unlock()
	}
	d.grace.end()
	return errors.Join(errs...)
}

// Programs are the lock manager and the status monitor.
func (d *Door) Programs() []oncrpc.Program { return programs(d.serve, d.serveMonitor) }

// Relaying are the same programs on a node that passes their calls to the one Door of its cluster.
func Relaying(to *oncrpc.Relay) []oncrpc.Program { return programs(to.Serve, to.Serve) }

func programs(locks, monitor func(context.Context, *oncrpc.Request) rpcmsg.AcceptStat) []oncrpc.Program {
	return []oncrpc.Program{
		{Number: nlm.Program, Lowest: nlm.Version1, Highest: nlm.Version4, Serve: locks},
		{Number: nlm.MonitorProgram, Lowest: nlm.MonitorVersion, Highest: nlm.MonitorVersion, Serve: monitor},
	}
}

// tend forgets hosts that have had no locks for a while.
func (d *Door) tend() {
	for clock.Sleep(d.ctx, d.o.Clock, tendEvery) == nil {
		if d.grace.on() {
			continue
		}
		for _, h := range d.all() {
			if err := h.forget(); err != nil && d.ctx.Err() == nil {
				d.o.Log.Warn("nlm: the record of a host without locks stays", "host", h.name, "err", err)
			}
		}
	}
}
