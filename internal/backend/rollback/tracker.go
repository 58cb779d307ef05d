package rollback

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/ditto"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// tick is the interval at which the tracker checks whether the store has changed.
	tick = 250 * time.Millisecond
	// burst is the number of advances that may happen on consecutive ticks. The first changes after an idle
	// period are thus covered at once, while a steady load costs one advance per Spec.Every.
	burst = 5
	// retryVerify is the pause after a verification that failed or left copies missing.
	retryVerify = 30 * time.Second
	// closeTimeout bounds the last advance of each drive.
	closeTimeout = 3 * time.Second
)

// Options of NewTracker. All must be set.
type Options struct {
	Ledger  *Ledger
	Process Process
	Store   string // the id of the store
	// Batches counts the batches of the metadata.
	Batches func() uint64
	// Reopen is called when an open drive turns out to be older or newer than the metadata. It
	// should close the drive and admit it again.
	Reopen func(ctx context.Context, id fsapi.DriveID)
	// Verify checks that a stale drive has every part recorded for it, reads the parts written after since, and
	// repairs missing ones. It blocks until it has finished.
	Verify func(ctx context.Context, id fsapi.DriveID, since time.Time) error
	// Missing returns the number of a drive's parts that are missing and not yet repaired.
	Missing func(ctx context.Context, id fsapi.DriveID) int
	// Changed is called when the result of Tracker.Reconciled may have changed. It must not block.
	Changed func()
	Clock   clock.Clock
	Log     *slog.Logger
}

// Spec describes an open drive to a Tracker.
type Spec struct {
	// Drive must end its calls when their context ends, and must not cache.
	Drive       drive.Drive
	Incarnation string // of the server that has claimed the drive
	// Every is the mean time between two advances under a steady load.
	Every time.Duration
	// Poll is the interval between reads of the drive while nothing changes; 0: no polling.
	Poll time.Duration
	// IdlePoll, if set, replaces Poll once the store is idle, as long as KnockName is readable.
	IdlePoll time.Duration
	// IdleCheck, if set, is the minimum interval between reads of the mark while the store is idle. Polls in
	// between read only KnockName. Advances and Tracker.Check always read the mark.
	IdleCheck time.Duration
	// Costly is set if requests are billed. Polls then read only KnockName, and advances do not come in bursts.
	Costly bool
	// Shared is set if other machines can reach the drive, so that KnockName must be polled.
	Shared bool
	// Activity returns a counter whose growth triggers an advance. The default counts the metadata's batches.
	Activity func() uint64
	// Swapped, if not nil, reports whether the drive was replaced by a copy since it was opened, even one with
	// the same mark.
	Swapped func() bool
	// Lost is called when reading the mark fails. If err means that the drive's owner is now another
	// incarnation, which is also true after a rollback, Lost reads the mark without claiming the drive.
	// Otherwise it returns err.
	Lost func(ctx context.Context, err error) (Mark, error)
}

// Tracked holds a Tracker's state for one open drive.
type Tracked struct {
	Spec
	id           fsapi.DriveID
	suspect      atomic.Bool // the drive may have been rolled back, and does not count until it is checked
	unreconciled atomic.Bool // its last verification has failed or left copies missing
	damage       ditto.Log

	lock chan struct{} // a mutex that guards the fields below; a send acquires it
	// covered is the value of Activity at the last advance. due forces an advance regardless of activity.
	covered      uint64
	due          bool
	chargedUntil time.Time // rate limit: each advance moves this one interval into the future
	polled       time.Time
	checked      time.Time // when the last check found the mark current; zero if it did not
	failed       time.Time // when the last attempt failed
	knock        string    // the last content of KnockName
	knockOK      bool      // the last read of the knock has succeeded
	written      Mark      // the last mark that this server wrote, or tried to
	seen         uint64    // the generation that was read last
	marked       bool      // its generation was raised since it was opened
	older        bool      // it was found to be an older image, and is to be reopened
	ended        bool      // it is being reopened, or its last mark is written
}

// Tracker advances the generations of the open drives while the store changes, detects drives that are rolled
// back while open, and reconciles stale drives. It checks a mark before each advance, so that it never
// overwrites unrecorded evidence of a rollback. It is safe for concurrent use.
type Tracker struct {
	o         Options
	reopening atomic.Int32 // calls of Options.Reopen that are due or under way

	mu        sync.Mutex
	open      map[fsapi.DriveID]*Tracked // guarded by mu
	verifying map[fsapi.DriveID]*Tracked // guarded by mu
	missing   map[fsapi.DriveID]int      // after the last verification; guarded by mu
}

