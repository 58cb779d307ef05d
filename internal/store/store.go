package store

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/heat"
	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/metascrub"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/fuse/mounttab"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/backup"
	"github.com/strakefs/strake/internal/store/billing"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Options holds the configuration of a Store and its callbacks to the layers above.
type Options struct {
	Config config.Config
	Log    *slog.Logger
	// Asked prompts the user for the password. It is nil if there is no terminal.
	Asked keyring.KEK
	// Leader is set where other nodes can lead as well.
	Leader *Leader

	// Machine has the file system, the clock and the buckets. The zero value is the real machine.
	Machine datadir.Machine
	// WrapDrive is drives.Options.WrapDrive.
	WrapDrive func(drive.Drive) drive.Drive
	// TuneBlob and TuneUpkeep, which may be nil, change a layer's options before it is created. Simulations
	// make limits so small that they are reached.
	TuneBlob   func(*blob.Options)
	TuneUpkeep func(*upkeep.Options)

	// RollForward is drives.Options.RollForward for the store's data directory.
	RollForward func(ctx context.Context, n *datadir.Node, from []drive.Drive, after clock.Stamp, path func(meta.DriveRecord) string) error
	// SalvageBatches recreates, in a directory of lost+found, the files of batches that the metadata has gone on without. It adds
	// them to copies. No volume is open yet.
	SalvageBatches func(ctx context.Context, n *Store, batches kv.Source, dir string, copies SalvagedFiles) error
	// CheckDismiss is drives.Options.CheckDismiss for the open store.
	CheckDismiss func(context.Context, *Store, fsapi.DriveID) error
	// Repaired is called after a copy on a drive was repaired. drive is "" for the metadata in the data
	// directory.
	Repaired func(drive string)
	// OnOpen, OnDelete and OnReclaim are those of volumes.Options.
	OnOpen    func(context.Context, *local.Options) error
	OnDelete  func(context.Context, *volumes.Volume) error
	OnReclaim func(context.Context, fsapi.VolumeID) error
}

// Leader gives a Store access to one term in which this node leads several voters.
type Leader struct {
	drives.Voter
	Engine kv.Engine // replicated, and writable until the term ends
	Clock  clock.Clock
	// OpenNode replaces datadir.Node.Open.
	OpenNode func(context.Context, *datadir.Node, datadir.Mode) error
	// Leave ends the term, and closes Engine.
	Leave func() error
	// Confirm checks that the term has not ended.
	Confirm func(context.Context) error
	// After is meta.Options.MinTime, and Apart blob.Options.MinNodes.
	After func() time.Time
	Apart func(tier string) int
	// StepDown asks another voter to take over, and reports whether one will. hadRoom: the disk was
	// not full when the term began.
	StepDown func(why error, hadRoom bool) bool
	// Voters returns the number of voters.
	Voters func() int
	// Term returns the number of the term.
	Term func() uint64
	// Stepped is age.Options.Stepped.
	Stepped time.Duration
}

// Store is an open store: every layer below the doors. OpenMeta, OpenData and OpenVolumes fill its
// fields, in that order; afterwards they do not change. Only the code that wires a process should hold
// a Store. Other packages take the layers that they call.
type Store struct {
	datadir.Node
	Started     time.Time
	Incarnation identity.Incarnation // with which this process marks the drives that it opens
	Trace       *trace.Log
	Metrics     *telemetry.Registry
	Budget      *local.Budget
	Outages     *local.Outages
	Sessions    atomic.Pointer[session.Server] // nil while no remote mounts are served

	Engine       kv.Engine
	SharedEngine datadir.SharedEngine // Engine, if it is in a bucket or in TiKV and this server writes it
	Follower     *Follower            // nil: this server writes
	Space        *space.Budget
	Meta         *meta.Store
	Users        *iam.Table

	Drives       *drives.Table
	DriveManager *drives.Manager
	Damage       *damage.Register
	Blob         *blob.Store
	Tally        *redundancy.Tally
	Backups      *backup.Manager
	MetaScrub    *metascrub.Scrubber
	Upkeep       *upkeep.Upkeep
	Billing      *billing.Ledger

	Volumes *volumes.Table
	Access  *access.Checker
	Tokens  *tokens.Table
	Shares  *tokens.Shares

	o         Options
	heat      *heat.Table
	intents   intentState
	openedSeq kv.Seq      // the last batch before this process
	openedAt  clock.Stamp // of the embedded metadata, before this process changed it

	takeOverDue bool // a full bucket has put off Node.TakeOver; owned by FlushLog

	background sync.WaitGroup
	ctx        context.Context    // of the background; nil before Start
	stop       context.CancelFunc // ends the background
}

