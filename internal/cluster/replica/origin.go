package replica

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Origin implements Source for a local volume. It keeps the base and target snapshots (sync points) of each replica's
// current pass, so that the next pass is incremental. Safe for concurrent use.
type Origin struct {
	o OriginOptions

	syncPointMu sync.Mutex // held while sync points are created or deleted

	mu       sync.Mutex
	lastPoll map[string]time.Time // by replica name; guarded by mu
	changes  atomic.Uint64
	changed  chans.Broadcast // notified at the next change
	stop     func()
}

// OriginOptions configure NewOrigin. All must be set.
type OriginOptions struct {
	Meta     *meta.Store
	Blob     *blob.Store
	Keys     blob.Keys
	FS       *local.FS
	Volume   fsapi.VolumeID
	StoreID  string // unique id of this store
	Instance string // identifies this process, so that a restart invalidates change tokens
	Clock    clock.Clock
}

var _ Source = (*Origin)(nil)

// NewOrigin watches a volume until Close.
func NewOrigin(o OriginOptions) *Origin {
	s := &Origin{o: o, lastPoll: map[string]time.Time{}}
	s.stop = o.FS.Watch(func(c fsapi.Change) {
		if c.Ino >= fsapi.FirstVirtualIno {
			return // a snapshot was taken
		}
		s.changes.Add(1)
		s.changed.Notify()
	})
	return s
}

// Close stops watching.
func (s *Origin) Close() { s.stop() }

// Standby is the source's stored record of one replica.
type Standby struct {
	Volume    fsapi.VolumeID `json:"-"`
	Name      string         `json:"as"`
	ReplicaID string         `json:"who,omitempty"` // Request.ReplicaID
	// SyncPoints are the snapshots that are kept for it, the oldest first.
	SyncPoints  []string  `json:"moments"`
	LastContact time.Time `json:"seen"` // may lag by some minutes
}

func standbySetting(vol fsapi.VolumeID, replica string) string {
	return fmt.Sprintf("standby/%d/%s", vol, replica)
}

// Standbys returns the stored replicas of a volume, sorted by name.
func Standbys(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) (list []Standby, err error) {
	err = m.EachSetting(ctx, standbySetting(vol, ""), func(name string, value []byte) error {
		var s Standby
		if err := json.Unmarshal(value, &s); err != nil {
			return fsapi.Wrap(fsapi.Corrupt, err, "read setting "+name)
		}
		s.Volume = vol
		list = append(list, s)
		return nil
	})
	return list, err
}

// LastContact returns a replica's current contact time.
func (s *Origin) LastContact(sb *Standby) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.MaxFunc([]time.Time{sb.LastContact, s.lastPoll[sb.Name]}, time.Time.Compare)
}

func putStandby(ctx context.Context, m *meta.Store, s *Standby) error {
	return m.PutSettingJSON(ctx, standbySetting(s.Volume, s.Name), s)
}

// maxName limits a replica's name in bytes, so that it fits into snapshot names.
const maxName = 100

func checkReplicaName(replica string) error {
	if replica == "" || len(replica) > maxName || strings.ContainsAny(replica, "/\x00") {
		return fsapi.Errorf(fsapi.Invalid, "%q is not a valid replica name: want 1 to %d bytes without a slash", replica, maxName)
	}
	return nil
}

func (s *Origin) checkNotReplica() error {
	if s.o.FS.ServedSnapshot() != 0 {
		return fsapi.Errorf(fsapi.Invalid, "this volume is itself a replica: follow its source, or promote it first")
	}
	return nil
}

