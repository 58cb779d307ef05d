package s3migrate

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Options of Open.
type Options struct {
	Source  Server
	Buckets []string       // none: all
	Roots   *x509.CertPool // for both servers; nil: the system's

	Workers  int           // keys that are worked on at one time; at least 1
	PageSize int           // versions in a page of the source's listing; 0: 1,000
	Pause    time.Duration // before the first retry, doubled for each of the next seven; 0: 250 ms

	DryRun    bool
	Verify    bool // read every version from both sides, and compare
	Overwrite bool // replace what clients have written to Strake, at keys that the source has

	// SetQuota gives a bucket of Strake a quota in bytes; nil: quotas are not read.
	SetQuota func(ctx context.Context, bucket string, bytes int64) error
	// Report gets each finding, and Say each action of a dry run. They are not called concurrently. Both may be nil.
	Report func(Finding)
	Say    func(action, what string)
}

// Finding is a difference between the source and Strake that remains.
type Finding struct {
	Bucket string `json:"bucket,omitempty"`
	Key    string `json:"key,omitempty"`
	Text   string `json:"text"`
	Failed bool   `json:"failed"` // something was not copied; otherwise it is a note
}

// Counts are what a run has done, or would do. They can be read while it runs.
type Counts struct {
	Buckets   atomic.Int64 // finished
	Versions  atomic.Int64 // copied, without markers
	Markers   atomic.Int64
	Bytes     atomic.Int64
	Unchanged atomic.Int64 // versions and markers
	Updated   atomic.Int64 // in their tags or lock
	Deleted   atomic.Int64
	Verified  atomic.Int64
	Failed    atomic.Int64 // findings
}

// Run is one migration.
type Run struct {
	Counts
	o       Options
	from    *endpoint
	buckets []*sourceBucket

	mu    sync.Mutex // for Report and Say
	noted sync.Map
}

// Open checks the keys of the source, and finds its buckets. It changes nothing. The caller closes the run.
func Open(ctx context.Context, o Options) (*Run, error) {
	if o.Workers < 1 {
		return nil, fsapi.Errorf(fsapi.Invalid, "at least one worker is needed")
	}
	o.PageSize, o.Pause = cmp.Or(o.PageSize, 1000), cmp.Or(o.Pause, 250*time.Millisecond)
	from, err := newEndpoint("the source", o.Source, o.Roots, o.Workers+1)
	if err != nil {
		return nil, err
	}
	r := &Run{o: o, from: from}
	if err := r.findBuckets(ctx); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Close ends the connections to the source.
func (r *Run) Close() { r.from.http.CloseIdleConnections() }

// Total is the number of buckets that are copied.
func (r *Run) Total() int { return len(r.buckets) }

func (r *Run) findBuckets(ctx context.Context) error {
	var doc struct {
		XMLName xml.Name `xml:"ListAllMyBucketsResult"`
		Buckets []struct {
			Name         string
			CreationDate time.Time
		} `xml:"Buckets>Bucket"`
	}
	text, h, err := r.from.fetch(ctx, call{method: http.MethodGet})
	if err == nil && xml.Unmarshal(text, &doc) != nil {
		err = fsapi.Errorf(fsapi.Invalid, "%s does not answer as an S3 server does: give the address of its API, not of its console", r.from.base.Host)
	}
	if err != nil && (len(r.o.Buckets) == 0 || refusalOf(err).Code != "AccessDenied") { // a key may be good for some buckets only
		return err
	}
	names, created := slices.Clone(r.o.Buckets), map[string]time.Time{}
	for _, b := range doc.Buckets {
		if created[b.Name] = b.CreationDate; len(r.o.Buckets) == 0 {
			names = append(names, b.Name)
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if _, listed := created[name]; !listed {
			if _, _, err := r.from.fetch(ctx, call{method: http.MethodGet, bucket: name, query: url.Values{"max-keys": {"1"}}}); err != nil { // a HEAD would not say why
				return fmt.Errorf("bucket %s: %w", name, err)
			}
		}
		r.buckets = append(r.buckets, &sourceBucket{from: r.from, name: name, created: created[name], minio: strings.HasPrefix(h.Get("Server"), "MinIO")})
	}
	return nil
}

// Do copies the buckets to the S3 door of a Strake, with the keys of an administrator. What cannot be copied
// is reported and counted in Failed. An error says that the run has ended early.
func (r *Run) Do(ctx context.Context, target Server) error {
	to, err := newEndpoint("Strake", target, r.o.Roots, r.o.Workers+1)
	if err != nil {
		return err
	}
	defer to.http.CloseIdleConnections()
	if to.base == r.from.base {
		return fsapi.Errorf(fsapi.Invalid, "the source is this Strake itself: name the server that has the buckets")
	}
	for _, from := range r.buckets {
		b := &bucketCopy{run: r, from: from, to: &targetBucket{to: to, name: from.name, source: r.from.base.Host, overwrite: r.o.Overwrite}}
		switch err := b.do(ctx); {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, errConnection):
			return fmt.Errorf("bucket %s: %w; run the command again to go on", from.name, err)
		case err != nil:
			b.fail("", fmt.Errorf("the bucket is not complete: %w", err))
		}
		r.Buckets.Add(1)
	}
	return nil
}

func (r *Run) report(f Finding) {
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
	if _, said := r.noted.LoadOrStore(text, true); !said {
		r.report(Finding{Text: text})
	}
}

func (r *Run) say(action, what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.o.Say != nil {
		r.o.Say(action, what)
	}
}

// retries outlast a restart or a failover: the pauses add up to about a minute.
const retries = 8

// retry calls fn until it succeeds, or fails for a reason that does not pass.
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