// NewTracker makes a Tracker. It does no I/O.
func NewTracker(o Options) *Tracker {
	return &Tracker{o: o, open: map[fsapi.DriveID]*Tracked{}, verifying: map[fsapi.DriveID]*Tracked{}, missing: map[fsapi.DriveID]int{}}
}

// Prepare returns the state for Add of a drive that has just been claimed. If now is set, it advances the
// generation at once, so that every earlier image of the drive is recognized as older than the coming writes.
// Otherwise, or on failure, that is left to Run.
func (t *Tracker) Prepare(ctx context.Context, s Spec, now bool) *Tracked {
	d := &Tracked{Spec: s, id: s.Drive.Info().ID, lock: make(chan struct{}, 1), due: true}
	if d.Activity == nil {
		d.Activity = t.activity
	}
	if !now {
		return d
	}
	age, err := t.check(ctx, d)
	if err != nil {
		return d // Run checks it again
	}
	// Any other mark is evidence of a rollback or of another server, and must not be overwritten.
	ownMark := age == Current || age == Newer && t.admitLateMark(ctx, d)
	if ownMark {
		_ = t.advance(ctx, d, false) // Run advances it later
	}
	return d
}

// admitLateMark accepts a mark that a running clone of the store wrote between a forced Ledger.Admit and the
// claim, and reports whether it did. The clone has lost the drive, so treating its mark as a conflict would
// lock out both servers.
func (t *Tracker) admitLateMark(ctx context.Context, d *Tracked) bool {
	m, err := ReadMark(ctx, d.Drive)
	return err == nil && m.Lineage != t.o.Ledger.Record(d.id).Lineage && t.o.Ledger.Admit(ctx, d.id, m, false) == nil
}

// activity counts the batches that are not the ledger's own.
func (t *Tracker) activity() uint64 {
	all := t.o.Batches()
	return all - min(all, t.o.Ledger.batches.Load())
}

// Add begins to track a drive.
func (t *Tracker) Add(d *Tracked) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[d.id] = d
	delete(t.missing, d.id)
}

// Remove ends the tracking of a drive.
func (t *Tracker) Remove(id fsapi.DriveID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, id)
}

func (t *Tracker) all() []*Tracked {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Values(t.open))
}

func (t *Tracker) find(id fsapi.DriveID) *Tracked {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.open[id]
}

// Returned records that a drive is back after an outage, possibly as an older image. Reconciled is false until the
// drive's mark has been checked. It does not block.
func (t *Tracker) Returned(id fsapi.DriveID) {
	if d := t.find(id); d != nil {
		d.suspect.Store(true)
	}
}

// Reconciled reports whether the copies that are recorded on a drive can be relied on. It does no I/O.
func (t *Tracker) Reconciled(id fsapi.DriveID) bool {
	d, r := t.find(id), t.o.Ledger.Record(id)
	return (d == nil || !d.suspect.Load()) && r.Stale.IsZero() && !r.Preserved()
}

// Missing returns the number of parts that a stale drive lacked after its last verification.
func (t *Tracker) Missing(id fsapi.DriveID) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.missing[id]
}

// Run tracks the drives until ctx ends. It uses separate goroutines for each drive, so that a hung drive delays
// no other, and waits for them before it returns.
func (t *Tracker) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	for {
		list := t.all()
		for _, d := range list {
			select {
			case d.lock <- struct{}{}:
				if poll, advance := t.schedule(d, len(list)); poll || advance {
					work.Go(func() { t.stepAndUnlock(ctx, d, advance) })
				} else {
					<-d.lock
				}
			default:
			}
			if t.beginVerify(d) {
				work.Go(func() { t.reconcile(ctx, d) })
			}
		}
		if clock.Sleep(ctx, clock.Aligned(t.o.Clock), tick) != nil {
			return nil
		}
	}
}

// schedule decides whether d, one of n open drives, needs a poll or an advance. It charges an advance for new
// activity to the drive's rate limit. REQUIRES d.lock.
func (t *Tracker) schedule(d *Tracked, n int) (poll, advance bool) {
	now := t.o.Clock.Now()
	if d.ended || now.Sub(d.failed) < max(d.Poll, time.Second) && !d.suspect.Load() {
		return false, false
	}
	every := max(d.Every, time.Duration(n)*tick) // bounds the rate of ledger writes across all drives
	credit := (burst - 1) * every
	if d.Costly {
		credit = 0
	}
	if d.Activity() > d.covered && d.chargedUntil.Sub(now) <= credit {
		if d.chargedUntil.Before(now) {
			d.chargedUntil = now
		}
		d.chargedUntil = d.chargedUntil.Add(every)
		advance = true
	}
	pause := d.Poll
	if d.knockOK {
		pause = max(pause, d.written.IdlePoll)
	}
	return d.Poll > 0 && now.Sub(d.polled) >= pause, advance || d.due || d.suspect.Load()
}

