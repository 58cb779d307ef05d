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
	// tick is between two looks at whether the store has changed.
	tick = 250 * time.Millisecond
	// burst is how many advances may follow each other a tick apart. So the first changes after a
	// pause are covered at once, and a steady load costs one advance in Spec.Every.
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
	// Verify checks every part that is recorded on a stale drive, reads those that were written
	// after since, and repairs what is missing. It returns when that is done.
	Verify func(ctx context.Context, id fsapi.DriveID, since time.Time) error
	// Missing is how many parts of a drive were found missing and could not be repaired yet.
	Missing func(ctx context.Context, id fsapi.DriveID) int
	// Changed is told that Counts may answer differently. It must not block.
	Changed func()
	Clock   clock.Clock
	Log     *slog.Logger
}

// Spec describes an open drive to a Tracker.
type Spec struct {
	// Drive must end its calls when their context ends, and must not cache.
	Drive       drive.Drive
	Incarnation string // that has claimed it
	// Every is the mean time between two advances under a steady load.
	Every time.Duration
	// Poll is between two reads of the drive while nothing changes; 0: it is left alone then.
	Poll time.Duration
	// IdlePoll, if set, replaces Poll once a poll has found the store idle, while the knock can be read.
	IdlePoll time.Duration
	// IdleCheck, if set, is between two polls that read the mark while nothing changes. The others only read the knock.
	// An advance reads the mark first, and so does Tracker.Check.
	IdleCheck time.Duration
	// Costly drives charge for requests: a poll only reads the knock, and advances do not come in bursts.
	Costly bool
	// Shared drives can be reached from other machines, which may knock.
	Shared bool
	// Activity grows when the generation should; nil: when the metadata changes.
	Activity func() uint64
	// Swapped reports whether the place holds another copy of the drive than when it was opened,
	// though perhaps with the same mark; nil: that cannot be told.
	Swapped func() bool
	// Lost is given the error of a read. If that says that the drive has another incarnation now,
	// which an older image has, too, Lost reads the mark without a claim; otherwise it returns the error.
	Lost func(ctx context.Context, err error) (Mark, error)
}

// Tracked is an open drive of a Tracker.
type Tracked struct {
	Spec
	id           fsapi.DriveID
	doubted      atomic.Bool // it came back, and was not checked since
	unreconciled atomic.Bool // its last verification has failed or left copies missing
	damage       ditto.Log

	turn chan struct{} // holds a token while the fields below are used
	// covered is the activity that the last advance covers; due asks for an advance whatever it is.
	covered uint64
	due     bool
	paid    time.Time // until when the advances so far use up the allowance
	polled  time.Time
	checked time.Time // when its mark was found current; zero: the last look found something else
	failed  time.Time // when the last attempt failed
	knock   string
	knockOK bool   // the last read of the knock has succeeded
	written Mark   // the last one
	seen    uint64 // the generation that was read last
	marked  bool   // its generation was raised since it was opened
	older   bool   // it was found to be an older image, and is to be reopened
	ended   bool   // it is being reopened, or its last mark is written
}

// Tracker raises the generations of the open drives while the store changes, notices drives that
// are swapped, and has stale drives reconciled. Safe for concurrent use.
type Tracker struct {
	o Options

	mu        sync.Mutex
	open      map[fsapi.DriveID]*Tracked // guarded by mu
	verifying map[fsapi.DriveID]*Tracked // guarded by mu
	missing   map[fsapi.DriveID]int      // after the last verification; guarded by mu
}

// NewTracker makes a Tracker. It does no I/O.
func NewTracker(o Options) *Tracker {
	return &Tracker{o: o, open: map[fsapi.DriveID]*Tracked{}, verifying: map[fsapi.DriveID]*Tracked{}, missing: map[fsapi.DriveID]int{}}
}

