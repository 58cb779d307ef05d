package drives

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/fenced"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/limit"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/object/url"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
)

// driveOf converts a [[drive]] to the equivalent 'drive add' request.
func driveOf(c config.Drive) api.DriveAdd {
	return api.DriveAdd{
		Name: c.Name, Path: c.Path, Tier: c.Tier, Domain: c.Domain, ReserveBytes: int64(c.Reserve),
		DriveLimits: api.DriveLimits{
			Quota: int64(c.Quota), Rate: int64(c.Rate), RateSchedule: c.RateSchedule, Calls: c.Calls, Deadline: c.Deadline,
			Spindown: c.Spindown, Cache: int64(c.Cache),
		},
	}
}

// Add makes a place a drive and records it. A place that is a drive already keeps its id;
// fsapi.Exist if this store has that id or the name.
func (m *Manager) Add(ctx context.Context, req api.DriveAdd) (fsapi.DriveID, error) {
	rec, err := m.plan(ctx, req)
	if err != nil {
		return 0, err
	}
	if req.TakeOver {
		if err := m.claim(ctx, rec); err != nil {
			return 0, err
		}
	}
	release := m.Table.Set.Withhold(rec.ID) // it takes no data before it has a record
	if err = m.Start(ctx, rec); err != nil {
		m.Table.forget(rec.ID)
	} else if err = m.o.Meta.PutDrive(ctx, rec); err != nil {
		err = errors.Join(err, m.drop(rec.ID))
	}
	release()
	if err != nil {
		return 0, err
	}
	m.Changed()
	if req.TakeOver {
		m.tookOver(rec)
	}
	colder := func(o meta.DriveRecord) bool { return fsapi.TierRank(o.Tier) > fsapi.TierRank(rec.Tier) }
	if m.upkeep != nil && slices.ContainsFunc(m.Table.records(), colder) {
		_ = m.upkeep.Points.MarkFirst(ctx) // upkeep tries again, and reports the error
	}
	m.Table.Versioning.query(ctx, rec.ID)
	return rec.ID, nil
}

// plan validates a request and returns the record of the new drive, without storing it. It writes an identity
// to a location that has none. If the drive is already recorded, the record comes with fsapi.Exist.
func (m *Manager) plan(ctx context.Context, req api.DriveAdd) (meta.DriveRecord, error) {
	rec := meta.DriveRecord{
		Name: req.Name, Where: req.Path, Tier: req.Tier, Domain: req.Domain, Reserve: req.ReserveBytes,
		State: drive.Online.String(), DriveLimits: meta.DriveLimits(req.DriveLimits),
	}
	rec.Tier = cmp.Or(rec.Tier, "hot")
	rec.Domain = cmp.Or(rec.Domain, rec.Name)
	if err := m.check(&rec); err != nil {
		return rec, err
	}
	if m.Table.ByName(req.Name) != 0 {
		return rec, fsapi.InField("name", fsapi.Errorf(fsapi.Exist, "there is a drive named %s already", req.Name))
	}
	if err := setKeys(ctx, m.n, &rec, req.Keys); err != nil {
		return rec, err
	}
	if err := m.identify(ctx, &rec); err != nil {
		return rec, err
	}
	m.Table.mu.Lock()
	defer m.Table.mu.Unlock()
	if o, ok := m.Table.recs[rec.ID]; ok {
		return rec, fsapi.Errorf(fsapi.Exist, "%s is drive %s already", req.Path, o.Name)
	}
	return rec, nil
}

