package provider

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/core/backoff"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Defaults of Options.
const (
	DefaultPartSize = 16 << 20 // bytes
	DefaultParallel = 4
	DefaultTimeout  = time.Minute
)

// minRate is the average download rate, in bytes per second, below which an attempt times out.
const minRate = 64 << 10

// Options are the settings that all providers share.
type Options struct {
	// Prefix, if not empty, is prepended to every key. It has no leading or trailing slash.
	Prefix string
	// PartSize is the part size of multipart uploads in bytes; 0: DefaultPartSize. It is rounded up to the
	// provider's minimum and alignment.
	PartSize int64
	// Parallel limits the parts in flight across all writers; 0: DefaultParallel.
	Parallel int
	// Hold is the memory, shared with other stores, for buffering objects of up to Traits.MaxSinglePut bytes.
	// If it is nil, a Writer sends every object larger than a part as a multipart upload.
	Hold *Memory
	// Retry bounds the attempts of each request; the zero Policy: 6 attempts
	// within a minute.
	Retry backoff.Policy
	// Timeout limits one attempt; 0: DefaultTimeout. A download also gets the time that its body takes at 64
	// KiB/s. An upload times out only when it stalls: see stallTimeout.
	Timeout time.Duration
	// Send and Receive pace the bodies of uploads and downloads, in every attempt; nil: no limit.
	// Waiting for them causes no timeout.
	Send, Receive Pacer
	// LongLived reports whether the object of a key, without Prefix, is likely to stay for months. Only those get a
	// cold storage class; nil: none does.
	LongLived func(key string) bool
	// Counts takes the store's requests, and Store.Requests returns its totals; nil: the store has its own.
	Counts *Counts
	// OnRequest, if not nil, is called after each request, on the goroutine that made it.
	OnRequest func(context.Context, Request)
}

func (o *Options) fill(t Traits) {
	o.PartSize = cmp.Or(o.PartSize, DefaultPartSize)
	o.PartSize = max(o.PartSize, t.MinPart)
	if t.PartAlign > 0 {
		o.PartSize = (o.PartSize + t.PartAlign - 1) / t.PartAlign * t.PartAlign
	}
	o.Parallel = cmp.Or(o.Parallel, DefaultParallel)
	o.Timeout = cmp.Or(o.Timeout, DefaultTimeout)
	if o.Retry.Attempts == 0 {
		c, r := o.Retry.Clock, o.Retry.Random
		o.Retry = backoff.Policy{Attempts: 6, Base: 200 * time.Millisecond, Max: 10 * time.Second, Total: time.Minute, Clock: c, Random: r}
	}
}

// Store implements object.Store on an API.
type Store struct {
	api     API
	opts    Options
	traits  Traits
	info    object.Info
	prefix  string // ends with a slash, or is empty
	label   string // info.URL without settings
	counts  *Counts
	slots   chan struct{} // semaphore for the parts in flight
	buffers bufferPool
	budget  budget // for objects that are buffered and sent in one request
	uplink  uplink
	// versioned is nil unless the API implements Versioned.
	versioned Versioned
	// oneByOne is set once the API has returned ErrOneByOne.
	oneByOne atomic.Bool
	// undated is set once Head has returned no modification time. Listings then stop fetching missing times.
	undated atomic.Bool

	mu sync.Mutex
	// All below is guarded by mu.
	closed  bool
	calls   int           // running
	idle    chan struct{} // closed when closed and no calls run
	writers map[*writer]struct{}
}

var _ object.Store = (*Store)(nil)

// New returns a Store, which takes ownership of api. It returns fsapi.Invalid for a bad prefix.
func New(api API, o Options) (*Store, error) {
	t := api.Traits()
	o.fill(t)
	versioned, _ := api.(Versioned)
	if o.OnRequest != nil {
		api = observedAPI{api, o.OnRequest}
	}
	s := &Store{
		api: api, opts: o, traits: t, counts: cmp.Or(o.Counts, &Counts{}), versioned: versioned,
		label: strings.TrimSuffix(t.URL, "/"),
		slots: make(chan struct{}, o.Parallel), budget: budget{m: o.Hold, maxObject: t.MaxSinglePut, part: o.PartSize},
		idle: make(chan struct{}), writers: map[*writer]struct{}{},
	}
	if t.Class != "" {
		s.api = classAPI{api, s}
	}
	if o.Prefix != "" {
		if err := object.CheckKey(o.Prefix); err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "%s: prefix: %w", t.URL, err)
		}
		s.prefix = o.Prefix + "/"
		s.label += "/" + o.Prefix
	}
	s.info = object.Info{Kind: t.Kind, URL: s.label + t.Query, Class: t.Class, PartSize: o.PartSize}
	return s, nil
}

// Info implements object.Store.
func (s *Store) Info() object.Info { return s.info }

// Requests implements object.Store.
func (s *Store) Requests() object.Requests { return s.counts.Requests() }

// Get implements object.Store.
func (s *Store) Get(ctx context.Context, key string, off int64, p []byte) (n int, o object.Object, err error) {
	defer func() { err = s.fail("get", key, err) }()
	if err := s.enterKey(ctx, key); err != nil {
		return 0, o, err
	}
	defer s.leave()
	if off < 0 {
		return 0, o, fsapi.Errorf(fsapi.Invalid, "offset %d", off)
	}
	if len(p) == 0 {
		o, err = s.stat(ctx, key)
		return 0, o, err
	}
	err = s.retryPaced(ctx, s.opts.Receive, func() error {
		d, got, err := s.download(ctx, key, off, int64(len(p)))
		if err != nil {
			return err
		}
		defer d.end()
		if n, o = 0, got; d.in == nil {
			return nil
		}
		n, err = io.ReadFull(d, p[:clampLength(o, off, int64(len(p)))])
		s.counts.addRead(ctx, n)
		if err != nil {
			return s.attemptError(ctx, d.ctx, int64(len(p)), truncatedError(err))
		}
		return nil
	})
	if err != nil {
		return 0, object.Object{}, err
	}
	o.Key = key
	if n < len(p) {
		err = io.EOF
	}
	return n, o, err
}

