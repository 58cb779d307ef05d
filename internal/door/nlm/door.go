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

// door is the vfs.LockOwner.Door of NLM locks. The prefix "nfs:" attributes them to the NFS door.
const door = "nfs:nlm"

// Records is stable storage for small values. Implementations must be safe for concurrent use.
type Records interface {
	// PutSetting and DeleteSetting return when the change is durable.
	PutSetting(ctx context.Context, name string, value []byte) error
	DeleteSetting(ctx context.Context, name string) error
	// Settings calls fn for each record whose name starts with prefix, until fn returns false.
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
}

// Options configures a Door. Find, Reserve and Name are required.
type Options struct {
	// Find resolves a filehandle for the client that sent r. It may return fsapi.Stale, fsapi.BadHandle or
	// fsapi.Access.
	Find func(ctx context.Context, r *oncrpc.Request, filehandle []byte) (vfs.FS, fsapi.VolumeID, fsapi.Ino, error)
	// Reserve calls local.LockTable.Reserve for a volume. It may return nil if the volume no longer exists.
	Reserve func(volume fsapi.VolumeID, inodes map[fsapi.Ino]bool) (release func())
	// Records stores which hosts have locks. If nil, locks cannot be reclaimed after a restart.
	Records Records
	// Grace is the maximum length of the grace period.
	Grace time.Duration
	// Name is the host name that the server presents to clients.
	Name string
	// Elsewhere, if set, lets callbacks come from the node that a client has mounted. If the address local
	// belongs to another node, it returns that node's name and a dialer that connects from there. Otherwise
	// dial is nil.
	Elsewhere func(local netip.Addr) (dial func(ctx context.Context, address string) (net.Conn, error), name string)
	// Locate finds the port of an RPC program on a client. The default is oncrpc.Caller.Locate.
	Locate func(ctx context.Context, from oncrpc.Caller, network string, host netip.Addr, program, version uint32) (netip.AddrPort, error)

	Clock clock.Clock  // default: clock.Real
	Log   *slog.Logger // default: discard
}

// Limits on the state that clients can create.
const (
	maxHosts        = 1 << 14
	maxLocks        = 1 << 16 // locked ranges per host
	maxWaits        = 1 << 12 // blocked locks per host
	maxAsyncReplies = 256     // _RES calls in flight
)

// The record of a host without locks is deleted soon, because after a crash it would cause a needless grace
// period. It is not deleted at once, because every change costs a disk write. The host stays in memory for
// longer.
const (
	expireInterval = 5 * time.Second
	recordIdleTime = 10 * time.Second
	hostIdleTime   = 10 * time.Minute
)

// Door is the NLM and NSM server. It is safe for concurrent use.
type Door struct {
	o            Options
	seed         maphash.Seed
	ctx          context.Context // for background work; cancelled by Close
	cancel       context.CancelFunc
	tasks        sync.WaitGroup
	asyncReplies chan struct{} // semaphore for sendAsyncReply
	state        uint32        // this server's NSM state number
	grace        grace
	shares       shareTable
	grants       grantTable
	monitor      monitor
	ports        portCache

	mu         sync.Mutex
	closed     bool              // guarded by mu
	hosts      map[hostKey]*host // guarded by mu
	lastHostID uint32            // guarded by mu
}

// New returns a Door, which the caller must close. If hosts held locks when the server last stopped, New
// reserves those locks for the grace period.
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
	d := &Door{o: o, seed: maphash.MakeSeed(), asyncReplies: make(chan struct{}, maxAsyncReplies), hosts: map[hostKey]*host{}}
	d.ctx, d.cancel = context.WithCancel(context.Background())
	if o.Records != nil {
		if err := d.loadRecords(); err != nil {
			d.cancel()
			d.grace.end()
			return nil, err
		}
	}
	d.tasks.Go(d.expireLoop)
	return d, nil
}

// Start notifies the previous lock holders of the restart, and starts the grace period's timer. Call it once,
// when clients can reach the RPC programs.
func (d *Door) Start() {
	for _, h := range d.allHosts() {
		if h.recovered {
			d.spawn(func() { d.notify(h) })
		}
	}
	d.spawn(d.awaitGrace)
}

// spawn runs fn in a goroutine that Close waits for. It returns false without doing so if the door is closed.
func (d *Door) spawn(fn func()) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.closed {
		d.tasks.Go(fn)
	}
	return !d.closed
}

// Close records each host's locks for reclaiming, and then releases them. No call may be in flight.
func (d *Door) Close() error {
	d.mu.Lock()
	d.closed = true
	d.mu.Unlock()
	d.cancel()
	d.tasks.Wait()
	var errs []error
	for _, h := range d.allHosts() {
		h.mu.Lock()
		errs = append(errs, h.saveLocks())
		h.releaseAll()
		h.mu.Unlock()
	}
	d.grace.end()
	return errors.Join(errs...)
}

// Programs returns the RPC programs NLM and NSM.
func (d *Door) Programs() []oncrpc.Program { return programs(d.serve, d.serveMonitor) }

// Relaying returns NLM and NSM programs that forward all calls to the cluster's single Door.
func Relaying(to *oncrpc.Relay) []oncrpc.Program { return programs(to.Serve, to.Serve) }

func programs(locks, monitor func(context.Context, *oncrpc.Request) rpcmsg.AcceptStat) []oncrpc.Program {
	return []oncrpc.Program{
		{Number: nlm.Program, Lowest: nlm.Version1, Highest: nlm.Version4, Serve: locks},
		{Number: nlm.MonitorProgram, Lowest: nlm.MonitorVersion, Highest: nlm.MonitorVersion, Serve: monitor},
	}
}

// expireLoop removes idle hosts. It pauses during the grace period, when hosts have yet to reclaim their
// locks.
func (d *Door) expireLoop() {
	for clock.Sleep(d.ctx, d.o.Clock, expireInterval) == nil {
		if d.grace.active() {
			continue
		}
		for _, h := range d.allHosts() {
			if err := h.expireIfIdle(); err != nil && d.ctx.Err() == nil {
				d.o.Log.Warn("nlm: cannot delete the record of an idle host", "host", h.name, "err", err)
			}
		}
	}
}
