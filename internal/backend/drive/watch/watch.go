// Package watch decorates a drive with timeouts, a circuit breaker and metrics, so that a hung or failing drive never
// blocks its callers. It is the only layer that times a drive's calls: a caller with another copy passes a Failover.
//
// It owns: timeouts, a drive's observed state (online, suspect, offline), latencies and counts. It must not know the
// kind of drive, nor how an unreachable drive is handled.
//
// Goroutines: one per call, the only way to abandon a system call that hangs (a hard NFS mount). An abandoned call
// keeps its goroutine and its own copy of the data until it returns. There are at most Options.MaxStuck, plus the calls
// that were running when the drive hung. Close does not wait for them. One more rechecks a stalled drive, and one
// probes for Drive.Hangs.
//
// An abandoned call may take effect at any later time: a deletion could remove a blob that was written again. Until it
// returns, all other calls that would modify the same blob fail.
//
// Locks: breaker.mu, abandonedWrites.mu, hangDetector.mu, lane.mu and meter.mu are leaves and never held during calls.
// breaker.notifyMu is taken before breaker.mu and held during OnChange.
package watch

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/progress"
)

// Defaults of Options: for a disk or a NAS. A bucket's own attempts take longer.
const (
	DefaultReadTimeout   = 30 * time.Second
	DefaultWriteTimeout  = time.Minute
	DefaultCommitTimeout = 2 * time.Minute
	DefaultOtherTimeout  = 30 * time.Second
	DefaultMaxStuck      = 64
	DefaultMaxFailures   = 5
	DefaultCoolDown      = time.Second
	DefaultMaxCoolDown   = time.Minute
	DefaultOfflineAfter  = 2 * time.Minute
)

// Options configures timeouts and the circuit breaker. Zero fields take the defaults.
type Options struct {
	// ReadTimeout bounds a read's time without progress; WriteTimeout each MiB of a Write; CommitTimeout, Commit and Replace;
	// OtherTimeout most other calls, and each step of a listing.
	ReadTimeout, WriteTimeout, CommitTimeout, OtherTimeout time.Duration
	// UploadTimeout, if set, replaces WriteTimeout and CommitTimeout for writers that queue behind other uploads and
	// detect stalls themselves.
	UploadTimeout time.Duration
	// ReadWaits and WriteWaits, if set, count the underlying drive's waits for a rate limit. A transfer does not time
	// out while its count rises, since the drive is not at fault.
	ReadWaits, WriteWaits func() int64
	// MaxStuck is the number of abandoned calls at which new calls fail fast.
	MaxStuck int
	// MaxFailures is the number of consecutive failures that make a drive suspect: fsapi.FailureUnavailable, or a disk's
	// fsapi.IO. One fsapi.NoDevice suffices.
	MaxFailures int
	// CoolDown is the delay before a suspect drive is probed. It grows by Backoff up to MaxCoolDown, except after
	// fsapi.NoDevice.
	CoolDown, MaxCoolDown time.Duration
	// Metered says that probes may be billed, so the cool-down always grows.
	Metered bool
	// Latencies, if set, is shared with other Drives that stand for the same drive.
	Latencies *Latencies
	// ReadWhileSuspect lets reads through while the last failure is fsapi.IO, since a disk with bad sectors can serve other data.
	// Set it only if fsapi.IO implies that the drive responded; otherwise each read would wait for a timeout.
	ReadWhileSuspect bool
	// OfflineAfter is how long a drive is suspect before it is offline, which
	// differs in name only.
	OfflineAfter time.Duration
	// OnChange receives every state change, in order and one at a time. It blocks the call that caused the change, and
	// must not call the drive.
	OnChange func(Change)
	// OnCall, if set, is called in the caller's goroutine as each call ends.
	OnCall func(context.Context, Call)
}

func (o *Options) setDefaults() {
	o.ReadTimeout = cmp.Or(o.ReadTimeout, DefaultReadTimeout)
	o.WriteTimeout = cmp.Or(o.WriteTimeout, DefaultWriteTimeout)
	o.CommitTimeout = cmp.Or(o.CommitTimeout, DefaultCommitTimeout)
	o.OtherTimeout = cmp.Or(o.OtherTimeout, DefaultOtherTimeout)
	o.Latencies = cmp.Or(o.Latencies, &Latencies{})
	o.MaxStuck = cmp.Or(o.MaxStuck, DefaultMaxStuck)
	o.MaxFailures = cmp.Or(o.MaxFailures, DefaultMaxFailures)
	o.CoolDown = cmp.Or(o.CoolDown, DefaultCoolDown)
	o.MaxCoolDown = cmp.Or(o.MaxCoolDown, DefaultMaxCoolDown)
	o.OfflineAfter = cmp.Or(o.OfflineAfter, DefaultOfflineAfter)
}

// Drive wraps a drive with timeouts and a circuit breaker. Safe for concurrent use.
type Drive struct {
	inner     drive.Drive
	opts      Options
	breaker   breaker
	hang      hangDetector
	ops       [opCount]meter
	stuck     atomic.Int64
	abandoned abandonedWrites
	buffers   [bits.UintSize]sync.Pool // of *[]byte, by the logarithm of their capacity

	open       context.Context // ends at Close
	cancelOpen context.CancelFunc
	rechecking atomic.Bool
}

var (
	_ drive.Drive        = (*Drive)(nil)
	_ drive.BatchDeleter = (*Drive)(nil)
)

