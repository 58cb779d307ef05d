package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A file's copies follow its storage policy (promise D15). The transaction that brings data under another policy writes
// a meta.Recheck. The queue counts these records as pending work, and the rechecker processes them: small ones in a
// batch without a job, a large tree by a relayout job. A record remains until a relayout that started after it
// completes, so a failed or cancelled job is started again.
const (
	recheckPage        = 512     // records in one relayout
	maxCountedRechecks = 10_000  // records that Backlog counts at most
	smallTreeFiles     = 2000    // a tree with more gets a job
	smallTreeBytes     = 1 << 30 // likewise
	maxRelayoutJobs    = 16      // limit of unfinished relayout jobs
	// policyGrace is the time that the caller who changed a policy has to start the job itself.
	policyGrace = 3 * time.Second
)

// recheckSignals connects the pending queue and the rechecker. Safe for concurrent use.
type recheckSignals struct {
	kick     chan struct{} // signalled when records exist
	retryNow atomic.Bool   // ignore backoffs in the next pass
	starting atomic.Bool   // Run has not written the records of an upgraded store yet

	mu  sync.Mutex
	err string // of a record whose last attempt failed; guarded by mu
}

// recheckID names a record.
type recheckID struct {
	vol fsapi.VolumeID
	ino fsapi.Ino
}

// recheckFailure is the retry state of a record whose last attempt failed.
type recheckFailure struct {
	attempts int
	next     time.Time
	err      error
}

// countRechecks adds the records to a backlog.
func (c *pendingCopier) countRechecks(ctx context.Context, b *Backlog) error {
	starting := c.rechecks.starting.Load()
	list, err := c.o.Meta.Rechecks(ctx, meta.Recheck{}, maxCountedRechecks)
	if b.PendingPaths = len(list); starting {
		b.PendingPaths = max(b.PendingPaths, 1)
	}
	if len(list) > 0 {
		c.rechecks.mu.Lock()
		b.PathErr = c.rechecks.err
		c.rechecks.mu.Unlock()
	}
	return err
}

// backlogWait bounds how long BacklogNow waits for the queue. After a start it reads the whole table, and status must answer meanwhile.
const backlogWait = 2 * time.Second

// queuedNow is like Backlog, but includes what was committed before the call. While the queue is still reading many
// changes it may count too little, but it is empty only if none of that is pending.
func (c *pendingCopier) queuedNow(ctx context.Context) (Backlog, error) {
	brief, cancel := context.WithTimeout(ctx, backlogWait)
	_ = c.queue.sync(brief) // runQueue tries again, and reports the error
	cancel()
	b := c.Backlog()
	b.PendingPaths, b.PathErr = 0, ""
	// In this order: a record is cleared after its segments have become pending.
	if err := c.countRechecks(ctx, &b); err != nil || b.Segments > 0 {
		return b, err
	}
	err := c.o.Meta.Pending(ctx, fsapi.SegmentID{}, func(p meta.Pending) bool {
		b.add(p)
		return true
	})
	return b, err
}

// runRechecks works on the records whenever the queue sees some, until ctx ends.
func (u *rechecker) runRechecks(ctx context.Context) {
	signals, lastErr := u.copier.rechecks, ""
	for ctx.Err() == nil {
		var err error
		var retry <-chan time.Time
		if signals.starting.Load() {
			if err = u.o.Meta.RecheckOnce(ctx); err != nil {
				retry = u.o.Clock.After(schedulerTick)
			}
			signals.starting.Store(err != nil)
		}
		if err = errors.Join(err, u.runPass(ctx)); ctx.Err() == nil {
			lastErr = u.logIfChanged(lastErr, err, "files cannot get the copies that their policy asks for; trying again")
		}
		select {
		case <-ctx.Done():
		case <-signals.kick:
		case <-retry:
		}
	}
}

