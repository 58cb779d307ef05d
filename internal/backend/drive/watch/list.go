package watch

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
)

// errStopped ends a listing whose caller has returned.
var errStopped = errors.New("listing stopped")

// List implements drive.Drive. The underlying drive lists in its own goroutine, and the timeout applies to each blob.
// fn runs in the caller's goroutine, without a timeout, and never after List has returned.
func (d *Drive) List(ctx context.Context, prefix, after string, fn func(drive.Blob) error) error {
	c := driveCall{d: d, op: List, name: prefix, timeout: d.opts.OtherTimeout}
	if err := c.begin(ctx); err != nil {
		return err
	}
	innerCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	l := &listing{c: c, f: &inflightCall{d: d}, blobs: make(chan drive.Blob), result: make(chan error, 1), stop: make(chan struct{})}
	go func() {
		err := d.inner.List(innerCtx, prefix, after, l.sendBlob)
		if l.f.tryComplete() {
			l.result <- err
		}
	}()
	return l.receive(ctx, fn)
}

// listing is one call of List.
type listing struct {
	c      driveCall
	f      *inflightCall
	blobs  chan drive.Blob
	result chan error    // of the underlying List
	stop   chan struct{} // closed when no more blobs are taken
}

// sendBlob is the underlying List's callback.
func (l *listing) sendBlob(b drive.Blob) error {
	select {
	case l.blobs <- b:
		return nil
	case <-l.stop:
		return errStopped
	}
}

func (l *listing) receive(ctx context.Context, fn func(drive.Blob) error) error {
	defer close(l.stop)
	for {
		l.c.start = time.Now()
		if err := ctx.Err(); err != nil {
			return l.abandon(ctx, l.c.contextError(err))
		}
		select {
		case b := <-l.blobs:
			if err := fn(b); err != nil {
				l.f.tryAbandon() // it ends by itself
				l.c.end(ctx, nil)
				if errors.Is(err, io.EOF) {
					return nil
				}
				return err
			}
		case err := <-l.result:
			l.c.end(ctx, err)
			return err
		case <-time.After(l.c.timeout):
			return l.abandon(ctx, l.c.timeoutError())
		case <-ctx.Done():
			return l.abandon(ctx, l.c.contextError(ctx.Err()))
		}
	}
}

func (l *listing) abandon(ctx context.Context, err error) error {
	l.f.tryAbandon()
	l.c.end(ctx, err)
	return err
}
