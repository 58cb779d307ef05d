package job

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Retry says what follows a job that fails because storage is unavailable or refuses (D28). The job itself ends as Failed, so
// that whoever waits for it learns the cause.
type Retry uint8

// The choices.
const (
	RetryNever     Retry = iota // the code that started the job decides
	RetryFromStart              // a new job does all of the work again
	RetryAtCursor               // a new job takes over the cursor and the progress
	RetryAlways                 // like RetryAtCursor, after any failure
)

// retryNote ends the note of a failed job that is retried. It is stored, and so must not change.
const retryNote = "it is retried automatically"

// The delay before a retry doubles with each failure in a row.
const (
	minRetryDelay = 15 * time.Second
	maxRetryDelay = time.Hour
)

// WillRetry reports whether a job has failed, and Runner.RetryFailed starts it again.
func (j Job) WillRetry() bool { return j.State == Failed && strings.HasSuffix(j.Note, retryNote) }

// noteRetry marks a job that has failed with err, if it is to be retried.
func (k *Kind) noteRetry(j *Job, err error) {
	if k.Retry == RetryAlways || k.Retry != RetryNever && fsapi.IsInaccessible(err) {
		j.Note = strings.TrimPrefix(j.Note[:min(len(j.Note), maxText/2)]+"; "+retryNote, "; ")
	}
}

// RetryFailed starts a new job for each failed one that its Kind retries, and that no other has followed. With now it
// does not wait for their delays. Call it periodically.
func (r *Runner) RetryFailed(ctx context.Context, now bool) error {
	jobs, err := r.Jobs(ctx)
	for i, j := range jobs { // the newest first
		same := func(o Job) bool { return o.Kind == j.Kind && slices.Equal(o.Args, j.Args) }
		k := r.kinds[j.Kind]
		if k == nil || j.State != Failed || !j.WillRetry() && k.Retry != RetryAlways || slices.ContainsFunc(jobs[:i], same) {
			continue
		}
		delay := minRetryDelay
		for _, o := range jobs[i+1:] {
			if same(o) && o.State != Failed {
				break
			} else if same(o) {
				delay = min(2*delay, maxRetryDelay)
			}
		}
		if age := r.o.Clock.Now().Sub(j.Ended); !now && age >= 0 && age < delay {
			continue
		}
		if k.Retry == RetryFromStart {
			j.Cursor, j.Progress = nil, Progress{}
		}
		_, failure := r.enqueue(ctx, Job{Kind: j.Kind, Args: j.Args, Cursor: j.Cursor, Progress: j.Progress}, false)
		err = errors.Join(err, failure)
	}
	return err
}
