package drives

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/units"
)

// Changed wakes the health loop and upkeep, which may have waited for a drive.
func (m *Manager) Changed() {
	m.wake(0)
	if m.upkeep != nil {
		m.upkeep.RetryNow()
	}
}

// Bar keeps new replicas and shards off drives until release is called, once. After it returns, a scan of the segments
// sees all that the drives will hold, and no other part is dropped on the strength of theirs. The bar is only in memory,
// so a crash leaves nothing to undo.
func (m *Manager) Bar(ctx context.Context, ids ...fsapi.DriveID) (release func(), err error) {
	m.changing.Lock()
	defer m.changing.Unlock()
	recs, err := m.o.Meta.Drives(ctx)
	if err != nil {
		return nil, err
	}
	recs = slices.DeleteFunc(recs, func(rec meta.DriveRecord) bool { return !slices.Contains(ids, rec.ID) })
	var releases []func()
	for _, rec := range recs {
		releases = append(releases, m.Table.Set.Withhold(rec.ID))
	}
	release = func() {
		for _, r := range releases {
			r()
		}
		if m.upkeep != nil { // no job starts for a barred drive, and a script that repeats its command bars it most of the time
			m.upkeep.StartDueJobs()
		}
	}
	// Rewrite the records unchanged. A transaction that passed the metadata's drive check before the bar has
	// read one of them, so it now conflicts, retries and sees the bar.
	if err := m.o.Meta.PutDrives(ctx, recs...); err != nil {
		release()
		return nil, err
	}
	return release, nil
}

// PrepareToLeave bars a drive, and gives up the surplus copies that would have no place without it. The bar makes its parts
// the ones that go. Call release once the drive is draining or retired.
func (m *Manager) PrepareToLeave(ctx context.Context, id fsapi.DriveID) (release func(), err error) {
	if release, err = m.Bar(ctx, id); err != nil {
		return nil, err
	}
	if err := m.upkeep.Grace.YieldTo(ctx, id); err != nil {
		m.n.Log.Warn("surplus copies are given up later", "drive", m.Table.Label(id), "err", err)
	}
	return release, nil
}

// Forget removes the record of an empty drive. Its identity and its metadata backups stay on it;
// another store may then add it.
func (m *Manager) Forget(ctx context.Context, id fsapi.DriveID) (api.Drive, error) {
	m.changing.Lock() // or a change in progress puts the record back
	defer m.changing.Unlock()
	defer m.Table.Set.Withhold(id)()
	rec, _ := m.Table.Record(id)
	if err := m.entries.remove(ctx, id); err != nil {
		return api.Drive{}, err
	}
	if err := m.Table.Sharing.putTombstone(ctx, rec); err != nil {
		return api.Drive{}, err
	}
	if err := m.o.Meta.DeleteDrive(ctx, id); err != nil {
		if isCommitted(ctx, m.o.Meta, id, meta.DriveRecord{}) {
			_ = m.drop(id) // it may not be open
		}
		return api.Drive{}, err
	}
	err := m.drop(id)
	if err != nil && !errors.Is(err, fsapi.NotExist) {
		return api.Drive{}, err
	}
	note := m.entries.note(id, true)
	if m.Table.Guard.Preserved(id) { // it keeps its owner and its record in the ledger, in case it is added again
		const kept = "it still has newer metadata than the store was recovered from: 'strake extract --history' reads its files"
		note = problem.Lines(note, kept)
		m.n.Log.Warn("a drive was removed, and "+kept, "drive", rec.Name, "where", rec.Where)
	} else if err == nil && !m.Table.Guard.isUnasked(id) { // it was open, and claimed
		err := m.release(ctx, rec)
		if err != nil && !errors.Is(err, fsapi.NotExist) && !errors.Is(err, fsapi.Stale) { // its disk is elsewhere
			m.n.Log.Warn("a drive that was removed keeps the mark of this store, where it is: "+
				"another store takes it with 'strake drive add --take-over'", "drive", rec.Name, "where", rec.Where, "err", err)
		}
	}
	for _, setting := range []string{successorSetting, mountSetting, parentSetting} {
		if err := m.o.Meta.DeleteSetting(ctx, setting+id.String()); err != nil {
			m.n.Log.Warn("cannot delete a setting of a removed drive", "drive", rec.Name, "err", err)
		}
	}
	return api.Drive{
		Note: note,
		ID:   id.String(), Name: rec.Name, Kind: rec.Kind, Location: rec.Where, Tier: rec.Tier, Domain: rec.Domain, State: "removed",
	}, nil
}

