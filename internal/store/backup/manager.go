package backup

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// Options are what a Manager uses. All are required unless noted.
type Options struct {
	Node   *datadir.Node // with its keyring open
	Engine kv.Engine
	Meta   *meta.Store
	Drives *drives.Table
	Space  *space.Budget
	Tally  *redundancy.Tally

	// Shared is the engine, if the metadata is in a bucket or in TiKV and this server writes it.
	Shared datadir.SharedEngine
	// Follower says that another server writes the metadata.
	Follower bool
	// Term returns the leader's term. It is nil where no other node can lead.
	Term func() uint64
	// Sync makes everything durable that was written to the volumes.
	Sync func(context.Context) error
	// PackJournal is checkpoint.Options.PackFrames.
	PackJournal func(context.Context)
	// Points returns the complete points that the drives of a tier must stay able to restore. It must be fast. May be nil.
	Points func(tier string) []meta.CompletePoint
}

// Manager keeps the copies of the metadata and the keyring up to date: on the drives, in the places of
// backup.to, and in a shared engine. Safe for concurrent use once started.
type Manager struct {
	o         Options
	copies    copier // nil before Start
	ages      copyAges
	taking    chan struct{} // holds a token during Take, and while a bucket is put to use
	archiving sync.Mutex    // held during Archive

	salvaging sync.Mutex
	salvaged  []byte // the last keyring that salvageKeys has handled; guarded by salvaging

	mu    sync.Mutex
	open  map[string]drive.Drive // by place; guarded by mu
	errs  map[string]error       // why a place is not open; guarded by mu
	ended bool                   // no place may be opened any more; guarded by mu
}

// New returns a Manager that is not started. Take and Dump work without Start.
func New(o Options) *Manager {
	return &Manager{o: o, taking: make(chan struct{}, 1), open: map[string]drive.Drive{}, errs: map[string]error{}}
}

// Start prepares Run, Flush, Renew and Status. restored says that the metadata was restored since it
// was last served, so that the copies begin a new history.
func (b *Manager) Start(restored bool) (err error) {
	if b.copies, err = b.newCopier(restored); err == nil {
		b.startMirror()
	}
	return err
}

func (b *Manager) newCopier(restored bool) (copier, error) {
	switch {
	case b.o.Follower:
		return noCopies{func() checkpoint.Status { return checkpoint.Status{Seq: b.o.Engine.LastSeq(), HasBase: true} }}, nil
	case b.o.Drives.Guard.Hold() != nil:
		return noCopies{func() checkpoint.Status { return checkpoint.Status{} }}, nil
	}
	o := b.shipperOptions(b.Places)
	o.Consumed = func(seq kv.Seq) { b.o.Engine.Abridge(seq, meta.IsChangesKey) } // the change feed reads no more than that
	s, err := checkpoint.New(o)
	if err != nil {
		return nil, err
	}
	if restored {
		s.RequestNewEpoch("the metadata was restored")
	}
	if b.o.Shared != nil {
		return &sharedCopies{engine: b.o.Shared, shipper: s, hasPlaces: b.hasPlaces, clock: b.o.Node.Clock}, nil
	}
	return s, nil
}

// hasPlaces reports whether a backup place is configured, or an open drive takes a copy. It does no I/O.
func (b *Manager) hasPlaces() bool {
	return len(b.o.Node.Config.Backup.To) > 0 || len(b.o.Drives.BackupDrives()) > 0
}

// shipper returns what writes the copies on drives and backup places. It is nil before Start, and in a read-only store.
func (b *Manager) shipper() *checkpoint.Shipper {
	switch c := b.copies.(type) {
	case *checkpoint.Shipper:
		return c
	case *sharedCopies:
		return c.shipper
	}
	return nil
}

// Started reports whether Start has succeeded.
func (b *Manager) Started() bool { return b.copies != nil }

// Run copies changes until ctx ends.
func (b *Manager) Run(ctx context.Context) error { return b.copies.Run(ctx) }

func (b *Manager) unwrittenPins(ctx context.Context) ([]string, error) {
	return drives.UnwrittenPins(ctx, b.o.Meta)
}

