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

// Bounds of Options.
const (
	MinSize    = 1 << 20
	MaxWorkers = 64
	// MaxFaults is how many faults a report lists. All are counted.
	MaxFaults = 100
	// maxInARow is how many faults of calls end a run: the directory is gone.
	maxInARow = 20
)

// Folder is the directory in Options.Dir that everything is in.
const Folder = "strake-validate"

// Options of Run.
type Options struct {
	Dir     string        // is there, and is not changed but for Folder in it
	For     time.Duration // 0: only check what an earlier run left
	Size    int64         // most bytes that the files have together; at least MinSize
	Rate    int64         // most bytes written and read each second; 0: no bound
	Workers int           // 1 to MaxWorkers
	Seed    uint64        // 0: a random one
	Keep    bool          // the files at the end
	// Say is told of each fault as it is found, if it is not nil. It is not called
	// concurrently.
	Say func(Fault)
}

// Report is what a run did and found.
type Report struct {
	Dir     string        `json:"dir"`
	Seed    uint64        `json:"seed"`
	Took    time.Duration `json:"took_ns"`
	Files   int64         `json:"files"`   // made
	Steps   int64         `json:"steps"`   // writes, truncations and renames
	Syncs   int64         `json:"syncs"`   // of files
	Checks  int64         `json:"checks"`  // of whole files
	Written int64         `json:"written"` // bytes
	Read    int64         `json:"read"`    // bytes
	// Resumed is how many files an earlier run had left, which were checked first.
	Resumed int64    `json:"resumed"`
	Found   int64    `json:"found"`          // faults
	Faults  []Fault  `json:"faults"`         // the first of them
	Kept    []string `json:"kept,omitempty"` // directories that were left, for people to look at
}

// run is one under way. Safe for concurrent use.
type run struct {
	o       Options
	dir     string // Folder
	seed    uint64
	rec     *record
	limiter *ratelimit.Limiter
	dead    atomic.Bool // the record cannot be written

	mu     sync.Mutex
	report Report // guarded by mu
	number uint32 // of the newest file; guarded by mu
	inARow int    // faults of calls since one went well; guarded by mu
}

// Run checks what an earlier run left in the directory, and then writes and checks until the
// time is over or ctx ends, which is no error. Both remove what they made, unless there are
// faults, which somebody may want to look at. watch is called with how far it is each second,
// if it is not nil.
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
	stop := r.tell(start, watch)
	err = r.all(ctx)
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

// tell calls watch each second until stop.
func (r *run) tell(start time.Time, watch func(Report)) (stop func()) {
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

func (r *run) recordName() string { return filepath.Join(r.dir, "record") }

// all checks, works and tidies up.
func (r *run) all(ctx context.Context) error {
	left, err := r.enter()
	if err != nil {
		return err
	}
	if left != nil {
		if err := r.resume(ctx, left); err != nil {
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

// work writes and checks until ctx ends or the record is long.
func (r *run) work(ctx context.Context) (err error) {
	for _, d := range []string{r.dir, filepath.Join(r.dir, "a"), filepath.Join(r.dir, "b")} {
		if err := os.Mkdir(d, 0o700); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	if r.rec, err = createRecord(r.recordName(), r.seed); err != nil {
		return err
	}
	if err := lockFile(r.rec.f); err != nil {
		return errors.Join(err, r.rec.f.Close())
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
	_ = r.rec.f.Close() // each line was synced
	for _, e := range errs {
		if e != nil && !errors.Is(e, fsapi.NoSpace) {
			return e // what is there can be resumed
		}
		err = cmp.Or(err, e)
	}
	return errors.Join(err, r.tidy())
}

// fault takes a fault down.
func (r *run) fault(f Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rel, err := filepath.Rel(r.dir, f.Path); err == nil {
		f.Path = filepath.Join(Folder, rel)
	}
	r.report.Found++
	if len(r.report.Faults) < MaxFaults {
		r.report.Faults = append(r.report.Faults, f)
		if r.o.Say != nil {
			r.o.Say(f)
		}
	}
}

// count changes the report.
func (r *run) count(fn func(*Report)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn(&r.report)
}

// failed takes a call down that failed. The error ends the run: there is no room, or nothing
// works any more.
func (r *run) failed(path, what string, err error) error {
	if noRoom(err) {
		return fsapi.Errorf(fsapi.NoSpace, "%s is full: give less with --size (%s: %w)", r.o.Dir, what, err)
	}
	r.fault(Fault{Path: path, What: what + " failed: " + cause(err)})
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inARow++; r.inARow >= maxInARow {
		return fsapi.Errorf(fsapi.IO, "%d calls in a row failed, the last one with: %s", r.inARow, cause(err))
	}
	return nil
}

// lost is the error of a record that cannot be written, without which nothing can be known.
func (r *run) lost(err error) error {
	if noRoom(err) {
		return r.failed(r.recordName(), "writing the record", err)
	}
	r.dead.Store(true)
	return fsapi.Errorf(fsapi.IO, "the run's record cannot be written: %s; when the mount works again, %s checks what was durable", cause(err), shell.Inline("strake validate %s --resume", r.o.Dir))
}