// ForgetEmptied is Forget for a drive without recorded segments. It first copies or rebuilds the drive's share of the
// quarantined data, which can take hours. It returns fsapi.Busy if another attempt may save more of that.
func (m *Manager) ForgetEmptied(ctx context.Context, id fsapi.DriveID) error {
	before, _ := m.Table.Record(id)
	if _, err := m.upkeep.EvacuateQuarantine(ctx, id); err != nil {
		return err
	}
	if rec, recorded := m.Table.Record(id); !recorded || rec.State != before.State { // a command has decided meanwhile
		return nil
	}
	_, err := m.Forget(ctx, id)
	return err
}

// Change applies a request to the record of a drive, and reopens the drive if necessary.
func (m *Manager) Change(ctx context.Context, id fsapi.DriveID, req api.DriveSet) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	old, _ := m.Table.Record(id)
	rec := old
	assign(&rec.Name, req.Rename)
	assign(&rec.Where, req.Path)
	assign(&rec.State, req.State)
	applySettings(&rec, &req.DriveSettings)
	if err := m.checkChange(old, &rec); err != nil {
		return err
	}
	if st, err := drive.ParseState(rec.State); err != nil {
		return err
	} else if req.State != nil && st != drive.Online && st != drive.ReadOnly {
		return fsapi.Errorf(fsapi.Invalid,
			"state %s cannot be set by hand: want online or readonly, or use 'strake drive evacuate' or 'strake drive remove'", rec.State)
	}
	if err := setKeys(ctx, m.n, &rec, req.Keys); err != nil {
		return err
	}
	if req.TakeOver && m.Table.Guard.Preserved(id) {
		if err := m.apply(ctx, old, rec); err != nil {
			return err
		}
		return m.Table.Guard.dismiss(ctx, rec)
	}
	if req.TakeOver {
		if err := m.reclaim(ctx, rec); err != nil {
			return err
		}
	}
	return m.apply(ctx, old, rec)
}

// InForce reports whether Change would leave a drive as it is. A request to take its location over never does.
func (t *Table) InForce(id fsapi.DriveID, req api.DriveSet) bool {
	old, known := t.Record(id)
	rec := old
	assign(&rec.Name, req.Rename)
	assign(&rec.Where, req.Path)
	assign(&rec.State, req.State)
	applySettings(&rec, &req.DriveSettings)
	rec.Tier, rec.RateSchedule = units.Keyword(rec.Tier), units.CanonicalTimetable(rec.RateSchedule)
	if req.Keys != nil {
		stored, err := t.StoredKeys(old)
		if err != nil || *cmp.Or(stored, new(api.BucketKeys)) != *req.Keys {
			return false
		}
	}
	return known && rec == old && !req.TakeOver
}

// SetState gives a drive any state, including those in which it is emptied, which Change refuses.
func (m *Manager) SetState(ctx context.Context, id fsapi.DriveID, st drive.State) error {
	m.changing.Lock()
	defer m.changing.Unlock()
	old, ok := m.Table.Record(id)
	if !ok {
		return fsapi.Errorf(fsapi.NotExist, "drive %s has been removed", id)
	}
	rec := old
	rec.State = st.String()
	return m.apply(ctx, old, rec)
}

// checkChange validates rec as the replacement of old. The kind of a drive cannot change.
func (m *Manager) checkChange(old meta.DriveRecord, rec *meta.DriveRecord) error {
	if err := m.check(rec); err != nil {
		return err
	}
	if rec.Kind != old.Kind {
		return fsapi.Errorf(fsapi.Invalid, "drive %s is a %s and cannot become a %s: add another drive and evacuate this one", old.Name, old.Kind, rec.Kind)
	}
	return nil
}

// reclaim takes a drive back for this store and reopens it, unless it is open and still claimed.
func (m *Manager) reclaim(ctx context.Context, rec meta.DriveRecord) error {
	m.Table.mu.Lock()
	w, old := m.Table.watched[rec.ID], m.Table.recs[rec.ID]
	m.Table.mu.Unlock()
	wasUnasked := m.Table.Guard.isUnasked(rec.ID)
	if w != nil {
		c, ok := undecorated(w).(drive.OwnerChecker)
		if !ok {
			return nil
		}
		if err := c.CheckOwner(ctx); !errors.Is(err, fsapi.NoDevice) && !wasUnasked {
			return err
		}
		if err := m.drop(rec.ID); err != nil {
			return err
		}
	}
	err := m.claim(ctx, rec)
	// The metadata has the claim then, and the bucket gets it when there is room.
	deferred := wasUnasked && !m.Table.Guard.isUnasked(rec.ID) && fsapi.FailureOf(err) == fsapi.FailureFull
	if err != nil && !deferred {
		if w != nil { // it was dropped, and must stay listed and be retried
			_ = m.startWithin(ctx, old, OpenTimeout) // the table says why it is not open
		}
		return err
	}
	m.tookOver(rec) // before anything is written there
	return m.Start(ctx, rec)
}

