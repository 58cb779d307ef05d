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
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Origin is the Source of a volume of this store. Safe for concurrent use.
type Origin struct {
	o OriginOptions

	begin sync.Mutex // held while a moment is taken and others are given up

	mu    sync.Mutex
	asked map[string]time.Time // when replicas asked last; guarded by mu
	count uint64               // of changes; guarded by mu
	moved chan struct{}        // closed with the next change; nil: nobody waits for that; guarded by mu
	stop  func()
}

// OriginOptions are those of NewOrigin. All must be set.
type OriginOptions struct {
	Meta     *meta.Store
	Blob     *blob.Store
	Keys     blob.Keys
	FS       *local.FS
	Volume   fsapi.VolumeID
	Store    string // names this store
	Instance string // of this process: what it says of changes is good for as long as it runs
	Clock    clock.Clock
}

var _ Source = (*Origin)(nil)

// NewOrigin watches a volume until Close.
func NewOrigin(o OriginOptions) *Origin {
	s := &Origin{o: o, asked: map[string]time.Time{}}
	s.stop = o.FS.Watch(func(c fsapi.Change) {
		if c.Ino >= fsapi.VirtualIno {
			return // a snapshot was taken
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.count++
		if s.moved != nil {
			close(s.moved)
			s.moved = nil
		}
	})
	return s
}

// Close stops watching.
func (s *Origin) Close() { s.stop() }

// Standby is a replica of a volume of this store, as this store knows it.
type Standby struct {
	Volume fsapi.VolumeID `json:"-"`
	As     string         `json:"as"`
	Who    string         `json:"who,omitempty"` // Request.Who
	// Moments are the snapshots that are kept for it, the oldest first.
	Moments []string  `json:"moments"`
	Seen    time.Time `json:"seen"` // when it asked last, but for some minutes
}

func standbySetting(vol fsapi.VolumeID, as string) string {
	return fmt.Sprintf("standby/%d/%s", vol, as)
}

// Standbys are the replicas of a volume, by name.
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

// Standbys are the replicas of the volume, with when each asked last.
func (s *Origin) Standbys(ctx context.Context) ([]Standby, error) {
	list, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range list {
		if at := s.asked[list[i].As]; at.After(list[i].Seen) {
			list[i].Seen = at
		}
	}
	return list, err
}

func putStandby(ctx context.Context, m *meta.Store, s *Standby) error {
	return m.PutSettingJSON(ctx, standbySetting(s.Volume, s.As), s)
}

// maxName bounds what a replica is called, so that names of snapshots hold it.
const maxName = 100

func checkAs(as string) error {
	if as == "" || len(as) > maxName || strings.ContainsAny(as, "/\x00") {
		return fsapi.Errorf(fsapi.Invalid, "%q is not a valid replica name: want 1 to %d bytes without a slash", as, maxName)
	}
	return nil
}

// own refuses a volume that is not this store's own.
func (s *Origin) own() error {
	if s.o.FS.Shown() != 0 {
		return fsapi.Errorf(fsapi.Invalid, "this volume is itself a replica: follow its source, or promote it first")
	}
	return nil
}

// Describe implements Source.
func (s *Origin) Describe(ctx context.Context) (d Description, err error) {
	if err := s.own(); err != nil {
		return d, err
	}
	v, err := s.o.Meta.Volume(ctx, s.o.Volume)
	if err != nil {
		return d, err
	}
	d = Description{Name: v.Name, Store: s.o.Store, Of: ofVolume(&v)}
	if _, d.Cipher, err = s.o.Keys.Current(s.o.Volume); err != nil {
		return d, err
	}
	if d.Next, err = s.o.Meta.GivenOut(ctx, s.o.Volume); err != nil {
		return d, err
	}
	if d.IDKey, err = s.o.Keys.IDKey(s.o.Volume); err != nil {
		return d, err
	}
	all, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return d, err
	}
	for _, sb := range all {
		d.Moments = append(d.Moments, sb.Moments...)
	}
	d.Bytes, d.Inodes, err = s.used(ctx)
	return d, err
}

