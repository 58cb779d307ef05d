package drives

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/drive/identity"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/store/datadir"
)

// Guard protects a store whose data directory or drives were rolled back or copied (D17). It connects package
// rollback to the drives. Safe for concurrent use.
//
// Each drive carries a mark with a generation number that grows while the store writes, and the ledger in the
// metadata records it. A drive that is behind the ledger is an older image: its copies do not count until they
// are verified. A drive that is ahead of the ledger has data that this metadata does not know,
// so it is not claimed: the server rolls its metadata forward, or is held read-only.
type Guard struct {
	m       *Manager
	t       *Table
	n       *datadir.Node
	o       *Options
	ledger  *rollback.Ledger
	tracker *rollback.Tracker
	self    rollback.Process

	// The next four are set while the store opens.
	serving  bool           // a run has begun in the ledger
	hold     *rollback.Hold // why the store is read-only; nil: it is not
	accepted bool           // an administrator has accepted this metadata, although it is older than the drives
	crashed  bool           // the run before did not stop cleanly

	uncertain  atomic.Pointer[time.Time] // changes after this may be missing; nil: none are
	restarting atomic.Bool               // the server is about to restart
	onRestart  func()                    // restarts the server; nil: this is a tool
	conflicts  chan fsapi.DriveID        // a drive that opened after the start and is newer than the metadata
	stopped    sync.Map                  // incarnations whose servers are known to have stopped
	unasked    sync.Map                  // ids of buckets that were too full for the knock of recovered metadata
	askAgain   chan fsapi.DriveID        // one of those that has room now
}

func newGuard(ctx context.Context, m *Manager) (*Guard, error) {
	n := m.n
	ledger, err := rollback.OpenLedger(ctx, m.o.Meta)
	if err != nil {
		return nil, err
	}
	g := &Guard{m: m, t: m.Table, n: n, o: m.o, ledger: ledger, conflicts: make(chan fsapi.DriveID, 1), askAgain: make(chan fsapi.DriveID, 1)}
	g.self = lockHolder(n)
	g.self.Voter = m.o.Voter != nil
	g.tracker = rollback.NewTracker(rollback.Options{
		Ledger: ledger, Process: g.self, Store: g.store(), Batches: func() uint64 { return uint64(m.o.Engine.LastSeq()) },
		Reopen: g.reopen, Verify: g.verify, Missing: func(ctx context.Context, id fsapi.DriveID) int { return m.upkeep.BadPartsOn(ctx, id) },
		Changed: func() {
			if g.t.tally != nil {
				g.t.tally.Refresh()
			}
		},
		Clock: n.Clock, Log: n.Log,
	})
	return g, nil
}

// OnRestart sets the function that restarts the server. Call it before any loop starts.
func (g *Guard) OnRestart(restart func()) { g.onRestart = restart }

// Restarting reports whether the guard has asked the server to restart.
func (g *Guard) Restarting() bool { return g.restarting.Load() }

// Hold says why the store is held read-only; nil: it is not. It does not change after Manager.Open.
func (g *Guard) Hold() *rollback.Hold { return g.hold }

// AfterCrash reports whether a single server follows one that did not stop cleanly. It does not change after Manager.Open.
func (g *Guard) AfterCrash() bool { return g.crashed }

// store returns the store's id as it is written in marks.
func (g *Guard) store() string { return g.n.Owner().Store.String() }

// embedded reports whether the metadata is in this data directory and nowhere else, so that a copy
// of the directory is a copy of the store. Voters and shared engines have one history among them.
func (g *Guard) embedded() bool { return g.o.Voter == nil && !g.o.Shared }

// ReadOnly reports whether drives are opened without a claim, and nothing on them can be changed.
func (g *Guard) ReadOnly() bool { return g.hold != nil || g.o.Follower }

// reconciled reports whether the copies on a drive can be relied on: it is not an older image that waits
// to be reconciled. It does no I/O.
func (g *Guard) reconciled(id fsapi.DriveID) bool {
	if g.hold != nil && slices.Contains(g.hold.Older, id) || g.isUnasked(id) {
		return false
	}
	return g.o.Follower || g.tracker.Reconciled(id) // a follower's ledger is that of its start
}

