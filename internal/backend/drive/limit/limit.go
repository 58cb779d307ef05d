// Package limit wraps a drive to limit its bandwidth and its concurrent calls. Foreground calls have priority,
// apart from a guaranteed share for background calls (drive.Background).
//
// It owns: the two queues and the token buckets. It must not know the kind of the underlying drive. It starts
// no goroutine. Its locks, Rate.mu and slots.mu, are never held while waiting.
package limit

import (
	"cmp"
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/units"
)

// Options hold the limits. The zero value limits nothing.
type Options struct {
	// Read and Write limit the bytes per second of all callers together; 0: no limit. One large call may exceed
	// the limit, and later calls then wait longer.
	Read, Write int64
	// Line, if set, takes the place of Read and Write. Close lifts its limits.
	Line *Line
	// Paced means that the underlying drive charges Line itself as it transfers data. Otherwise each call is
	// charged in full before it begins.
	Paced bool
	// Calls limits the concurrent calls; 0: no limit. List is exempt, because its callback may call the drive.
	Calls int
	// BackgroundShare is the percentage of bandwidth and of Calls that background work gets even while
	// foreground calls wait; 0: DefaultBackgroundShare. The share of Calls is at least one, and is also an
	// upper limit.
	BackgroundShare int
}

// DefaultBackgroundShare is in percent.
const DefaultBackgroundShare = 10

// Drive applies the limits to another drive. It is safe for concurrent use.
type Drive struct {
	drive.Drive
	line        *Line
	read, write *Rate  // nil with Options.Paced
	calls       *slots // nil: no limit
	fewCalls    bool   // the call limit is below grantCalls
}

var (
	_ drive.Drive        = (*Drive)(nil)
	_ drive.BatchDeleter = (*Drive)(nil)
)

// New decorates d.
func New(d drive.Drive, o Options) *Drive {
	o.BackgroundShare = cmp.Or(o.BackgroundShare, DefaultBackgroundShare)
	if o.Line == nil {
		o.Line = NewLine(clock.Real, o.BackgroundShare)
		o.Line.Set(units.Rates{Read: units.Rate(o.Read), Write: units.Rate(o.Write)}, units.Timetable{})
	}
	l := &Drive{Drive: d, line: o.Line, fewCalls: o.Calls > 0 && o.Calls < grantCalls}
	if !o.Paced {
		l.read, l.write = o.Line.Read, o.Line.Write
	}
	if o.Calls > 0 {
		l.calls = newSlots(o.Calls, o.BackgroundShare)
	}
	return l
}

// Unwrap returns the underlying drive.
func (d *Drive) Unwrap() drive.Drive { return d.Drive }

// Close implements drive.Drive. It lifts the rate limits first, because the underlying drive waits for its
// transfers, which could otherwise take hours.
func (d *Drive) Close() error {
	d.line.Set(units.Rates{}, units.Timetable{})
	return d.Drive.Close()
}

// enter waits for a call slot and, if r is not nil, for n bytes of bandwidth. leave releases the slot.
func (d *Drive) enter(ctx context.Context, verb, name string, r *Rate, n int) (leave func(), err error) {
	leave, err = d.calls.take(ctx)
	if err == nil && r != nil {
		if err = r.Take(ctx, int64(n)); err != nil {
			leave()
		}
	}
	if err != nil {
		return nil, fsapi.Errorf(fsapi.KindOf(err), "drive %s: %s: waiting to be let in: %w", d.Info().Name, drive.DescribeCall(verb, name), err)
	}
	return leave, nil
}

// Create implements drive.Drive. The priority and cancellation of ctx also apply to the writer's Write.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	leave, err := d.enter(ctx, "create", name, nil, 0)
	if err != nil {
		return nil, err
	}
	defer leave()
	w, err := d.Drive.Create(ctx, name, size)
	if err != nil {
		return nil, err
	}
	return &writer{Writer: w, d: d, ctx: ctx, name: name}, nil
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	leave, err := d.enter(ctx, "read", name, d.read, len(p))
	if err != nil {
		return 0, err
	}
	defer leave()
	return d.Drive.ReadAt(ctx, name, off, p)
}

