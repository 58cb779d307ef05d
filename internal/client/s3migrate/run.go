package s3migrate

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Options configures a Run.
type Options struct {
	Source  Server
	Buckets []string       // empty: all buckets
	Roots   *x509.CertPool // for both servers; nil: the system's

	Workers  int           // keys copied concurrently; at least 1
	PageSize int           // versions in a page of the source's listing; 0: 1,000
	Pause    time.Duration // before the first retry, doubled for each of the next seven; 0: 250 ms

	DryRun    bool
	Verify    bool // read every version from both sides and compare; every difference that remains is reported
	Overwrite bool // replace what clients have written to Strake, at keys that the source has
	Delete    bool // remove the imported objects of buckets that the source has deleted
	// KeepDeleted is asked whether a version or bucket that an earlier run copied, and that Strake no longer has, stays deleted.
	// It is called concurrently. If it is nil, that is copied again. Either way it is reported.
	KeepDeleted func() bool

	Quotas Quotas // nil: quotas are not read
	// Report gets each finding, and OnChange each action of a dry run. They are not called concurrently. Both may be nil.
	Report   func(Finding)
	OnChange func(action, what string)
}

// Finding is an error, a remaining difference between the source and Strake, or a note for the user.
type Finding struct {
	Bucket string `json:"bucket,omitempty"`
	Key    string `json:"key,omitempty"`
	Kind   Kind   `json:"kind"`
	Text   string `json:"text"`
	Failed bool   `json:"failed"` // otherwise it is a note
}

// Kind classifies a Finding for programs.
type Kind string

// The kinds. NotCopied always fails. Differs and DeletedAtSource fail with Options.Verify, and the others never.
const (
	NotCopied       Kind = "not_copied"
	Differs         Kind = "differs"
	DeletedAtSource Kind = "deleted_at_source" // an earlier run imported it
	OnlyInStrake    Kind = "only_in_strake"    // no run imported it
	Remark          Kind = "note"
)

// Counts holds the progress of a run; a dry run counts the changes that it would make. It may be read during the
// run.
type Counts struct {
	Buckets   atomic.Int64 // finished
	Versions  atomic.Int64 // copied, excluding delete markers
	Markers   atomic.Int64
	Bytes     atomic.Int64
	Unchanged atomic.Int64 // versions and markers
	Updated   atomic.Int64 // versions whose tags or lock changed
	Deleted   atomic.Int64
	Verified  atomic.Int64
	Failed    atomic.Int64 // findings with Failed set
}

// Run is one migration.
type Run struct {
	Counts
	o       Options
	from    *endpoint
	buckets []*sourceBucket
	listed  map[string]time.Time // the creation dates of all buckets that the source lists
	missing map[string]error     // the source's error for each of Options.Buckets that it lacks
	server  string               // see Server
	knownAs map[string]bool      // the serverRecords of imported buckets that mean this source

	mu    sync.Mutex // serializes Report and OnChange
	noted sync.Map
}