// Describe implements Source.
func (s *Origin) Describe(ctx context.Context) (d Description, err error) {
	if err := s.checkNotReplica(); err != nil {
		return d, err
	}
	v, err := s.o.Meta.Volume(ctx, s.o.Volume)
	if err != nil {
		return d, err
	}
	d = Description{Name: v.Name, StoreID: s.o.StoreID, SourceID: volumeIdentity(&v)}
	if _, d.Cipher, err = s.o.Keys.Current(s.o.Volume); err != nil {
		return d, err
	}
	if d.InoLimit, err = s.o.Meta.InoLimit(ctx, s.o.Volume); err != nil {
		return d, err
	}
	if d.Hash, err = s.o.Keys.Hash(s.o.Volume); err != nil {
		return d, err
	}
	if d.ChunkIDKey, err = s.o.Keys.IDKey(s.o.Volume); err != nil {
		return d, err
	}
	all, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return d, err
	}
	for _, sb := range all {
		d.SyncPoints = append(d.SyncPoints, sb.SyncPoints...)
	}
	d.Bytes, d.Inodes, err = s.usage(ctx)
	return d, err
}

func (s *Origin) usage(ctx context.Context) (bytes, inodes int64, err error) {
	err = s.o.Meta.View(ctx, s.o.Volume, func(tx *meta.Tx) error {
		u, err := tx.Usage(fsapi.RootIno)
		bytes, inodes = u.Bytes, u.Inodes
		return err
	})
	return bytes, inodes, err
}

// volumeIdentity returns Description.SourceID. It survives renames and restores.
func volumeIdentity(v *meta.Volume) string { return fmt.Sprintf("%d-%d", v.ID, v.Created.UnixNano()) }

// BeginPass implements Source.
func (s *Origin) BeginPass(ctx context.Context, r Request) (point SyncPoint, err error) {
	if err := checkReplicaName(r.ReplicaName); err != nil {
		return point, err
	}
	if err := s.checkNotReplica(); err != nil {
		return point, err
	}
	v, err := s.o.Meta.Volume(ctx, s.o.Volume)
	if err != nil {
		return point, err
	}
	if r.SourceID != "" && r.SourceID != volumeIdentity(&v) {
		return point, fsapi.Errorf(fsapi.Invalid, "%s is another volume here than the one that this replica was made of, which was renamed or deleted: make a new replica of it, and promote or delete the old one", v.Name)
	}
	s.syncPointMu.Lock()
	defer s.syncPointMu.Unlock()
	have, err := s.o.FS.Snapshots(ctx)
	if err != nil {
		return point, err
	}
	exists := func(name string) bool {
		return slices.ContainsFunc(have, func(sn vfs.Snapshot) bool {
			return (sn.Name == name || r.WithHistory && historyPointName(r.ReplicaName, sn.ID) == name) && !sn.Deleting
		})
	}
	if i := slices.IndexFunc(r.SyncPoints, exists); i >= 0 {
		point.Base = r.SyncPoints[i]
	}
	all, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return point, err
	}
	sb := Standby{Volume: s.o.Volume, Name: r.ReplicaName, ReplicaID: r.ReplicaID, LastContact: s.o.Clock.Now()}
	var old []string
	if i := slices.IndexFunc(all, func(o Standby) bool { return o.Name == r.ReplicaName }); i >= 0 {
		if all[i].ReplicaID != "" && all[i].ReplicaID != r.ReplicaID {
			return point, fsapi.Errorf(fsapi.Invalid, "another replica of this volume is called %s, and last connected at %s: give this one another name with --as, or release that one here with %s",
				r.ReplicaName, all[i].LastContact.UTC().Format(time.RFC3339), shell.Inline("strake replica forget %s", r.ReplicaName))
		}
		old = all[i].SyncPoints
	}
	for _, sn := range have { // including leftovers of a crash
		if sn.Auto && !sn.Deleting && isSyncPointName(sn.Name, r.ReplicaName) {
			old = append(old, sn.Name)
		}
	}
	if point.Base != "" {
		sb.SyncPoints = []string{point.Base}
	}
	point.ChangeToken, _ = s.changeToken()
	snap, err := s.nextSyncPoint(ctx, &r, have, &point)
	if err != nil {
		return point, err
	}
	point.Name, point.Taken = snap.Name, snap.Created
	sb.SyncPoints = append(sb.SyncPoints, point.Name)
	if point.Bytes, _, err = s.usage(ctx); err != nil {
		return point, err
	}
	if point.InoLimit, err = s.o.Meta.SnapshotInoLimit(ctx, s.o.Volume, snap.ID); err != nil {
		return point, err
	}
	if err := putStandby(ctx, s.o.Meta, &sb); err != nil {
		return point, err
	}
	// Keep the sync points of other replicas, including the one for a former source.
	for _, o := range all {
		switch {
		case o.Name == r.ReplicaName:
		case o.Name == FormerSource && slices.Contains(o.SyncPoints, point.Base):
			// The caller is the former source.
			if err := s.o.Meta.DeleteSetting(ctx, standbySetting(s.o.Volume, o.Name)); err != nil {
				return point, err
			}
		default:
			sb.SyncPoints = append(sb.SyncPoints, o.SyncPoints...)
		}
	}
	return point, s.deleteSnapshots(ctx, old, sb.SyncPoints)
}

