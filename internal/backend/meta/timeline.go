package meta

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	timelineSetting = "store.timeline"
	// With unadoptedPrefix and its id, releases up to 0.24.0 marked a drive that was missing in a recovery. It is read
	// as an entry of Timeline.TakenOver.
	unadoptedPrefix = "drive.unadopted."
	// maxStarts bounds Timeline.Starts.
	maxStarts = 32
)

// Timeline records the events at which the metadata may have fallen behind the drives. It explains the segments that have no
// record, and so decides between lost+found and the quarantine.
type Timeline struct {
	// Version advances with each rewind and take-over.
	Version uint64 `json:"version,omitempty"`
	// Rewind is the last time that the metadata was replaced by an older state, or nil. Examined lists the drives whose
	// segments have been compared with it since.
	Rewind   *Rewind         `json:"rewind,omitempty"`
	Examined []fsapi.DriveID `json:"examined,omitempty"`
	// TakenOver lists the drives that come from another history of this store, and have not been examined yet.
	TakenOver []fsapi.DriveID `json:"taken_over,omitempty"`
	Hold      UndoHold        `json:"hold,omitzero"`
	// Starts are the latest starts of a server or leader since Rewind, oldest first.
	Starts []Start `json:"starts,omitempty"`
}

// Rewind describes a recovery or rollback.
type Rewind struct {
	// Rollback means that the owner has chosen to drop the newer files. They are quarantined, and not put into lost+found.
	Rollback bool `json:"rollback,omitempty"`
	// To is the time of the last change that was kept; zero if unknown. RecordRewind sets At, the time of the rewind.
	// Releases up to 0.27.0 record neither.
	To time.Time `json:"to,omitzero"`
	At time.Time `json:"at,omitzero"`
	// Hold means that the owner may return to another history: it begins an UndoHold.
	Hold bool `json:"-"`
}

// UndoHold has the segments from before a rewind quarantined when they die, because the history that was left may need
// them. The zero value holds nothing.
type UndoHold struct {
	Since time.Time       `json:"since"`
	Last  fsapi.SegmentID `json:"last"` // the highest id on record at the rewind
}

// Active reports whether there is a hold.
func (h UndoHold) Active() bool { return !h.Since.IsZero() }

// Covers reports whether a segment may be from before the rewind.
func (h UndoHold) Covers(id fsapi.SegmentID) bool {
	return h.Active() && bytes.Compare(id[:], h.Last[:]) <= 0
}

// Start is a start of a server or leader.
type Start struct {
	Number uint64    `json:"n"` // set by RecordStart
	Time   time.Time `json:"time"`
	Seq    uint64    `json:"seq"` // of the last batch that it found
}

// NextStart returns the number that RecordStart will give.
func (t *Timeline) NextStart() uint64 {
	if n := len(t.Starts); n > 0 {
		return t.Starts[n-1].Number + 1
	}
	return t.Version << 32 // above those from before a rewind
}

// RolledBackSince reports whether the last rewind was a rollback that followed the start with that number.
func (t *Timeline) RolledBackSince(start uint64) bool {
	return t.Rewind != nil && t.Rewind.Rollback && (len(t.Starts) == 0 || start>>32 != t.NextStart()>>32)
}

// Awaits reports whether a drive may have segments that are newer than the metadata.
func (t *Timeline) Awaits(id fsapi.DriveID) bool {
	return t.Rewind != nil && !slices.Contains(t.Examined, id) || slices.Contains(t.TakenOver, id)
}

// Timeline returns the timeline, which is empty in a new store.
func (s *Store) Timeline(ctx context.Context) (Timeline, error) { return view(ctx, s, readTimeline) }

