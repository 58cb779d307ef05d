package validate

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/ratelimit"
	"github.com/strakefs/strake/internal/core/shell"
)

// Limits of a run.
const (
	MinSize    = 1 << 20
	MaxWorkers = 64
	// MaxFaults is how many faults a report lists. All are counted.
	MaxFaults = 100
	// maxConsecutiveErrors is the number of failed system calls in a row after which the mount is presumed
	// dead.
	maxConsecutiveErrors = 20
)

// Folder is the name of the work directory that Run creates in Options.Dir.
const Folder = "strake-validate"

// Options configures Run.
type Options struct {
	Dir     string        // an existing directory; its other content is not touched
	For     time.Duration // duration of the workload; 0 only verifies an interrupted run
	Size    int64         // limit on the total size of the files in bytes; at least MinSize
	Rate    int64         // limit on bytes written and read per second; 0 for none
	Workers int           // 1 to MaxWorkers
	Seed    uint64        // 0 picks a random seed
	Keep    bool          // preserve the files even if there is no fault
	// OnFault, if not nil, is called for each of the first MaxFaults faults as it is found. Calls are
	// serialized.
	OnFault func(Fault)
}

// Report holds the counters and faults of a run.
type Report struct {
	Dir     string        `json:"dir"`
	Seed    uint64        `json:"seed"`
	Took    time.Duration `json:"took_ns"`
	Files   int64         `json:"files"`   // files created
	Steps   int64         `json:"steps"`   // writes, truncations and renames
	Syncs   int64         `json:"syncs"`   // fsync calls on files
	Checks  int64         `json:"checks"`  // verifications of a whole file
	Written int64         `json:"written"` // bytes
	Read    int64         `json:"read"`    // bytes
	// Resumed is the number of files of an interrupted run that were verified first.
	Resumed int64    `json:"resumed"`
	Found   int64    `json:"found"`          // total number of faults
	Faults  []Fault  `json:"faults"`         // the first MaxFaults
	Kept    []string `json:"kept,omitempty"` // directories preserved for inspection
}

// run is the state that the workers of one Run share. It is safe for concurrent use.
type run struct {
	o             Options
	dir           string // absolute path of Folder
	seed          uint64
	journal       *journal
	limiter       *ratelimit.Limiter
	journalBroken atomic.Bool // a write to the journal has failed

	mu          sync.Mutex
	report      Report // guarded by mu
	number      uint32 // number of the newest file; guarded by mu
	errorStreak int    // failed system calls since the last good cycle; guarded by mu
}

// Run verifies the files of an interrupted run, if any, and then runs the workload until o.For has passed or
// ctx is done, neither of which is an error. Faults are returned in the report. The files are removed unless
// there were faults or o.Keep is set. watch, if not nil, receives the progress every second.
func Run(ctx context.Context, o Options, watch func(Report)) (Report, error) {
	if err := o.check(); err != nil {
		return Report{}, err
	}
	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return Report{}, err
	}
	r := &run{o: o, dir: filepath.Join(dir, Folder), seed: o.Seed, limiter: ratelimit.New(clock.Real, o.Rate)}
	if r.seed == 0 {
		var b [8]byte
		_, _ = rand.Read(b[:]) // it never fails
		r.seed = binary.LittleEndian.Uint64(b[:]) | 1
	}
	r.report = Report{Dir: dir, Seed: r.seed, Faults: []Fault{}}
	start := time.Now()
	stop := r.startProgress(start, watch)
	err = r.execute(ctx)
	stop()
	r.report.Took = time.Since(start)
	return r.report, err
}

func (o *Options) check() error {
	switch {
	case o.For < 0:
		return fsapi.Errorf(fsapi.Invalid, "for %v: want a time above 0", o.For)
	case o.For > 0 && o.Size < MinSize:
		return fsapi.Errorf(fsapi.Invalid, "a size of %d bytes: want %d at least", o.Size, MinSize)
	case o.For > 0 && (o.Workers < 1 || o.Workers > MaxWorkers):
		return fsapi.Errorf(fsapi.Invalid, "%d workers: want 1 to %d", o.Workers, MaxWorkers)
	case o.Rate < 0:
		return fsapi.Errorf(fsapi.Invalid, "a rate of %d bytes per second: want 0 (no limit) or more", o.Rate)
	}
	info, err := os.Stat(o.Dir)
	if err == nil && !info.IsDir() {
		err = fsapi.Errorf(fsapi.NotDir, "%s is not a directory", o.Dir)
	}
	return err
}

