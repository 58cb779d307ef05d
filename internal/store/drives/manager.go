package drives

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/space"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/vfs/trace"
)

// Options configures a Manager. Fields are required unless noted otherwise.
type Options struct {
	Node   *datadir.Node
	Meta   *meta.Store
	Engine kv.Engine // below Meta
	Space  *space.Budget
	Trace  *trace.Log
	Nodes  Nodes

	Started     time.Time            // when the store began to open
	OpenedAt    clock.Stamp          // of the embedded metadata, before this process changed it
	Incarnation identity.Incarnation // with which this process marks the drives that it opens

	Voter    *Voter // nil: no other node can lead
	Shared   bool   // the metadata is in a bucket or in TiKV
	Follower bool   // another server writes the shared metadata; drives are only read

	// WrapDrive, which may be nil, wraps each opened drive below its health watcher, to inject faults. The
	// result must implement drive.OwnerChecker if its argument does.
	WrapDrive func(drive.Drive) drive.Drive
	// CheckFence fails once another server has taken the shared metadata over. It is nil unless
	// Shared is set and Follower is not.
	CheckFence func(context.Context) error
	// NodesNeeded is blob.NodesNeeded. It is called only with a Voter, and after Manager.Attach.
	NodesNeeded func(want []fsapi.CopySpec, tier string) int
	// TookOver is called when a drive was taken over, so that the metadata backups on the drives
	// start a new epoch.
	TookOver func(why string)
	// CheckDismiss fails if giving up the other history of a preserved drive would lose content of this one.
	CheckDismiss func(context.Context, fsapi.DriveID) error
	// RollForward restores the embedded metadata from the newest backups on drives, which must
	// end later than after. path says where a restored drive is now. On success it returns
	// ErrReopen. Only a server calls it.
	RollForward func(ctx context.Context, from []drive.Drive, after clock.Stamp, path func(meta.DriveRecord) string) error
}

// Voter describes this node where it is one of several that can lead.
type Voter struct {
	Name  string
	Alone func() bool // whether 'cluster recover' made it the only voter
}

// Position is the drive.Info.Node of this node's drives. v may be nil.
func (v *Voter) Position() string {
	if v == nil {
		return ""
	}
	return "//" + v.Name // in its own site and rack
}

// Manager opens the recorded drives, and adds, changes, replaces and removes them. Safe for
// concurrent use.
type Manager struct {
	Table *Table
	// Created says that Open found a store without drives, and added its first. It does not change afterwards.
	Created bool
	// Restored says that this is the first server to open the metadata since it was restored or accepted. Open sets it.
	Restored bool

	n        *datadir.Node
	o        *Options
	upkeep   *upkeep.Upkeep // nil until Attach
	claims   *claims
	entries  *configReconciler
	uploads  *provider.Memory   // shared by all bucket drives
	changing sync.Mutex         // held while a record is changed; taken before Table.mu
	checks   chan chan struct{} // asks Run for a health check, after which it closes the channel
	wakeup   chan struct{}      // holds a token when a drive may have changed

	healthySince map[fsapi.DriveID]time.Time // as anyReturned saw it last; zero for an unhealthy drive; owned by Run
}

// New returns a manager with no drive open. Closing o.Node closes the drives.
func New(ctx context.Context, o Options) (*Manager, error) {
	t := newTable(&o)
	m := &Manager{
		Table: t, n: o.Node, o: &o, claims: &claims{meta: o.Meta}, uploads: uploadMemory(o.Node.Config.MemoryLimit()),
		wakeup: make(chan struct{}, 1), checks: make(chan chan struct{}),
	}
	t.Sharing = newSharing(m)
	guard, err := newGuard(ctx, m)
	if err != nil {
		return nil, err
	}
	t.Guard = guard
	t.Set.SetUnreachable(t.notOpen)
	t.Set.SetExpected(func(tier string) []drive.Info { return expectedOn(t, tier) })
	t.Set.SetCordoned(func(id fsapi.DriveID) bool { return worksCordoned(t, id) })
	t.Set.SetReconciled(guard.reconciled)
	m.entries = newConfigReconciler(m, &m.n.Config)
	t.queries, t.cancelQueries = context.WithCancel(context.WithoutCancel(ctx))
	m.n.OnClose(m.close)
	return m, nil
}

// Attach supplies the layers that are built on the open drives. Call it once, after Open and
// before any loop starts.
func (m *Manager) Attach(u *upkeep.Upkeep, tally *redundancy.Tally) {
	m.upkeep, m.Table.tally = u, tally
}