// ReleasePins is checkpoint.Shipper.ReleasePins. It does nothing before Start, or without copies.
func (b *Manager) ReleasePins(ctx context.Context) error {
	if err := drives.ReleaseUnwrittenPins(ctx, b.o.Meta); err != nil {
		return err
	}
	if s := b.shipper(); s != nil {
		return s.ReleasePins(ctx)
	}
	return nil
}

// Flush brings every copy up to date.
func (b *Manager) Flush(ctx context.Context) error { return b.copies.Flush(ctx) }

// FlushAny is like Flush, but succeeds if some place, or a shared engine, has all metadata. Status names the others.
func (b *Manager) FlushAny(ctx context.Context) error {
	seq := b.o.Engine.LastSeq()
	err := b.Flush(ctx)
	switch {
	case err == nil || ctx.Err() != nil:
	case b.o.Shared == nil && drives.Copied(b.Status()):
		return nil
	case b.o.Shared != nil && b.o.Shared.DurableSeq() >= seq:
		return b.o.Shared.Stats().Failure // it may have been fenced
	}
	return err
}

// packTimeout bounds PackJournal.
const packTimeout = 5 * time.Second

// PackJournal may precede a Flush that need not be fast. It packs a journal that is large enough for that, so that the
// copies need not carry its frames.
func (b *Manager) PackJournal(ctx context.Context) {
	if _, onDrives := b.copies.(*checkpoint.Shipper); onDrives && b.o.Space.JournalBytes(ctx) > int64(b.o.Node.Config.Backup.Group)/4 {
		ctx, cancel := context.WithTimeout(ctx, packTimeout)
		defer cancel()
		b.o.PackJournal(ctx)
	}
}

// Renew writes a full checkpoint, after which no restore reads older metadata.
func (b *Manager) Renew(ctx context.Context) error { return b.copies.ReplaceLog(ctx) }

// Status reports how far each copy is. It is zero before Start.
func (b *Manager) Status() checkpoint.Status {
	if !b.Started() {
		return checkpoint.Status{}
	}
	return b.copies.Status()
}

// Rewrite replaces every copy with a new checkpoint. Before Start, it is a CopyAfterTool.
func (b *Manager) Rewrite(ctx context.Context, why string) error {
	if !b.Started() {
		return b.CopyAfterTool(ctx, true)
	}
	b.copies.RequestNewEpoch(why)
	return b.Flush(ctx)
}

// NewEpoch starts a new history of copies, because those on a drive cannot be continued. It does nothing before Start.
func (b *Manager) NewEpoch(why string) {
	if b.Started() {
		b.copies.RequestNewEpoch(why)
	}
}

// Seq is the newest batch that every drive has; 0 before Start.
func (b *Manager) Seq() uint64 { return uint64(b.Status().Seq) }

// Stop ends the copying, after Run has returned. With flush it first updates the copies on all drives
// that respond. It does nothing before Start.
func (b *Manager) Stop(ctx context.Context, flush bool) (err error) {
	if !b.Started() {
		return nil
	}
	if flush {
		err = b.flushAtStop(ctx)
	}
	b.copies.Close()
	return err
}

func (b *Manager) flushAtStop(ctx context.Context) error {
	c, shared := b.copies.(*sharedCopies)
	if !shared {
		return b.o.Drives.Closing.CopyMeta(ctx, b.copies, b.Places)
	}
	if err := c.engine.Sync(ctx); err != nil || !b.hasPlaces() {
		return err
	}
	if err := b.o.Drives.Closing.CopyMeta(ctx, c.shipper, b.Places); err != nil { // nothing is lost: the engine has it
		b.o.Node.Log.Warn("the copies of the metadata on drives and in backups are out of date: the next start updates them", "err", err)
	}
	return nil
}

// Places returns the drives and backup places that take copies of the metadata.
func (b *Manager) Places() []drive.Drive {
	list := b.all()
	if !b.o.Follower {
		list = append(b.o.Drives.BackupDrives(), list...)
	}
	return b.o.Drives.Closing.Responsive(list)
}