// startProgress calls watch every second until stop is called.
func (r *run) startProgress(start time.Time, watch func(Report)) (stop func()) {
	if watch == nil {
		return func() {}
	}
	quit, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-quit:
				return
			case <-tick.C:
				r.mu.Lock()
				now := r.report
				r.mu.Unlock()
				now.Took = time.Since(start)
				watch(now)
			}
		}
	}()
	return func() { close(quit); <-done }
}

func (r *run) journalPath() string { return filepath.Join(r.dir, "record") }

// execute resumes an interrupted run, and then runs the workload.
func (r *run) execute(ctx context.Context) error {
	previous, err := r.openPrevious()
	if err != nil {
		return err
	}
	if previous != nil {
		if err := r.resume(ctx, previous); err != nil {
			return err
		}
	} else if r.o.For == 0 {
		return fsapi.Errorf(fsapi.NotExist, "%s has nothing that an earlier run left", r.o.Dir)
	}
	ctx, cancel := context.WithTimeout(ctx, r.o.For)
	defer cancel()
	for err == nil && ctx.Err() == nil {
		err = r.work(ctx)
	}
	return err
}

// work runs the workers on a new journal until ctx is done or the journal is full, and then cleans up.
func (r *run) work(ctx context.Context) (err error) {
	for _, d := range []string{r.dir, filepath.Join(r.dir, "a"), filepath.Join(r.dir, "b")} {
		if err := os.Mkdir(d, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	if r.journal, err = createJournal(r.journalPath(), r.seed); err != nil {
		return err
	}
	if err := lockFile(r.journal.f); err != nil {
		return errors.Join(err, r.journal.f.Close())
	}
	syncDir(r.dir)
	syncDir(r.o.Dir)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var all sync.WaitGroup
	errs := make([]error, r.o.Workers)
	for i := range errs {
		all.Go(func() {
			w := newWorker(r, i)
			if errs[i] = w.run(ctx); errs[i] != nil {
				cancel()
			}
		})
	}
	all.Wait()
	_ = r.journal.f.Close() // each line was synced
	for _, e := range errs {
		if e != nil && !errors.Is(e, fsapi.NoSpace) {
			return e // leave the files, so that a later run can verify them
		}
		err = cmp.Or(err, e)
	}
	return errors.Join(err, r.cleanUp())
}

// fault adds a fault to the report.
func (r *run) fault(f Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rel, err := filepath.Rel(r.dir, f.Path); err == nil {
		f.Path = filepath.Join(Folder, rel)
	}
	r.report.Found++
	if len(r.report.Faults) < MaxFaults {
		r.report.Faults = append(r.report.Faults, f)
		if r.o.OnFault != nil {
			r.o.OnFault(f)
		}
	}
}

// updateReport calls fn with the report locked.
func (r *run) updateReport(fn func(*Report)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn(&r.report)
}

// callFailed records a failed system call as a fault. It returns an error if the run must stop: the file system
// is full, which is not a fault, or too many calls have failed in a row.
func (r *run) callFailed(path, what string, err error) error {
	if isNoSpace(err) {
		return fsapi.Errorf(fsapi.NoSpace, "%s is full: give less with --size (%s: %w)", r.o.Dir, what, err)
	}
	r.fault(Fault{Path: path, What: what + " failed: " + cause(err)})
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.errorStreak++; r.errorStreak >= maxConsecutiveErrors {
		return fsapi.Errorf(fsapi.IO, "%d calls in a row failed, the last one with: %s", r.errorStreak, cause(err))
	}
	return nil
}

// journalFailed returns the error that ends a run whose journal cannot be written.
func (r *run) journalFailed(err error) error {
	if isNoSpace(err) {
		return r.callFailed(r.journalPath(), "writing the record", err)
	}
	r.journalBroken.Store(true)
	return fsapi.Errorf(fsapi.IO, "the run's record cannot be written: %s; when the mount works again, %s checks what was durable",
		cause(err), shell.Inline("strake validate %s --resume", r.o.Dir))
}
