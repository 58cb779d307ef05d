package rollback

import (
	"context"
	"encoding/json"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A recovery forks the store's history if a drive that it did not read has later metadata. The
// ledger keeps the fork point for each drive until that drive has been compared with it (D22).

const recoverySetting = "store.recovery"

// Recovery describes the last time that a command restored the metadata. FORMAT.md explains the
// fields. The zero Recovery means that none is recorded.
type Recovery struct {
	Form   int                 `json:"form"`
	Head   checkpoint.Position `json:"head"`
	Time   time.Time           `json:"time"`
	Chosen bool                `json:"chosen,omitempty"`
	Opened bool                `json:"opened,omitempty"`
}

// Recovery returns the last recovery. It does no I/O.
func (l *Ledger) Recovery() Recovery {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.recovery
}

// Recovered records a recovery in the metadata that it restored. A drive that has been missing
// since an earlier recovery keeps that fork point.
func (l *Ledger) Recovered(ctx context.Context, rec Recovery, drives []fsapi.DriveID) error {
	for _, id := range drives {
		err := l.change(ctx, id, func(r *Record) {
			if r.Fork.Stamp == 0 {
				r.Fork = rec.Head
			}
		})
		if err != nil {
			return err
		}
	}
	return l.putRecovery(ctx, rec)
}

// Opened records that the drives have been opened once since the recovery. A drive that appears later was
// unreachable during the recovery.
func (l *Ledger) Opened(ctx context.Context) error {
	rec := l.Recovery()
	if rec.Form == 0 || rec.Opened {
		return nil
	}
	rec.Opened = true
	return l.putRecovery(ctx, rec)
}

func (l *Ledger) putRecovery(ctx context.Context, rec Recovery) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	rec.Form = formatVersion
	b, err := json.Marshal(&rec)
	if err := l.put(ctx, recoverySetting, b, err); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recovery = rec
	return nil
}

// Arrival describes one of this store's drives as it is found before it is claimed.
type Arrival struct {
	Mark     Mark
	Head     checkpoint.Position // of its copy of the metadata
	Claimed  time.Time           // when it was last claimed, rounded down to a second
	TakesAny bool                // the restored metadata would claim it from any copy of the store
}

// Forked reports whether a drive, whose record is r, holds metadata that this recovery or an earlier one did
// not restore. Do not call it for a drive that the current metadata has claimed last.
func (rec Recovery) Forked(r Record, a Arrival) bool {
	hasMetadata := a.Head.Stamp != 0
	hasForkPoint := r.Fork.Stamp != 0
	endsAfterRestored := a.Head.Stamp > rec.Head.Stamp
	writtenBeforeRecovery := a.Head.Stamp.Time().Before(rec.Time)
	otherLineage := a.Mark.Lineage != r.Lineage
	olderStateChosen := rec.Chosen && r.Fork == rec.Head

	switch {
	case !hasMetadata:
		return false
	case r.Dismissed && !hasForkPoint:
		// The owner has given its history up, and no recovery has followed.
		return false
	case r.Form == 0:
		// Only another history knows the drive. If that was written after the recovery, it is a clone's, and the drive
		// is refused as usual.
		notRestored := a.Head.Epoch != rec.Head.Epoch || endsAfterRestored
		return notRestored && (a.TakesAny || writtenBeforeRecovery)
	case !hasForkPoint:
		// The recovery may have read an older image of this very drive.
		return otherLineage && endsAfterRestored && writtenBeforeRecovery
	case olderStateChosen && !rec.Opened:
		// The drive was present when the administrator discarded its later metadata on purpose.
		return false
	case a.Head.Stamp > r.Fork.Stamp:
		// It has batches that the recovery did not read.
		return true
	}
	// Its metadata is earlier. It has forked all the same if the server of another recovery wrote it: the two ran side
	// by side, or a clock was wrong.
	claimedByOther := otherLineage && a.Mark.Generation > r.Next
	writtenSinceClaim := a.Head.Stamp.Time().After(a.Claimed.Add(time.Second))
	return claimedByOther && writtenSinceClaim && a.Head.Epoch != r.Fork.Epoch
}

// Preserved reports whether the drive holds a diverged history of the store, and so must not be modified.
func (r Record) Preserved() bool { return r.Newer.Stamp != 0 }

// Preserve records that a drive has another history, which ends at head.
func (l *Ledger) Preserve(ctx context.Context, id fsapi.DriveID, head checkpoint.Position) error {
	return l.change(ctx, id, func(r *Record) { r.Newer = head })
}

// Dismiss abandons the diverged history on a drive. The drive becomes stale, because that history may have
// deleted copies that the current metadata still expects on it.
func (l *Ledger) Dismiss(ctx context.Context, id fsapi.DriveID) error {
	return l.change(ctx, id, func(r *Record) {
		r.Stale = r.Newer.Stamp.Time().UTC()
		r.Fork, r.Newer, r.Dismissed = checkpoint.Position{}, checkpoint.Position{}, true
	})
}

// PreservedEpoch returns the highest epoch on any preserved drive, or 0. It does no I/O.
func (l *Ledger) PreservedEpoch() (epoch uint64) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, r := range l.records {
		epoch = max(epoch, r.Newer.Epoch)
	}
	return epoch
}