// How often a drive's generation grows under load, and how often it is read while nothing changes.
const (
	dirAdvance    = 5 * time.Second
	dirPoll       = 2 * time.Second
	dirIdleCheck  = time.Minute // a change and a request for status read it at once
	bucketAdvance = 10 * time.Second
	bucketPoll    = 10 * time.Second
)

// BucketIdlePoll is the pause between an idle server's reads of a bucket. It keeps them under 500 a day (D26). Every
// write and deletion checks the owner for itself (D7).
const BucketIdlePoll = 5 * time.Minute

// tracks reports whether a drive has generations. The buckets of a shared engine have none: there
// each request is paid for, and the engine keeps two servers apart. See presence.go for copies of such a store.
func (g *Guard) tracks(rec *meta.DriveRecord) bool {
	return !g.ReadOnly() && !g.Preserved(rec.ID) && (!g.o.Shared || rec.Kind != KindBucket)
}

// prepare raises the generation of a drive that was just opened, and sets how its mark is polled. It returns
// nil for a drive without generations.
func (g *Guard) prepare(ctx context.Context, rec meta.DriveRecord, w *watch.Drive) *rollback.Tracked {
	if !g.tracks(&rec) || g.isUnasked(rec.ID) {
		return nil
	}
	s := rollback.Spec{Drive: w, Incarnation: g.t.incarnation(rec.ID).String(), Every: dirAdvance, Poll: dirPoll}
	s.Lost = func(ctx context.Context, err error) (rollback.Mark, error) {
		if !errors.Is(err, fsapi.CodeTakenByClone) || rec.Kind == KindBucket {
			return rollback.Mark{}, err
		}
		return within(ctx, g.n.Clock, OpenTimeout, func() (rollback.Mark, error) { return g.readMark(ctx, rec) }, func(rollback.Mark) {})
	}
	switch {
	case rec.Kind == KindBucket:
		s.Every, s.Poll, s.Costly = bucketAdvance, bucketPoll, true
		s.IdlePoll, s.Shared = BucketIdlePoll, true
	case rec.Kind == KindDir && device.Shared(rec.Where), rec.Kind == KindNode && g.sharedOnNode(rec):
		s.Shared = true
	case rec.Kind == KindDir && !device.TraitsOf(rec.Where).UnstableInodes:
		// Swapping in another disk image replaces both files, while a repair or a fault replaces only one.
		record, lock := watchReplaced(filepath.Join(dir.Private(rec.Where), "drive")), watchReplaced(filepath.Join(dir.Private(rec.Where), "lock"))
		s.Swapped = func() bool { return record() && lock() }
	}
	if rec.Kind == KindDir { // a node takes the polls as a sign that its leader runs
		s.IdleCheck = dirIdleCheck
	}
	if rec.Spindown { // it is awake when it was just written to
		s.Poll, s.Activity = 0, func() uint64 { return uint64(w.Stats(watch.Commit).Calls) }
	}
	return g.tracker.Prepare(ctx, s, g.o.Voter == nil) // a failover must not be delayed
}

// watchReplaced returns a function that reports whether another file has taken the place of the one that is at path now.
func watchReplaced(path string) func() bool {
	was := osfs.FileID(path)
	return func() bool { now := osfs.FileID(path); return now != "" && now != was }
}

// reopen admits a drive again that changed while it was open.
func (g *Guard) reopen(ctx context.Context, id fsapi.DriveID) {
	if !g.t.Recorded(id) {
		return
	}
	g.t.renewIncarnation(id)
	_ = g.m.Reopen(ctx, id) // the table of drives says why it is not open
}

// verify implements rollback.Options.Verify.
func (g *Guard) verify(ctx context.Context, id fsapi.DriveID, since time.Time) error {
	runner := g.m.upkeep.Runner
	j, err := runner.Start(ctx, upkeep.JobVerify, []string{id.String(), since.UTC().Format(time.RFC3339)}, true)
	for err == nil && !j.State.Ended() {
		if j, err = runner.Wait(ctx, j.ID); err == nil && !j.State.Ended() { // a user paused it
			err = clock.Sleep(ctx, g.n.Clock, HealthInterval)
		}
	}
	if err == nil && j.State != job.Done {
		err = fsapi.Errorf(fsapi.Interrupted, "job %d, which verifies it, is %v", j.ID, j.State)
	}
	return err
}