// Stat implements object.Store.
func (s *Store) Stat(ctx context.Context, key string) (o object.Object, err error) {
	defer func() { err = s.fail("stat", key, err) }()
	if err := s.enterKey(ctx, key); err != nil {
		return o, err
	}
	defer s.leave()
	return s.stat(ctx, key)
}

func (s *Store) stat(ctx context.Context, key string) (o object.Object, err error) {
	err = s.request(ctx, &s.counts.heads, func(ctx context.Context) (err error) {
		o, _, err = s.api.Head(ctx, s.prefix+key)
		return err
	})
	o.Key = key
	return o, err
}

// Put implements object.Store.
func (s *Store) Put(ctx context.Context, key string, body io.ReaderAt, size int64, cond object.Condition) (v object.Version, err error) {
	defer func() { err = s.fail("put", key, err) }()
	if err := s.enterKey(ctx, key); err != nil {
		return "", err
	}
	defer s.leave()
	if size < 0 {
		return "", fsapi.Errorf(fsapi.Invalid, "size %d", size)
	}
	o := PutOptions{Cond: cond, Mark: newMark()}
	m := &countingReader{ReaderAt: body}
	return s.write(ctx, key, o, payload{size, size, &m.moved}, func(ctx context.Context) (object.Version, error) {
		return s.api.Put(ctx, s.prefix+key, io.NewSectionReader(m, 0, size), o)
	})
}

func newMark() Mark {
	var b [16]byte
	rand.Read(b[:])
	return Mark(hex.EncodeToString(b[:]))
}

// write runs call, which creates an object, with retries. An attempt without a response has an unknown outcome.
// It may have succeeded, or its rejection may have been lost, since a service can close the connection on a
// body that it has not read. So write checks the object's mark before it repeats a conditional write, and
// before it reports a failed condition. The mark also stands in for a receipt that the response lacks.
func (s *Store) write(
	ctx context.Context, key string, o PutOptions, body payload, call func(context.Context) (object.Version, error),
) (v object.Version, err error) {
	outcomeUnknown, done := false, false
	check := func() error {
		return s.requestOnce(ctx, &s.counts.heads, func(ctx context.Context) (err error) {
			v, done, err = s.checkOutcome(ctx, key, o)
			return err
		})
	}
	err = s.retryPaced(ctx, s.opts.Send, func() error {
		if outcomeUnknown && (o.Cond.Absent() || o.Cond.Version() != "") {
			if err := check(); done || err != nil {
				return err
			}
		}
		err := s.upload(ctx, &s.counts.puts, body, func(ctx context.Context) (err error) {
			v, err = call(ctx)
			return err
		})
		if errors.Is(err, fsapi.Precondition) || errors.Is(err, fsapi.NotExist) || lacksReceipt(err) {
			// This very write may have succeeded, also if an earlier attempt arrived late, or a proxy sent it twice.
			outcomeUnknown = true
			if err := check(); done || err != nil {
				return err
			}
		}
		outcomeUnknown = outcomeUnknown || retryable(err)
		return err
	})
	return v, err
}

// checkOutcome determines the outcome of earlier attempts of a write. done is true if the object has the
// write's mark, or if the condition no longer holds; err is then nil or fsapi.Precondition, respectively.
func (s *Store) checkOutcome(ctx context.Context, key string, o PutOptions) (v object.Version, done bool, err error) {
	obj, mark, err := s.api.Head(ctx, s.prefix+key)
	switch {
	case errors.Is(err, fsapi.NotExist):
		if o.Cond.Version() != "" && s.isAbsent(ctx, s.prefix+key) { // to a HEAD, a missing bucket looks the same
			return "", true, fsapi.Errorf(fsapi.Precondition, "there is no object")
		}
		return "", false, nil
	case err != nil:
		return "", false, err
	case mark == o.Mark:
		return obj.Version, true, nil
	case o.Cond.Absent():
		return "", true, fsapi.Errorf(fsapi.Precondition, "there is an object")
	case o.Cond.Version() != "" && o.Cond.Version() != obj.Version:
		return "", true, fsapi.Errorf(fsapi.Precondition, "the object has the version %s", obj.Version)
	}
	return "", false, nil
}

// Delete implements object.Store.
func (s *Store) Delete(ctx context.Context, keys ...string) (err error) {
	defer func() { err = s.fail("delete", strings.Join(keys[:min(len(keys), 1)], ""), err) }()
	for _, key := range keys {
		if err := object.CheckKey(key); err != nil {
			return err
		}
	}
	if err := s.enter(ctx); err != nil {
		return err
	}
	defer s.leave()
	run := batches{s: s, ctx: ctx, slots: make(chan struct{}, s.opts.Parallel)}
	size := s.traits.DeleteBatch
	if s.oneByOne.Load() {
		size = 1
	}
	for batch := range slices.Chunk(keys, size) {
		run.start(batch)
	}
	return run.wait()
}

// Close implements object.Store. It waits for running calls.
func (s *Store) Close() error {
	s.mu.Lock()
	if s.closed {
		s.mu.Unlock()
		return nil
	}
	s.closed = true
	if s.calls == 0 {
		close(s.idle)
	}
	open := slices.Collect(maps.Keys(s.writers))
	s.mu.Unlock()
	<-s.idle
	for _, w := range open {
		w.Abort()
	}
	if err := s.api.Close(); err != nil {
		return s.fail("close", "", err)
	}
	return nil
}