// New returns a store with nothing open. If opening it fails, call CloseLayers.
func New(o Options) *Store {
	n := &Store{
		o: o, Node: datadir.NewOn(o.Machine, o.Config, o.Log), Started: time.Now(), Incarnation: identity.NewIncarnation(),
		Trace: trace.NewLog(), Metrics: telemetry.NewRegistry(), Budget: local.NewBudget(o.Config.MemorySizes().Dirty),
	}
	n.PasswordPrompt, n.Outages = o.Asked, newOutages(n)
	if o.Leader != nil {
		n.Clock = o.Leader.Clock
	}
	return n
}

// IsShared reports whether the metadata is in a bucket or in TiKV, from where any machine can take it over.
func (n *Store) IsShared() bool { return n.o.Leader == nil && n.Shared != nil }

// HasVoters reports whether other nodes can lead as well.
func (n *Store) HasVoters() bool { return n.o.Leader != nil }

// OpenMeta opens the data directory, the keyring, the metadata and the users.
func (n *Store) OpenMeta(ctx context.Context, mode datadir.Mode) (err error) {
	if n.Config.Engine.ReadOnly && !mode.Follows() {
		return fsapi.Errorf(fsapi.ReadOnly,
			"engine.read_only is set, and this would take %s over from the server that writes: give another configuration",
			n.Config.Engine.URL)
	}
	if l := n.o.Leader; l != nil {
		err = l.OpenNode(ctx, &n.Node, mode)
	} else if err = n.Open(ctx, mode); n.Config.Engine.Bucket() && mode == datadir.OpenOrCreate {
		err = drives.ReportStart(n.Config.Engine.URL, err)
	}
	if err != nil {
		return err
	}
	if err := n.openEngine(ctx, mode); err != nil {
		return err
	}
	n.openedSeq = n.Engine.LastSeq()
	if err := n.noteStamp(); err != nil {
		return err
	}
	n.Space = n.newSpace()
	o := meta.Options{Clock: n.Clock, Uptime: host.Uptime, CheckDiskSpace: n.Space.MetaFull, DefaultVolume: n.Config.Volume.Name, Grace: n.Config.GC.Grace}
	o.ServerUser = meta.Ownership{Uid: uint32(os.Geteuid()), Gid: uint32(os.Getegid())}
	if n.Machine.Uptime != nil {
		o.Uptime = n.Machine.Uptime
	} else {
		o.Boot = host.BootID()
	}
	o.DriveLeaving = func(rec meta.DriveRecord) bool {
		return drives.WantedState(rec).Leaving() || n.Drives != nil && n.Drives.Set.Withheld(rec.ID) // see Manager.Bar
	}
	o.ReadCacheBytes = int(n.Config.Buffer(meta.DefaultReadCacheBytes, 1<<20))
	if l := n.o.Leader; l != nil {
		o.MinTime, o.Stepped = l.After(), l.Stepped
	}
	openMeta := meta.Open
	if n.Follower != nil {
		openMeta = meta.OpenReadOnly
	}
	if n.Meta, err = openMeta(ctx, n.Engine, o); err != nil {
		return err
	}
	n.Users, err = iam.Open(ctx, n.Meta, n.Keys.StoreKey(), n.Clock)
	return err
}

func (n *Store) openEngine(ctx context.Context, mode datadir.Mode) error {
	if l := n.o.Leader; l != nil {
		n.Engine = l.Engine
		n.OnClose(l.Leave)
		return nil
	}
	open := n.Pebble
	if mode.Follows() {
		open = n.openFollower
	} else if n.IsShared() {
		open = n.bucketEngine
	} else if err := n.RefuseLost(); err != nil {
		return err
	}
	e, err := open(ctx)
	if errors.Is(err, syscall.ENOSPC) {
		return fsapi.Errorf(fsapi.NoSpace,
			"the disk of %s is full, and the metadata needs room to start: free some space there, and start again (%w)", n.Dir.Path, err)
	}
	if err != nil {
		return err
	}
	n.Engine = e
	n.OnClose(n.closeEngine)
	return nil
}

