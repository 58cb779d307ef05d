package drives

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// HealthInterval is the pause between health checks, which reopen and probe unreachable drives.
// ProbeTimeout bounds one such attempt.
const (
	HealthInterval = 5 * time.Second
	ProbeTimeout   = time.Second
)

const (
	// maxBucketBackoff is the longest pause between probes of a bucket that nobody waits for.
	maxBucketBackoff = 10 * time.Minute
	// While a client waits, probes are awaitedProbePause apart, and have time for a handshake on a slow link.
	awaitedProbePause   = time.Second
	awaitedProbeTimeout = 3 * time.Second
)

// isMetered reports whether requests to a drive may be billed.
func isMetered(rec meta.DriveRecord) bool {
	return rec.Kind == KindBucket && !strings.HasPrefix(rec.Where, "file:")
}

// RefusalBackoff spaces the attempts to open a drive that refuses this store.
var RefusalBackoff = backoff.Policy{Base: 2 * HealthInterval, Max: time.Minute}

// Refusal counts the failures of a place that is reachable but needs an administrator: it holds
// another drive, belongs to another store, or denies access. For a bucket it counts every failure.
type Refusal struct {
	Times int       // in a row
	Since time.Time // of the first
	Until time.Time // no automatic retry before this
}

// refuses reports whether an error from opening a place is a refusal, as opposed to an outage.
func refuses(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Stale, fsapi.Busy, fsapi.Unauthorized, fsapi.Access, fsapi.Invalid, fsapi.Corrupt, fsapi.NotSupported:
		return true
	}
	return false
}

// backOffLocked records that a drive could not be opened. REQUIRES: mu held.
func (t *Table) backOffLocked(id fsapi.DriveID, err error) {
	metered := isMetered(t.recs[id])
	if !refuses(err) && !metered {
		delete(t.refused, id)
		return
	}
	r, now, wait := t.refused[id], t.n.Clock.Now(), time.Duration(0)
	if r.Times == 0 {
		r.Since = now
	}
	if metered {
		wait = watch.Backoff(now.Sub(r.Since), maxBucketBackoff)
	}
	if refuses(err) {
		wait = max(wait, RefusalBackoff.Wait(r.Times))
	}
	r.Until = now.Add(wait)
	r.Times++
	t.refused[id] = r
}

// wake tells the health loop that a drive's state may have changed. It does not block.
func (m *Manager) wake(fsapi.DriveID) { chans.Wake(m.wakeup) }

// Run is the health loop. It keeps the states of drives current until ctx ends.
func (m *Manager) Run(ctx context.Context) error {
	var probing sync.WaitGroup
	defer probing.Wait()
	probing.Go(func() { m.Table.Speeds.run(ctx) })
	probing.Go(func() { probeAwaited(ctx, m) })
	last := map[fsapi.DriveID]drive.State{}
	var done chan struct{}
	for {
		m.checkHealth(ctx, last)
		m.Table.mu.Lock()
		m.Table.next = m.n.Clock.Now().Add(HealthInterval)
		m.Table.mu.Unlock()
		if done != nil {
			close(done)
			done = nil
		}
		select {
		case <-ctx.Done():
			return nil
		case done = <-m.checks:
		case <-m.wakeup:
			m.publishStates(last)
			m.verifyUnclean(ctx)
			continue
		case <-m.n.Clock.After(HealthInterval):
		}
	}
}

// ProbeSoon reports that a client waits for an unreachable drive. All such drives are then probed within seconds, whatever
// their backoff. It does not block. Call it again for as long as the client waits.
func (t *Table) ProbeSoon() { chans.Wake(t.awaited) }

// probeAwaited serves Table.ProbeSoon until ctx ends.
func probeAwaited(ctx context.Context, m *Manager) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.Table.awaited:
		}
		round, end := context.WithTimeout(ctx, awaitedProbeTimeout)
		var probes sync.WaitGroup
		for _, rec := range m.Table.records() {
			m.Table.mu.Lock()
			openErr, w := m.Table.errs[rec.ID], m.Table.watched[rec.ID]
			m.Table.mu.Unlock()
			switch {
			case WantedState(rec) == drive.Retired:
			case fsapi.FailureOf(openErr) == fsapi.FailureUnavailable:
				probes.Go(func() { m.retryOpen(round, rec) })
			case w == nil || w.Status().State == watch.Online:
			case w.Status().StuckCalls > 0 && !isMetered(rec): // more calls would only hang too, and their return ends the cool-down
				probes.Go(func() { _ = w.Probe(round) }) // the result shows in its status
			default:
				probes.Go(func() { _ = w.ProbeNow(round) }) // likewise
			}
		}
		probes.Wait()
		end()
		_ = clock.Sleep(ctx, m.n.Clock, awaitedProbePause) // the loop checks ctx
	}
}