// check validates a drive's record, puts typed values into the form that older nodes read, and fills in its kind.
func (m *Manager) check(rec *meta.DriveRecord) error {
	rec.Tier, rec.Where, rec.RateSchedule = units.Keyword(rec.Tier), units.BucketURL(rec.Where), units.CanonicalTimetable(rec.RateSchedule)
	if _, err := units.ParseTimetable(rec.RateSchedule); err != nil {
		return fsapi.Errorf(fsapi.Invalid, "drive %s: rate schedule: %v", rec.Name, err)
	}
	switch {
	case rec.Name == "":
		return fsapi.Errorf(fsapi.Invalid, "a drive needs a name")
	case !policy.ValidTier(rec.Tier):
		return fsapi.Errorf(fsapi.Invalid, "tier %q is not hot, warm or cold", rec.Tier)
	case rec.Quota < 0 || rec.Rate < 0 || rec.Calls < 0 || rec.Deadline < 0 || rec.Cache < 0:
		return fsapi.Errorf(fsapi.Invalid, "drive %s: quota, rate, calls, deadline and cache must not be negative; 0 is none", rec.Name)
	case rec.Cache > 0 && rec.Cache < int64(config.MinCache):
		return fsapi.Errorf(fsapi.Invalid, "drive %s: a cache of %d bytes: want 0 (none) or at least %v", rec.Name, rec.Cache, config.MinCache)
	case strings.Contains(rec.Where, "://"):
		rec.Kind = KindBucket
		return url.All().Check(rec.Where)
	}
	if _, _, ok := SplitNodePath(rec.Where); ok {
		rec.Kind = KindNode
		return nil
	}
	if m.o.Voter != nil {
		return fsapi.Errorf(fsapi.Invalid, "name the node that has it, as in %s:%s. A node serves each [[drive]] of its configuration",
			m.o.Voter.Name, rec.Where)
	}
	if !filepath.IsAbs(rec.Where) {
		return fsapi.Errorf(fsapi.Invalid, "drive path %q is not absolute, nor the URL of a bucket", rec.Where)
	}
	rec.Kind = KindDir
	return nil
}

// proofTimeout bounds the making of a directory drive, which takes some dozen round trips.
const proofTimeout = 2 * time.Minute

// identify reads a place's identity, giving it one if it has none. Except for buckets it has a timeout: a mount may hang.
func (m *Manager) identify(ctx context.Context, rec *meta.DriveRecord) (err error) {
	if rec.Kind == KindBucket {
		return m.identifyBucket(ctx, rec)
	}
	place, drop := *rec, func(fsapi.DriveID) {}
	rec.ID, err = within(ctx, m.n.Clock, OpenTimeout, func() (fsapi.DriveID, error) {
		if place.Kind == KindNode {
			err := m.identifyOnNode(ctx, &place)
			return place.ID, err
		}
		id, err := dir.ReadIdentity(m.n.FS, place.Where)
		if errors.Is(err, fsapi.NotExist) {
			err = m.checkNewPath(ctx, place.Where)
		}
		return id.ID, err
	}, drop)
	if err == nil && rec.ID == 0 {
		rec.ID, err = within(ctx, m.n.Clock, proofTimeout, func() (fsapi.DriveID, error) {
			id, note, err := InitDir(ctx, m.n, place.Name, place.Where)
			if err == nil {
				m.Table.mu.Lock()
				defer m.Table.mu.Unlock()
				m.Table.creationNotes[id.ID] = note
			}
			return id.ID, err
		}, drop)
	}
	if fsapi.KindOf(err) == fsapi.TimedOut {
		return errNoResponse(rec)
	}
	return err
}

func (m *Manager) identifyBucket(ctx context.Context, rec *meta.DriveRecord) error {
	store, err := m.bucket(ctx, rec)
	if err != nil {
		return err
	}
	defer func() { _ = store.Close() }() // nothing was left in it to be written
	id, err := bucket.ReadIdentity(ctx, store)
	if errors.Is(err, fsapi.NotExist) {
		id = bucket.Identity{ID: NewID(), Created: m.n.Clock.Now()}
		err = bucket.Init(ctx, store, id)
	}
	rec.ID = id.ID
	return err
}

// bucket opens the object store of a drive, with its stored keys. Without any, it uses the
// credentials that the provider's own tools would use.
func (m *Manager) bucket(ctx context.Context, rec *meta.DriveRecord) (object.Store, error) {
	return m.pacedBucket(ctx, rec, nil)
}