// bucketEngine opens shared metadata, taking it over from the server that has it.
func (n *Store) bucketEngine(ctx context.Context) (kv.Engine, error) {
	e, err := n.OpenSharedEngine(ctx)
	if err != nil {
		return nil, err
	}
	n.SharedEngine = e
	if err := n.redoBatches(ctx, e); err != nil {
		return nil, errors.Join(err, e.Close())
	}
	if err = e.Sync(ctx); err == nil { // fails if a full bucket has deferred the engine's own takeover
		err = n.intents.batches.Trim()
	}
	if err == nil {
		err = n.TakeOver(ctx)
	}
	if n.takeOverDue = fsapi.FailureOf(err) == fsapi.FailureFull; err != nil && !n.takeOverDue {
		return nil, errors.Join(err, e.Close())
	}
	return e, nil
}

// noteStamp keeps the stamp of embedded metadata before this start changes it.
func (n *Store) noteStamp() error {
	if n.o.Leader != nil || n.IsShared() {
		return nil
	}
	s, err := n.Engine.Snapshot()
	if err != nil {
		return err
	}
	n.openedAt = s.Stamp()
	return s.Close()
}

// OpenData opens the drives, the blob store on them, and upkeep. nodes reaches the drives of other
// machines. It returns drives.ErrReopen if the metadata was rolled forward.
func (n *Store) OpenData(ctx context.Context, mode datadir.Mode, nodes drives.Nodes) (err error) {
	if err := n.openDrives(ctx, mode, nodes); err != nil {
		return err
	}
	n.Drives.Guard.RepairKeyring(ctx)
	n.heat = n.newHeat()
	n.Damage = n.openDamage(ctx)
	sizes := n.Config.MemorySizes()
	o := blob.Options{
		Index: n.Meta, Keys: n.blobKeys(), Drives: n.Drives.Set, Speeds: n.Drives.Speeds, BlockFrames: n.Keys.BlockFrames,
		CacheBytes: sizes.Chunks, SegmentBytes: sizes.Segment, JournalMaxBytes: int(n.Config.Journal.Max),
		InlineMaxBytes: int(n.Config.Write.Inline), Workers: sizes.Workers, PrefetchBytes: sizes.Prefetch, MaxImages: segmentBuffers(&n.Config),
		ShardBufferBytes: n.Config.Buffer(blob.DefaultShardBufferBytes, 16<<20), ErasureBytes: n.Config.Buffer(erasure.DefaultMemory, 4<<20),
		Clock: n.Clock, Log: n.Log, AwaitDrive: n.Drives.AwaitArrival, OnBadPart: n.noteBadCopy, IsDamaged: n.Damage.Has,
		MayReturn: drives.MayReturn(n.Drives), Heat: n.heat, OnTierFull: n.onTierFull, JournalFull: n.Space.JournalFull,
		DurableSeq: func() uint64 { return uint64(n.Engine.DurableSeq()) },
		AdmitWrite: func(ctx context.Context) error { return n.Upkeep.AdmitWrite(ctx) },
		StagingCopy: func(want []fsapi.CopySpec, plain int64) (fsapi.CopySpec, bool) {
			return n.Upkeep.Uploads.StagingCopy(want, plain)
		},
	}
	backups := backup.Options{
		Node: &n.Node, Engine: n.Engine, Meta: n.Meta, Drives: n.Drives, Space: n.Space, Shared: n.SharedEngine, Follower: n.Follower != nil,
		Sync: func(ctx context.Context) error { return n.Volumes.Sync(vfs.WithRetries(ctx)) },
	}
	if l := n.o.Leader; l != nil {
		o.MinNodes, o.Node, backups.Term = l.Apart, l.Position(), l.Term
	}
	if cluster, ok := nodes.(interface{ WorkerPool() blob.WorkerPool }); ok {
		o.WorkerPool = cluster.WorkerPool()
	}
	if n.o.TuneBlob != nil {
		n.o.TuneBlob(&o)
	}
	if n.Blob, err = blob.New(o); err != nil {
		return err
	}
	n.OnClose(n.Blob.Close)
	n.followShare()
	n.Tally = n.newTally()
	backups.Tally = n.Tally
	backups.PackJournal = func(ctx context.Context) { n.Upkeep.PackLocal(ctx) } // upkeep is created later
	backups.Points = func(tier string) []meta.CompletePoint { return n.Upkeep.Points.Kept(tier) }
	n.Backups = backup.New(backups)
	n.MetaScrub = n.newMetaScrubber()
	n.Billing = billing.NewLedger(n.Meter, n.Meta, n.Engine.LastSeq, n.Clock)
	n.Billing.Shared = n.SharedEngine
	if n.Upkeep, err = n.newUpkeep(); err != nil {
		return err
	}
	n.DriveManager.Attach(n.Upkeep, n.Tally)
	return nil
}