const syncPointTimeLayout = "2006-01-02T15:04:05.000Z"

// isSyncPointName reports whether createSyncPoint could have chosen name for the replica.
func isSyncPointName(name, replica string) bool {
	at, ok := strings.CutPrefix(name, "replica-"+replica+"-")
	_, err := time.Parse(syncPointTimeLayout, at)
	return ok && err == nil
}

// createSyncPoint takes a snapshot named after the replica and the time.
func (s *Origin) createSyncPoint(ctx context.Context, replica string) (snap vfs.Snapshot, err error) {
	for {
		name := fmt.Sprintf("replica-%s-%s", replica, s.o.Clock.Now().UTC().Format(syncPointTimeLayout))
		snap, err = s.o.FS.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: name, Auto: true})
		if !errors.Is(err, fsapi.Exist) {
			return snap, err
		}
		if err := clock.Sleep(ctx, s.o.Clock, time.Millisecond); err != nil {
			return snap, fsapi.Wrap(fsapi.Interrupted, err, "take a snapshot")
		}
	}
}

// deleteSnapshots deletes the named snapshots, except those in keep.
func (s *Origin) deleteSnapshots(ctx context.Context, names, keep []string) error {
	return dropSnapshots(ctx, s.o.FS, slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		// A replica may name any snapshot as its base, but those of a schedule are not its to delete.
		_, scheduled := policy.ParseSlotName(name)
		return scheduled || slices.Contains(keep, name)
	}))
}

// dropSnapshots deletes those of the named snapshots that exist.
func dropSnapshots(ctx context.Context, fs *local.FS, names []string) error {
	for _, name := range names {
		if err := fs.DeleteSnapshot(ctx, fsapi.Root, name); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}

// Forget deletes a replica's record and sync points.
func (s *Origin) Forget(ctx context.Context, replica string) error {
	s.syncPointMu.Lock()
	defer s.syncPointMu.Unlock()
	all, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return err
	}
	var gone Standby
	var keep []string
	for _, o := range all {
		if o.Name == replica {
			gone = o
		} else {
			keep = append(keep, o.SyncPoints...)
		}
	}
	if gone.Name == "" {
		return fsapi.Errorf(fsapi.NotExist, "this volume has no replica %q", replica)
	}
	if err := s.deleteSnapshots(ctx, gone.SyncPoints, keep); err != nil {
		return err
	}
	return s.o.Meta.DeleteSetting(ctx, standbySetting(s.o.Volume, replica))
}

// resolveSpan converts the names in a span to snapshot ids.
func (s *Origin) resolveSpan(ctx context.Context, span Span) (b meta.SnapshotRange, err error) {
	if span.From != "" {
		from, err := s.findSyncPoint(ctx, span.From, span.WithHistory)
		if err != nil {
			return b, err
		}
		b.From = from.ID
	}
	to, err := s.findSyncPoint(ctx, span.To, span.WithHistory)
	b.To, b.WithTrash = to.ID, span.WithHistory
	return b, err
}