// pacedBucket is bucket with the bodies of requests paced by a line, which may be nil.
func (m *Manager) pacedBucket(ctx context.Context, rec *meta.DriveRecord, line *limit.Line) (object.Store, error) {
	part := m.n.Config.NodeBuffer(provider.DefaultPartSize, 5<<20)
	o := provider.Options{PartSize: part, Hold: m.uploads, Counts: m.n.Meter.Counts(rec.Where), OnRequest: traceRequests(m.o.Trace, rec.Name)}
	if line != nil {
		o.Send, o.Receive = line.Write, line.Read
	}
	keys, err := m.Table.StoredKeys(*rec)
	if err != nil {
		return nil, err
	}
	return OpenBucketOn(ctx, m.n.Machine, rec.Where, keys, o)
}

// ratesOf returns the limits of a drive's bandwidth. A schedule that this release cannot read is left out.
func ratesOf(rec *meta.DriveRecord) (most units.Rates, schedule units.Timetable) {
	schedule, _ = units.ParseTimetable(rec.RateSchedule)
	return units.Rates{Read: units.Rate(rec.Rate), Write: units.Rate(rec.Rate)}, schedule
}

// uploadMemory bounds the memory that all bucket drives together may hold for single-request uploads:
// a sixth of the limit.
func uploadMemory(limit config.Size) *provider.Memory {
	if limit > 0 {
		return provider.NewMemory(int64(limit) / 6)
	}
	return provider.NewMemory(provider.DefaultHold)
}

// Start opens a drive and puts it to use. It does not write the record.
func (m *Manager) Start(ctx context.Context, rec meta.DriveRecord) error {
	return m.startIf(ctx, rec, false)
}

// startIf implements Start. If recorded is set, the opened drive is used only if rec is still its record:
// opening can hang for any length of time, and the drive may be changed or removed meanwhile.
func (m *Manager) startIf(ctx context.Context, rec meta.DriveRecord, recorded bool) error {
	o, err := m.open(ctx, rec)
	if recorded && errors.Is(err, fsapi.CodeOtherStore) {
		err = adviseTakingBack(rec.Name, err)
	}
	var at device.Place
	if err == nil {
		at = m.placeOf(&rec)
	}
	m.Table.mu.Lock()
	defer m.Table.mu.Unlock()
	if m.Table.closing {
		if err == nil {
			err = errors.Join(fsapi.Errorf(fsapi.Closed, "drive %s: the store is closed", rec.Name), o.top.Close())
		}
		return err
	}
	if now, ok := m.Table.recs[rec.ID]; recorded && (!ok || now != rec) {
		if err == nil {
			err = errors.Join(fsapi.Errorf(fsapi.Stale, "drive %s was changed while %s was opened", rec.Name, rec.Where), o.top.Close())
		}
		return err
	}
	if _, notOpen := m.Table.Set.Drive(rec.ID); notOpen == nil { // another goroutine opened it just now
		delete(m.Table.errs, rec.ID)
		delete(m.Table.refused, rec.ID)
		if err == nil {
			return o.top.Close()
		}
		return nil
	}
	m.Table.recs[rec.ID] = rec
	delete(m.Table.errs, rec.ID)
	if err == nil {
		if err = m.Table.Set.Add(o.top); err != nil {
			err = errors.Join(err, o.top.Close())
		}
	}
	if err != nil {
		m.Table.errs[rec.ID] = err
		m.Table.backOffLocked(rec.ID, err)
		return err
	}
	delete(m.Table.refused, rec.ID)
	m.Table.watched[rec.ID], m.Table.lines[rec.ID] = o.watch, o.line
	if o.tracked != nil {
		m.Table.Guard.tracker.Add(o.tracked)
	}
	m.Table.capacities[rec.ID] = &capacity{
		device: at.FS, disk: at.Disk, mount: at.Mount, share: at.Share, unknown: at.Unknown, image: at.Image, node: o.top.Info().Node,
	}
	if o.unclean != nil {
		m.Table.unclean[rec.ID] = o.unclean
		m.wake(rec.ID)
	}
	return m.Table.Set.SetState(rec.ID, m.Table.Wanted(rec))
}

// adviseTakingBack replaces the advice of identity.Owner.CheckSameStore, since 'drive add' refuses a recorded drive. It keeps the
// description of the owner, which a node sends only as text.
func adviseTakingBack(name string, err error) error {
	owner, _, _ := strings.Cut(err.Error(), ", and there cannot be two stores")
	return fsapi.Codef(fsapi.Busy, fsapi.CodeOtherStore, "%s. To take it back, run %s while this store's server runs. "+
		"The other store can then no longer use it, but its files stay readable with 'strake extract' and its recovery kit",
		owner, shell.Inline("strake drive set %s --take-over", name))
}