// stepAndUnlock runs step and releases d.lock, which the caller has acquired. It then reopens the drive if its
// mark does not match the ledger.
func (t *Tracker) stepAndUnlock(ctx context.Context, d *Tracked, advance bool) {
	age, err := t.step(ctx, d, advance)
	if d.polled = t.o.Clock.Now(); err != nil {
		d.failed = d.polled // the health checks of the drive and the metadata report the cause
	}
	if d.ended = age != Current; d.ended {
		t.reopening.Add(1)
		defer t.reopening.Add(-1)
	}
	<-d.lock
	if age != Current {
		t.o.Reopen(ctx, d.id)
	}
}

// step polls a drive. It advances the generation if advance is set or another server has knocked, provided that
// the mark is current. REQUIRES d.lock.
func (t *Tracker) step(ctx context.Context, d *Tracked, advance bool) (Age, error) {
	if d.Shared {
		knock, err := ReadKnock(ctx, d.Drive)
		d.knockOK = err == nil
		if d.knockOK && knock != d.knock {
			d.knock = knock
			d.due, advance = true, true
		}
	}
	idle := d.Activity() <= d.covered
	canSlowDown := idle && d.marked && d.knockOK && d.written.IdlePoll != d.IdlePoll
	if !advance {
		now := t.o.Clock.Now()
		if canSlowDown && now.Sub(d.written.Time).Abs() >= d.Poll {
			return t.announceIdle(ctx, d)
		}
		checkedLately := now.Sub(d.checked) < d.IdleCheck
		if d.Costly || idle && checkedLately {
			// Reading the mark would cost more than it can show.
			return Current, nil
		}
	}
	suspect := d.suspect.Load()
	age, err := t.check(ctx, d)
	if err != nil || age != Current {
		return age, err
	}
	if advance || suspect {
		d.due = true
		err = t.advance(ctx, d, false)
	}
	if suspect {
		d.suspect.Store(false)
		t.o.Changed()
	}
	return Current, err
}

// announceIdle records IdlePoll in the mark before polling slows down, so that a server that knocks waits long
// enough. A busy server's mark omits it, which spares its successor that wait after a crash. REQUIRES d.lock.
func (t *Tracker) announceIdle(ctx context.Context, d *Tracked) (Age, error) {
	age, err := t.check(ctx, d)
	if err != nil || age != Current || d.due {
		return age, err
	}
	m := d.written
	m.Generation = d.seen // the last advance may have failed
	m.Time, m.IdlePoll = t.o.Clock.Now().UTC(), d.IdlePoll
	// A bucket that rejects this write would also reject a knock, so polling may slow down then too.
	if err = writeMark(ctx, d.Drive, markName, m); fsapi.FailureOf(err) != fsapi.FailureUnavailable {
		d.written = m
	}
	return Current, err
}

// check compares the drive's mark with the ledger, and records a drive that was rolled back as stale. The age
// is meaningful only if err is nil. REQUIRES d.lock.
func (t *Tracker) check(ctx context.Context, d *Tracked) (age Age, err error) {
	defer func() {
		d.checked = time.Time{}
		if err == nil && age == Current {
			d.checked = t.o.Clock.Now()
		}
	}()
	if d.older {
		return Older, nil
	}
	m, readErr := t.readMark(ctx, d)
	if readErr != nil {
		var err error
		if m, err = d.Lost(ctx, readErr); err != nil {
			return Current, err
		}
	}
	if m.For(t.o.Store).foreign {
		d.due = true // the write fails if that store has the drive now, and otherwise replaces its mark
		return Current, readErr
	}
	r := t.o.Ledger.Record(d.id)
	age = r.Age(m, true)
	d.seen = m.Generation
	rollbackRecorded := readErr == nil && !d.marked && !r.Stale.IsZero()
	switch {
	case readErr != nil && age != Older:
		// Another copy of the store has taken it.
		return Current, readErr
	case age == Older && rollbackRecorded:
		// Admit has recorded this rollback. The next advance replaces the mark.
		return Current, nil
	case age == Current && d.Swapped != nil && d.Swapped():
		// An image from within the present generation has the same mark.
		age = Older
	}
	if age != Older {
		return age, nil
	}
	t.o.Log.Warn("a drive was replaced by an older image of itself: it does not count until it is verified", "drive", d.Drive.Info().Name, "image_of", m.Time)
	d.suspect.Store(true) // in case the ledger cannot be written
	err = t.o.Ledger.change(ctx, d.id, func(r *Record) { r.setStale(m) })
	t.o.Changed()
	if err != nil {
		return Current, err
	}
	d.older = true
	return Older, nil
}