// AwaitHealth waits for a health check of m.Run that begins after the call. With retry, it first calls Retry for every
// unhealthy drive, and waits for those that are being opened. It fails only if ctx ends.
func AwaitHealth(ctx context.Context, m *Manager, retry bool) error {
	for _, rec := range m.Table.records() {
		if w := m.Table.Get(rec.ID).Watch; retry && (m.Table.State(rec) != m.Table.Wanted(rec) || w != nil && !Healthy(w)) {
			m.Retry(ctx, rec.ID)
		}
		for retry && isOpening(m.Table, rec.ID) {
			if err := clock.Sleep(ctx, m.n.Clock, barrierPoll); err != nil {
				return fsapi.Wrap(fsapi.KindOf(err), err, "open drive "+rec.Name)
			}
		}
	}
	done := make(chan struct{})
	select {
	case m.checks <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "check the health of the drives")
	}
}

// barrierPoll is the interval at which AwaitHealth checks a drive that is being opened.
const barrierPoll = 10 * time.Millisecond

func isOpening(t *Table, id fsapi.DriveID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.opening[id]
	return ok
}

// checkHealth reopens and probes unreachable drives, then publishes what changed.
func (m *Manager) checkHealth(ctx context.Context, last map[fsapi.DriveID]drive.State) {
	for _, rec := range m.Table.dueForRetry() {
		m.retryOpen(ctx, rec)
	}
	for _, w := range toProbe(m.Table) {
		probe, end := context.WithTimeout(ctx, ProbeTimeout)
		_ = w.Probe(probe) // the result shows in its status
		end()
	}
	if !m.Table.Guard.ReadOnly() {
		m.entries.retry(ctx)
		m.Table.recordMounts(ctx)
	}
	m.publishStates(last)
	m.verifyUnclean(ctx)
	m.Table.Versioning.check(ctx)
	for _, rec := range m.Table.OnNode("") {
		m.Table.Disks.healthOf(&rec) // starts the checks that are due
	}
}

// retryOpen tries to open a drive that is not open, unless it has been changed or removed since rec was read:
// the attempt would put the old record back into the table.
func (m *Manager) retryOpen(ctx context.Context, rec meta.DriveRecord) {
	m.Table.mu.Lock()
	due := m.Table.recs[rec.ID] == rec && m.Table.opening[rec.ID] != rec
	if due {
		beginOpenLocked(m.Table, rec)
	}
	m.Table.mu.Unlock()
	if due && awaitOpen(ctx, m, rec, ProbeTimeout) == nil {
		m.Changed()
	}
}

// Retry reopens or probes an unhealthy drive at once, ignoring any backoff. A bucket that kept
// deleted objects is asked whether it still does.
func (m *Manager) Retry(ctx context.Context, id fsapi.DriveID) {
	m.Table.mu.Lock()
	rec, closed, w := m.Table.recs[id], m.Table.errs[id] != nil, m.Table.watched[id]
	m.Table.mu.Unlock()
	switch {
	case WantedState(rec) == drive.Retired:
	case closed:
		m.retryOpen(ctx, rec)
	case w != nil && w.Status().State != watch.Online:
		probe, end := context.WithTimeout(ctx, ProbeTimeout)
		defer end()
		_ = w.ProbeNow(probe) // the result shows in its status
	case m.Table.Versioning.last(id).warns():
		m.Table.Versioning.query(ctx, id)
	}
}

// noteUnclean has the last writes to a drive verified, if it has come back from a crash or an outage that may have lost them.
func (m *Manager) noteUnclean(id fsapi.DriveID, d drive.CrashTracker) {
	if _, risk := d.UncleanSince(); !risk {
		return
	}
	m.Table.mu.Lock()
	m.Table.unclean[id] = d
	m.Table.mu.Unlock()
	m.wake(id)
}