// runPass processes all records once. It returns the error of a record that failed in this pass or is still backing off.
func (u *rechecker) runPass(ctx context.Context) error {
	unlock, err := u.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	signals := u.copier.rechecks
	r := recheckPass{rechecker: u, retryNow: signals.retryNow.Swap(false), failing: map[recheckID]recheckFailure{}}
	if err = r.processAll(ctx); err != nil {
		maps.Copy(u.failed, r.failing)
	} else {
		u.failed, err = r.failing, r.err // forgets those that are done
	}
	signals.mu.Lock()
	defer signals.mu.Unlock()
	if signals.err = r.blockedBy; err != nil && ctx.Err() == nil {
		signals.err = err.Error()
	}
	return err
}

// recheckPass is the state of one runPass.
type recheckPass struct {
	*rechecker
	retryNow  bool
	jobs      []job.Job // relayouts, the newest first
	failing   map[recheckID]recheckFailure
	err       error  // of the first of them
	blockedBy string // describes a stopped job that a record waits for
}

func (r *recheckPass) processAll(ctx context.Context) error {
	for from := (meta.Recheck{}); ; {
		list, err := r.o.Meta.Rechecks(ctx, from, recheckPage)
		if err != nil || len(list) == 0 {
			return err
		}
		if n := slices.IndexFunc(list, func(o meta.Recheck) bool { return o.Volume != list[0].Volume }); n > 0 {
			list = list[:n]
		}
		from = list[len(list)-1]
		if err := r.processPage(ctx, from.Volume, list); err != nil {
			return err
		}
	}
}

// processPage works on records of one volume.
func (r *recheckPass) processPage(ctx context.Context, vol fsapi.VolumeID, list []meta.Recheck) error {
	if gone, err := r.volumeGone(ctx, vol); err != nil || gone {
		return err
	}
	// The tree of a site replica is consistent only between replication passes.
	if partial, err := r.o.Meta.Receiving(ctx, vol); err != nil || partial {
		return err
	}
	jobs, err := r.runner.Jobs(ctx)
	if err != nil {
		return err
	}
	r.jobs = slices.DeleteFunc(jobs, func(j job.Job) bool { return j.Kind != JobRelayout })
	var batch []meta.Recheck
	for _, rec := range list {
		f, failed := r.failed[recheckID{vol, rec.Ino}]
		if wait := f.next.Sub(r.o.Clock.Now()); failed && !r.retryNow && wait > 0 && wait <= queueMaxBackoff {
			r.keepFailure(rec, f)
			continue
		}
		inline, err := r.dispatchRecord(ctx, rec)
		switch {
		case err == nil && inline && failed: // alone, so that it cannot fail the batch
			err = r.relayoutRecords(ctx, vol, []meta.Recheck{rec})
		case err == nil && inline:
			batch = append(batch, rec)
		}
		r.noteResult(rec, err)
	}
	if len(batch) > 0 {
		err := r.relayoutRecords(ctx, vol, batch)
		for _, rec := range batch {
			r.noteResult(rec, err)
		}
	}
	return ctx.Err()
}

// noteResult schedules a retry if err is not nil.
func (r *recheckPass) noteResult(rec meta.Recheck, err error) {
	if err != nil {
		n := r.failed[recheckID{rec.Volume, rec.Ino}].attempts
		r.keepFailure(rec, recheckFailure{attempts: n + 1, next: r.o.Clock.Now().Add(r.copier.backoff(n)), err: err})
	}
}

func (r *recheckPass) keepFailure(rec meta.Recheck, f recheckFailure) {
	r.failing[recheckID{rec.Volume, rec.Ino}] = f
	r.err = cmp.Or(r.err, f.err)
}

// dispatchRecord reports whether the pass should process a record itself. For a large tree it starts a job instead.
func (r *recheckPass) dispatchRecord(ctx context.Context, rec meta.Recheck) (inline bool, err error) {
	if r.waitsForJob(rec) {
		return false, nil
	}
	if !rec.IsTree {
		return true, nil
	}
	if !rec.PolicyChanged || rec.Ino != fsapi.RootIno { // the policy of a volume also holds for its snapshots
		if small, err := r.isSmallTree(ctx, rec); small || err != nil {
			return small, err
		}
	}
	if len(slices.DeleteFunc(slices.Clone(r.jobs), func(j job.Job) bool { return j.State.Ended() })) >= maxRelayoutJobs {
		r.largeTrees[recheckID{rec.Volume, rec.Ino}] = true
		return false, nil
	}
	delete(r.largeTrees, recheckID{rec.Volume, rec.Ino})
	j, err := r.runner.Start(ctx, JobRelayout, relayoutArgs(rec.Volume, rec.Ino), false)
	if err == nil {
		r.jobs = slices.Insert(r.jobs, 0, j)
	}
	return false, err
}