func (n *Store) openDrives(ctx context.Context, mode datadir.Mode, nodes drives.Nodes) (err error) {
	o := drives.Options{
		Node: &n.Node, Meta: n.Meta, Engine: n.Engine, Space: n.Space, Trace: n.Trace, Nodes: nodes, WrapDrive: n.o.WrapDrive,
		Started: n.Started, OpenedAt: n.openedAt, Incarnation: n.Incarnation, Shared: n.IsShared(), Follower: n.Follower != nil,
		CheckDismiss: func(ctx context.Context, id fsapi.DriveID) error { return n.o.CheckDismiss(ctx, n, id) },
		NodesNeeded:  func(want []fsapi.CopySpec, tier string) int { return blob.NodesNeeded(n.Blob, want, tier) },
		TookOver: func(why string) {
			if n.Backups != nil {
				n.Backups.NewEpoch(why)
			}
		},
		RollForward: func(ctx context.Context, from []drive.Drive, after clock.Stamp, path func(meta.DriveRecord) string) error {
			return n.o.RollForward(ctx, &n.Node, from, after, path)
		},
	}
	if l := n.o.Leader; l != nil {
		o.Voter = &l.Voter
	}
	if n.SharedEngine != nil {
		o.CheckFence = n.SharedEngine.CheckFence
	}
	if n.DriveManager, err = drives.New(ctx, o); err != nil {
		return err
	}
	n.Drives = n.DriveManager.Table
	n.Drives.Set.ProbeInherited = n.Config.Engine.Bucket()
	return n.DriveManager.Open(ctx, mode)
}

// OpenVolumes opens the volumes, and the tokens and links that give access to them.
func (n *Store) OpenVolumes(ctx context.Context, mode datadir.Mode) error {
	o := volumes.Options{
		Config: &n.Config, Keys: n.Keys, Engine: n.Engine, Meta: n.Meta, Drives: n.Drives, Blob: n.Blob, Upkeep: n.Upkeep, Backups: n.Backups,
		Budget: n.Budget, Trace: n.Trace, Clock: n.Clock, Log: n.Log, Shared: n.IsShared(), Follower: n.Follower != nil, RenewKeys: n.Follower.renewKeys,
		Sessions: n.Sessions.Load, Context: n.Context, Go: n.background.Go, OnOpen: n.configureVolume, OnDelete: n.o.OnDelete, OnReclaim: n.reclaimVolume,
	}
	if l := n.o.Leader; l != nil {
		o.Confirm = l.Confirm
	}
	if !mode.IsTool() { // a tool has no health loop that would bring a drive back
		o.Outages = n.Outages
	}
	o.HasMounts = len(mounttab.In(n.Dir.Path).List()) > 0
	n.Volumes = volumes.New(o)
	umask, err := config.UmaskBits(n.Config.Users.Umask)
	if err != nil {
		return err
	}
	n.Access = access.New(n.Volumes, n.Config.Volume.Name, access.WithUsers(n.Users), access.WithUmask(umask))
	n.Tokens, err = tokens.Open(ctx, tokens.Options{
		Meta: n.Meta, Users: n.Users, Access: n.Access, Volumes: n.Volumes, Renumbered: n.Volumes.Numbers.Current,
		DefaultVolume: n.Config.Volume.Name, Follower: n.Follower != nil, Ages: n.Meta.Ages, Clock: n.Clock, Log: n.Log,
	})
	if err != nil {
		return err
	}
	if n.Shares, err = tokens.OpenShares(ctx, n.Tokens, n.Volumes.Feed()); err != nil {
		return err
	}
	if err := n.openVolumesWithIntents(ctx, mode); err != nil {
		return err
	}
	if mode == datadir.OpenOrCreate && !n.Drives.Guard.ReadOnly() {
		n.beginRun(ctx)
	}
	return nil
}