// readMark is like ReadMark, but skips the second copy if the first is known to be up to date. REQUIRES d.lock.
func (t *Tracker) readMark(ctx context.Context, d *Tracked) (Mark, error) {
	f := markOn(ctx, d.Drive)
	s := f.LoadFirst()
	if m, _ := markOf(s); s.Err == nil && (!d.marked || m.Generation < d.seen) {
		s = f.Load()
	}
	if s.Err == nil {
		d.damage.Note(s.Check(false))
	}
	return markOf(s)
}

// CheckMark returns the damaged copies of an open drive's mark, including those that were overwritten since the last call.
// With repair it rewrites them.
func (t *Tracker) CheckMark(ctx context.Context, id fsapi.DriveID, repair bool) []ditto.Finding {
	d := t.find(id)
	if d == nil {
		return nil
	}
	select {
	case d.lock <- struct{}{}:
		defer func() { <-d.lock }()
	case <-ctx.Done():
		return nil
	}
	if d.ended || !d.marked {
		return nil
	}
	s := markOn(ctx, d.Drive).Load()
	if s.SecondOutdated() { // see advance
		s.Check(repair && !d.Costly)
		return d.damage.Report(nil)
	}
	return d.damage.Report(s.Check(repair))
}

// advance raises the generation in the three steps that the package comment describes. closed marks a clean
// stop. REQUIRES d.lock.
func (t *Tracker) advance(ctx context.Context, d *Tracked, closed bool) error {
	l, activity := t.o.Ledger, d.Activity()
	run := l.Run().ID
	if err := l.change(ctx, d.id, func(r *Record) { r.Next, r.Run = r.Next+1, run }); err != nil {
		return err
	}
	r := l.Record(d.id)
	m := Mark{
		Generation: r.Next, Lineage: r.Lineage, Time: t.o.Clock.Now().UTC(),
		Incarnation: d.Incarnation, Closed: closed, Process: t.o.Process, Store: t.o.Store,
	}
	d.written = m
	if err := writeMark(ctx, d.Drive, markName, m); err != nil {
		// A disk that stays full or read-only must not keep an idle store writing metadata.
		d.due, d.covered = false, activity
		return err
	}
	if err := l.change(ctx, d.id, func(now *Record) { now.Done = r.Next }); err != nil {
		return err
	}
	// The second copy may lag. If it is ever needed, the drive merely looks rolled back and is verified.
	if !d.Costly || !d.marked || closed {
		if !closed { // announceIdle leaves this copy alone
			m.IdlePoll = d.IdlePoll
		}
		_ = writeMark(ctx, d.Drive, markName+ditto.Suffix, m)
	}
	d.due = false
	d.covered = activity
	d.marked = true
	d.seen = r.Next
	return nil
}

// Check compares the marks with the ledger now, so that a status report is current. It skips drives that are
// costly or not polled, and returns early if ctx ends.
func (t *Tracker) Check(ctx context.Context) {
	t.each(ctx, func(d *Tracked) {
		if d.Poll > 0 && !d.Costly {
			_, _ = t.check(ctx, d) // Run acts on the result; health checks report unreachable drives
		}
	})
}

// CatchUp checks the marks and makes pending advances at once, ignoring the rate limit. It then waits until
// each stale drive is reopened, and reconciled or has failed verification, so Run must be active. It fails only if ctx ends.
func (t *Tracker) CatchUp(ctx context.Context) error {
	for _, d := range t.all() {
		select {
		case d.lock <- struct{}{}:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "raise the generation of drive "+d.Drive.Info().Name)
		}
		if d.ended {
			<-d.lock
			continue
		}
		d.checked = time.Time{}
		t.stepAndUnlock(context.WithoutCancel(ctx), d, d.due || d.suspect.Load() || d.Activity() > d.covered)
	}
	for t.reopening.Load() > 0 { // Run has found it first, and it is not tracked meanwhile
		if err := clock.Sleep(ctx, t.o.Clock, tick/10); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "reopen a drive")
		}
	}
	for _, d := range t.all() {
		stale := func() bool { return t.find(d.id) == d && !d.suspect.Load() && !t.o.Ledger.Record(d.id).Stale.IsZero() }
		for stale() && (t.repaired(ctx, d) || !d.unreconciled.Load()) {
			if err := clock.Sleep(ctx, t.o.Clock, tick/10); err != nil {
				return fsapi.Wrap(fsapi.KindOf(err), err, "reconcile drive "+d.Drive.Info().Name)
			}
		}
	}
	return nil
}