func readTimeline(r kv.Reader) (t Timeline, err error) {
	key := namedKey(tabSetting, timelineSetting)
	value, found, err := r.Get(key)
	if err != nil {
		return t, err
	}
	if found && json.Unmarshal(value, &t) != nil {
		return t, corrupt(key, "bad timeline")
	}
	prefix := namedKey(tabSetting, unadoptedPrefix)
	err = scanPrefix(r, prefix, func(k, _ []byte) (bool, error) {
		if id, err := fsapi.ParseDriveID(string(k[len(prefix):])); err == nil {
			t.TakenOver = withDrives(t.TakenOver, id)
		}
		return true, nil
	})
	return t, err
}

func withDrives(set []fsapi.DriveID, more ...fsapi.DriveID) []fsapi.DriveID {
	set = append(set, more...)
	slices.Sort(set)
	return slices.Compact(set)
}

// changeTimeline lets fn modify the timeline. fn may run several times.
func (s *Store) changeTimeline(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx, *Timeline)) error {
	return s.update(ctx, o, func(w kv.Tx) error {
		t, err := readTimeline(w)
		if err != nil {
			return err
		}
		fn(w, &t)
		value, err := json.Marshal(&t)
		if err != nil {
			return fsapi.Wrap(fsapi.Invalid, err, "encode the timeline")
		}
		w.Put(namedKey(tabSetting, timelineSetting), value)
		return nil
	})
}

// RecordRewind durably records that this metadata may be older than the drives. Upkeep then examines each drive as soon
// as it can be reached. Call it before a store opens on the metadata. With r.Hold it scans all segment records.
func (s *Store) RecordRewind(ctx context.Context, r Rewind) error {
	hold := UndoHold{Since: s.clock.Now().UTC()}
	if r.At = hold.Since; r.Hold {
		err := s.engine.View(ctx, func(r kv.Reader) error {
			return scanAll(ctx, r, []byte{tabSegment}, func(k, _ []byte) error {
				copy(hold.Last[:], k[1:])
				return nil
			})
		})
		if err != nil {
			return err
		}
	}
	return s.changeTimeline(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx, t *Timeline) {
		if r.Rollback || r.Hold { // the other history may have deleted their data
			forgetCompletePoints(w)
		}
		t.Version++
		t.Rewind, t.Examined = &r, nil
		t.Starts = nil // a restore numbers the batches again
		if r.Hold {
			t.Hold = hold
		}
	})
}

// RecordTakeOver durably records that a drive joins from another history of this store. Content that only this drive has
// goes to lost+found.
func (s *Store) RecordTakeOver(ctx context.Context, id fsapi.DriveID) error {
	return s.changeTimeline(ctx, kv.UpdateOptions{Sync: true}, func(_ kv.Tx, t *Timeline) {
		t.Version++
		t.TakenOver = withDrives(t.TakenOver, id)
	})
}

// RecordExamined durably records that all segments of some drives were examined, unless the timeline is past version.
func (s *Store) RecordExamined(ctx context.Context, version uint64, ids []fsapi.DriveID) error {
	return s.changeTimeline(ctx, kv.UpdateOptions{Sync: true}, func(w kv.Tx, t *Timeline) {
		if t.Version != version {
			return
		}
		t.Examined = withDrives(t.Examined, ids...)
		t.TakenOver = slices.DeleteFunc(t.TakenOver, func(id fsapi.DriveID) bool { return slices.Contains(ids, id) })
		for _, id := range ids {
			w.Delete(namedKey(tabSetting, unadoptedPrefix+id.String()))
		}
	})
}

// RecordStart adds a start to the timeline. The change is durable after Sync.
func (s *Store) RecordStart(ctx context.Context, start Start) error {
	return s.changeTimeline(ctx, kv.UpdateOptions{}, func(_ kv.Tx, t *Timeline) {
		start.Number = t.NextStart()
		t.Starts = append(t.Starts[max(0, len(t.Starts)+1-maxStarts):], start)
	})
}

// EndUndoHold ends the hold. The change is durable after Sync.
func (s *Store) EndUndoHold(ctx context.Context) error {
	return s.changeTimeline(ctx, kv.UpdateOptions{}, func(_ kv.Tx, t *Timeline) { t.Hold = UndoHold{} })
}