// apply replaces the record old by rec: durably first, then for the open drive. If the drive is not
// at a new path, or was open and does not open with other keys, the old record is restored.
func (m *Manager) apply(ctx context.Context, old, rec meta.DriveRecord) error {
	if WantedState(rec).Leaving() {
		defer m.Table.Set.Withhold(rec.ID)()
	}
	reopen := rec
	reopen.State, reopen.Rate, reopen.RateSchedule = old.State, old.Rate, old.RateSchedule
	putErr := m.o.Meta.PutDrive(ctx, rec)
	if putErr != nil && (reopen != old || !isCommitted(ctx, m.o.Meta, rec.ID, rec)) {
		return putErr
	}
	if reopen == old { // the place is the same, and may be unreachable
		m.Table.mu.Lock()
		m.Table.recs[rec.ID] = rec
		if line := m.Table.lines[rec.ID]; line != nil {
			line.Set(ratesOf(&rec))
		}
		m.Table.mu.Unlock()
		if err := m.Table.Set.SetState(rec.ID, m.Table.Wanted(rec)); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
		m.Changed()
		m.Retry(ctx, rec.ID)
		return putErr
	}
	notOpen := !closeForReopening(m, rec)
	if rec.Where != old.Where {
		m.Table.renewIncarnation(rec.ID) // any data left at the old location now counts as a stale copy
	}
	err := m.startWithin(ctx, rec, OpenTimeout)
	if err != nil && (rec.Where != old.Where || rec.Keys != old.Keys && !notOpen) {
		if back := m.o.Meta.PutDrive(ctx, old); back != nil {
			return errors.Join(err, back)
		}
		_ = m.startWithin(ctx, old, OpenTimeout) // it may have been unreachable before: the table says so
		m.Changed()
		return err
	}
	m.Changed()
	if notOpen || m.Table.Wanted(rec) == drive.Retired {
		return nil // it was unreachable before, or is retired: the new record stands
	}
	return err
}

// isCommitted reports whether want is the record of drive id; the zero record stands for none. A change that fails while
// it waits for the sync, as when the operator interrupts it, has committed all the same. The table must then follow, or
// placement would keep choosing a drive on which the metadata refuses parts.
func isCommitted(ctx context.Context, store *meta.Store, id fsapi.DriveID, want meta.DriveRecord) bool {
	recs, err := store.Drives(context.WithoutCancel(ctx))
	var have meta.DriveRecord
	if i := slices.IndexFunc(recs, func(r meta.DriveRecord) bool { return r.ID == id }); i >= 0 {
		have = recs[i]
	}
	return err == nil && have == want
}

// Reload makes a follower's table match the recorded drives. The health loop retries a drive that
// does not open.
func (m *Manager) Reload(ctx context.Context) error {
	recs, err := m.o.Meta.Drives(ctx)
	if err != nil {
		return err
	}
	m.Table.mu.Lock()
	var gone, changed []meta.DriveRecord
	for id, old := range m.Table.recs {
		i := slices.IndexFunc(recs, func(r meta.DriveRecord) bool { return r.ID == id })
		if i < 0 || old != recs[i] {
			gone = append(gone, old)
		}
	}
	for _, rec := range recs {
		if old, ok := m.Table.recs[rec.ID]; !ok || old != rec {
			changed = append(changed, rec)
		}
	}
	m.Table.mu.Unlock()
	for _, rec := range gone {
		if err := m.drop(rec.ID); err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	for _, rec := range changed {
		if WantedState(rec) == drive.Retired {
			continue
		}
		if err := m.tryStart(ctx, rec, ProbeTimeout); err != nil {
			m.n.Log.Error("a drive cannot be opened", "drive", rec.Name, "where", rec.Where, "err", err)
		}
	}
	if len(gone)+len(changed) > 0 {
		m.Changed()
	}
	return nil
}

// applySettings copies the settings that a request gives into a record.
func applySettings(rec *meta.DriveRecord, s *api.DriveSettings) {
	assign(&rec.Tier, s.Tier)
	assign(&rec.Domain, s.Domain)
	assign(&rec.Reserve, s.ReserveBytes)
	assign(&rec.Quota, s.Quota)
	assign(&rec.Rate, s.Rate)
	assign(&rec.RateSchedule, s.RateSchedule)
	assign(&rec.Calls, s.Calls)
	assign(&rec.Deadline, s.Deadline)
	assign(&rec.Spindown, s.Spindown)
	assign(&rec.Cache, s.Cache)
}

// assign copies *from to *to, unless from is nil.
func assign[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}