// Entries implements Source.
func (s *Origin) Entries(ctx context.Context, span Span, from meta.Cursor, maxBytes int) ([]meta.Entry, meta.Cursor, error) {
	b, err := s.resolveSpan(ctx, span)
	if err != nil {
		return nil, nil, err
	}
	list, next, err := s.o.Meta.ReplicationEntries(ctx, s.o.Volume, b, from, maxBytes)
	if err != nil {
		return nil, nil, err
	}
	for i := range list {
		e, ok, err := list[i].Extent()
		if err != nil {
			return nil, nil, err
		}
		if !ok || e.Kind != fsapi.ExtentInline {
			continue
		}
		if e.Inline, err = s.o.Blob.OpenFrame(s.o.Volume, e.Chunk, fsapi.SegmentID{}, e.Inline); err != nil {
			return nil, nil, err
		}
		list[i].SetExtent(&e)
	}
	return list, next, nil
}

// How long EstimateSize counts, and how many bytes of entries it reads at a time.
const (
	estimateTimeout   = 3 * time.Second
	estimatePageBytes = 4 << 20
)

// EstimateSize implements Source.
func (s *Origin) EstimateSize(ctx context.Context, span Span) (a Amount, err error) {
	if span.From == "" {
		d, err := s.Describe(ctx)
		return Amount{Bytes: d.Bytes, Entries: d.Inodes}, err
	}
	b, err := s.resolveSpan(ctx, span)
	if err != nil {
		return a, err
	}
	start := s.o.Clock.Now()
	for at := meta.Cursor(nil); ; {
		list, next, err := s.o.Meta.ReplicationEntries(ctx, s.o.Volume, b, at, estimatePageBytes)
		if err != nil {
			return a, err
		}
		a.Entries += int64(len(list))
		for i := range list {
			if e, ok, err := list[i].Extent(); err == nil && ok {
				a.Bytes += e.Len
			}
		}
		if at = next; at == nil {
			return a, nil
		}
		if s.o.Clock.Now().Sub(start) > estimateTimeout {
			a.More = true
			return a, nil
		}
	}
}

// Chunks implements Source.
func (s *Origin) Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func(data []byte) error) error {
	chunks := make([]fsapi.Chunk, 0, len(ids))
	var missing error // returned after the chunks before it
	for _, id := range ids {
		c, err := s.o.Meta.Chunk(ctx, s.o.Volume, id)
		if missing = err; err != nil {
			break
		}
		chunks = append(chunks, c)
	}
	err := s.o.Blob.ReadChunks(ctx, s.o.Volume, chunks, func(i int, data []byte, err error) error {
		if err != nil {
			data, err = s.rereadChunk(ctx, ids[i])
		}
		if err != nil {
			return err
		}
		return fn(data)
	})
	return cmp.Or(err, missing, ctx.Err())
}

// rereadChunk retries a failed read: the chunk may have moved meanwhile, or be cached.
func (s *Origin) rereadChunk(ctx context.Context, id fsapi.ChunkID) ([]byte, error) {
	c, err := s.o.Meta.Chunk(ctx, s.o.Volume, id)
	if err != nil {
		return nil, err
	}
	data := make([]byte, c.Len)
	e := fsapi.Extent{Kind: fsapi.ExtentData, Chunk: id, ChunkLen: c.Len, Len: int64(c.Len), Loc: c.Loc}
	return data, s.o.Blob.ReadExtent(ctx, s.o.Volume, &e, 0, data)
}

// changeToken returns a token for the volume's current state, and a channel that the next change closes.
func (s *Origin) changeToken() (text string, changed <-chan struct{}) {
	changed = s.changed.Next() // first, so that no change falls between the two
	return fmt.Sprintf("%s-%d", s.o.Instance, s.changes.Load()), changed
}

// pollTimeout is how long AwaitChange waits. It is also the largest lag that an idle replica reports.
const pollTimeout = 5 * time.Second

