package local

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A file's lostWrites is stored as a setting, since a new server must find all of them without a scan. The record grows
// before the incomplete file is committed, and shrinks only after the bytes that repair it are. The log keeps that
// order, so after a crash a record may list too much, but never too little.

// maxRecordedRanges keeps a lossRecord within the size of a setting. The last range covers any further ones.
const maxRecordedRanges = 1024

// lossRecord is the stored form of lostWrites, as JSON.
type lossRecord struct {
	Ino      fsapi.Ino  `json:"ino"`
	Btime    time.Time  `json:"btime"`  // tells the file from a later one with its number
	Ranges   [][2]int64 `json:"ranges"` // start and end; none: the loss has ended, and the next start deletes the record
	Since    time.Time  `json:"since,omitzero"`
	Reported bool       `json:"reported,omitempty"`
}

// lossRecords tracks the records that are yet to be saved. Safe for concurrent use.
type lossRecords struct {
	saving   sync.Mutex // held while a record is saved
	outdated sync.Map   // pinned *node to the number of its last change; an entry changes under its node.mu
	changes  atomic.Uint64
}

func lossRecordPrefix(vol fsapi.VolumeID) string { return fmt.Sprintf("lostwrites/%d/", vol) }

func isMissingInode(err error) bool {
	return errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist)
}

// outdateLossRecordLocked follows a change of n's loss, which must not be nil. REQUIRES n.mu.
func (wb *writeback) outdateLossRecordLocked(n *node) {
	if !n.lossLocked().byMount {
		return
	}
	if _, known := wb.lossRecords.outdated.Swap(n, wb.lossRecords.changes.Add(1)); !known {
		n.pin()
	}
}

// saveLossRecords calls saveLossRecord for all files, up to the first error.
func (wb *writeback) saveLossRecords() error {
	for n := range wb.lossRecords.outdated.Range {
		if err := wb.saveLossRecord(n.(*node)); err != nil {
			return err
		}
	}
	return nil
}

// saveLossRecord stores n's loss if its record is outdated. It does not sync the log. The record stays outdated after
// an error, and while n has uncommitted data.
func (wb *writeback) saveLossRecord(n *node) error {
	records := &wb.lossRecords
	change, outdated := records.outdated.Load(n)
	if !outdated {
		return nil
	}
	records.saving.Lock()
	defer records.saving.Unlock()
	name := fmt.Sprintf("%s%d", lossRecordPrefix(wb.vol), n.ino)
	stored, err := wb.o.Meta.Setting(wb.ctx, name)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return err
	}
	r, committed := n.currentLossRecord()
	var earlier lossRecord
	if !committed && json.Unmarshal(stored, &earlier) == nil { // a crash may yet undo the repair
		r.Ranges = append(r.Ranges, earlier.Ranges...)
		if len(earlier.Ranges) > 0 && (r.Since.IsZero() || earlier.Since.Before(r.Since)) {
			r.Since = earlier.Since
		}
	}
	r.mergeRanges()
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	if !bytes.Equal(value, stored) {
		if err := (meta.UnsyncedSettings{Store: wb.o.Meta}).PutSetting(wb.ctx, name, value); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if committed && records.outdated.CompareAndDelete(n, change) {
		n.unpin()
	}
	return nil
}

// currentLossRecord describes n's loss in memory. committed reports that the metadata has all of n's content.
func (n *node) currentLossRecord() (r lossRecord, committed bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	r = lossRecord{Ino: n.ino, Btime: n.in.Btime}
	if l := n.lossLocked(); l != nil {
		r.Reported, r.Since = l.reported, l.since
		for _, g := range l.ranges {
			r.Ranges = append(r.Ranges, [2]int64{g.off, g.end})
		}
	}
	return r, n.gone || !n.hasDirtyDataLocked() && len(n.flushes) == 0
}

// mergeRanges sorts the ranges, joins those that touch, and applies maxRecordedRanges.
func (r *lossRecord) mergeRanges() {
	slices.SortFunc(r.Ranges, func(a, b [2]int64) int { return cmp.Compare(a[0], b[0]) })
	merged := r.Ranges[:0]
	for _, g := range r.Ranges {
		if last := len(merged) - 1; last >= 0 && (g[0] <= merged[last][1] || len(merged) == maxRecordedRanges) {
			merged[last][1] = max(merged[last][1], g[1])
		} else {
			merged = append(merged, g)
		}
	}
	r.Ranges = merged
}

// loadLossRecords installs the losses that earlier servers have recorded, and deletes the records that have ended. It goes
// on after an error.
func (wb *writeback) loadLossRecords() error {
	if wb.servedSnapshot.Load() != 0 { // a replica has the files of its source
		return nil
	}
	stored := map[string][]byte{}
	err := wb.o.Meta.Settings(wb.ctx, lossRecordPrefix(wb.vol), func(name string, value []byte) bool {
		stored[name] = bytes.Clone(value)
		return true
	})
	obsolete := map[string][]byte{}
	for name, value := range stored {
		switch ended, loadErr := wb.loadLossRecord(value); {
		case loadErr != nil:
			err = fmt.Errorf("record %s: %w", name, loadErr)
		case ended:
			obsolete[name] = nil
		}
	}
	if len(obsolete) > 0 {
		_ = wb.o.Meta.ChangeSettings(wb.ctx, obsolete) // the next start tries again
	}
	return err
}

func (wb *writeback) loadLossRecord(value []byte) (ended bool, err error) {
	var r lossRecord
	if err := json.Unmarshal(value, &r); err != nil {
		return false, err
	}
	if len(r.Ranges) == 0 {
		return true, nil
	}
	n, err := wb.names.pinNode(wb.ctx, r.Ino)
	if isMissingInode(err) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	defer n.unpin()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.in.Btime.Equal(r.Btime) {
		return true, nil
	}
	l := lostWrites{err: errWritesLost, reported: r.Reported, byMount: true, since: r.Since, inherited: true}
	for _, g := range r.Ranges {
		l.ranges = appendRange(l.ranges, byteRange{g[0], g[1]})
	}
	n.addLossLocked(l)
	return false, nil
}

// DeleteLossRecords deletes the records of lost writes of a volume, which must not be open.
func DeleteLossRecords(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) error {
	records := map[string][]byte{}
	err := m.Settings(ctx, lossRecordPrefix(vol), func(name string, _ []byte) bool {
		records[name] = nil
		return true
	})
	if err != nil || len(records) == 0 {
		return err
	}
	return m.ChangeSettings(ctx, records)
}