// Open opens every recorded drive, and for a server adds those of the configuration. A drive that
// cannot be opened is noted and left out: its replicas may exist elsewhere. ErrReopen says that the
// metadata was rolled forward.
func (m *Manager) Open(ctx context.Context, mode datadir.Mode) error {
	guard := m.Table.Guard
	recs, err := m.o.Meta.Drives(ctx)
	if err != nil {
		return err
	}
	for i, rec := range recs {
		if m.o.Voter != nil && rec.Kind == KindDir {
			rec.Kind, rec.Where = KindNode, m.o.Voter.Name+":"+rec.Where // other leaders reach it through this node
			if err := m.o.Meta.PutDrive(ctx, rec); err != nil {
				return err
			}
			recs[i] = rec
		}
		if at := m.inDataDir(ctx, rec); at != rec {
			m.n.Log.Info("the data directory has moved, and the drive in it too", "drive", rec.Name, "was", rec.Where, "is", at.Where)
			if mode == datadir.OpenOrCreate {
				if err := m.o.Meta.PutDrive(ctx, at); err != nil {
					return err
				}
			}
			recs[i] = at
		}
	}
	if guard.embedded() {
		if err := guard.begin(ctx, recs, mode != datadir.OpenOrCreate); err != nil {
			return err
		}
	}
	for _, rec := range recs {
		if err := m.tryStart(ctx, rec, OpenTimeout); err != nil && mode != datadir.OpenOrCreate { // a server logs it in publishStates
			m.n.Log.Error("a drive cannot be opened", "drive", rec.Name, "where", rec.Where, "err", err)
		}
	}
	if !guard.ReadOnly() {
		if err := guard.recordLoad(ctx, recs); err != nil {
			return err
		}
		if err := guard.ledger.Opened(ctx); err != nil {
			return err
		}
	}
	if mode != datadir.OpenOrCreate || guard.hold != nil {
		return nil
	}
	if err := m.addConfigured(ctx, len(recs) == 0); err != nil {
		return err
	}
	m.Created = len(recs) == 0
	m.Table.warnSharedDisks()
	m.Restored, err = m.claims.finishRestore(ctx, recs)
	m.Restored = m.Restored || guard.accepted
	return err
}

// addConfigured adds the drives of the configuration, or the first drive of a store that has none.
func (m *Manager) addConfigured(ctx context.Context, none bool) error {
	if m.o.Voter != nil || m.n.Config.Group != 0 && !none { // the node's agent serves them, or group 0 decides
		return nil
	}
	if none && len(m.n.Config.Drives) == 0 {
		_, err := m.Add(ctx, api.DriveAdd{Name: MainDrive, Path: firstDrive(m.n), Tier: "hot"})
		return err
	}
	return m.entries.apply(ctx, none)
}

// drop undoes Start: fsapi.NotExist if the drive is not open. One that cannot be closed is dropped
// too: it hangs, or its disk is gone.
func (m *Manager) drop(id fsapi.DriveID) error {
	m.Table.forget(id)
	return closeDrive(m, id)
}

// closeForReopening is drop for a caller that opens rec next. The drive stays listed meanwhile, or its data would count as lost.
// It reports whether the drive was open.
func closeForReopening(m *Manager, rec meta.DriveRecord) bool {
	m.Table.mu.Lock()
	forgetLocked(m.Table, rec.ID)
	beginOpenLocked(m.Table, rec)
	m.Table.mu.Unlock()
	return closeDrive(m, rec.ID) == nil
}

// closeDrive returns fsapi.NotExist if the drive is not open, and no other error.
func closeDrive(m *Manager, id fsapi.DriveID) error {
	d, err := m.Table.Set.Remove(id)
	if err != nil {
		return err
	}
	if err := d.Close(); err != nil {
		m.n.Log.Warn("a drive was not closed cleanly", "drive", d.Info().Name, "err", err)
	}
	return nil
}

func (m *Manager) close() error {
	m.Table.mu.Lock()
	m.Table.closing = true
	m.Table.mu.Unlock()
	m.Table.cancelQueries()
	m.Table.querying.Wait()
	return m.Table.Closing.CloseAll(m.Table.Set.All())
}

// firstDrive returns the path or URL of a new store's first drive.
func firstDrive(n *datadir.Node) string {
	if !n.Config.Engine.Bucket() {
		return n.Dir.MainDrive()
	}
	where, err := datadir.Below(n.Config.Engine.URL, datadir.BucketData)
	if err != nil {
		panic(err) // the URL was parsed when the engine opened
	}
	return where
}

// inDataDir returns a record with the current path, if its drive is inside the data directory. The
// data directory may have been moved or copied: the recorded path then names the old one, and
// deleting that must lose nothing.
//
// A drive that was moved out may have left an old copy of itself here. That copy lacks the
// incarnation that this metadata last gave the drive.
func (m *Manager) inDataDir(ctx context.Context, rec meta.DriveRecord) meta.DriveRecord {
	inside := m.n.Dir.MainDrive()
	if rec.Kind != KindDir || rec.Where == inside || !isMainDrivePath(rec.Where) {
		return rec
	}
	id, err := dir.ReadIdentity(m.n.FS, inside)
	if err != nil || id.ID != rec.ID {
		return rec
	}
	owner, err := dir.ReadOwner(m.n.FS, inside)
	if err != nil {
		return rec
	}
	claim, err := m.claims.get(ctx, rec.ID)
	if err != nil || claim.Now != incarnationText(owner.Incarnation) {
		return rec
	}
	rec.Where = inside
	return rec
}

// isMainDrivePath reports whether a path is that of the first drive of a data directory.
func isMainDrivePath(path string) bool {
	inside := datadir.Layout{}.MainDrive()
	return filepath.Join(filepath.Base(filepath.Dir(path)), filepath.Base(path)) == inside
}