// OpenTimeout is how long the opening of one drive may hold up the others.
const OpenTimeout = 10 * time.Second

// tryStart is startWithin unless an attempt with the same record is still in flight.
func (m *Manager) tryStart(ctx context.Context, rec meta.DriveRecord, timeout time.Duration) error {
	m.Table.mu.Lock()
	opening, ok := m.Table.opening[rec.ID]
	m.Table.mu.Unlock()
	if ok && opening == rec {
		return errNoResponse(&rec)
	}
	return m.startWithin(ctx, rec, timeout)
}

func errNoResponse(rec *meta.DriveRecord) error {
	return fsapi.Errorf(fsapi.TimedOut, "drive %s: %s does not answer", rec.Name, rec.Where)
}

// startWithin is Start with a timeout. The goroutine that waits for a hung place cannot be
// cancelled: it opens the drive when the place returns, unless the record has changed by then.
func (m *Manager) startWithin(ctx context.Context, rec meta.DriveRecord, timeout time.Duration) error {
	m.Table.mu.Lock()
	beginOpenLocked(m.Table, rec)
	m.Table.mu.Unlock()
	return awaitOpen(ctx, m, rec, timeout)
}

// beginOpenLocked registers an attempt to open a drive, which counts as unresponsive until the attempt ends.
// The caller holds t.mu, and must call awaitOpen next.
func beginOpenLocked(t *Table, rec meta.DriveRecord) {
	t.opening[rec.ID] = rec
	t.recs[rec.ID] = rec
	t.errs[rec.ID] = errNoResponse(&rec)
}

func awaitOpen(ctx context.Context, m *Manager, rec meta.DriveRecord, timeout time.Duration) error {
	done := make(chan error, 1)
	go func() {
		err := m.startIf(context.WithoutCancel(ctx), rec, true)
		m.Table.mu.Lock()
		if m.Table.opening[rec.ID] == rec {
			delete(m.Table.opening, rec.ID)
		}
		m.Table.mu.Unlock()
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
	case <-m.n.Clock.After(timeout):
	}
	return errNoResponse(&rec)
}

// openDrive is an open drive with its health watcher. unclean is set if it was not detached cleanly.
type openDrive struct {
	top     drive.Drive
	watch   *watch.Drive
	line    *limit.Line
	unclean drive.CrashTracker
	tracked *rollback.Tracked // nil: it has no generations
}

// Default limits of concurrent calls to a drive.
const (
	dirCalls    = 64
	bucketCalls = 64
)

// open opens the place of a record, wrapped for health checks, rate limits and caching.
func (m *Manager) open(ctx context.Context, rec meta.DriveRecord) (openDrive, error) {
	line := limit.NewLine(m.n.Clock, limit.DefaultBackgroundShare)
	base, err := m.openPlace(ctx, rec, false, line)
	if err != nil {
		return openDrive{}, err
	}
	id := rec.ID
	watching := WatchOptions(rec, func(watch.Change) { m.wake(id) })
	watching.OnCall = traceCalls(m.o.Trace, rec.Name)
	paced := rec.Kind == KindBucket
	if paced {
		watching.ReadWaits, watching.WriteWaits = line.Read.Waits, line.Write.Waits
	}
	wrapped := base
	if m.o.WrapDrive != nil {
		wrapped = m.o.WrapDrive(base)
	}
	o := openDrive{watch: watch.New(guardBackups(wrapped), watching), line: line}
	if err := m.finishHandover(ctx, rec, o.watch); err != nil {
		return openDrive{}, errors.Join(err, o.watch.Close())
	}
	if a, ok := base.(drive.CrashTracker); ok {
		if _, risk := a.UncleanSince(); risk {
			o.unclean = a
		}
	}
	o.tracked = m.Table.Guard.prepare(ctx, rec, o.watch)
	below := drive.Drive(o.watch)
	if m.o.Shared && !m.o.Follower {
		below = fenced.New(o.watch, m.o.CheckFence)
	}
	line.Set(ratesOf(&rec)) // not before: opening has a timeout
	o.top = limit.New(below, limit.Options{Line: line, Paced: paced, Calls: calls(rec)})
	o.top = withDiskCache(m.n, rec, o.top)
	return o, nil
}

