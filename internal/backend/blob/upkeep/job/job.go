// Package job runs persistent long-running jobs. A job reports progress, can be paused, resumed and cancelled, and
// resumes from its last saved cursor after a restart.
//
// It owns the job record (FORMAT.md) and the order in which jobs run. It must not know what a job does: the kinds are
// passed to New.
//
// Runner.Run starts one goroutine per running job and waits for them. The lock order is
//
//	entry.saving   held while a job's record is written
//	Runner.mu      everything else; never held during I/O
package job

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// State is the state of a job. The numbers are stored: append only.
type State uint8

// The states. Queued, Running and Paused jobs are unfinished.
const (
	Queued    State = 1
	Running   State = 2
	Paused    State = 3
	Done      State = 4
	Failed    State = 5
	Cancelled State = 6
)

var stateText = map[State]string{
	Queued: "queued", Running: "running", Paused: "paused", Done: "done", Failed: "failed", Cancelled: "cancelled",
}

// String returns the name used on the command line.
func (s State) String() string {
	if t, ok := stateText[s]; ok {
		return t
	}
	return "unknown"
}

// Ended reports whether a job in this state will not run again.
func (s State) Ended() bool { return s == Done || s == Failed || s == Cancelled }

// Progress counts a job's work. A total of 0 means unknown.
type Progress struct {
	Done, Total           int64 // items: segments, files, blobs
	DoneBytes, TotalBytes int64
}

// Job is a snapshot of a job.
type Job struct {
	ID       uint64 // increasing from 1
	Kind     string
	Args     []string
	State    State
	Cursor   []byte // resume position; its format depends on Kind
	Progress Progress
	Created  time.Time
	Started  time.Time // first start; zero until then
	Updated  time.Time
	Ended    time.Time // zero while it is unfinished
	Err      string    // why it failed
	Note     string    // status text for users
	Rate     int64     // recent bytes per second; not stored
}

// clone returns a deep copy.
func (j Job) clone() Job {
	j.Args, j.Cursor = slices.Clone(j.Args), slices.Clone(j.Cursor)
	return j
}

// Kind is a kind of work. One job of a kind runs at a time, unless Lane divides them.
type Kind struct {
	Name  string
	Usage string // the arguments, as in "shallow|deep [DRIVE]"
	Help  string // a sentence
	// Lane, if set, divides the jobs of the kind by their arguments. One job runs in each lane. A reserved lane does not
	// count towards Options.MaxRunning.
	Lane func(args []string) (name string, reserved bool)
	// Priority ranks a job at a cursor; nil means 0. A job yields to those with a higher priority (see Runner.blockedBy).
	// Jobs above 0 do not count towards Options.MaxRunning. It must not block.
	Priority func(cursor []byte) int
	Retry    Retry
	// CheckArgs validates and normalizes the arguments. Unfinished jobs with the same kind and arguments are merged. If
	// it is nil, the kind takes no arguments.
	CheckArgs func(args []string) ([]string, error)
	// Run does the work from t.Cursor and reports progress to t. It must return soon after ctx ends, which is how a job
	// is paused, cancelled or preempted. Work since the last saved Advance may be repeated.
	Run func(ctx context.Context, t *Task) error
}

func (k *Kind) normalizeArgs(args []string) ([]string, error) {
	if k.CheckArgs != nil {
		return k.CheckArgs(args)
	}
	if len(args) > 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "a job of kind %s takes no arguments", k.Name)
	}
	return nil, nil
}

// Task is the handle through which Kind.Run reports on its job. Advance must not be called concurrently.
type Task struct {
	r *Runner
	e *entry
	j Job // snapshot at the start of this run
}

// Unrecorded returns a Task for running a job's code in the caller's goroutine, from the beginning. No Runner lists it or
// saves its progress, and only the caller's context stops it.
func Unrecorded(kind string, args ...string) *Task {
	return &Task{r: &Runner{o: Options{Clock: clock.Real}}, e: &entry{saving: make(chan struct{}, 1)}, j: Job{Kind: kind, Args: args}}
}

// Args returns the job's arguments. The caller must not modify them.
func (t *Task) Args() []string { return t.j.Args }

// Cursor returns the position at which this run resumes, or nil on the first run.
func (t *Task) Cursor() []byte { return t.j.Cursor }

// SetTotal sets the total amount of work; 0 means unknown.
func (t *Task) SetTotal(items, bytes int64) {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	t.e.job.Progress.Total, t.e.job.Progress.TotalBytes = items, bytes
}

// Progress returns the progress, including that of earlier runs.
func (t *Task) Progress() Progress {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	return t.e.job.Progress
}

// SetNote sets the status text shown with the job.
func (t *Task) SetNote(text string) {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	t.e.job.Note = truncateText(text)
}

// Postpone sleeps for d, or until ctx ends, because the job cannot proceed now. Runner.Busy does not count it meanwhile.
func (t *Task) Postpone(ctx context.Context, d time.Duration) error {
	t.setPostponed(ctx.Done())
	defer t.setPostponed(nil)
	return clock.Sleep(ctx, t.r.o.Clock, d)
}

func (t *Task) setPostponed(stopped <-chan struct{}) {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	t.e.postponed = stopped
}

// AddInterim shows work in the job's progress before the next Advance counts it. It is not saved.
func (t *Task) AddInterim(items, bytes int64) {
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	t.e.interim.Done += items
	t.e.interim.DoneBytes += bytes
	t.e.meter.add(t.r.o.Clock.Now(), bytes)
	t.r.noteWork(t.e, items)
}

// Advance adds the work done since the last Advance and sets the resume position, which it saves at most every 5
// seconds. It returns an error if ctx has ended.
func (t *Task) Advance(ctx context.Context, cursor []byte, items, bytes int64) error {
	if t.r.recordProgress(t.e, cursor, items, bytes) {
		if err := t.r.save(ctx, t.e); err != nil && ctx.Err() == nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "job "+t.j.Kind)
	}
	return nil
}
