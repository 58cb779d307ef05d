package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Store persists job records. *meta.Store implements it.
type Store interface {
	// PutSetting sets a record and returns when it is durable.
	PutSetting(ctx context.Context, name string, value []byte) error
	// DeleteSetting removes a record. A missing record is not an error.
	DeleteSetting(ctx context.Context, name string) error
	// Settings calls fn for the records whose names start with prefix.
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
}

// Prefix starts the names of the records of jobs.
const Prefix = "job/"

func recordName(id uint64) string { return fmt.Sprintf("%s%016x", Prefix, id) }

// maxUnfinished bounds the jobs that wait.
const maxUnfinished = 1000

// saveEvery is the interval between saves of a running job's progress.
const saveEvery = 5 * time.Second

// Options configures New. Store and Kinds are required; other zero fields take the defaults shown.
type Options struct {
	Store Store
	Kinds []Kind

	MaxRunning int // concurrent jobs, not counting those with a priority or a reserved lane; 2
	MaxHistory int // ended jobs that are remembered; 100

	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

// Runner queues, runs and persists jobs. At most one job of each lane runs at a time. It loads the records on first
// use. Safe for concurrent use.
type Runner struct {
	o     Options
	kinds map[string]*Kind
	kick  chan struct{} // wakes Run

	mu         sync.Mutex
	loaded     bool              // guarded by mu
	jobs       map[uint64]*entry // guarded by mu
	lastID     uint64            // guarded by mu
	dispatched bool              // no job has changed since the last dispatch; guarded by mu
	changed    chans.Broadcast   // notified at the next change of any job
}

// entry is a job in memory.
type entry struct {
	saving chan struct{} // holds a token while the record is written

	// The rest is guarded by Runner.mu.
	job       Job
	stop      context.CancelCauseFunc // set while the job runs
	nextState State                   // state requested for a job that is being stopped; 0 if none
	restart   bool                    // the running job must start from the beginning
	working   bool                    // the current run has completed an item
	retry     bool                    // the same job has failed before
	runs      int                     // goroutines that run the job or save its final state
	postponed <-chan struct{}         // set during Task.Postpone; closed if the job is being stopped
	saved     time.Time
	meter     rateMeter
	interim   Progress // since the last Advance
}

// errStopped is the cancellation cause of a job that is paused, cancelled, preempted or restarted.
var errStopped = errors.New("the job was stopped")

// New returns a Runner. No job runs before Run is called.
func New(o Options) (*Runner, error) {
	if o.Store == nil || len(o.Kinds) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "job: Store and Kinds must be given")
	}
	o.MaxRunning, o.MaxHistory = cmp.Or(o.MaxRunning, 2), cmp.Or(o.MaxHistory, 100)
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	r := &Runner{o: o, kinds: make(map[string]*Kind), kick: make(chan struct{}, 1), jobs: make(map[uint64]*entry)}
	for i := range o.Kinds {
		r.kinds[o.Kinds[i].Name] = &o.Kinds[i]
	}
	return r, nil
}

// Kinds returns the kinds passed to New. The caller must not modify them.
func (r *Runner) Kinds() []Kind { return r.o.Kinds }

// load reads the records once. Jobs that were running are queued again.
func (r *Runner) load(ctx context.Context) error {
	r.mu.Lock()
	loaded := r.loaded
	r.mu.Unlock()
	if loaded {
		return nil
	}
	found := make(map[uint64]*entry)
	err := r.o.Store.Settings(ctx, Prefix, func(name string, value []byte) bool {
		j, err := parseJob(value)
		if err == nil && recordName(j.ID) != name {
			err = fsapi.Errorf(fsapi.Corrupt, "job %d is recorded under another name", j.ID)
		}
		if err != nil {
			r.o.Log.Error("skipping the record of a job", "record", name, "err", err)
			return true
		}
		if j.State == Running {
			j.State = Queued
		}
		found[j.ID] = &entry{saving: make(chan struct{}, 1), job: j}
		return true
	})
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.loaded {
		return nil
	}
	r.loaded, r.jobs = true, found
	for id := range found {
		r.lastID = max(r.lastID, id)
	}
	r.notifyChange()
	return nil
}