// verifyUnclean starts a verify job for each drive that was not detached cleanly. The job is
// durable before the drive is marked as settled.
func (m *Manager) verifyUnclean(ctx context.Context) {
	m.Table.mu.Lock()
	unclean := maps.Clone(m.Table.unclean)
	m.Table.mu.Unlock()
	for id, d := range unclean {
		if !m.Table.Get(id).Readable {
			continue // the job would only fail
		}
		m.Table.mu.Lock()
		delete(m.Table.unclean, id) // first, so that a further outage is not forgotten
		m.Table.mu.Unlock()
		since, _ := d.UncleanSince()
		_, err := m.upkeep.Runner.Start(ctx, upkeep.JobVerify, []string{id.String(), since.UTC().Format(time.RFC3339)}, true)
		if err == nil {
			err = m.o.Meta.Sync(ctx)
		}
		if err != nil {
			m.Table.mu.Lock()
			m.Table.unclean[id] = cmp.Or(m.Table.unclean[id], d)
			m.Table.mu.Unlock()
			if ctx.Err() == nil {
				m.n.Log.Error("cannot start to verify the last writes to a drive; retrying", "drive", m.Table.Label(id), "err", err)
			}
			continue
		}
		m.n.Log.Info("a drive was not detached cleanly: verifying the last writes to it", "drive", m.Table.Label(id), "since", since)
		d.AcknowledgeUnclean()
	}
}

// dueForRetry returns the drives that are not open and whose backoff has ended.
func (t *Table) dueForRetry() (list []meta.DriveRecord) {
	now := t.n.Clock.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := range t.errs {
		if !now.Before(t.refused[id].Until) {
			list = append(list, t.recs[id])
		}
	}
	return list
}

// toProbe returns the open drives that failed lately, and all directories, here and on other nodes:
// an idle one could be unmounted unnoticed. Healthy buckets are left out because requests cost
// money, and drives that spin down because a probe may wake them.
func toProbe(t *Table) (list []*watch.Drive) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, w := range t.watched {
		released, _ := releasedDir(w)
		if rec := t.recs[id]; released || w.Status().State != watch.Online || rec.Kind != KindBucket && !rec.Spindown {
			list = append(list, w)
		}
	}
	return list
}

// releasedDir is dir.Drive.Released, and false for other drives and nil.
func releasedDir(w *watch.Drive) (released, readOnly bool) {
	if w != nil {
		if d, ok := undecorated(w).(*dir.Drive); ok {
			return d.Released()
		}
	}
	return false, false
}

// readOnlyProblems reports the disks that Linux has made read-only after an error. They still serve reads.
func readOnlyProblems(t *Table) (out []problem.Problem) {
	for _, e := range t.List() {
		if _, readOnly := releasedDir(e.Watch); readOnly && t.Wanted(e.DriveRecord).Writable() {
			out = append(out, problem.New("drive_read_only", problem.Warning, e.Name, "drive %s takes no writes: its file system has turned read-only", e.Name).
				WithAdvice("Unmount its disk, check the file system, and mount it again. You need not stop the server."))
		}
	}
	return out
}