// admit decides from a drive's mark and owner whether it may be claimed. It refuses a drive that is newer than
// the metadata or in use by another server. With takeOver or restored, which is the result of claims.takesAny, it
// refuses only a drive that must be preserved.
func (g *Guard) admit(ctx context.Context, rec meta.DriveRecord, found identity.Owner, takeOver, restored bool) error {
	forced := takeOver || restored
	if g.Preserved(rec.ID) {
		return refusePreserved(rec)
	}
	known, err := g.m.claims.knows(ctx, rec.ID, found.Incarnation)
	if err != nil {
		return err
	}
	free := found == identity.Owner{}
	if !g.tracks(&rec) { // there is no generation to go by
		if restored && !takeOver && !free {
			if err := g.leaveUntrackedToLiving(ctx, rec, found); err != nil {
				return err
			}
		}
		if !forced && !free && !known {
			return refuseCopy(rec, found)
		}
		return g.ledger.AdmitUnmarked(ctx, rec.ID)
	}
	d, _, err := g.inspect(ctx, rec)
	if err != nil {
		return err
	}
	defer func() { _ = d.Close() }() // nothing was written
	m, err := rollback.ReadMark(ctx, d)
	if err != nil {
		return err
	}
	if err := g.compareHistory(ctx, rec, d, found, m, known); err != nil {
		return err
	}
	if !takeOver && !free {
		if err := g.leaveToLiving(ctx, rec, d, restored); err != nil {
			return err
		}
	}
	if !forced && !free {
		age := g.ledger.Record(rec.ID).Age(m.For(g.store()), known)
		if h := g.o.Voter; age == rollback.Newer && known && h != nil && h.Alone() {
			age = rollback.Current // 'cluster recover' has given up the last batches
		}
		inUse := false
		if age == rollback.Current && g.embedded() {
			if inUse, err = g.inUse(ctx, rec, d, found, m); err != nil {
				return err
			}
		}
		if age == rollback.Newer || inUse {
			// A start surveys only recorded drives that are not retired, so others would cause a restart loop.
			if g.t.Recorded(rec.ID) && WantedState(rec) != drive.Retired {
				select {
				case g.conflicts <- rec.ID:
				default:
				}
			}
			if g.o.Voter != nil {
				return refuseNewer(rec, found)
			}
			return refuseCopy(rec, found)
		}
	}
	return g.ledger.Admit(ctx, rec.ID, m, forced)
}

// refuseNewer replaces refuseCopy among voters. The advice differs, because voters do not roll forward.
func refuseNewer(rec meta.DriveRecord, found identity.Owner) error {
	return fsapi.Errorf(fsapi.Busy,
		"%s is newer than the metadata of the voters, and is left as it is: "+
			"they were restored from a backup, or another copy of this store (host %s) has used it. "+
			"To keep the newer data, stop all nodes and run 'strake fsck --rebuild' with the newer drives. "+
			"%s keeps the metadata here, and puts the content that it does not know into lost+found",
		rec.Where, found.Host, shell.Inline("strake drive set %s --take-over", rec.Name))
}

// Run tracks the drives until ctx ends. If one turns out to be newer than the metadata, the server
// restarts, and comes up read-only.
func (g *Guard) Run(ctx context.Context) error {
	var tracking sync.WaitGroup
	defer tracking.Wait()
	tracking.Go(func() { _ = g.tracker.Run(ctx) }) // it has no errors
	tracking.Go(func() { g.reopenToAsk(ctx) })
	if g.o.Shared {
		tracking.Go(func() { g.runPresence(ctx) })
	}
	if !g.serving {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case id := <-g.conflicts:
		if err := g.ledger.ChangeRun(ctx, func(r *rollback.Run) { r.Conflict = id }); err != nil {
			return err
		}
		g.restart("a drive was used by another copy of this store", id)
		return nil
	}
}