// notifyChange wakes Run and all waiters. REQUIRES: mu is held.
func (r *Runner) notifyChange() {
	r.dispatched = false
	r.changed.Notify()
	chans.Wake(r.kick)
}

// Start queues a job. If an unfinished job with the same kind and arguments exists and is not being cancelled, Start
// returns that job, and restart resets it to the beginning. It returns fsapi.Invalid for a wrong kind or arguments, and
// fsapi.Busy if too many jobs are unfinished.
func (r *Runner) Start(ctx context.Context, kind string, args []string, restart bool) (Job, error) {
	k := r.kinds[kind]
	if k == nil {
		return Job{}, fsapi.Errorf(fsapi.Invalid, "there is no kind of job %q (strake job kinds lists them)", kind)
	}
	args, err := k.normalizeArgs(args)
	if err == nil {
		err = checkArgs(args)
	}
	if err == nil {
		err = r.load(ctx)
	}
	if err != nil {
		return Job{}, err
	}
	return r.enqueue(ctx, Job{Kind: kind, Args: args}, restart)
}

// enqueue is Start for a job whose kind and arguments are valid.
func (r *Runner) enqueue(ctx context.Context, j Job, restart bool) (Job, error) {
	e, created, err := r.findOrCreate(j, restart)
	if err != nil {
		return Job{}, err
	}
	if err := r.save(ctx, e); err != nil {
		if created {
			r.removeUnsaved(e)
		}
		return Job{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notifyChange()
	return r.snapshot(e), nil
}

func checkArgs(args []string) error {
	for _, a := range args {
		if len(a) > maxText {
			return fsapi.Errorf(fsapi.Invalid, "an argument of a job has %d bytes: at most %d", len(a), maxText)
		}
	}
	if len(args) > maxArgs {
		return fsapi.Errorf(fsapi.Invalid, "a job has %d arguments: at most %d", len(args), maxArgs)
	}
	return nil
}

func (r *Runner) findOrCreate(j Job, restart bool) (e *entry, created bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	unfinished := 0
	var last Job // with this kind and these arguments
	for _, e := range r.jobs {
		same := e.job.Kind == j.Kind && slices.Equal(e.job.Args, j.Args)
		if e.job.State.Ended() {
			if same && e.job.ID > last.ID {
				last = e.job
			}
			continue
		}
		unfinished++
		if !same || e.nextState == Cancelled {
			continue
		}
		if restart {
			r.resetProgress(e)
		}
		return e, false, nil
	}
	if unfinished >= maxUnfinished {
		return nil, false, fsapi.Errorf(fsapi.Busy, "%d jobs are unfinished: cancel some first", unfinished)
	}
	r.lastID++
	now := r.o.Clock.Now()
	j.ID, j.State, j.Created, j.Updated = r.lastID, Queued, now, now
	e = &entry{saving: make(chan struct{}, 1), retry: last.State == Failed, job: j}
	r.jobs[e.job.ID] = e
	return e, true, nil
}

// resetProgress makes an unfinished job start from the beginning. REQUIRES: mu is held.
func (r *Runner) resetProgress(e *entry) {
	e.job.Cursor, e.job.Progress, e.job.Note = nil, Progress{}, ""
	if e.job.State == Running {
		e.restart = true
		e.stop(errStopped)
	}
}

func (r *Runner) removeUnsaved(e *entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.jobs, e.job.ID)
	r.notifyChange()
}

// Jobs returns the unfinished jobs and the history, newest first.
func (r *Runner) Jobs(ctx context.Context) ([]Job, error) {
	if err := r.load(ctx); err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	list := make([]Job, 0, len(r.jobs))
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(r.jobs))) {
		list = append(list, r.snapshot(r.jobs[id]))
	}
	return list, nil
}