// Prepare takes a drive that has just been claimed. With now, its generation is raised before
// Prepare returns, so that every image from before is older than all that is written from here
// on; otherwise, and if that fails, Run does it.
func (t *Tracker) Prepare(ctx context.Context, s Spec, now bool) *Tracked {
	d := &Tracked{Spec: s, id: s.Drive.Info().ID, turn: make(chan struct{}, 1), due: true}
	if d.Activity == nil {
		d.Activity = t.activity
	}
	if !now {
		return d
	}
	if age, err := t.check(ctx, d); err == nil && (age == Current || age == Newer && t.admitLateMark(ctx, d)) {
		_ = t.advance(ctx, d, false) // it stays due
	}
	return d
}

// admitLateMark accepts the mark that a running copy of the store wrote between a forced Ledger.Admit and the
// claim, and reports whether it did. That copy has lost the drive, so a conflict would leave it to neither.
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

// Returned says that the machine of a drive was restarted, perhaps from a backup. The drive does
// not count until its mark has been checked. It does not block.
func (t *Tracker) Returned(id fsapi.DriveID) {
	if d := t.find(id); d != nil {
		d.doubted.Store(true)
	}
}

// Reconciled reports whether the copies that are recorded on a drive can be relied on. It does no I/O.
func (t *Tracker) Reconciled(id fsapi.DriveID) bool {
	d, r := t.find(id), t.o.Ledger.Record(id)
	return (d == nil || !d.doubted.Load()) && r.Stale.IsZero() && !r.Preserved()
}

// Missing is how many parts a stale drive lacked after its last verification.
func (t *Tracker) Missing(id fsapi.DriveID) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.missing[id]
}