// Open checks the source's credentials and lists its buckets. It changes nothing. The caller must close the run.
func Open(ctx context.Context, o Options) (*Run, error) {
	if o.Workers < 1 {
		return nil, fsapi.Errorf(fsapi.Invalid, "at least one worker is needed")
	}
	o.PageSize, o.Pause = cmp.Or(o.PageSize, 1000), cmp.Or(o.Pause, 250*time.Millisecond)
	from, err := newEndpoint("the source", o.Source, o.Roots, o.Workers+1)
	if err != nil {
		return nil, err
	}
	r := &Run{o: o, from: from, missing: map[string]error{}}
	if err := r.findBuckets(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close ends the connections to the source.
func (r *Run) Close() { r.from.http.CloseIdleConnections() }

// Source returns the source's host and port. Strake stores them with each imported version and bucket.
func (r *Run) Source() string { return r.from.base.Host }

// Total returns the number of buckets to copy.
func (r *Run) Total() int { return len(r.buckets) }

func (r *Run) findBuckets(ctx context.Context) error {
	created, err := r.from.listBuckets(ctx)
	for try := 0; try < 3 && transient(err) && ctx.Err() == nil; try++ { // fewer than retries: the address may be mistyped
		r.pause(ctx, try)
		created, err = r.from.listBuckets(ctx)
	}
	if err != nil && (len(r.o.Buckets) == 0 || responseOf(err).Code != "AccessDenied") { // a key may be good for some buckets only
		return err
	}
	r.listed = created
	names := slices.Compact(slices.Sorted(slices.Values(r.o.Buckets)))
	if len(names) == 0 {
		names = slices.Sorted(maps.Keys(created))
	}
	for _, name := range names {
		b := &sourceBucket{server: r.from, name: name, created: created[name]}
		if _, listed := created[name]; !listed {
			if err := b.probe(ctx); responseOf(err).Code == noSuchBucket {
				r.missing[name] = err
				continue
			} else if err != nil {
				return fmt.Errorf("bucket %s: %w", name, err)
			}
		}
		r.buckets = append(r.buckets, b)
	}
	return nil
}

// Do copies the buckets to target, which is Strake's S3 endpoint with an administrator's credentials. Anything
// that cannot be copied is reported and counted in Failed. Do returns an error only if the run ended early.
func (r *Run) Do(ctx context.Context, target Server) error {
	if err := r.Check(ctx, target); err != nil {
		return err
	}
	to, err := r.connect(target)
	if err != nil {
		return err
	}
	defer to.http.CloseIdleConnections()
	if err := r.retireDeleted(ctx, to); err != nil { // first: the copy may take days
		return err
	}
	deleted, err := r.deletedBuckets(ctx, to)
	if err != nil {
		return err
	}
	var copies []*bucketCopy
	whole := len(r.o.Buckets) == 0
	for _, from := range r.buckets {
		if b := r.newCopy(from, to); !deleted[from.name] || !b.staysDeleted() {
			err := b.do(ctx)
			copies, whole = append(copies, b), whole && err == nil
			if err := b.handleError(ctx, err); err != nil {
				return err
			}
		}
		r.Buckets.Add(1)
	}
	if !whole {
		return nil
	}
	return r.recordWhole(ctx, copies)
}

func (r *Run) connect(target Server) (*endpoint, error) {
	return newEndpoint("Strake", target, r.o.Roots, r.o.Workers+1)
}

func (r *Run) newCopy(from *sourceBucket, to *endpoint) *bucketCopy {
	return &bucketCopy{run: r, from: from, to: &targetBucket{server: to, name: from.name, source: r.Source(), overwrite: r.o.Overwrite}}
}

// handleError returns err if it must end the whole run, and otherwise reports it as a failure of this bucket.
func (b *bucketCopy) handleError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, errConnection):
		return fmt.Errorf("bucket %s: %w; run the command again to go on", b.from.name, err)
	case err != nil:
		b.fail("", fmt.Errorf("the bucket is not complete: %w", err))
	}
	return nil
}

func (r *Run) report(f Finding) {
	f.Failed = f.Kind == NotCopied || r.o.Verify && (f.Kind == Differs || f.Kind == DeletedAtSource)
	if f.Failed {
		r.Failed.Add(1)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.o.Report != nil {
		r.o.Report(f)
	}
}

func (r *Run) noteOnce(text string) {
	if _, seen := r.noted.LoadOrStore(text, true); !seen {
		r.report(Finding{Kind: Remark, Text: text})
	}
}

func (r *Run) announce(action, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.o.OnChange != nil {
		r.o.OnChange(action, what)
	}
}

// retries is enough to outlast a restart or a failover: the default pauses add up to about a minute.
const retries = 8

// retry calls fn, and repeats it with exponential backoff after a transient error.
func (r *Run) retry(ctx context.Context, fn func() error) error {
	err := fn()
	for try := 0; try < retries && transient(err) && ctx.Err() == nil; try++ {
		r.pause(ctx, try)
		err = fn()
	}
	return err
}

func (r *Run) pause(ctx context.Context, try int) {
	_ = clock.Sleep(ctx, clock.Real, r.o.Pause<<try) // the next request ends with ctx
}
