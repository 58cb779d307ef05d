package drill

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/keyring"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/store/readonly"
)

// Options configures New. The fields for the schedule and for shared metadata are optional. Unless noted, the
// other fields are required, and the functions are called by one goroutine at a time.
type Options struct {
	// Engine, Meta and Keys are the running server's. They are only read.
	Engine kv.Engine
	Meta   *meta.Store
	Keys   *keyring.Keyring
	// Layout describes the places of the store as they are now.
	Layout func() *Layout
	// OwnKeys are the passwords and keys that the server is configured with.
	OwnKeys func() ([]Key, error)
	// Survival returns the assessment that status shows, which the drill cross-checks.
	Survival func(ctx context.Context) (*api.Survival, error)
	// Repair makes the server check and repair its small objects and metadata copies, and returns its findings
	// as sentences. deep is set if the drill has found damage in them. Repair may be nil.
	Repair func(ctx context.Context, deep, scheduled bool) []string
	// OnBadPart receives, concurrently, the replicas and shards that did not read. They may have moved since. It may be nil.
	OnBadPart func(blob.BadPart)

	// SharedKeyring reads the keyring from the place of KindMetadata, where there is one.
	SharedKeyring func(ctx context.Context) ([]byte, error)
	// Follow opens the metadata in that place read-only, with a store key;
	// nil: only the server can read it.
	Follow func(ctx context.Context, key []byte, cache *readonly.Scratch) (kv.Engine, error)

	FS      osfs.FS
	Scratch string // directory of the runner's own, removed after each drill
	File    string // holds the last result

	Sample   int64         // bytes that a drill reads by default
	Download int64         // bytes that a scheduled drill may read from buckets
	Every    time.Duration // between scheduled drills; 0: there are none
	Without  []string      // the failure that scheduled drills assume; if empty, they rotate

	Clock clock.Clock
	Log   *slog.Logger
}

// state is the content of Options.File. The package comment describes its fields.
type state struct {
	Last      *api.DrillResult `json:"last,omitempty"`
	Fault     *api.DrillResult `json:"fault,omitempty"`
	Suspects  []string         `json:"suspects,omitempty"`
	Turn      uint32           `json:"turn"`
	Scheduled time.Time        `json:"scheduled"`
}

// Runner runs drills, on request and on a schedule, and remembers the last. Safe for
// concurrent use.
type Runner struct {
	o       Options
	running chan struct{}   // holds a token while a drill runs
	closed  context.Context // ends when Schedule does
	close   context.CancelFunc

	mu    sync.Mutex
	state state // guarded by mu; its results are not changed
}

// New makes a runner, and reads the last result.
func New(o Options) *Runner {
	r := &Runner{o: o, running: make(chan struct{}, 1)}
	r.closed, r.close = context.WithCancel(context.Background())
	if err := r.load(); err != nil && !errors.Is(err, os.ErrNotExist) {
		r.state = state{}
		o.Log.Warn("the result of the last drill cannot be read", "file", o.File, "err", err)
	}
	return r
}

func (r *Runner) load() error {
	data, err := osfs.ReadFile(r.o.FS, r.o.File)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, &r.state)
}

// change applies fn to the state and saves it. The caller holds r.running.
func (r *Runner) change(fn func(*state)) {
	r.mu.Lock()
	fn(&r.state)
	data, err := json.Marshal(&r.state)
	r.mu.Unlock()
	if err == nil {
		err = osfs.ReplaceFile(r.o.FS, r.o.File, data, 0o600)
	}
	if err != nil {
		r.o.Log.Warn("the result of the drill cannot be stored, and is kept until the next start only", "file", r.o.File, "err", err)
	}
}

func (r *Runner) current() state {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

// Last returns the result of the last drill, or nil. The caller must not modify it.
func (r *Runner) Last() *api.DrillResult { return r.current().Last }

// Fault returns the last result with a fault, or nil once a drill of the same failure has passed. The caller
// must not modify it.
func (r *Runner) Fault() *api.DrillResult { return r.current().Fault }

// Drill waits for any running drill, runs another, and stores its result. emit receives the plan, the progress
// and each lost file; an error from it aborts the drill. Lost files are part of the result, not an error.
//
// Errors: fsapi.NotExist and Invalid for the names in req; Unauthorized for a wrong
// password, or with ErrNeedsKey; NoSpace; Interrupted where ctx or Schedule ends.
func (r *Runner) Drill(ctx context.Context, req api.Drill, emit func(api.DrillEvent) error) (*api.DrillResult, error) {
	if req.SampleBytes < 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "the size of a sample must not be negative")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.closed, cancel)()
	if len(r.running) > 0 {
		if err := emit(api.DrillEvent{Phase: "wait for another drill"}); err != nil {
			return nil, err
		}
	}
	select {
	case r.running <- struct{}{}:
		defer func() { <-r.running }()
	case <-ctx.Done():
		return nil, interrupted(ctx)
	}
	return r.drill(ctx, r.o.Layout(), req, false, emit)
}

func interrupted(ctx context.Context) error {
	return fsapi.Errorf(fsapi.Interrupted, "the drill was interrupted: %w", context.Cause(ctx))
}

