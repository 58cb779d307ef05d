// Package limit decorates a drive so that it is asked for no more bytes a second
// and no more calls at once than it is to bear, those that somebody waits for
// before upkeep (drive.Background).
//
// It owns: the two queues and the bytes that may pass. It must not know which
// drive that is. It starts no goroutine. Locks: Rate.mu and slots.mu, never held while
// anything waits.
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

// Options say how much. The zero value limits nothing.
type Options struct {
	// Read and Write are bytes a second, of all callers together; 0: no limit.
	// A call may exceed them at once; those after it wait the longer.
	Read, Write int64
	// Line, if set, takes the place of Read and Write. Close lifts its limits.
	Line *Line
	// Paced says that the drive below takes its bytes from Line itself, as they
	// go over the wire. Otherwise each call takes all of its bytes before it begins.
	Paced bool
	// Calls is how many run at once; 0: no limit. A listing is not one of them:
	// its caller may call the drive from within.
	Calls int
	// BackgroundShare is the part in percent, of bytes and of calls, that upkeep
	// has even while others wait; 0: DefaultBackgroundShare. Of calls it is
	// one at least, and upkeep never has more.
	BackgroundShare int
}

// DefaultBackgroundShare is in percent.
const DefaultBackgroundShare = 10

// Drive is limited. Safe for concurrent use.
type Drive struct {
	drive.Drive
	line        *Line
	read, write *Rate  // nil: the drive below is paced
	calls       *slots // nil: no limit
	fewCalls    bool   // it must see every call to keep their limit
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

// Unwrap is the drive below.
func (d *Drive) Unwrap() drive.Drive { return d.Drive }

// Close implements drive.Drive. The drive below waits for its transfers, which could take
// hours at their rate.
func (d *Drive) Close() error {
	d.line.Set(units.Rates{}, units.Timetable{})
	return d.Drive.Close()
}

// enter waits for a call to be let in, with n bytes that r counts.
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

// Create implements drive.Drive. Class and end of ctx hold for the writer's
// Write too.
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

// DeleteMany implements drive.BatchDeleter. It is one call.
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

// grantCalls is how many calls at once a drive must bear to issue grants: their bearers make about half as many.
const grantCalls = 64

var _ drive.GrantIssuer = (*Drive)(nil)

// Grant implements drive.GrantIssuer. What is done with a grant is not seen here, so a drive with a rate, or with few
// calls, issues none.
func (d *Drive) Grant(ctx context.Context, a drive.BlobAccess) (drive.Grant, func(used bool), error) {
	if d.fewCalls || d.line.limited() {
		return drive.Grant{}, nil, fsapi.Errorf(fsapi.NotSupported, "drive %s is limited, and issues no grants", d.Info().Label())
	}
	return drive.IssueGrant(ctx, d.Drive, a)
}

// writer is limited too.
type writer struct {
	drive.Writer
	d    *Drive
	ctx  context.Context // of Create, for Write has none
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

// stream is one call from Stream to Close.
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