// waitsForJob reports whether a job is responsible for a record, is about to start, or recently failed or was cancelled.
func (r *recheckPass) waitsForJob(rec meta.Recheck) bool {
	now := r.o.Clock.Now()
	if rec.PolicyChanged && isRecent(now, rec.Since, policyGrace) {
		return true
	}
	own, root := relayoutArgs(rec.Volume, rec.Ino), relayoutArgs(rec.Volume, fsapi.RootIno)
	i := slices.IndexFunc(r.jobs, func(j job.Job) bool {
		return slices.Equal(j.Args, own) || rec.PolicyChanged && slices.Equal(j.Args, root)
	})
	if i < 0 {
		return false
	}
	j := &r.jobs[i]
	switch {
	case j.State == job.Queued || j.State == job.Running:
	case j.State == job.Paused:
		r.blockedBy = fmt.Sprintf("job %d is paused: 'strake job resume %d' resumes it", j.ID, j.ID)
	case j.State == job.Failed && !r.retryNow && isRecent(now, j.Ended, postponedRetry):
		r.blockedBy = fmt.Sprintf("job %d failed and is started again within %v: %s", j.ID, postponedRetry, j.Err)
	case j.State == job.Cancelled && isRecent(now, j.Ended, failedJobRetry):
		r.blockedBy = fmt.Sprintf("job %d was cancelled and is started again within %v", j.ID, failedJobRetry)
	default:
		return false
	}
	return true
}

var errLargeTree = errors.New("the tree is large")

// isSmallTree reports whether a tree is small enough to be processed without a job.
func (r *recheckPass) isSmallTree(ctx context.Context, rec meta.Recheck) (bool, error) {
	if r.largeTrees[recheckID{rec.Volume, rec.Ino}] {
		return false, nil
	}
	var files, bytes int64
	err := r.o.Meta.FilesBelow(ctx, rec.Volume, rec.Ino, nil, func(f meta.WalkedFile) error {
		if files, bytes = files+1, bytes+f.Bytes; files > smallTreeFiles || bytes > smallTreeBytes {
			return errLargeTree
		}
		return ctx.Err()
	})
	if errors.Is(err, errLargeTree) {
		return false, nil
	}
	return ignoreDeleted(err) == nil, ignoreDeleted(err)
}

// relayoutRecords claims the records, applies the policies of their files and clears them.
func (u *rechecker) relayoutRecords(ctx context.Context, vol fsapi.VolumeID, list []meta.Recheck) error {
	list, err := u.o.Meta.ClaimRechecks(ctx, vol, list, meta.ClaimedByQueue)
	if err != nil {
		return err
	}
	l := &relayoutRun{migrator: u.migrator, progress: job.Unrecorded(JobRelayout), vol: vol}
	for _, rec := range list {
		l.roots = append(l.roots, rec.Ino)
	}
	if len(l.roots) > 0 {
		if err := l.relayoutFiles(ctx, []byte{layoutCount}); err != nil {
			return err
		}
	}
	return u.migrator.clearRechecks(ctx, vol, list, meta.ClaimedByQueue)
}

// clearRechecks deletes records whose files now want the right copies. While they existed, no complete point counted for all
// files. From now on, the points must say that themselves.
func (mg *migrator) clearRechecks(ctx context.Context, vol fsapi.VolumeID, list []meta.Recheck, by meta.Claimant) error {
	defer mg.copier.WakeQueue()
	if len(list) == 0 {
		return nil
	}
	if err := mg.collector.points.markPartial(ctx); err != nil {
		return err
	}
	if err := mg.o.Meta.ClearRechecks(ctx, vol, list, by); err != nil {
		return err
	}
	return mg.collector.points.markPartial(ctx) // a round that has just begun is partial, and needs a successor
}
