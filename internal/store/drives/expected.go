package drives

import (
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// expectedOn lists the drives of a tier that writers may wait for. It leaves out those that need an administrator: dead
// disks, and drives that refuse this store.
func expectedOn(t *Table, tier string) (list []drive.Info) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		if rec.Tier == tier && t.MayTakeCopy(rec) && (mayReturnLocked(t, id) || justUnplugged(t.watched[id])) {
			list = append(list, drive.Info{ID: id, Name: rec.Name})
		}
	}
	return list
}

// MayTakeCopy reports whether a drive is meant to take new data, if only as the last resort because its node is cordoned. It
// does not lock the table.
func (t *Table) MayTakeCopy(rec meta.DriveRecord) bool {
	return WantedState(rec).Writable() && !t.Wanted(rec).Leaving() && !t.Guard.Preserved(rec.ID)
}

// worksCordoned implements blob.DriveSet.SetCordoned for a drive that is read-only.
func worksCordoned(t *Table, id fsapi.DriveID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	rec, ok := t.recs[id]
	return ok && t.watched[id] != nil && Healthy(t.watched[id]) && t.MayTakeCopy(rec)
}

// justUnplugged reports whether a disk has failed as a whole, but not yet for long enough to be offline. A USB bridge that resets
// must not fail an fsync. w may be nil.
func justUnplugged(w *watch.Drive) bool {
	if w == nil {
		return false
	}
	s := w.Status()
	return s.State == watch.Suspect && fsapi.KindOf(s.LastErr) == fsapi.NoDevice && fsapi.CodeOf(s.LastErr) == fsapi.CodeMediaError
}

// MayReturn returns the function for blob.Options.MayReturn, which reports whether an unreachable drive can
// come back without an administrator, so that waiting for it makes sense.
func MayReturn(t *Table) func(fsapi.DriveID) bool {
	return func(id fsapi.DriveID) bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		rec, ok := t.recs[id]
		return ok && t.Wanted(rec) != drive.Retired && mayReturnLocked(t, id)
	}
}

// HasOutage reports whether any drive is unreachable and not retired. An outage does not imply that data is
// damaged or lost (D28).
func HasOutage(t *Table) bool { return hasOutage(t, false) }

// HasBucketOutage is HasOutage for buckets alone. Unlike a missing disk, a bucket is unlikely to be dead.
func HasBucketOutage(t *Table) bool { return hasOutage(t, true) }

func hasOutage(t *Table, bucketsOnly bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		if w := t.watched[id]; (!bucketsOnly || rec.Kind == KindBucket) && t.Wanted(rec) != drive.Retired && (w == nil || !Healthy(w)) {
			return true
		}
	}
	return false
}

// mayReturnLocked reports whether a drive is healthy or has a transient error. REQUIRES: t.mu held.
func mayReturnLocked(t *Table, id fsapi.DriveID) bool {
	err := t.errs[id]
	if w := t.watched[id]; w != nil && !Healthy(w) {
		err = w.Status().LastErr
	}
	f := fsapi.FailureOf(err)
	transient := f == fsapi.FailureUnavailable || f != fsapi.FailureRefused && f != fsapi.FailureCorrupt && !refuses(err)
	return transient && fsapi.CodeOf(err) != fsapi.CodeMediaError
}

// ReadsHang returns an error with fsapi.CodeOutage if reads wait for a drive that hangs: see watch.Drive.Hangs.
func ReadsHang(t *Table) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, w := range t.watched {
		if w.Hangs(true) {
			return errHangs(t.recs[id].Name)
		}
	}
	return nil
}

// WritesHang returns an error with fsapi.CodeOutage if each of the copies needs a drive that hangs.
func WritesHang(t *Table, copies ...policy.Copy) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range copies {
		lacking := c.WriteQuorum()
		for id, w := range t.watched {
			switch rec := t.recs[id]; {
			case rec.Tier != c.Tier || !t.MayTakeCopy(rec):
			case w.Hangs(false):
				err = errHangs(rec.Name)
			default:
				lacking--
			}
		}
		if lacking <= 0 {
			return nil
		}
	}
	return err
}

func errHangs(name string) error {
	return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "drive %s does not answer", name)
}
