package meta

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// OpenReadOnly is like Open for an engine that follows another one (kv.Follower). It writes nothing, and every Update
// fails. Call InvalidateCaches after the engine applies new batches. It returns fsapi.NotExist if the engine is empty.
func OpenReadOnly(ctx context.Context, e kv.Engine, o Options) (*Store, error) {
	s := newStore(e, o)
	err := e.View(ctx, func(r kv.Reader) error {
		key := []byte{tabFormat}
		v, ok, err := r.Get(key)
		switch {
		case err != nil:
			return err
		case !ok:
			return fsapi.Errorf(fsapi.NotExist, "there is no metadata yet")
		}
		if err := checkFormat(key, v); err != nil {
			return err
		}
		return s.startAges(r, &o)
	})
	if err != nil {
		return nil, err
	}
	return s, nil
}

// InvalidateCaches drops the cached policies and depths of a read-only store.
func (s *Store) InvalidateCaches() { s.inheritEpoch.Add(1) }

// Name is a name in a directory.
type Name struct {
	Dir  fsapi.Ino
	Name string
}

// Touched lists everything that a batch changed in one volume, so that a follower can invalidate its caches.
type Touched struct {
	Volume  fsapi.VolumeID
	Inodes  map[fsapi.Ino]bool // changed inodes; true if their extents changed
	Names   map[Name]bool      // dentries
	Changes []fsapi.Change     // change events, in order

	InheritanceChanged bool            // a policy or quota changed, of a directory or of the volume
	Snapshots          map[string]bool // names of snapshots that were taken or deleted
}

// TouchedBy returns what a batch from the log changed, by ascending volume. store reports whether it changed volume
// records, drives or settings. It returns fsapi.Corrupt for a malformed batch.
func TouchedBy(b kv.Batch) (vols []*Touched, store bool, err error) {
	all := map[fsapi.VolumeID]*Touched{}
	of := func(k []byte) *Touched {
		id := keyVolume(k)
		if all[id] == nil {
			all[id] = NewTouched(id)
		}
		return all[id]
	}
	for i := range b.Ops {
		op := &b.Ops[i]
		if len(op.Key) == 0 {
			return nil, false, corrupt(op.Key, "bad key")
		}
		switch tab := op.Key[0]; tab {
		case tabDrive, tabSetting, tabVolName:
			store = store || !isMarkKey(op.Key) && !isRequestKey(op.Key) && !isTombstoneKey(op.Key) && !isTrashIndexKey(op.Key) && !isUploadKey(op.Key) &&
				!IsSettingKey(op.Key, trashNotesPrefix) &&
				(tab != tabSetting || string(op.Key[1:]) != ageClockSetting)
		case tabVolume:
			if len(op.Key) != volKeyLen {
				return nil, false, corrupt(op.Key, "bad key")
			}
			store, of(op.Key).InheritanceChanged = true, true
		case tabSnapName:
			if len(op.Key) <= volKeyLen {
				return nil, false, corrupt(op.Key, "bad key")
			}
			of(op.Key).Snapshots[string(op.Key[volKeyLen:])] = true
		case tabDentry, tabInode, tabExtent, tabXattr, tabPolicy, tabQuota:
			if len(op.Key) < inoKeyLen {
				return nil, false, corrupt(op.Key, "bad key")
			}
			if err := of(op.Key).addOp(op); err != nil {
				return nil, false, err
			}
		}
	}
	changes, err := Changes(b)
	if err != nil {
		return nil, false, err
	}
	for _, c := range changes {
		t := of(volKey(nil, 0, c.Volume))
		t.Changes = append(t.Changes, c)
		t.touch(c.Ino, c.Kind == fsapi.ChangeContent)
	}
	return slices.SortedFunc(maps.Values(all), func(a, b *Touched) int { return cmp.Compare(a.Volume, b.Volume) }), store, nil
}

// NewTouched returns an empty Touched.
func NewTouched(vol fsapi.VolumeID) *Touched {
	return &Touched{Volume: vol, Inodes: map[fsapi.Ino]bool{}, Names: map[Name]bool{}, Snapshots: map[string]bool{}}
}

// AddEntry adds a replicated entry.
func (t *Touched) AddEntry(e *Entry) error {
	switch e.Key[0] {
	case tabLink, tabSubdir, tabUsage:
		return nil
	}
	op := kv.Op{Kind: kv.OpPut, Key: e.key(nil, t.Volume), Value: e.Value}
	if e.Value == nil {
		op.Kind = kv.OpDelete
	}
	return t.addOp(&op)
}

// addOp adds one write to a record of an inode.
func (t *Touched) addOp(op *kv.Op) error {
	ino := keyIno(op.Key)
	switch op.Key[0] {
	case tabDentry:
		t.Names[Name{ino, string(op.Key[inoKeyLen:])}] = true
		if op.Kind != kv.OpPut {
			return nil
		}
		e, err := decodeDentry(op.Key, op.Value)
		if err != nil {
			return err
		}
		t.touch(e.Ino, false)
	case tabPolicy, tabQuota:
		t.InheritanceChanged = true
		t.touch(ino, false)
	default:
		t.touch(ino, op.Key[0] == tabExtent)
	}
	return nil
}

func (t *Touched) touch(ino fsapi.Ino, extents bool) {
	t.Inodes[ino] = t.Inodes[ino] || extents
}
