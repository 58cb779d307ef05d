package remote

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Options configures Open. Dial and SinceBoot are required.
type Options struct {
	// Dial opens a connection to the server, which may be a RoutedConn. After an error of kind Unauthorized, Access,
	// NotSupported or NotExist, calls fail instead of waiting.
	Dial func(ctx context.Context) (net.Conn, error)
	// IdleTimeout returns the timeout for a silent server; nil or 0: rpc.IdleTimeout. Make it shorter if Dial can fail over.
	IdleTimeout func() time.Duration
	Volume      string // "": the default one
	Host        string // this machine, for people
	Dir         string // where the volume is mounted, for people
	Version     string // of this program, for people
	// QuietDoor names a door that needs no notices of its own changes; "": none.
	QuietDoor string
	// SelectiveNotices limits Watch to inodes that were named in this FS's calls or their replies, which saves a server with
	// many clients most of its work. A ChangeUnknown resets that set to the open files, so a watcher must then drop
	// older cached state within two seconds.
	SelectiveNotices bool
	// LocalUser is shown as the owner of the user's files, where the session is a user's; nil: ids are those of the server.
	LocalUser *LocalUser
	// DirLeases lets the FS acknowledge changes in the directories that it has to itself before the server has them. They are durable only after a
	// sync, and Watch reports them late. It is for mounts: other doors promise that names are durable when they reply.
	DirLeases bool
	// ReplayBudget bounds the replay buffers of several FS together; nil: no shared limit.
	ReplayBudget *ReplayBudget
	// MemoryScale applies to the replay buffer, and to what is cached of names and small files; 0: 1.
	MemoryScale memory.Scale
	// Timeout is how long an unsent call waits for an unreachable server before it fails with fsapi.TimedOut; 0: no
	// limit. A mutation that was sent waits for its outcome.
	Timeout time.Duration
	// NoTimeout, where set, reports whether a call is exempt from Timeout.
	NoTimeout func(context.Context) bool
	// Soft, unless it is 0, is how long after the loss of the connection the FS goes away: until it has connected again,
	// calls fail at once with vfs.ErrAway. A change that failed so may have been made, and is not sent again.
	Soft time.Duration
	// Spool takes the changes that the session cannot deliver. If it is nil, Flush makes a file durable, and the unsynced
	// changes of other files are lost with the session.
	Spool Spool

	// IsExiting, if set, reports whether a calling process (vfs.Caller.Pid) is exiting. Its calls then stop waiting for the
	// server.
	IsExiting func(pid uint32) bool
	// DependsOnLock reports whether the calls of pid may depend on a lock that process took; nil: they may.
	DependsOnLock func(pid, process uint32) bool

	// AwaitWatchers, if set, blocks until the watchers have applied all earlier changes, or ctx ends.
	AwaitWatchers func(ctx context.Context) error
	// WriteBack, if set, passes the changes that a kernel holds of open files to this FS. The server asks for that before
	// a snapshot. It may be called concurrently, and must return when ctx ends.
	WriteBack func(ctx context.Context) error

	// Predecessor, unless it is 0, is the session of an earlier process of the same mount: see Succession.
	Predecessor fsapi.SessionID
	// OnLockLoss, if set, is called with the current session when locks have been lost or the session has been replaced, before
	// further locks are taken. It must not block.
	OnLockLoss func(fsapi.SessionID)
	// Node is message.Hello.Node.
	Node string

	// ServersChanged, where set, is called when Dial may have other servers to choose from: the server said so, or the FS has
	// connected and may have missed that. It must not block.
	ServersChanged func()
	// OnRevoked, where set, is called when the server has ended the session for good, as its credential was revoked. It must not block.
	OnRevoked func()

	// Yield is roam.Table.Yield of the doors that use the FS; nil: their clients never go on at another node.
	Yield func(ctx context.Context, a vfs.Arrival) (shared bool, err error)

	// ClosedWithVolume says that the caller closes the FS when the volume is deleted, which is thus no error to log.
	ClosedWithVolume bool

	// SinceBoot reads a monotonic clock that keeps running while the machine sleeps. Leases expire by it.
	SinceBoot func() time.Duration

	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

// RoutedConn is a connection for which the dialler chooses the volume. A volume has another name and number in each
// store that it moves to.
type RoutedConn struct {
	net.Conn
	Volume     string
	VolumeID   fsapi.VolumeID // 0: use the name
	MayBeStale bool           // the volume may have moved again: calls wait if it is missing
}

// FS is a volume of a server. Safe for concurrent use.
type FS struct {
	Presence Presence
	Unsaved  Unsaved
	Losses   Losses

	o              Options
	ctx            context.Context
	cancel         context.CancelFunc
	running        backgroundTasks
	watch          vfs.Watchers
	slots          slotTable
	abandoned      abandonedCalls
	volumeID       fsapi.VolumeID // 0: unknown; guarded by mu
	volumeCreated  time.Time      // zero: unknown; guarded by mu
	forReplay      bool           // see OpenReplaySession
	reclaimPending bool           // a reclaim was interrupted; only connect uses it

	mu             sync.Mutex
	link           *link           // nil: there is no connection; guarded by mu
	refused        error           // why the server rejects this client, or nil; guarded by mu
	linkChanged    chans.Broadcast // notified when link or refused change
	linked         atomic.Bool     // link is not nil
	volume         string          // guarded by mu
	session        fsapi.SessionID // guarded by mu
	epoch          int             // counts sessions; guarded by mu
	ackedLoss      uint64          // number of the newest lock loss that was applied; guarded by mu
	lostLockPids   []uint32        // the owner of each revoked lock; guarded by mu
	lastHandle     uint64          // guarded by mu
	files          map[uint64]*file
	dirs           map[uint64]*dir
	closing        map[uint64]chan struct{} // handles whose close is under way, each closed after it; guarded by mu
	lateCloses     *lateCloses              // nil: none; guarded by mu
	lazyDirs       map[*dir]struct{}        // open without a handle at the server; guarded by mu
	inodes         map[fsapi.Ino]*inode     // those that are open, locked, or have uncommitted writes; guarded by mu
	maxWriteNumber uint64                   // bounds the write numbers of forgotten inodes; guarded by mu

	replay            replayBuffer
	cache             cache
	prefetcher        prefetcher
	dirLease          dirLease
	welcome           atomic.Pointer[message.Welcome] // of the newest connection; nil: there was none
	lockHolders       lockHolders
	nfsClients        nfsClients
	lossReports       lossReports
	succession        atomic.Int32 // successionPending, successionBroken or 0
	endingSession     atomic.Bool  // Close ends the session: a connection that is lost then is not made again
	expectsSuccessor  atomic.Bool  // see Succession.Expect
	hasRoamingClients atomic.Bool  // message.Hello.HasRoamingClients
	cachedOpens       cachedOpens
	idMap             atomic.Pointer[idMap] // nil: ids are not translated
	revoked           atomic.Pointer[error] // the server has said that the credential has ended; nil: it has not

	testHookReply func(op uint16) // nil except in tests: called before a reply is applied
}

var _ vfs.FS = (*FS)(nil)

// Open connects to a server. It fails where that cannot be done at once; with Options.Soft only if the server refuses.
func Open(ctx context.Context, o Options) (*FS, error) { return newFS(o).start(ctx) }

func newFS(o Options) *FS {
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	if o.ServersChanged == nil {
		o.ServersChanged = func() {}
	}
	o.MemoryScale = min(cmp.Or(o.MemoryScale, 1), 1)
	fs := &FS{o: o, volume: o.Volume, files: map[uint64]*file{}, dirs: map[uint64]*dir{}, lazyDirs: map[*dir]struct{}{}, closing: map[uint64]chan struct{}{}, inodes: map[fsapi.Ino]*inode{}}
	fs.ctx, fs.cancel = context.WithCancel(context.Background())
	fs.Presence.fs, fs.Presence.away, fs.Unsaved.fs = fs, make(chan struct{}), fs
	fs.replay.init(fs)
	fs.cache.init(fs)
	fs.dirLease.init(fs)
	fs.Losses.fs, fs.prefetcher.fs = fs, fs
	fs.lockHolders.reset()
	return fs
}

func (fs *FS) start(ctx context.Context) (*FS, error) {
	o := &fs.o
	l, err := fs.connect(ctx)
	if err != nil {
		if o.Soft == 0 || isRefusal(err) || ctx.Err() != nil {
			fs.cancel()
			return nil, err
		}
		o.Log.Warn("waiting for the server: calls fail until it is there", "err", err)
		close(fs.Presence.away)
	}
	fs.running.Go(func() { fs.keepConnected(l) })
	fs.running.Go(fs.replay.run)
	if o.DirLeases {
		fs.running.Go(fs.dirLease.run)
	}
	return fs, nil
}

// has reports whether the server had a feature at the last connection.
func (fs *FS) has(f message.Features) bool {
	w := fs.welcome.Load()
	return w != nil && w.Features&f != 0
}

// Volume is the name of the volume; Options.Volume before the first connection.
func (fs *FS) Volume() string {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.volume
}

// Close has the server make everything durable, and ends the session. Where that is not done before ctx
// ends, the rest goes to the spool; without one, the error says what is lost. Nothing may be called after it.
func (fs *FS) Close(ctx context.Context) error {
	lost := fs.dirLease.shutdown(ctx)
	err := fs.replay.commitAll(ctx)
	isLeft := fs.expectsSuccessor.Load() || fs.Succession().Pending()
	if fs.endingSession.Store(true); err == nil && !isLeft && (fs.linked.Load() || fs.o.Timeout == 0) {
		bye, cancel := context.WithTimeout(ctx, 5*time.Second)
		_ = fs.call(bye, message.OpBye, &message.Empty{}, &message.Empty{}) // else the server ends the session when it is silent for long
		cancel()
	}
	fs.cancel()
	fs.running.Wait()
	fs.nfsClients.evictAll()
	defer fs.replay.releaseAll()
	if fs.Unsaved.spooled() {
		fs.Unsaved.handOver(fs.allInodes(), true, cmp.Or(lost, err, errors.New("the mount has ended")))
		return nil
	}
	return errors.Join(lost, err, fs.Losses.takeForSyncfs())
}

// Idle reports whether the FS has no handles, locks, NFSv4 clients or uncommitted changes, so that it can be closed
// without loss or delay.
func (fs *FS) Idle() bool {
	unknown := fs.dirLease.pending()
	unknown += fs.abandoned.count() + int(fs.nfsClients.count.Load()) + len(fs.lossReports.pending()) + int(fs.lossReports.copying.Load())
	fs.cachedOpens.mu.Lock()
	small := len(fs.cachedOpens.all)
	fs.cachedOpens.mu.Unlock()
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return unknown+small+len(fs.files)+len(fs.dirs)+len(fs.lazyDirs)+len(fs.closing)+len(fs.inodes) == 0
}

// Watch implements vfs.FS. fn gets a change that this FS made before that call returns, unless it changed file data or
// was deferred (Options.DirLeases).
func (fs *FS) Watch(fn func(fsapi.Change)) (stop func()) { return fs.watch.Add(fn) }
