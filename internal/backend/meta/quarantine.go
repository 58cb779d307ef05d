package meta

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A missing segment record proves nothing, because the metadata may be older than the drives (in doubt keep, D32). So
// DropSegment leaves a tombstone, without which no blob of the segment is deleted. A segment that must stay has a
// Quarantine record instead. It never has both.
//
// Both are settings, which earlier releases ignore. The segment's id follows the prefix.
const (
	segmentTombstonePrefix = "segment.dead."
	quarantinePrefix       = "segment.quarantine."
)

func segmentTombstoneKey(id fsapi.SegmentID) []byte {
	return namedKey(tabSetting, segmentTombstonePrefix+id.String())
}

func quarantineKey(id fsapi.SegmentID) []byte {
	return namedKey(tabSetting, quarantinePrefix+id.String())
}

// QuarantineCause says where a quarantined segment is thought to come from. Its text is stored.
type QuarantineCause string

// The causes.
const (
	CauseUnknown  QuarantineCause = "unknown"
	CauseCrash    QuarantineCause = "crash"    // it was being written when a server died
	CauseNewer    QuarantineCause = "newer"    // it is newer than the metadata, and has not reached lost+found
	CauseRollback QuarantineCause = "rollback" // undoing a rollback or recovery needs it
	CauseForeign  QuarantineCause = "foreign"  // no key of this store opens it
)

// Quarantine keeps the blobs of a segment. The segment may have a record too, if only some of its chunks were adopted.
type Quarantine struct {
	Cause QuarantineCause `json:"cause"`
	Since time.Time       `json:"since"`
	// Restart is the Start.Number that followed the crash, for CauseCrash.
	Restart uint64 `json:"restart,omitempty"`
	// Bytes is the size of its parts on each drive. It is empty while the segment has a record.
	Bytes map[fsapi.DriveID]int64 `json:"bytes,omitempty"`
	// CopiedTo maps a leaving drive to the one that got a copy of its parts, or to 0 if that has failed.
	CopiedTo map[fsapi.DriveID]fsapi.DriveID `json:"copied_to,omitempty"`
	// Examined is set once its directory has shown that no file lacks its chunks.
	Examined bool `json:"examined,omitempty"`
	// Damaged is set if no copy has a readable directory, and Salvaged once the readable frames are in lost+found.
	Damaged  bool `json:"damaged,omitempty"`
	Salvaged bool `json:"salvaged,omitempty"`
}

func decodeQuarantine(key, v []byte) (q Quarantine, err error) {
	if json.Unmarshal(v, &q) != nil {
		return q, corrupt(key, "bad quarantine record")
	}
	return q, nil
}

// PutQuarantine sets a segment's quarantine record, and deletes its tombstone. The change is durable after Sync.
func (s *Store) PutQuarantine(ctx context.Context, id fsapi.SegmentID, q Quarantine) error {
	value, err := json.Marshal(q)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "encode a quarantine record")
	}
	return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		w.Delete(segmentTombstoneKey(id))
		w.Put(quarantineKey(id), value)
		return nil
	})
}

// QuarantineOf returns a segment's quarantine record, if it has one.
func (s *Store) QuarantineOf(ctx context.Context, id fsapi.SegmentID) (q Quarantine, found bool, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) (err error) {
		q, found, err = getRecord(r, quarantineKey(id), decodeQuarantine)
		return err
	})
	return q, found, err
}

// Quarantined calls fn for each quarantine record, by id. fn must not call the store.
func (s *Store) Quarantined(ctx context.Context, fn func(fsapi.SegmentID, Quarantine)) error {
	return s.EachSetting(ctx, quarantinePrefix, func(name string, value []byte) error {
		id, err := fsapi.ParseSegmentID(strings.TrimPrefix(name, quarantinePrefix))
		if err != nil {
			return corrupt(namedKey(tabSetting, name), "bad key")
		}
		q, err := decodeQuarantine(quarantineKey(id), value)
		if err == nil {
			fn(id, q)
		}
		return err
	})
}

// EndQuarantine deletes a segment's quarantine record. That allows no deletion: see PutTombstone.
func (s *Store) EndQuarantine(ctx context.Context, id fsapi.SegmentID) error {
	return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		w.Delete(quarantineKey(id))
		return nil
	})
}

// PutTombstone declares a segment without a record dead, and ends its quarantine. It returns fsapi.Precondition if the
// segment has a record. The change is durable after Sync.
func (s *Store) PutTombstone(ctx context.Context, id fsapi.SegmentID) error {
	return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		_, recorded, err := w.Get(segmentKey(nil, tabSegment, id))
		if err != nil {
			return err
		}
		if recorded {
			return fsapi.Errorf(fsapi.Precondition, "segment %v has been recorded meanwhile", id)
		}
		w.Delete(quarantineKey(id))
		w.Put(segmentTombstoneKey(id), nil)
		return nil
	})
}

// HasTombstone reports whether this history has declared a segment dead.
func (s *Store) HasTombstone(ctx context.Context, id fsapi.SegmentID) (bool, error) {
	return view(ctx, s, func(r kv.Reader) (bool, error) {
		_, found, err := r.Get(segmentTombstoneKey(id))
		return found, err
	})
}

// SegmentTombstones lists the segments that have a tombstone.
func (s *Store) SegmentTombstones(ctx context.Context) (ids []fsapi.SegmentID, err error) {
	err = s.EachSetting(ctx, segmentTombstonePrefix, func(name string, _ []byte) error {
		id, err := fsapi.ParseSegmentID(strings.TrimPrefix(name, segmentTombstonePrefix))
		if err != nil {
			return corrupt(namedKey(tabSetting, name), "bad key")
		}
		ids = append(ids, id)
		return nil
	})
	return ids, err
}

// DeleteSegmentTombstones deletes the tombstones of segments that no drive has any more.
func (s *Store) DeleteSegmentTombstones(ctx context.Context, ids []fsapi.SegmentID) error {
	const perTransaction = 1024
	for page := range slices.Chunk(ids, perTransaction) {
		err := s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
			for _, id := range page {
				w.Delete(segmentTombstoneKey(id))
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