// Run tracks the drives until ctx ends. Each drive is served by goroutines of its own, so that
// one that hangs holds up no other; Run waits for them.
func (t *Tracker) Run(ctx context.Context) error {
	var work sync.WaitGroup
	defer work.Wait()
	for {
		list := t.all()
		for _, d := range list {
			select {
			case d.turn <- struct{}{}:
				if poll, advance := t.wants(d, len(list)); poll || advance {
					work.Go(func() { t.tend(ctx, d, advance) })
				} else {
					<-d.turn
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

// wants says what is to be done for one of n drives, and charges an advance to its allowance.
// REQUIRES turn.
func (t *Tracker) wants(d *Tracked, n int) (poll, advance bool) {
	now := t.o.Clock.Now()
	if d.ended || now.Sub(d.failed) < max(d.Poll, time.Second) && !d.doubted.Load() {
		return false, false
	}
	every := max(d.Every, time.Duration(n)*tick) // all drives together cost the metadata a bounded rate
	credit := (burst - 1) * every
	if d.Costly {
		credit = 0
	}
	if d.Activity() > d.covered && d.paid.Sub(now) <= credit {
		if d.paid.Before(now) {
			d.paid = now
		}
		d.paid, advance = d.paid.Add(every), true
	}
	pause := d.Poll
	if d.knockOK {
		pause = max(pause, d.written.IdlePoll)
	}
	return d.Poll > 0 && now.Sub(d.polled) >= pause, advance || d.due || d.doubted.Load()
}

// tend polls or advances a drive, and gives up its turn.
func (t *Tracker) tend(ctx context.Context, d *Tracked, advance bool) {
	age, err := t.step(ctx, d, advance)
	if d.polled = t.o.Clock.Now(); err != nil {
		d.failed = d.polled // those who watch the drive and the metadata report why
	}
	d.ended = age != Current
	<-d.turn
	if age != Current {
		t.o.Reopen(ctx, d.id)
	}
}

// step REQUIRES turn.
func (t *Tracker) step(ctx context.Context, d *Tracked, advance bool) (Age, error) {
	if d.Shared {
		knock, err := drive.SmallBlobs(ctx, d.Drive, maxBytes).Read(KnockName)
		d.knockOK = err == nil || ditto.Missing(err)
		if d.knockOK && string(knock) != d.knock {
			d.knock, d.due, advance = string(knock), true, true
		}
	}
	idle := d.Activity() <= d.covered
	if !advance && idle && d.marked && d.knockOK && d.written.IdlePoll != d.IdlePoll && t.o.Clock.Now().Sub(d.written.Time).Abs() >= d.Poll {
		return t.announceIdle(ctx, d)
	}
	if !advance && (d.Costly || idle && t.o.Clock.Now().Sub(d.checked) < d.IdleCheck) {
		return Current, nil
	}
	doubted := d.doubted.Load()
	age, err := t.check(ctx, d)
	if err != nil || age != Current {
		return age, err
	}
	if advance || doubted {
		d.due = true
		err = t.advance(ctx, d, false)
	}
	if doubted {
		d.doubted.Store(false)
		t.o.Changed()
	}
	return Current, err
}

// announceIdle notes in the mark that the polls become rare. Until then, the successor of a server that has crashed at work
// need not wait for one. REQUIRES turn.
func (t *Tracker) announceIdle(ctx context.Context, d *Tracked) (Age, error) {
	age, err := t.check(ctx, d)
	if err != nil || age != Current || d.due {
		return age, err
	}
	m := d.written
	m.Generation = d.seen // the last advance may have failed
	m.Time, m.IdlePoll = t.o.Clock.Now().UTC(), d.IdlePoll
	// A bucket that refuses this write takes no knock either.
	if err = writeMark(ctx, d.Drive, markName, m); fsapi.FailureOf(err) != fsapi.FailureUnavailable {
		d.written = m
	}
	return Current, err
}

// check compares the mark with the ledger. A drive that is older is stale from then on.
// REQUIRES turn.
func (t *Tracker) check(ctx context.Context, d *Tracked) (age Age, err error) {
	defer func() {
		if d.checked = (time.Time{}); err == nil && age == Current {
			d.checked = t.o.Clock.Now()
		}
	}()
	if d.older {
		return Older, nil
	}
	m, unread := t.readMark(ctx, d)
	if unread != nil {
		var err error
		if m, err = d.Lost(ctx, unread); err != nil {
			return Current, err
		}
	}
	if m.For(t.o.Store).foreign {
		d.due = true // the write fails if that store has the drive now, and otherwise replaces its mark
		return Current, unread
	}
	r := t.o.Ledger.Record(d.id)
	age = r.Age(m, true)
	d.seen = m.Generation
	switch {
	case unread != nil && age != Older:
		return Current, unread // another copy of the store has taken it
	case age == Older && unread == nil && !d.marked && !r.Stale.IsZero():
		return Current, nil // it was admitted as that, and the next advance replaces the mark
	case age == Current && d.Swapped != nil && d.Swapped():
		age = Older
	}
	if age != Older {
		return age, nil
	}
	t.o.Log.Warn("a drive was replaced by an older image of itself: it does not count until it is verified", "drive", d.Drive.Info().Name, "image_of", m.Time)
	d.doubted.Store(true) // in case the ledger cannot be written
	err = t.o.Ledger.change(ctx, d.id, func(r *Record) { r.setStale(m) })
	t.o.Changed()
	if err != nil {
		return Current, err
	}
	d.older = true
	return Older, nil
}

// readMark is ReadMark, in one request if the first copy is the one that was written last. REQUIRES turn.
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
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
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

// advance raises the generation. REQUIRES turn.
func (t *Tracker) advance(ctx context.Context, d *Tracked, closed bool) error {
	l, activity := t.o.Ledger, d.Activity()
	run := l.Run().ID
	if err := l.change(ctx, d.id, func(r *Record) { r.Next, r.Run = r.Next+1, run }); err != nil {
		return err
	}
	r := l.Record(d.id)
	m := Mark{
		Generation: r.Next, Lineage: r.Lineage, Time: t.o.Clock.Now().UTC(), Incarnation: d.Incarnation, Closed: closed, Process: t.o.Process, Store: t.o.Store,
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
	// A second copy that lags is harmless: if it is needed, what was written since is verified.
	if !d.Costly || !d.marked || closed {
		if !closed { // announceIdle leaves this copy alone
			m.IdlePoll = d.IdlePoll
		}
		_ = writeMark(ctx, d.Drive, markName+ditto.Suffix, m)
	}
	d.due, d.covered, d.marked, d.seen = false, activity, true, r.Next
	return nil
}

// Check compares the marks of the drives that are polled anyway with the ledger now, for somebody
// who is about to report on them. It returns when ctx ends at the latest.
func (t *Tracker) Check(ctx context.Context) {
	t.each(ctx, func(d *Tracked) {
		if d.Poll > 0 && !d.Costly {
			_, _ = t.check(ctx, d) // Run acts on what it finds; that a drive is away is reported by others
		}
	})
}

// CatchUp checks the marks and raises the generations at once, whatever their allowance. It then waits until each
// stale drive is reconciled or cannot be now, so Run must be active. It fails only if ctx ends.
func (t *Tracker) CatchUp(ctx context.Context) error {
	for _, d := range t.all() {
		select {
		case d.turn <- struct{}{}:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "raise the generation of drive "+d.Drive.Info().Name)
		}
		if d.ended {
			<-d.turn
			continue
		}
		d.checked = time.Time{}
		t.tend(context.WithoutCancel(ctx), d, d.due || d.doubted.Load() || d.Activity() > d.covered)
	}
	for _, d := range t.all() {
		stale := func() bool { return t.find(d.id) == d && !d.doubted.Load() && !t.o.Ledger.Record(d.id).Stale.IsZero() }
		for stale() && (t.repaired(ctx, d) || !d.unreconciled.Load()) {
			if err := clock.Sleep(ctx, t.o.Clock, tick/10); err != nil {
				return fsapi.Wrap(fsapi.KindOf(err), err, "reconcile drive "+d.Drive.Info().Name)
			}
		}
	}
	return nil
}

// Close writes a last mark to each drive, which says that this server has stopped. Run must have
// returned. A drive that does not take it only costs the next start some time.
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

// each calls fn for all drives at once, with their turns.
func (t *Tracker) each(ctx context.Context, fn func(*Tracked)) {
	var work sync.WaitGroup
	for _, d := range t.all() {
		work.Go(func() {
			select {
			case d.turn <- struct{}{}:
				if !d.ended {
					fn(d)
				}
				<-d.turn
			case <-ctx.Done():
			}
		})
	}
	work.Wait()
}

// beginVerify reports whether a drive is stale and the caller is the one to reconcile it.
func (t *Tracker) beginVerify(d *Tracked) bool {
	if d.doubted.Load() || t.o.Ledger.Record(d.id).Stale.IsZero() {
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

// await waits for a pause, or until the parts that were missing are repaired or deleted. It
// reports whether the drive is to be verified again.
func (t *Tracker) await(ctx context.Context, d *Tracked, pause time.Duration) bool {
	const look = 2 * time.Second
	for ; pause > 0; pause -= look {
		if clock.Sleep(ctx, t.o.Clock, look) != nil {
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

// verify reads the parts that were written after *since. It advances that if it only finds parts missing, since they may
// stay so for good, and a bucket bills each read (D26).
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
		if !d.doubted.Load() {
			*since = began
		}
		err = fsapi.Errorf(fsapi.NotExist, "%d of its copies are missing, and no other drive has them now", missing)
	}
	if err != nil {
		return err
	}
	select { // no check finds it older in between
	case d.turn <- struct{}{}:
		defer func() { <-d.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if d.ended || d.doubted.Load() {
		return fsapi.Errorf(fsapi.Busy, "it came back or was replaced during the verification")
	}
	return t.o.Ledger.change(ctx, d.id, func(r *Record) { r.Stale, r.Dismissed, r.Done = time.Time{}, false, min(r.Done, d.seen) }) // a full disk keeps its old mark
}
