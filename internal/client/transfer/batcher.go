package transfer

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A batch is sent when it reaches either of these limits.
const (
	batchChanges = 256
	batchBytes   = 4 << 20
)

// job is a change of the destination that the walk does not wait for.
type job struct {
	Change
	to           string // for messages
	temp         string // temporary file to remove if the job is abandoned, or ""
	links        int64  // hard links to create, minus those that failed
	mayBeRefused bool   // a permission error is not reported as a failure
	failed       bool   // a step has failed
	// done is called once, at the end. finished is false if the remaining steps had to be abandoned.
	done func(finished bool)
}

// batcher collects jobs from all goroutines to save round trips. The goroutine that fills a batch sends it. If
// the destination has no transactions, each job runs immediately.
type batcher struct {
	*Run
	mu    sync.Mutex
	jobs  []*job // guarded by mu
	bytes int    // guarded by mu
}

func (b *batcher) add(ctx context.Context, j *job) {
	if !b.can.Transactions {
		b.run(ctx, []*job{j})
		return
	}
	var full []*job
	b.mu.Lock()
	b.jobs = append(b.jobs, j)
	for i := range j.Steps {
		b.bytes += len(j.Steps[i].Data)
	}
	if len(b.jobs) >= batchChanges || b.bytes >= batchBytes {
		full, b.jobs, b.bytes = b.jobs, nil, 0
	}
	b.mu.Unlock()
	b.run(ctx, full)
}

// drain runs all jobs, and those that they add. No other goroutine may be running.
func (b *batcher) drain(ctx context.Context) {
	for len(b.jobs) > 0 {
		jobs := b.jobs
		b.jobs, b.bytes = nil, 0
		b.run(ctx, jobs)
	}
}

// run applies jobs. A job whose failed step can be skipped continues in the next round.
func (b *batcher) run(ctx context.Context, jobs []*job) {
	for len(jobs) > 0 {
		changes := make([]*Change, len(jobs))
		for i, j := range jobs {
			changes[i] = &j.Change
		}
		b.apply(ctx, changes...)
		var rest []*job
		for _, j := range jobs {
			if j.Err == nil {
				b.Links.Add(j.links)
				j.done(true)
				continue
			}
			b.report(ctx, j)
			if ctx.Err() == nil && j.skipFailed() {
				rest = append(rest, j)
			} else {
				b.discard(ctx, j.temp)
				j.done(false)
			}
		}
		jobs = rest
	}
}

// report records the failure of a job's first remaining step.
func (b *batcher) report(ctx context.Context, j *job) {
	if j.mayBeRefused && (errors.Is(j.Err, fsapi.Access) || errors.Is(j.Err, fsapi.NotPermitted)) {
		j.Steps = j.Steps[:1] // drop the other steps, so that the mode is not partly changed
		return
	}
	to := j.to
	if s := &j.Steps[0]; s.Op == OpLink {
		j.links--
		to = s.Name
	}
	j.failed = true
	b.fail(ctx, to, &renamedError{j.Err, j.temp, j.to})
}

// renamedError replaces a file's temporary name with its final name in an error message.
type renamedError struct {
	err      error
	temp, to string
}

func (e *renamedError) Unwrap() error { return e.err }

func (e *renamedError) Error() string {
	if e.temp == "" {
		return e.err.Error()
	}
	return strings.ReplaceAll(e.err.Error(), e.temp, e.to)
}

// discard removes a temporary file, even after ctx has ended. If that fails, the next copy removes it.
func (r *Run) discard(ctx context.Context, temp string) {
	if temp != "" {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		_ = applySteps(ctx, r.o.Dest, Step{Op: OpRemove, Path: temp})
	}
}