// Unwritable returns the drives of the selected tiers that accept no data now, sorted by name.
func (t *Table) Unwritable(tier func(string) bool) (list []api.DriveTrouble) {
	for _, rec := range t.records() {
		if st := t.State(rec); tier(rec.Tier) && !st.Writable() {
			list = append(list, t.describeTrouble(rec, st))
		}
	}
	slices.SortFunc(list, func(a, b api.DriveTrouble) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// describeTrouble describes a drive that is in a state in which it accepts no data.
func (t *Table) describeTrouble(rec meta.DriveRecord, st drive.State) api.DriveTrouble {
	out := api.DriveTrouble{Name: rec.Name, Tier: rec.Tier, State: st.String()}
	if st != drive.Suspect && st != drive.Offline {
		return out // an administrator set this state
	}
	t.mu.Lock()
	next, w, err := t.next, t.watched[rec.ID], t.errs[rec.ID]
	if r := t.refused[rec.ID]; r.Until.After(next) {
		next = r.Until
	}
	t.mu.Unlock()
	if w != nil {
		s := w.Status()
		out.Since, err = &s.Since, s.LastErr
		if s.RetryAt.After(next) {
			next = s.RetryAt
		}
	}
	if err != nil {
		out.Error = watch.Cause(err).Error()
	}
	out.NextProbe = &next
	return out
}

// State is the effective state of a drive: the observed one if it is unreachable, else the wanted
// one. A retired drive stays retired.
func (t *Table) State(rec meta.DriveRecord) drive.State {
	t.mu.Lock()
	defer t.mu.Unlock()
	return stateLocked(t, rec)
}

func stateLocked(t *Table, rec meta.DriveRecord) drive.State {
	want, w := t.Wanted(rec), t.watched[rec.ID]
	switch {
	case want == drive.Retired:
		return want
	case w == nil && t.o.Voter != nil && t.n.Clock.Now().Sub(t.o.Started) < failoverGrace:
		return drive.Suspect // its node may only be starting, as the previous leader's
	case w == nil || w.Status().State == watch.Offline:
		return drive.Offline
	case w.Status().State == watch.Suspect && want == drive.Online:
		return drive.Suspect
	}
	return want
}

// publishStates passes changed states to the drive set, upkeep and the tally. last holds the states
// published before; if it is empty, open drives are assumed to be online. A drive that opens later
// counts as a change: it may have space for data that had none.
func (m *Manager) publishStates(last map[fsapi.DriveID]drive.State) {
	recs := m.Table.records()
	start := len(last) == 0
	for _, rec := range recs {
		m.Table.mu.Lock() // or this could overwrite the state of a drive that is just being opened
		now := stateLocked(m.Table, rec)
		was, known := last[rec.ID]
		last[rec.ID] = now
		if known && was == now || start && now == drive.Online {
			m.Table.mu.Unlock()
			continue
		}
		err := m.Table.Set.SetState(rec.ID, now)
		m.Table.mu.Unlock()
		if was != now && (err == nil || now == drive.Offline || now == drive.Retired) {
			m.logState(rec, was, now)
		}
		m.upkeep.DriveChanged(rec.ID, now)
		m.Table.tally.Refresh()
		if now == drive.Online {
			m.upkeep.RetryNow()
		}
	}
	if m.anyReturned() {
		m.upkeep.RetryNow()
	}
}

// anyReturned reports whether a drive has come back from an outage since the last call. The published states do not tell:
// a draining or read-only drive keeps its state while it is suspect.
func (m *Manager) anyReturned() (returned bool) {
	healthySince := map[fsapi.DriveID]time.Time{}
	for _, e := range m.Table.List() {
		var since time.Time
		if Healthy(e.Watch) {
			since = e.Watch.Status().Since // it also reveals an outage between two calls
		}
		was, known := m.healthySince[e.ID]
		returned = returned || known && !since.IsZero() && !since.Equal(was)
		healthySince[e.ID] = since
	}
	m.healthySince = healthySince
	return returned
}

// logState logs a change of state: one line when a drive becomes unreachable, and one when it is
// back.
func (m *Manager) logState(rec meta.DriveRecord, was, now drive.State) {
	down := func(s drive.State) bool { return s == drive.Suspect || s == drive.Offline }
	switch {
	case down(was) && down(now):
	case down(now):
		m.n.Log.Warn("a drive is unreachable", "drive", rec.Name, "where", rec.Where, "err", m.Table.describeTrouble(rec, now).Error)
	case down(was) && now == drive.Online:
		m.n.Log.Info("a drive is back", "drive", rec.Name, "where", rec.Where)
	default:
		m.n.Log.Info("a drive changed state", "drive", rec.Name, "was", was, "is", now)
	}
}

// failoverGrace is how long a new leader treats drives that it cannot open as suspect, not offline.
const failoverGrace = 2 * time.Minute

// Healthy reports whether a drive is healthy: it is open and online, and its last call did not find
// its place empty. w may be nil.
func Healthy(w *watch.Drive) bool {
	if w == nil {
		return false
	}
	s := w.Status()
	return s.State == watch.Online && (s.Failures == 0 || fsapi.KindOf(s.LastErr) != fsapi.NoDevice)
}

// Failing returns the unreachable drives, as last observed. It does no I/O.
func (t *Table) Failing() (list []api.Drive) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, rec := range t.recs {
		err := t.errs[id]
		if w := t.watched[id]; w != nil && !Healthy(w) {
			err = w.Status().LastErr
		}
		if err == nil && t.unresponsiveLocked(id) {
			err = errUnresponsive
		}
		if err != nil {
			list = append(list, api.Drive{Name: rec.Name, Location: rec.Where, Tier: rec.Tier, Error: watch.Cause(err).Error()})
		}
	}
	slices.SortFunc(list, func(a, b api.Drive) int { return strings.Compare(a.Name, b.Name) })
	return list
}
