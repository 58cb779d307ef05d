package watch

import (
	"cmp"
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxWriteBytes bounds one Write to the underlying drive.
const maxWriteBytes = 1 << 20

// writer adds timeouts to a drive.Writer. An abandoned call ends the writer, and aborts the underlying one when it returns.
type writer struct {
	d    *Drive
	ctx  context.Context // from Create, since Write takes none
	in   drive.Writer
	name string
	buf  []byte // a copy of the caller's data, which an abandoned call may keep
	err  error  // set once the writer has ended, or a call was abandoned

	cancel   context.CancelFunc // ends ctx
	failover *Failover          // of Create
	written  int64              // bytes
}

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	c := driveCall{d: d, op: Create, name: name, timeout: d.opts.OtherTimeout, maySkipIO: true, modifies: []string{name}}
	if c.failover = failoverOf(ctx); c.failover != nil {
		c.lane = &d.opts.Latencies.write
	}
	ctx, cancel := context.WithCancel(ctx)
	in, err := runWithTimeout(ctx, c, func(below context.Context) (drive.Writer, error) {
		// The writer outlives this call, so it gets the caller's ctx.
		return d.inner.Create(ctx, name, size)
	}, func(w drive.Writer) {
		if w != nil {
			w.Abort()
		}
	})
	if err != nil {
		cancel()
		return nil, err
	}
	return &writer{d: d, ctx: ctx, in: in, name: name, cancel: cancel, failover: c.failover}, nil
}

func (w *writer) runCall(ctx context.Context, c driveCall, fn func(context.Context) (int, error)) (int, error) {
	if w.err != nil {
		return 0, c.errorf(fsapi.Closed, "the writer is done: "+w.err.Error())
	}
	// The writes of other callers may only fill a buffer, so just their commits show progress.
	if !c.bypassBreaker && (w.failover != nil || c.op == Commit) {
		c.lane, c.failover = &w.d.opts.Latencies.write, w.failover
	}
	w.written += int64(c.bytes)
	n, abandoned, err := runOrAbandon(ctx, c, fn, func(int) { w.in.Abort() })
	if abandoned {
		w.err, w.buf = err, nil
		w.cancel()
	}
	return n, err
}

// Write implements drive.Writer.
func (w *writer) Write(p []byte) (int, error) {
	done := 0
	for {
		k := min(len(p)-done, maxWriteBytes)
		w.buf = append(w.buf[:0], p[done:done+k]...)
		buf := w.buf
		n, err := w.runCall(w.ctx, driveCall{d: w.d, op: Write, name: w.name, timeout: cmp.Or(w.d.opts.UploadTimeout, w.d.opts.WriteTimeout), maySkipIO: true, bytes: k}, func(context.Context) (int, error) {
			return w.in.Write(buf)
		})
		done += n
		w.d.ops[Write].addBytes(n)
		if err != nil || done == len(p) {
			return done, err
		}
	}
}

// WriteNoCopy implements drive.NoCopyWriter. Its timeout is Options.WriteTimeout per MiB.
func (w *writer) WriteNoCopy(p []byte, done func()) error {
	c := driveCall{d: w.d, op: Write, name: w.name, timeout: cmp.Or(w.d.opts.UploadTimeout, w.d.opts.WriteTimeout*time.Duration(1+len(p)/maxWriteBytes)), maySkipIO: true, bytes: len(p)}
	_, err := w.runCall(w.ctx, c, func(context.Context) (int, error) { return 0, drive.WriteNoCopy(w.in, p, done) })
	if err == nil {
		w.d.ops[Write].addBytes(len(p))
	}
	return err
}

// Commit implements drive.Writer.
func (w *writer) Commit(ctx context.Context) error {
	c := driveCall{d: w.d, op: Commit, name: w.name, timeout: cmp.Or(w.d.opts.UploadTimeout, w.d.opts.CommitTimeout), modifies: []string{w.name}}
	c.grace = time.Duration(w.written) * (time.Second / commitRate)
	_, err := w.runCall(ctx, c, func(below context.Context) (int, error) {
		return 0, w.in.Commit(below)
	})
	if err != nil && w.err == nil {
		w.Abort() // the call may have failed before it reached the underlying writer
	}
	w.finish()
	return err
}

// Abort implements drive.Writer. It waits at most Options.WriteTimeout.
func (w *writer) Abort() {
	if w.err != nil {
		return
	}
	_, _ = w.runCall(context.WithoutCancel(w.ctx), driveCall{d: w.d, op: Write, name: w.name, timeout: w.d.opts.WriteTimeout, maySkipIO: true, bypassBreaker: true}, func(context.Context) (int, error) {
		w.in.Abort()
		return 0, nil
	})
	w.finish()
}

// finish releases the writer's context, and fails later calls.
func (w *writer) finish() {
	if w.cancel(); w.err == nil {
		w.err = fsapi.Closed
	}
}