// undecorated returns the directory or bucket drive below the health watcher.
func undecorated(w *watch.Drive) drive.Drive {
	if d, ok := w.Unwrap().(backupGuard); ok {
		return d.Drive
	}
	return w.Unwrap()
}

func calls(rec meta.DriveRecord) int {
	switch {
	case rec.Calls > 0:
		return rec.Calls
	case rec.Kind == KindBucket:
		return bucketCalls
	}
	return dirCalls
}

// Deadlines of a bucket's calls, which retry internally. Uploads queue behind each other, however
// slow the link is: a segment takes half an hour at 300 kbit/s. A network client aborts a stalled
// transfer by itself, so its deadline can be long; a bucket in a directory cannot.
const (
	bucketCallTimeout   = 2 * time.Minute
	bucketCommitTimeout = 10 * time.Minute
	bucketUploadTimeout = 4 * time.Hour
)

// WatchOptions returns the call deadlines for a drive. changed, which may be nil, is called when
// its health changes.
func WatchOptions(rec meta.DriveRecord, changed func(watch.Change)) watch.Options {
	own := rec.Kind == KindBucket && strings.HasPrefix(rec.Where, "file:")
	// A suspect bucket is not read: its store may report an outage as an error of its own. For a
	// node, an outage can be told from errors of its disk.
	o := watch.Options{OnChange: changed, ReadWhileSuspect: own || rec.Kind != KindBucket}
	if o.Metered = isMetered(rec); o.Metered {
		o.MaxCoolDown = maxBucketBackoff
	}
	switch {
	case rec.Deadline > 0:
		o.ReadTimeout, o.WriteTimeout, o.CommitTimeout, o.OtherTimeout = rec.Deadline, rec.Deadline, 2*rec.Deadline, rec.Deadline
	case own:
		o.ReadTimeout, o.WriteTimeout, o.CommitTimeout, o.OtherTimeout = bucketCallTimeout, bucketCallTimeout, bucketCommitTimeout, bucketCallTimeout
	case rec.Kind == KindBucket:
		o.ReadTimeout, o.WriteTimeout, o.OtherTimeout = bucketCallTimeout, bucketCallTimeout, bucketCallTimeout
		o.CommitTimeout, o.UploadTimeout = bucketCommitTimeout, bucketUploadTimeout
	}
	return o
}

// openPlace opens and claims the place of a record, which must belong to this store unless takeOver
// is set. A preserved drive is opened read-only instead. line, which may be nil, paces a bucket.
func (m *Manager) openPlace(ctx context.Context, rec meta.DriveRecord, takeOver bool, line *limit.Line) (drive.Drive, error) {
	was := m.Table.Guard.Preserved(rec.ID)
	d, err := openPlaceOnce(ctx, m, rec, takeOver, line)
	if meta.IsQueued(err) { // claimHook has chosen the incarnation for a second attempt
		return openPlaceOnce(ctx, m, rec, takeOver, line)
	}
	if err != nil && !was && m.Table.Guard.Preserved(rec.ID) { // the attempt to claim it found that out
		return openPlaceOnce(ctx, m, rec, takeOver, line)
	}
	return d, err
}

