package meta

import (
	"bytes"
	"context"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Seq numbers the batches of the metadata, for packages that must not know the engine.
type Seq = kv.Seq

// CompletePoint is a state of the metadata whose data is all on one tier, or on it and the colder ones (D34). It is
// stored as JSON.
type CompletePoint struct {
	Epoch uint64 `json:"epoch,string"` // of the log on the drives
	Seq   kv.Seq `json:"seq,string"`   // the last batch of the state
	// Time is when the state had everything that had been written; zero: not known.
	Time time.Time `json:"time,omitzero"`
	// Partial is set if some files had yet to get the copies of a changed policy.
	Partial bool `json:"partial,omitempty"`
}

const (
	// CompletePointSettings begins the names of the settings that list each tier's points. The tier's name follows.
	CompletePointSettings = "complete."
	pointMarkSetting      = "complete-mark"
	// ContentSinceSetting holds the time of ContentSince, as text.
	ContentSinceSetting = CompletePointSettings + "since"
)

// MarkPoint commits an empty change, and returns its batch. The log on the drives can restore the state at that batch, which
// is not so for every batch: see IsPointMark. It is durable after Sync.
func (s *Store) MarkPoint(ctx context.Context) (kv.Seq, error) {
	return s.trackers.update(ctx, s.engine, kv.UpdateOptions{}, func(w kv.Tx) error {
		w.Put(namedKey(tabSetting, pointMarkSetting), []byte{1})
		return nil
	})
}

// IsPointMark reports whether key is the one that MarkPoint writes.
func IsPointMark(key []byte) bool {
	return len(key) == 1+len(pointMarkSetting) && key[0] == tabSetting && bytes.HasSuffix(key, []byte(pointMarkSetting))
}

// CompletePoints returns the recorded points of a tier, oldest first. All but the first may be missing from the tier's log.
func (s *Store) CompletePoints(ctx context.Context, tier string) (list []CompletePoint, err error) {
	_, err = s.SettingJSON(ctx, CompletePointSettings+tier, "the complete points of tier "+tier, &list)
	return list, err
}

// PutCompletePoints replaces the points of a tier, and returns the batch that does. It is durable after Sync.
func (s *Store) PutCompletePoints(ctx context.Context, tier string, list []CompletePoint) (kv.Seq, error) {
	var value []byte
	if len(list) > 0 {
		var err error
		if value, err = json.Marshal(list); err != nil {
			return 0, fsapi.Wrap(fsapi.Other, err, "encode the complete points")
		}
	}
	return s.trackers.update(ctx, s.engine, kv.UpdateOptions{}, func(w kv.Tx) error {
		putOrDelete(w, namedKey(tabSetting, CompletePointSettings+tier), value)
		return nil
	})
}

// forgetCompletePoints deletes the points of all tiers.
func forgetCompletePoints(w kv.Tx) {
	for _, tier := range fsapi.Tiers() {
		w.Delete(namedKey(tabSetting, CompletePointSettings+tier))
	}
}

// ContentSince returns the time from which on no state of the metadata refers to a deleted segment; zero if none was deleted,
// or only by a release that did not record this.
func (s *Store) ContentSince(ctx context.Context) (time.Time, error) {
	return view(ctx, s, readContentSince)
}

func readContentSince(r kv.Reader) (since time.Time, err error) {
	text, _, err := r.Get(namedKey(tabSetting, ContentSinceSetting))
	if since.UnmarshalText(text) != nil {
		return time.Time{}, err
	}
	return since, err
}

// noteDropped raises ContentSince for a segment that is deleted.
func noteDropped(w kv.Tx, seg *fsapi.Segment) error {
	since, err := readContentSince(w)
	if err == nil && seg.Condemned.After(since) {
		w.Put(namedKey(tabSetting, ContentSinceSetting), seg.Condemned.UTC().AppendFormat(nil, time.RFC3339Nano))
	}
	return err
}
