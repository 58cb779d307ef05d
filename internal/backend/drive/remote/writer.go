package remote

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// writer writes a blob on another node. It is bound to one connection and never retries: if that is lost, the server
// aborts the blob.
type writer struct {
	ctx    context.Context // its end stops Write between two calls
	d      writerDrive
	client *rpc.Client
	q      request // common to all calls
	done   bool
}

// writerDrive is the drive of a writer: a Drive or a peerDrive.
type writerDrive interface {
	currentHandle(ctx context.Context) (uint64, error)
	term() Term
	callError(err error, verb, name string) error
}

func (d *Drive) term() Term { return d.o.Term() }

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := drive.CheckName(name); err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "drive "+d.o.Info.Label()+": create")
	}
	create := func() (drive.Writer, error) { return d.createNow(ctx, name, size) }
	if !drive.AcceptsLateErrors(ctx) || drive.IsRewrite(ctx, name) {
		return create()
	}
	class := classOf(ctx)
	return &putWriter{open: create, put: func(ctx context.Context, data []byte) (retry bool, err error) {
		w, err := d.newWriter(ctx, name, size, class)
		if err == nil {
			_, err = w.call(ctx, opPut, data)
		}
		if err == nil {
			return false, nil
		}
		retry = errors.Is(err, fsapi.BadHandle) || errors.Is(err, rpc.ErrBroken) // from which createNow recovers
		return retry, d.callError(mapUnreachable(err), "commit", name)
	}}, nil
}

func (d *Drive) createNow(ctx context.Context, name string, size int64) (drive.Writer, error) {
	for attempt := 0; ; attempt++ {
		w, err := d.newWriter(ctx, name, size, classOf(ctx))
		if err == nil {
			err = w.create(ctx)
		}
		if errors.Is(err, fsapi.BadHandle) && attempt < 2 {
			if err = d.attach(ctx, w.q.Token); err == nil {
				continue
			}
		}
		if errors.Is(err, rpc.ErrBroken) && attempt == 0 && ctx.Err() == nil {
			continue
		}
		if err != nil {
			return nil, d.callError(mapUnreachable(err), "create", name)
		}
		return w, nil
	}
}

// newWriter returns a writer that has sent nothing yet, even with an error.
func (d *Drive) newWriter(ctx context.Context, name string, size int64, class uint8) (w *writer, err error) {
	w = &writer{ctx: context.Background(), d: d, q: request{Drive: d.o.Info.ID, IOClass: class, Name: name, Size: size, Rewrite: drive.IsRewrite(ctx, name)}}
	if w.q.Token, err = d.currentHandle(ctx); err == nil {
		w.client, err = d.o.Node.Bulk(ctx)
	}
	return w, err
}

func (w *writer) create(ctx context.Context) error {
	a, err := w.call(ctx, opCreate, nil)
	w.q.WriterID = a.WriterID
	return err
}

func (w *writer) call(ctx context.Context, op uint16, data []byte) (a response, err error) {
	q := w.q
	q.Term = w.d.term()
	a, _, err = roundTrip(ctx, w.client, op, &q, data, nil)
	return a, markServerError(ctx, err)
}

// checkOpen returns an error if the writer or its drive can no longer be used.
func (w *writer) checkOpen(ctx context.Context) error {
	if _, err := w.d.currentHandle(ctx); err != nil {
		return err
	}
	if w.done {
		return fsapi.Errorf(fsapi.Closed, "the writer has ended")
	}
	return nil
}

// Write implements io.Writer.
func (w *writer) Write(p []byte) (n int, err error) {
	for err = w.checkOpen(w.ctx); err == nil && n < len(p); {
		k := min(len(p)-n, maxTransferBytes)
		if _, err = w.call(context.Background(), opWrite, p[n:n+k]); err == nil { // not cancelled: an abort must not overtake it
			n, err = n+k, w.ctx.Err()
		}
	}
	if err != nil {
		return n, w.d.callError(mapUnreachable(err), "write", w.q.Name)
	}
	return n, nil
}

// Commit implements drive.Writer. If the connection is lost during the call, the blob may exist despite the error.
func (w *writer) Commit(ctx context.Context) error {
	if err := w.checkOpen(ctx); err != nil {
		w.Abort()
		return w.d.callError(err, "commit", w.q.Name)
	}
	w.done = true
	_, err := w.call(ctx, opCommit, nil)
	if w.q.Rewrite && errors.Is(err, fsapi.Exist) { // the node has ignored the flag
		err = fsapi.Errorf(fsapi.Exist, "%w", drive.ErrCannotRewrite)
	}
	if err != nil {
		return w.d.callError(mapUnreachable(err), "commit", w.q.Name)
	}
	return nil
}

// Abort implements drive.Writer.
func (w *writer) Abort() {
	if w.done {
		return
	}
	w.done = true
	_, _ = w.call(context.Background(), opAbort, nil) // if this fails, the server aborts on disconnect
}