// New decorates d, which is taken to be online.
func New(d drive.Drive, o Options) *Drive {
	o.setDefaults()
	w := &Drive{inner: d, opts: o, abandoned: abandonedWrites{calls: map[string]int{}}}
	w.open, w.cancelOpen = context.WithCancel(context.Background())
	w.breaker.opts = &w.opts
	w.breaker.status.Since = time.Now()
	return w
}

// Unwrap returns the underlying drive.
func (d *Drive) Unwrap() drive.Drive { return d.inner }

// Info implements drive.Drive.
func (d *Drive) Info() drive.Info { return d.inner.Info() }

// Status returns the drive's health.
func (d *Drive) Status() Status {
	s := d.breaker.currentStatus()
	s.StuckCalls = int(d.stuck.Load())
	return s
}

// Probe stats a blob that does not exist; a response brings a suspect drive online. Call it periodically for idle
// drives. During a cool-down it fails fast like any call.
func (d *Drive) Probe(ctx context.Context) error {
	_, err := d.Stat(ctx, "strake-probe")
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// ProbeNow is like Probe, but first ends any cool-down.
func (d *Drive) ProbeNow(ctx context.Context) error {
	d.breaker.endCoolDown()
	return d.Probe(ctx)
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	buf := d.getBuffer(len(p))
	ctx, c := d.readCall(ctx, name, off, int64(len(p)))
	n, err := runWithTimeout(ctx, c, func(ctx context.Context) (int, error) {
		return d.inner.ReadAt(ctx, name, off, *buf)
	}, func(int) { d.putBuffer(buf) })
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err // the buffer may be in use still
	}
	copy(p, (*buf)[:n])
	d.putBuffer(buf)
	d.ops[Read].addBytes(n)
	return n, err
}

// smallRead is the size in bytes up to which a read's progress is not counted.
const smallRead = 16 << 10

// readCall prepares a read of n bytes, and the context for it.
func (d *Drive) readCall(ctx context.Context, name string, off, n int64) (context.Context, driveCall) {
	c := driveCall{d: d, op: Read, name: name, timeout: d.opts.ReadTimeout, bytes: int(n), rangeEnd: off + n}
	c.lane, c.failover = &d.opts.Latencies.read, failoverOf(ctx)
	if n > smallRead {
		c.moved = new(atomic.Int64)
		ctx = progress.With(ctx, c.moved)
	}
	return ctx, c
}

// getBuffer returns n bytes that an abandoned call may keep using. The capacity is a power of two, so that reads of
// mixed sizes make no garbage. Go aligns such a buffer as direct I/O needs.
func (d *Drive) getBuffer(n int) *[]byte {
	class := bits.Len(uint(max(n, 1) - 1))
	if b, ok := d.buffers[class].Get().(*[]byte); ok {
		*b = (*b)[:n]
		return b
	}
	b := make([]byte, n, 1<<class)
	return &b
}

func (d *Drive) putBuffer(b *[]byte) { d.buffers[bits.Len(uint(cap(*b)-1))].Put(b) }

// Stat implements drive.Drive.
func (d *Drive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	return runWithTimeout(ctx, driveCall{d: d, op: Stat, name: name, timeout: d.opts.OtherTimeout}, func(ctx context.Context) (drive.Blob, error) {
		return d.inner.Stat(ctx, name)
	}, nil)
}

// none is the result of calls that return only an error.
type none struct{}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	_, err := runWithTimeout(ctx, driveCall{d: d, op: Delete, name: name, timeout: d.opts.OtherTimeout, modifies: []string{name}}, func(ctx context.Context) (none, error) {
		return none{}, d.inner.Delete(ctx, name)
	}, nil)
	return err
}

// DeleteMany implements drive.BatchDeleter. Its timeout is Options.CommitTimeout per 100 names.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	names = append([]string(nil), names...)
	c := driveCall{d: d, op: Delete, name: "many", timeout: d.opts.CommitTimeout * time.Duration(1+len(names)/100), modifies: names}
	_, err := runWithTimeout(ctx, c, func(ctx context.Context) (none, error) {
		return none{}, drive.DeleteMany(ctx, d.inner, names)
	}, nil)
	return err
}

// Capacity implements drive.Drive.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	c := driveCall{d: d, op: Capacity, timeout: d.opts.OtherTimeout, maySkipIO: true, lane: &d.opts.Latencies.capacity, failover: failoverOf(ctx)}
	return runWithTimeout(ctx, c, d.inner.Capacity, nil)
}

// Replace implements drive.Drive.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	if len(data) <= drive.MaxReplace { // the drive rejects more
		data = append([]byte(nil), data...)
	}
	_, err := runWithTimeout(ctx, driveCall{d: d, op: Replace, name: name, timeout: d.opts.CommitTimeout, bytes: len(data), modifies: []string{name}}, func(ctx context.Context) (none, error) {
		return none{}, d.inner.Replace(ctx, name, data)
	}, nil)
	if err == nil {
		d.ops[Replace].addBytes(len(data))
	}
	return err
}

// Close implements drive.Drive. It waits at most Options.CommitTimeout.
func (d *Drive) Close() error {
	d.cancelOpen()
	_, err := runWithTimeout(context.Background(), driveCall{d: d, op: Close, timeout: d.opts.CommitTimeout, maySkipIO: true, bypassBreaker: true}, func(context.Context) (none, error) {
		return none{}, d.inner.Close()
	}, nil)
	return err
}