// Job returns one job, or fsapi.NotExist.
func (r *Runner) Job(ctx context.Context, id uint64) (Job, error) {
	if err := r.load(ctx); err != nil {
		return Job{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.jobs[id]
	if e == nil {
		return Job{}, fsapi.Errorf(fsapi.NotExist, "there is no job %d (strake job list shows them)", id)
	}
	return r.snapshot(e), nil
}

// Wait returns a job when it has ended, or the error of ctx.
func (r *Runner) Wait(ctx context.Context, id uint64) (Job, error) {
	for {
		changed := r.changed.Next()
		j, err := r.Job(ctx, id)
		if err != nil || j.State.Ended() {
			return j, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return j, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), fmt.Sprintf("wait for job %d", id))
		}
	}
}

// Busy describes a job that is at work or about to start. It returns "" if every unfinished job is paused, is postponed,
// or waits for one that is.
func (r *Runner) Busy() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.jobs {
		if e.runs > 0 && (e.postponed == nil || chans.IsClosed(e.postponed)) {
			return fmt.Sprintf("job %d (%s) is running", e.job.ID, e.job.Kind)
		}
	}
	if !r.dispatched {
		return "the queued jobs have not been started"
	}
	return ""
}

// Pause stops a job until Resume. It returns fsapi.NotExist for an unknown job and fsapi.Invalid for one that has ended.
func (r *Runner) Pause(ctx context.Context, id uint64) (Job, error) {
	return r.requestState(ctx, id, Paused)
}

// Resume queues a paused job again. Its errors are those of Pause.
func (r *Runner) Resume(ctx context.Context, id uint64) (Job, error) {
	return r.requestState(ctx, id, Queued)
}

// Cancel ends a job. Its errors are those of Pause.
func (r *Runner) Cancel(ctx context.Context, id uint64) (Job, error) {
	return r.requestState(ctx, id, Cancelled)
}

// requestState changes a job's state. For a running job, it waits until Kind.Run has returned.
func (r *Runner) requestState(ctx context.Context, id uint64, to State) (Job, error) {
	if _, err := r.Job(ctx, id); err != nil {
		return Job{}, err
	}
	r.mu.Lock()
	e := r.jobs[id]
	switch {
	case e == nil || e.job.State.Ended():
		r.mu.Unlock()
		return Job{}, fsapi.Errorf(fsapi.Invalid, "job %d has ended", id)
	case e.job.State == Running && to == Queued:
		if e.nextState == Paused {
			e.nextState = Queued
		}
	case e.job.State == Running:
		e.nextState = to
		e.stop(errStopped)
	default:
		r.setState(e, to, "")
	}
	r.mu.Unlock()
	if err := r.save(ctx, e); err != nil {
		return Job{}, err
	}
	r.pruneHistory(ctx)
	return r.awaitStop(ctx, e)
}

func (r *Runner) awaitStop(ctx context.Context, e *entry) (Job, error) {
	for {
		r.mu.Lock()
		j, changed, stopping := r.snapshot(e), r.changed.Next(), e.job.State == Running && e.nextState != 0
		r.mu.Unlock()
		if !stopping {
			return j, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return j, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a job to stop")
		}
	}
}

// setState sets a job's state. REQUIRES: mu is held.
func (r *Runner) setState(e *entry, s State, why string) {
	now := r.o.Clock.Now()
	e.job.State, e.job.Updated, e.job.Err = s, now, truncateText(why)
	if s == Running && e.job.Started.IsZero() {
		e.job.Started = now
	}
	if s.Ended() {
		e.job.Ended = now
	}
	r.notifyChange()
}

// snapshot returns a copy of a job with its live progress. REQUIRES: mu is held.
func (r *Runner) snapshot(e *entry) Job {
	j := e.job.clone()
	if j.State == Running {
		j.Rate = e.meter.rate(r.o.Clock.Now())
		j.Progress.Done += e.interim.Done
		j.Progress.DoneBytes += e.interim.DoneBytes
	}
	if j.State != Queued {
		return j
	}
	if blocker := r.blockedBy(e); blocker != nil {
		j.Note = fmt.Sprintf("waits for job %d (%s)", blocker.job.ID, blocker.job.Kind)
	}
	return j
}