// AwaitChange implements Source.
func (s *Origin) AwaitChange(ctx context.Context, replica, token string) (PollResult, error) {
	start := s.o.Clock.Now()
	s.mu.Lock()
	s.lastPoll[replica] = start
	s.mu.Unlock()
	now, changed := s.changeToken()
	if now != token {
		return PollResult{ChangeToken: now}, nil
	}
	select {
	case <-ctx.Done():
		return PollResult{}, fsapi.Wrap(fsapi.Interrupted, ctx.Err(), "wait for a change")
	case <-changed:
		now, _ = s.changeToken()
		return PollResult{ChangeToken: now}, nil
	case <-s.o.Clock.After(pollTimeout):
		return PollResult{ChangeToken: now, UnchangedMillis: s.o.Clock.Now().Sub(start).Milliseconds()}, nil
	}
}

// FrozenFor returns the name of the replica for which a volume was frozen, or "".
func FrozenFor(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) (replica string, err error) {
	b, err := m.Setting(ctx, frozenForSetting(vol))
	if errors.Is(err, fsapi.NotExist) {
		return "", nil
	}
	return string(b), err
}

// FrozenAt reports whether the volume is frozen for the replica and is identical to the sync point.
func (s *Origin) FrozenAt(ctx context.Context, replica, syncPoint string) (bool, error) {
	s.syncPointMu.Lock()
	defer s.syncPointMu.Unlock()
	frozenFor, err := FrozenFor(ctx, s.o.Meta, s.o.Volume)
	if err != nil || frozenFor != replica || !s.o.FS.Frozen() {
		return false, err
	}
	then, err := s.o.Meta.SnapshotByName(ctx, s.o.Volume, syncPoint)
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	now, err := s.createSyncPoint(ctx, replica)
	if err != nil {
		return false, err
	}
	list, next, err := s.o.Meta.ReplicationEntries(ctx, s.o.Volume, meta.SnapshotRange{From: then.ID, To: now.ID}, nil, estimatePageBytes)
	return len(list) == 0 && next == nil, errors.Join(err, s.deleteSnapshots(ctx, []string{now.Name}, nil))
}

func frozenForSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("handed-over/%d", vol) }

// Freeze flushes the volume and makes it read-only, so that the replica can take over. With undo it makes the volume
// writable again.
func (s *Origin) Freeze(ctx context.Context, replica string, undo bool) error {
	if err := checkReplicaName(replica); err != nil {
		return err
	}
	if err := s.checkNotReplica(); err != nil {
		return err
	}
	s.syncPointMu.Lock()
	defer s.syncPointMu.Unlock()
	ctx = context.WithoutCancel(ctx) // a replica that disconnects must not leave it half done
	to, err := FrozenFor(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return err
	}
	if to != "" && to != replica {
		return fsapi.Errorf(fsapi.Invalid, "this volume was made read-only for another replica, %s, which may have taken its place: follow that one. 'strake replica promote' here lets this volume be changed again", to)
	}
	if undo {
		if err := s.o.Meta.DeleteSetting(ctx, frozenForSetting(s.o.Volume)); err != nil {
			return err
		}
		return s.o.FS.Thaw(ctx)
	}
	wasFrozen := s.o.FS.Frozen()
	if err := s.o.FS.Freeze(ctx); err != nil {
		return err
	}
	err = s.o.Meta.PutSetting(ctx, frozenForSetting(s.o.Volume), []byte(replica))
	if err != nil && !wasFrozen {
		err = errors.Join(err, s.o.FS.Thaw(ctx))
	}
	return err
}

// ForgetAll drops all settings about the replicas of a volume that is being deleted.
func ForgetAll(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) error {
	all, err := Standbys(ctx, m, vol)
	for _, sb := range all {
		err = errors.Join(err, m.DeleteSetting(ctx, standbySetting(vol, sb.Name)))
	}
	return errors.Join(err, m.DeleteSetting(ctx, frozenForSetting(vol)))
}