// drill runs one drill and records its result. The caller holds r.running.
func (r *Runner) drill(ctx context.Context, l *Layout, req api.Drill, scheduled bool, emit func(api.DrillEvent) error) (*api.DrillResult, error) {
	req.SampleBytes = cmp.Or(req.SampleBytes, r.o.Sample)
	d := &run{o: &r.o, req: req, emit: emit, suspects: map[fsapi.SegmentID]bool{}, failed: map[fsapi.SegmentID]bool{}}
	d.out = api.DrillResult{
		DrillSummary: api.DrillSummary{DrillLoss: req.DrillLoss, Started: r.o.Clock.Now(), Scheduled: scheduled},
		Notes:        []string{}, Losses: []api.DrillFile{},
	}
	for _, text := range r.current().Suspects {
		if id, err := fsapi.ParseSegmentID(text); err == nil {
			d.suspects[id] = true
		}
	}
	var err error
	if d.plan, err = newPlan(l, req.DrillLoss); err == nil {
		err = d.do(ctx)
	}
	switch {
	case ctx.Err() != nil:
		return nil, interrupted(ctx)
	case err != nil && !scheduled: // the user sees the error, and the previous result stays valid
		return nil, err
	case err != nil:
		d.out.OK, d.out.Error = false, err.Error()
	}
	out := d.out
	out.Ended = r.o.Clock.Now()
	r.change(func(s *state) {
		if s.Last = &out; scheduled {
			s.Scheduled = out.Ended
		}
		switch {
		case out.Fault != "":
			s.Fault = &out
			maps.Copy(d.failed, d.suspects)
			s.Suspects = nil
			for id := range d.failed {
				s.Suspects = append(s.Suspects, id.String())
			}
			s.Suspects = s.Suspects[:min(len(s.Suspects), 2*maxSuspects)]
		case s.Fault != nil && clears(&out, s.Fault):
			s.Fault, s.Suspects = nil, nil
		}
	})
	return &out, nil
}

// clears reports whether the faultless drill now has covered everything in which the drill then found a fault.
func clears(now, then *api.DrillResult) bool {
	same := func(a, b []string) bool {
		return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
	}
	for _, name := range now.Unreachable {
		if !slices.Contains(then.Unreachable, name) { // the fault may be there (D28)
			return false
		}
	}
	woke := !now.Scheduled || then.Scheduled || now.SkippedBytes == 0
	return now.Error == "" && !now.Limited && woke && same(now.Failed, then.Failed) && same(now.Spared, then.Spared) && now.OnlyNamed == then.OnlyNamed
}

// Times of the schedule, each at most Options.Every.
const (
	// startupDelay delays the first drill after a start, while drives and nodes are still coming online.
	startupDelay = time.Hour
	// retryTime is the time to the next drill after a fault or an error.
	retryTime    = 24 * time.Hour
	pollInterval = time.Minute
)

// Schedule runs the scheduled drills until ctx ends. Then it ends the drill that is
// running, and waits for it: none runs afterwards. It is called once.
func (r *Runner) Schedule(ctx context.Context) error {
	defer func() {
		r.close()
		r.running <- struct{}{}
	}()
	every := cmp.Or(r.o.Every, pollInterval)
	first := r.o.Clock.Now().Add(min(every, startupDelay))
	for swept := false; ; swept = true {
		select {
		case r.running <- struct{}{}:
			if !swept { // remove the scratch files of a crashed drill
				if err := r.o.FS.RemoveAll(r.o.Scratch); err != nil {
					r.o.Log.Warn("the files of an interrupted drill cannot be removed", "dir", r.o.Scratch, "err", err)
				}
			}
			r.tick(ctx, first)
			<-r.running
		default:
		}
		if clock.Sleep(ctx, r.o.Clock, min(every, pollInterval)) != nil {
			return nil
		}
	}
}

// tick runs a drill if one is due, but not before first. The caller holds r.running.
func (r *Runner) tick(ctx context.Context, first time.Time) {
	if fault := r.Fault(); fault != nil {
		if _, err := newPlan(r.o.Layout(), fault.DrillLoss); err != nil { // its drive or node was removed: no drill could clear it
			r.change(func(s *state) { s.Fault = nil })
		}
	}
	s, now, wait := r.current(), r.o.Clock.Now(), r.o.Every
	if s.Fault != nil || s.Last != nil && s.Last.Error != "" {
		wait = min(wait, retryTime)
	}
	if since := now.Sub(s.Scheduled); r.o.Every == 0 || now.Before(first) || since >= 0 && since < wait {
		return
	}
	l, loss := r.o.Layout(), api.DrillLoss{Failed: r.o.Without}
	switch {
	case s.Fault != nil:
		loss = s.Fault.DrillLoss
	case s.Last != nil && s.Last.UncheckedBytes > 0:
		loss = s.Last.DrillLoss
	case len(loss.Failed) == 0:
		all := l.failures()
		loss.Failed = []string{all[s.Turn%uint32(len(all))]}
		r.change(func(s *state) { s.Turn++ })
	}
	out, err := r.drill(ctx, l, api.Drill{DrillLoss: loss}, true, func(api.DrillEvent) error { return nil })
	if err == nil {
		r.o.Log.Info("a scheduled drill has ended", "without", loss.Failed,
			"files", out.Files, "lost", out.LostFiles, "fault", out.Fault, "err", out.Error)
	}
}