func openPlaceOnce(ctx context.Context, m *Manager, rec meta.DriveRecord, takeOver bool, line *limit.Line) (drive.Drive, error) {
	readOnly := m.Table.Guard.ReadOnly() || m.Table.Guard.Preserved(rec.ID)
	owner := m.n.Owner()
	owner.Incarnation = m.Table.incarnation(rec.ID)
	claiming := m.claimHook(rec, owner.Incarnation, takeOver)
	if rec.Kind == KindNode {
		return m.openOnNode(ctx, rec, owner, claiming, takeOver)
	}
	if rec.Kind != KindBucket {
		d, err := dir.Open(dir.Options{
			FS: m.n.FS, Path: rec.Where, Expect: rec.ID, Owner: owner, TakeOver: takeOver, Claiming: claiming, ReadOnly: readOnly,
			Name: rec.Name, Tier: rec.Tier, Domain: rec.Domain, Disk: m.placeOf(&rec).Disk, Reserve: rec.Reserve, Quota: rec.Quota,
			Spindown: rec.Spindown, Clock: m.n.Clock,
			OnReopen: func(d *dir.Drive) {
				m.Table.Guard.tracker.Returned(rec.ID)
				m.noteUnclean(rec.ID, d)
			},
			Buffer: int(m.n.Config.NodeBuffer(dir.DefaultBuffer, dir.LeastBuffer)),
		})
		if err != nil {
			return nil, err
		}
		return d, nil
	}
	store, err := m.pacedBucket(ctx, &rec, line)
	if err != nil {
		return nil, err
	}
	d, err := bucket.Open(ctx, bucket.Options{
		Store: store, Expect: rec.ID, Owner: owner, TakeOver: takeOver, Claiming: claiming, ReadOnly: readOnly,
		Name: rec.Name, Tier: rec.Tier, Domain: rec.Domain, Disk: m.placeOf(&rec).Disk, Quota: rec.Quota, Clock: m.n.Clock, SoleServer: m.Table.Guard.soleServer,
		UsedByOthers: func() int64 { return m.Table.Sharing.BytesOfOthers(rec.ID) },
	})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return d, nil
}

// claim takes a place over from any store, with an incarnation that no copy of this one can know.
func (m *Manager) claim(ctx context.Context, rec meta.DriveRecord) error {
	m.Table.renewIncarnation(rec.ID)
	d, err := m.openPlace(ctx, rec, true, nil)
	if err != nil {
		return err
	}
	if !m.Table.Guard.Preserved(rec.ID) {
		m.n.Log.Warn("a drive was claimed for this store", "drive", rec.Name, "where", rec.Where)
	}
	return d.Close()
}

// tookOver starts a new epoch of metadata backups: the previous owner of the drive may have written
// backups there that look the same.
func (m *Manager) tookOver(rec meta.DriveRecord) {
	m.o.TookOver("drive " + rec.Name + " was taken over")
}

// release removes this store's claim from a forgotten drive. A place that now holds another drive,
// or belongs to another store, is left as it is.
func (m *Manager) release(ctx context.Context, rec meta.DriveRecord) error {
	if err := m.releasePlace(ctx, rec); err != nil {
		return err
	}
	if err := m.claims.drop(ctx, rec.ID); err != nil {
		return err
	}
	return m.Table.Guard.ledger.Forget(ctx, rec.ID)
}

func (m *Manager) releasePlace(ctx context.Context, rec meta.DriveRecord) error {
	mine := m.n.Owner()
	if rec.Kind == KindNode {
		return m.releaseOnNode(ctx, rec, mine)
	}
	if rec.Kind != KindBucket {
		found, err := dir.ReadOwner(m.n.FS, rec.Where)
		if err == nil {
			err = mine.CheckSameStore(found, identity.Drive, rec.Where)
		}
		if err != nil {
			return err
		}
		return dir.Release(m.n.FS, rec.Where, rec.ID)
	}
	store, err := m.bucket(ctx, &rec)
	if err != nil {
		return err
	}
	found, err := bucket.ReadOwner(ctx, store)
	if err == nil {
		err = mine.CheckSameStore(found, identity.Drive, rec.Where)
	}
	if err == nil {
		err = bucket.Release(ctx, store, rec.ID)
	}
	return errors.Join(err, store.Close())
}

// WantedState is the state that an administrator has set for a drive. Table.Wanted adds that of its
// node.
func WantedState(rec meta.DriveRecord) drive.State {
	st, err := drive.ParseState(rec.State)
	if err != nil {
		return drive.ReadOnly // a state of a newer release: write nothing there
	}
	return st
}

// NewID draws a random drive id, which is never 0.
func NewID() fsapi.DriveID {
	var b [8]byte
	rand.Read(b[:])
	return fsapi.DriveID(binary.BigEndian.Uint64(b[:]) | 1)
}