// Close writes a final mark to each drive, recording that this server has stopped. Run must have returned. A
// failed write only slows the next start.
func (t *Tracker) Close(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	t.each(ctx, func(d *Tracked) {
		d.ended = true
		if age, err := t.check(ctx, d); err == nil && age == Current {
			_ = t.advance(ctx, d, true)
		}
	})
}

// each calls fn concurrently for all drives that have not ended, holding each drive's lock.
func (t *Tracker) each(ctx context.Context, fn func(*Tracked)) {
	var work sync.WaitGroup
	for _, d := range t.all() {
		work.Go(func() {
			select {
			case d.lock <- struct{}{}:
				if !d.ended {
					fn(d)
				}
				<-d.lock
			case <-ctx.Done():
			}
		})
	}
	work.Wait()
}

// beginVerify reports whether a drive is stale and not yet being reconciled. If so, the caller must reconcile it.
func (t *Tracker) beginVerify(d *Tracked) bool {
	if d.suspect.Load() || t.o.Ledger.Record(d.id).Stale.IsZero() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.verifying[d.id] == d {
		return false
	}
	t.verifying[d.id] = d
	return true
}

// errReopened ends a verification that may have seen another image of the drive.
var errReopened = errors.New("the drive was opened again")

// reconcile verifies a stale drive until nothing is missing, or until it is closed.
func (t *Tracker) reconcile(ctx context.Context, d *Tracked) {
	name := d.Drive.Info().Name
	since := t.o.Ledger.Record(d.id).Stale
	for pause := retryVerify; ; pause = min(2*pause, time.Hour) {
		d.unreconciled.Store(false)
		err := t.verify(ctx, d, &since)
		d.unreconciled.Store(err != nil)
		switch {
		case err == nil:
			t.o.Log.Info("a drive is reconciled: it has all its copies, and counts again", "drive", name)
			t.o.Changed()
			return
		case errors.Is(err, errReopened) || ctx.Err() != nil:
			return
		}
		t.o.Log.Warn("a drive is not reconciled yet", "drive", name, "err", err, "retry", pause)
		if !t.await(ctx, d, pause) {
			return
		}
	}
}

// await sleeps for pause, or until the missing parts are repaired or deleted. It returns false if ctx has ended
// or the drive was closed.
func (t *Tracker) await(ctx context.Context, d *Tracked, pause time.Duration) bool {
	const interval = 2 * time.Second
	for ; pause > 0; pause -= interval {
		if clock.Sleep(ctx, t.o.Clock, interval) != nil {
			return false
		}
		if t.find(d.id) != d {
			return false
		}
		if t.repaired(ctx, d) {
			break
		}
	}
	return true
}

// repaired reports whether the parts that the last verification missed are no longer missing.
func (t *Tracker) repaired(ctx context.Context, d *Tracked) bool {
	return t.Missing(d.id) > 0 && t.o.Missing(ctx, d.id) == 0
}

// verify makes one attempt to reconcile a drive, reading the parts written after *since, and on success clears
// Record.Stale. If missing parts are the only problem, it advances *since: they may be missing for good, and a
// bucket would bill every repeated read (D26).
func (t *Tracker) verify(ctx context.Context, d *Tracked, since *time.Time) error {
	began := t.o.Clock.Now()
	err := t.o.Verify(ctx, d.id, *since)
	if t.find(d.id) != d {
		return errReopened
	}
	missing := 0
	if err == nil {
		missing = t.o.Missing(ctx, d.id)
	}
	t.mu.Lock()
	t.missing[d.id] = missing
	t.mu.Unlock()
	if missing > 0 {
		if !d.suspect.Load() {
			*since = began
		}
		err = fsapi.Errorf(fsapi.NotExist, "%d of its copies are missing, and no other drive has them now", missing)
	}
	if err != nil {
		return err
	}
	select { // a concurrent check must not record a new rollback that is then cleared here
	case d.lock <- struct{}{}:
		defer func() { <-d.lock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if d.ended || d.suspect.Load() {
		return fsapi.Errorf(fsapi.Busy, "it came back or was replaced during the verification")
	}
	return t.o.Ledger.change(ctx, d.id, func(r *Record) {
		r.Stale = time.Time{}
		r.Dismissed = false
		r.Done = min(r.Done, d.seen) // a full disk keeps its old mark, which must not look like a new rollback
	})
}