// Start prepares the metadata backups and begins the background context, which only Close ends.
// The caller then starts the loops with Run.
func (n *Store) Start(ctx context.Context) error {
	n.ctx, n.stop = context.WithCancel(context.WithoutCancel(ctx))
	if err := n.Backups.Start(n.DriveManager.Restored); err != nil {
		return err
	}
	n.Drives.ExpectArrivals()
	if n.intents.batches != nil { // it must outlast a takeover, unlike the WriterLoops
		n.Run(n.ctx, "intent log", n.logLateBatches)
	}
	return nil
}

// Context returns the context of the background loops. It is nil before Start, and so in offline tools.
func (n *Store) Context() context.Context { return n.ctx }

// Run starts a loop that Close waits for. ctx must be derived from Context.
func (n *Store) Run(ctx context.Context, name string, loop func(context.Context) error) {
	n.background.Go(func() {
		if err := loop(ctx); err != nil && ctx.Err() == nil {
			n.Log.Error("a background loop ended", "loop", name, "err", err)
		}
	})
}

// logFlushInterval bounds how long an acknowledged but unsynced namespace operation stays only in the page
// cache.
const logFlushInterval = time.Second

// bucketFlushInterval replaces it where the log is in a bucket, which charges by the request. Until the flush,
// the operation is only in this process's memory.
const bucketFlushInterval = 5 * time.Second

// logInterval returns how often FlushLog syncs the log.
func (n *Store) logInterval() time.Duration {
	if n.Config.Engine.Bucket() {
		return bucketFlushInterval
	}
	return logFlushInterval
}

// FlushLog syncs the metadata log periodically, for clients that do not fsync. It logs the start and the end
// of a failure once. It returns when ctx ends or the engine is fenced; after that no loop that writes should
// go on.
func (n *Store) FlushLog(ctx context.Context) {
	failing, every := false, n.logInterval()
	for waited := time.Duration(0); ; {
		if clock.Sleep(ctx, clock.Aligned(n.Clock), logFlushInterval) != nil {
			return
		}
		err := n.Engine.Stats().Failure
		waited += logFlushInterval
		tried := waited >= every
		if tried {
			waited = 0
			if n.Engine.DurableSeq() < n.Engine.LastSeq() || n.takeOverDue {
				err = n.Engine.Sync(ctx)
			}
			if err == nil && n.takeOverDue {
				err = n.TakeOver(ctx)
				n.takeOverDue = err != nil
			}
		}
		switch {
		case ctx.Err() != nil:
			return
		case err == nil && !tried:
			continue // no write was tried, so a failure may persist
		case errors.Is(err, fsapi.Fenced):
			if n.o.Leader == nil {
				n.Log.Warn("this server is read-only now; a restart takes the store back")
			}
			return
		case err != nil && !failing:
			n.Log.Error("the metadata log cannot be written: changes are refused until it can", "err", err)
		case err == nil && failing:
			n.Log.Info("the metadata log is writable again")
		}
		failing = err != nil
	}
}

// Fenced returns an error if another server is known to have taken the store over. This one then answers from
// its caches and writes nothing.
func (n *Store) Fenced() error {
	if err := n.Engine.Stats().Failure; errors.Is(err, fsapi.Fenced) {
		return err
	}
	return nil
}

// Close writes everything back, stops the loops, updates the metadata backups and closes every layer.
func (n *Store) Close(ctx context.Context) error {
	errs := []error{n.Volumes.Close(ctx)}
	if n.stop != nil {
		if n.o.Leader == nil || n.Fenced() == nil { // else the next leader uploads them
			n.Upkeep.UploadHeld(ctx)
		}
		if n.o.Leader == nil && n.Follower == nil && !n.Drives.Guard.ReadOnly() {
			errs = append(errs, meta.SaveDateCorrection(ctx, n.Meta, 0))
		}
		n.stop()
		n.background.Wait()
	}
	n.Drives.Guard.Close(ctx)
	errs = append(errs, n.Backups.Stop(ctx, n.o.Leader == nil || n.Fenced() == nil)) // else the next leader updates the copies
	return errors.Join(append(errs, n.CloseLayers())...)
}