func (g *Guard) restart(why string, id fsapi.DriveID) {
	g.restarting.Store(true)
	if g.onRestart != nil {
		g.n.Log.Warn("the server restarts: "+why, "drive", g.t.Label(id))
		g.onRestart()
	}
}

// Close records a clean stop, on the drives and in the metadata. Call it before the final metadata
// backup, so that the backup includes the last marks.
func (g *Guard) Close(ctx context.Context) {
	if !g.embedded() || g.ReadOnly() {
		return
	}
	g.tracker.Close(ctx)
	if !g.serving {
		return
	}
	if err := g.ledger.ChangeRun(ctx, func(r *rollback.Run) { r.Clean = true }); err != nil {
		g.n.Log.Warn("the clean stop cannot be recorded", "err", err)
	}
}

// CatchUp is rollback.Tracker.CatchUp. Run must be active.
func (g *Guard) CatchUp(ctx context.Context) error { return g.tracker.CatchUp(ctx) }

// Check reads the marks now, so that a report does not count a drive that was just swapped. It does nothing for
// a drive.Background caller, which polls.
func (g *Guard) Check(ctx context.Context) {
	if drive.IsBackground(ctx) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout/4)
	defer cancel()
	g.tracker.Check(ctx)
}

// Problems reports the data directory and the drives that were rolled back, and cloned nodes.
func (g *Guard) Problems() (out []problem.Problem) {
	add := func(kind string, level problem.Level, subject, text, todo string) {
		f := problem.Fact{Kind: kind, Level: level, Subject: subject, Text: problem.Sentence(text), Todo: todo}
		out = append(out, problem.Problem{Fact: f, Line: f.Text + " " + todo})
	}
	if h := g.hold; h != nil {
		add("rolled_back", problem.Critical, "", "this server is read-only and deletes nothing: "+h.Cause(), h.Advice())
	}
	if at := g.uncertain.Load(); at != nil {
		add("restored_unclean", problem.Warning, "",
			"the data directory is a copy from a server that did not stop cleanly: small changes after "+at.UTC().Format(time.RFC3339)+
				" may be missing",
			"Check the newest files. The next restart ends this warning.")
	}
	if g.ReadOnly() {
		return out
	}
	out = append(out, g.o.Nodes.CloneProblems()...)
	out = append(out, g.PreservedProblems()...)
	for _, d := range g.Claimed() {
		in := d.Info()
		if g.ledger.Record(in.ID).Stale.IsZero() || g.t.Set.State(in.ID) == drive.Retired {
			continue
		}
		todo := "Strake verifies it and repairs the missing copies: 'strake job list' shows the progress."
		if g.tracker.Missing(in.ID) > 0 {
			todo = "Some copies that it lacks are on no other drive now. Bring back the unreachable drives, or the newer disk. " +
				"Otherwise 'strake fsck --online' names the files: delete them, or restore them from a backup."
		}
		cause := " was restored from an older image"
		if g.ledger.Record(in.ID).Dismissed {
			cause = " was taken over"
		}
		add("drive_rolled_back", problem.Warning, in.Name, "drive "+in.Name+cause+", and its copies do not count until it is reconciled", todo)
	}
	return out
}

// within calls fn, and waits until the timeout or the end of ctx: a mount may hang. A result that
// comes later is passed to drop.
func within[T any](ctx context.Context, c clock.Clock, timeout time.Duration, fn func() (T, error), drop func(T)) (T, error) {
	type result struct {
		v   T
		err error
	}
	done, left := make(chan result), make(chan struct{})
	defer close(left)
	go func() {
		v, err := fn()
		select {
		case done <- result{v, err}:
		case <-left:
			if err == nil {
				drop(v)
			}
		}
	}()
	var none T
	select {
	case r := <-done:
		return r.v, r.err
	case <-ctx.Done():
		return none, ctx.Err()
	case <-c.After(timeout):
		return none, fsapi.Errorf(fsapi.TimedOut, "no answer within %v", timeout)
	}
}