// shipperOptions configures a shipper that copies the metadata to drives.
func (b *Manager) shipperOptions(drives func() []drive.Drive) checkpoint.Options {
	c := &b.o.Node.Config.Backup
	var epochs checkpoint.Epochs
	if b.o.Term != nil {
		epochs = copyEpoch{b.o.Meta, b.o.Term}
	}
	return checkpoint.Options{
		Epochs: epochs, AbandonedEpoch: b.o.Drives.Guard.PreservedEpoch,
		Engine: b.o.Engine, Drives: drives, StoreKey: b.o.Node.Keys.StoreKey(), IsCounter: meta.IsCounter, Keyring: b.o.Node.Keys.Bytes,
		IsFrame: meta.IsJournalKey, IsRoutine: isRoutine, PackFrames: b.o.PackJournal,
		GroupBytes: int64(c.Group), GroupAge: c.Age, CheckpointBytes: int64(c.Checkpoint),
		HistoryAge: c.Keep, AbandonedAge: checkpoint.DefaultAbandonedAge, Ages: b.o.Meta.Ages,
		UnwrittenPins: b.unwrittenPins, IsMark: meta.IsPointMark, Keep: b.keptStates,
		MaxHistoryBytes: int64(c.KeepBytes), MinHistoryCheckpoints: minHistoryCheckpoints(c),
		Capacity: b.o.Drives.LastCapacity, UnusedByPolicy: b.unusedBucket,
		JournalBytes: func() int64 { return b.o.Space.JournalBytes(context.Background()) }, Log: b.o.Node.Log, SalvageKeys: b.salvageKeys,
	}
}

// routineSettings begin the names of the settings that an idle server writes.
var routineSettings = []string{"age-clock", "buckets/usage", "drive.generation.", "job/", "jobs/schedule", "scrub/"}

// isRoutine implements checkpoint.Options.IsRoutine.
func isRoutine(key []byte) bool {
	return slices.ContainsFunc(routineSettings, func(prefix string) bool { return meta.IsSettingKey(key, prefix) })
}

// salvageKeys implements checkpoint.Options.SalvageKeys. Opening a copy can take as much time and memory as a
// password does, so drives take turns, and equal copies are opened once.
func (b *Manager) salvageKeys(ctx context.Context, found []byte) error {
	b.salvaging.Lock()
	defer b.salvaging.Unlock()
	if bytes.Equal(found, b.salvaged) {
		return nil
	}
	if b.o.Follower { // adding keys would write the keyring, and so fence the server
		return datadir.KeepIfNewer(b.o.Node, found)
	}
	err := datadir.SalvageKeys(ctx, b.o.Node, found)
	if err == nil {
		b.salvaged = found
	}
	return err
}

// unusedBucket implements checkpoint.Options.UnusedByPolicy: a bucket drive that holds no data,
// on a tier that no policy names. If the policies cannot be read, the drive gets the metadata. Until the data has
// been counted, as after a start, the answer is uncertain.
func (b *Manager) unusedBucket(d drive.Drive) (unused, certain bool) {
	in := d.Info()
	if b.o.Drives.Kind(in.ID) != drives.KindBucket {
		return false, true
	}
	ctx, cancel := context.WithTimeout(context.Background(), drives.CapacityTimeout)
	defer cancel()
	held, _ := b.o.Tally.Summary(ctx) // not Ready after an error
	if held.Drives[in.ID].Parts.Segments > 0 {
		return false, true
	}
	named, err := b.o.Meta.UsesTier(context.WithoutCancel(ctx), in.Tier)
	return err == nil && !named, held.Ready
}

// CopyAfterTool copies the metadata to the drives after an offline tool has found the store sound. The tool
// has raised their generations, and an older data directory could not roll forward to those otherwise.
// The Manager must not be started.
func (b *Manager) CopyAfterTool(ctx context.Context, newEpoch bool) error {
	if ok, err := b.o.Drives.Guard.MayShip(ctx); !ok {
		return err
	}
	c, err := b.newCopier(newEpoch)
	if err != nil {
		return err
	}
	defer c.Close()
	b.o.Drives.Guard.Close(ctx)
	return b.o.Drives.Closing.CopyMeta(ctx, c, b.Places)
}