// used is how much the volume holds now.
func (s *Origin) used(ctx context.Context) (bytes, inodes int64, err error) {
	err = s.o.Meta.View(ctx, s.o.Volume, func(tx *meta.Tx) error {
		u, err := tx.Usage(fsapi.RootIno)
		bytes, inodes = u.Bytes, u.Inodes
		return err
	})
	return bytes, inodes, err
}

// ofVolume is Description.Of. It is the same in a store that was restored.
func ofVolume(v *meta.Volume) string { return fmt.Sprintf("%d-%d", v.ID, v.Created.UnixNano()) }

// Begin implements Source.
func (s *Origin) Begin(ctx context.Context, r Request) (m Moment, err error) {
	if err := checkAs(r.As); err != nil {
		return m, err
	}
	if err := s.own(); err != nil {
		return m, err
	}
	v, err := s.o.Meta.Volume(ctx, s.o.Volume)
	if err != nil {
		return m, err
	}
	if r.Of != "" && r.Of != ofVolume(&v) {
		return m, fsapi.Errorf(fsapi.Invalid, "%s is another volume here than the one that this replica was made of, which was renamed or deleted: make a new replica of it, and promote or delete the old one", v.Name)
	}
	s.begin.Lock()
	defer s.begin.Unlock()
	have, err := s.o.FS.Snapshots(ctx)
	if err != nil {
		return m, err
	}
	there := func(name string) bool {
		return slices.ContainsFunc(have, func(sn vfs.Snapshot) bool {
			return (sn.Name == name || r.History && copyMoment(r.As, sn.ID) == name) && !sn.Deleting
		})
	}
	if i := slices.IndexFunc(r.Have, there); i >= 0 {
		m.Base = r.Have[i]
	}
	all, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return m, err
	}
	sb := Standby{Volume: s.o.Volume, As: r.As, Who: r.Who, Seen: s.o.Clock.Now()}
	var old []string
	if i := slices.IndexFunc(all, func(o Standby) bool { return o.As == r.As }); i >= 0 {
		if all[i].Who != "" && all[i].Who != r.Who {
			return m, fsapi.Errorf(fsapi.Invalid, "another replica of this volume is called %s, and last connected at %s: give this one another name with --as, or release that one here with 'strake replica forget %s'",
				r.As, all[i].Seen.UTC().Format(time.RFC3339), r.As)
		}
		old = all[i].Moments
	}
	for _, sn := range have { // also those that the end of a process left behind
		if sn.Auto && !sn.Deleting && isMoment(sn.Name, r.As) {
			old = append(old, sn.Name)
		}
	}
	if m.Base != "" {
		sb.Moments = []string{m.Base}
	}
	m.Seen, _ = s.seen()
	snap, err := s.nextMoment(ctx, &r, have, &m)
	if err != nil {
		return m, err
	}
	m.Name, m.Taken = snap.Name, snap.Created
	sb.Moments = append(sb.Moments, m.Name)
	if m.Bytes, _, err = s.used(ctx); err != nil {
		return m, err
	}
	if m.Next, err = s.o.Meta.NextIno(ctx, s.o.Volume, snap.ID); err != nil {
		return m, err
	}
	if err := putStandby(ctx, s.o.Meta, &sb); err != nil {
		return m, err
	}
	// What another replica needs stays, such as what was this volume's own before it was promoted.
	for _, o := range all {
		switch {
		case o.As == r.As:
		case o.As == FormerSource && slices.Contains(o.Moments, m.Base):
			// It is back.
			if err := s.o.Meta.DeleteSetting(ctx, standbySetting(s.o.Volume, o.As)); err != nil {
				return m, err
			}
		default:
			sb.Moments = append(sb.Moments, o.Moments...)
		}
	}
	return m, s.drop(ctx, old, sb.Moments)
}

const momentTime = "2006-01-02T15:04:05.000Z"

// isMoment reports whether a snapshot has the name of one that was taken for a replica.
func isMoment(name, as string) bool {
	at, ok := strings.CutPrefix(name, "replica-"+as+"-")
	_, err := time.Parse(momentTime, at)
	return ok && err == nil
}