// Stat implements drive.Drive.
func (d *Drive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	leave, err := d.enter(ctx, "stat", name, nil, 0)
	if err != nil {
		return drive.Blob{}, err
	}
	defer leave()
	return d.Drive.Stat(ctx, name)
}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	leave, err := d.enter(ctx, "delete", name, nil, 0)
	if err != nil {
		return err
	}
	defer leave()
	return d.Drive.Delete(ctx, name)
}

// DeleteMany implements drive.BatchDeleter. It uses one call slot.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	leave, err := d.enter(ctx, "delete", "many", nil, 0)
	if err != nil {
		return err
	}
	defer leave()
	return drive.DeleteMany(ctx, d.Drive, names)
}

// Capacity implements drive.Drive.
func (d *Drive) Capacity(ctx context.Context) (drive.Capacity, error) {
	leave, err := d.enter(ctx, "measure", "", nil, 0)
	if err != nil {
		return drive.Capacity{}, err
	}
	defer leave()
	return d.Drive.Capacity(ctx)
}

// Replace implements drive.Drive.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	leave, err := d.enter(ctx, "replace", name, d.write, len(data))
	if err != nil {
		return err
	}
	defer leave()
	return d.Drive.Replace(ctx, name, data)
}

// grantCalls is the lowest call limit at which a drive issues grants. Grant holders make about half as many
// concurrent calls.
const grantCalls = 64

var _ drive.GrantIssuer = (*Drive)(nil)

// Grant implements drive.GrantIssuer. I/O under a grant bypasses this package, so a drive with a rate limit or
// a low call limit issues none.
func (d *Drive) Grant(ctx context.Context, a drive.BlobAccess) (drive.Grant, func(used bool), error) {
	if d.fewCalls || d.line.limited() {
		return drive.Grant{}, nil, fsapi.Errorf(fsapi.NotSupported, "drive %s is limited, and issues no grants", d.Info().Label())
	}
	return drive.IssueGrant(ctx, d.Drive, a)
}

// writer applies the limits to each Write and to Commit.
type writer struct {
	drive.Writer
	d    *Drive
	ctx  context.Context // from Create, because Write takes no context
	name string
}

// Write implements drive.Writer.
func (w *writer) Write(p []byte) (int, error) {
	leave, err := w.d.enter(w.ctx, "write", w.name, w.d.write, len(p))
	if err != nil {
		return 0, err
	}
	defer leave()
	return w.Writer.Write(p)
}

// WriteNoCopy implements drive.NoCopyWriter.
func (w *writer) WriteNoCopy(p []byte, done func()) error {
	leave, err := w.d.enter(w.ctx, "write", w.name, w.d.write, len(p))
	if err != nil {
		return err
	}
	defer leave()
	return drive.WriteNoCopy(w.Writer, p, done)
}

// Commit implements drive.Writer.
func (w *writer) Commit(ctx context.Context) error {
	leave, err := w.d.enter(ctx, "commit", w.name, nil, 0)
	if err != nil {
		w.Abort()
		return err
	}
	defer leave()
	return w.Writer.Commit(ctx)
}

// stream holds a call slot until it is closed.
type stream struct {
	drive.Stream
	leave func()
}

var _ drive.Streamer = (*Drive)(nil)

// Stream implements drive.Streamer.
func (d *Drive) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	leave, err := d.enter(ctx, "read", name, d.read, int(n))
	if err != nil {
		return nil, err
	}
	s, err := drive.OpenStream(ctx, d.Drive, name, off, n)
	if err != nil {
		leave()
		return nil, err
	}
	return &stream{s, sync.OnceFunc(leave)}, nil
}

// Close implements drive.Stream.
func (s *stream) Close() {
	s.Stream.Close()
	s.leave()
}