// take takes a snapshot with a name that is in no other store.
func (s *Origin) take(ctx context.Context, as string) (snap vfs.Snapshot, err error) {
	for {
		name := fmt.Sprintf("replica-%s-%s", as, s.o.Clock.Now().UTC().Format(momentTime))
		snap, err = s.o.FS.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: name, Auto: true})
		if !errors.Is(err, fsapi.Exist) {
			return snap, err
		}
		if err := clock.Sleep(ctx, s.o.Clock, time.Millisecond); err != nil {
			return snap, fsapi.Wrap(fsapi.Interrupted, err, "take a snapshot")
		}
	}
}

// drop gives up snapshots but for those in keep.
func (s *Origin) drop(ctx context.Context, names, keep []string) error {
	for _, name := range names {
		if slices.Contains(keep, name) {
			continue
		}
		if err := s.o.FS.DeleteSnapshot(ctx, fsapi.Root, name); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}

// Forget implements Source.
func (s *Origin) Forget(ctx context.Context, as string) error {
	s.begin.Lock()
	defer s.begin.Unlock()
	all, err := Standbys(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return err
	}
	var gone Standby
	var keep []string
	for _, o := range all {
		if o.As == as {
			gone = o
		} else {
			keep = append(keep, o.Moments...)
		}
	}
	if gone.As == "" {
		return fsapi.Errorf(fsapi.NotExist, "this volume has no replica %q", as)
	}
	if err := s.drop(ctx, gone.Moments, keep); err != nil {
		return err
	}
	return s.o.Meta.DeleteSetting(ctx, standbySetting(s.o.Volume, as))
}

// between is a span by the numbers of its snapshots.
func (s *Origin) between(ctx context.Context, round Span) (b meta.Between, err error) {
	if round.From != "" {
		from, err := s.moment(ctx, round.From, round.History)
		if err != nil {
			return b, err
		}
		b.From = from.ID
	}
	to, err := s.moment(ctx, round.To, round.History)
	b.To, b.Trash = to.ID, round.History
	return b, err
}

// Entries implements Source.
func (s *Origin) Entries(ctx context.Context, round Span, from meta.Mark, most int) ([]meta.Entry, meta.Mark, error) {
	b, err := s.between(ctx, round)
	if err != nil {
		return nil, nil, err
	}
	list, next, err := s.o.Meta.Entries(ctx, s.o.Volume, b, from, most)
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

// How long Size counts, and by how much at a time.
const (
	sizeTime = 3 * time.Second
	sizePage = 4 << 20
)

// Size implements Source.
func (s *Origin) Size(ctx context.Context, round Span) (a Amount, err error) {
	if round.From == "" {
		d, err := s.Describe(ctx)
		return Amount{Bytes: d.Bytes, Entries: d.Inodes}, err
	}
	b, err := s.between(ctx, round)
	if err != nil {
		return a, err
	}
	start := s.o.Clock.Now()
	for at := meta.Mark(nil); ; {
		list, next, err := s.o.Meta.Entries(ctx, s.o.Volume, b, at, sizePage)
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
		if s.o.Clock.Now().Sub(start) > sizeTime {
			a.More = true
			return a, nil
		}
	}
}

// Chunks implements Source.
func (s *Origin) Chunks(ctx context.Context, ids []fsapi.ChunkID, fn func(data []byte) error) error {
	chunks := make([]fsapi.Chunk, 0, len(ids))
	var missing error // ends the answer, after the chunks before it
	for _, id := range ids {
		c, err := s.o.Meta.Chunk(ctx, s.o.Volume, id)
		if missing = err; err != nil {
			break
		}
		chunks = append(chunks, c)
	}
	err := s.o.Blob.ReadChunks(ctx, s.o.Volume, chunks, func(i int, data []byte, err error) error {
		if err != nil {
			data, err = s.chunkAgain(ctx, ids[i])
		}
		if err != nil {
			return err
		}
		return fn(data)
	})
	return cmp.Or(err, missing, ctx.Err())
}

// chunkAgain reads a chunk that could not be read: it may have been moved meanwhile, or be in the cache.
func (s *Origin) chunkAgain(ctx context.Context, id fsapi.ChunkID) ([]byte, error) {
	c, err := s.o.Meta.Chunk(ctx, s.o.Volume, id)
	if err != nil {
		return nil, err
	}
	data := make([]byte, c.Len)
	e := fsapi.Extent{Kind: fsapi.ExtentData, Chunk: id, ChunkLen: c.Len, Len: int64(c.Len), Loc: c.Loc}
	return data, s.o.Blob.ReadExtent(ctx, s.o.Volume, &e, 0, data)
}

// seen is what Changed says of the volume as it is now.
func (s *Origin) seen() (text string, moved <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.moved == nil {
		s.moved = make(chan struct{})
	}
	return fmt.Sprintf("%s-%d", s.o.Instance, s.count), s.moved
}

// quietFor is how long Changed waits. The replica shows as its lag that much at most, when
// nothing changes.
const quietFor = 5 * time.Second

// Changed implements Source.
func (s *Origin) Changed(ctx context.Context, as, seen string) (Quiet, error) {
	start := s.o.Clock.Now()
	s.mu.Lock()
	s.asked[as] = start
	s.mu.Unlock()
	now, moved := s.seen()
	if now != seen {
		return Quiet{Seen: now}, nil
	}
	select {
	case <-ctx.Done():
		return Quiet{}, fsapi.Wrap(fsapi.Interrupted, ctx.Err(), "wait for a change")
	case <-moved:
		now, _ = s.seen()
		return Quiet{Seen: now}, nil
	case <-s.o.Clock.After(quietFor):
		return Quiet{Seen: now, For: s.o.Clock.Now().Sub(start)}, nil
	}
}

// HandedOver names the replica that a frozen volume was frozen for; "" where it is none.
func HandedOver(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) (as string, err error) {
	b, err := m.Setting(ctx, handedSetting(vol))
	if errors.Is(err, fsapi.NotExist) {
		return "", nil
	}
	return string(b), err
}

// Same reports whether the volume is frozen for a replica, and is as it was at a moment.
func (s *Origin) Same(ctx context.Context, as, moment string) (bool, error) {
	s.begin.Lock()
	defer s.begin.Unlock()
	frozenFor, err := HandedOver(ctx, s.o.Meta, s.o.Volume)
	if err != nil || frozenFor != as || !s.o.FS.Frozen() {
		return false, err
	}
	then, err := s.o.Meta.SnapshotByName(ctx, s.o.Volume, moment)
	if errors.Is(err, fsapi.NotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	now, err := s.take(ctx, as)
	if err != nil {
		return false, err
	}
	list, next, err := s.o.Meta.Entries(ctx, s.o.Volume, meta.Between{From: then.ID, To: now.ID}, nil, sizePage)
	return len(list) == 0 && next == nil, errors.Join(err, s.drop(ctx, []string{now.Name}, nil))
}

func handedSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("handed-over/%d", vol) }

// Freeze implements Source.
func (s *Origin) Freeze(ctx context.Context, as string, undo bool) error {
	if err := checkAs(as); err != nil {
		return err
	}
	if err := s.own(); err != nil {
		return err
	}
	s.begin.Lock()
	defer s.begin.Unlock()
	ctx = context.WithoutCancel(ctx) // a replica that hangs up must not leave half of it
	to, err := HandedOver(ctx, s.o.Meta, s.o.Volume)
	if err != nil {
		return err
	}
	if to != "" && to != as {
		return fsapi.Errorf(fsapi.Invalid, "this volume was made read-only for another replica, %s, which may have taken its place: follow that one. 'strake replica promote' here lets this volume be changed again", to)
	}
	if undo {
		if err := s.o.Meta.DeleteSetting(ctx, handedSetting(s.o.Volume)); err != nil {
			return err
		}
		return s.o.FS.Thaw(ctx)
	}
	was := s.o.FS.Frozen()
	if err := s.o.FS.Freeze(ctx); err != nil {
		return err
	}
	err = s.o.Meta.PutSetting(ctx, handedSetting(s.o.Volume), []byte(as))
	if err != nil && !was {
		err = errors.Join(err, s.o.FS.Thaw(ctx))
	}
	return err
}

// ForgetAll drops all settings about the replicas of a volume that is being deleted.
func ForgetAll(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) error {
	all, err := Standbys(ctx, m, vol)
	for _, sb := range all {
		err = errors.Join(err, m.DeleteSetting(ctx, standbySetting(vol, sb.As)))
	}
	return errors.Join(err, m.DeleteSetting(ctx, handedSetting(vol)))
}
