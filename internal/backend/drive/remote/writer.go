package remote

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// writer writes a blob on another node for the leader. It is bound to one connection and never retries: if that is
// lost, the server aborts the blob.
type writer struct {
	d      *Drive
	client *rpc.Client
	handle uint64 // of the open drive
	id     uint64
	name   string
	class  uint8
	done   bool
}

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := drive.CheckName(name); err != nil {
		return nil, fsapi.Wrap(fsapi.Invalid, err, "drive "+d.o.Info.Label()+": create")
	}
	if drive.AcceptsLateErrors(ctx) {
		return &putWriter{ctx: ctx, d: d, name: name, size: size}, nil
	}
	return d.createNow(ctx, name, size)
}

func (d *Drive) createNow(ctx context.Context, name string, size int64) (drive.Writer, error) {
	for attempt := 0; ; attempt++ {
		w, err := d.createOnce(ctx, name, size)
		if errors.Is(err, fsapi.BadHandle) && attempt < 2 {
			if err = d.attach(ctx, w.handle); err == nil {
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

func (d *Drive) createOnce(ctx context.Context, name string, size int64) (w *writer, err error) {
	w = &writer{d: d, name: name, class: classOf(ctx)}
	if w.handle, err = d.currentHandle(ctx); err != nil {
		return w, err
	}
	if w.client, err = d.o.Node.Bulk(ctx); err != nil {
		return w, err
	}
	a, err := w.call(ctx, opCreate, request{Size: size}, nil)
	w.id = a.WriterID
	return w, err
}

func (w *writer) call(ctx context.Context, op uint16, q request, data []byte) (a response, err error) {
	q.Drive, q.Token, q.Term, q.IOClass, q.Name, q.WriterID = w.d.o.Info.ID, w.handle, w.d.o.Term(), w.class, w.name, w.id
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
	if err := w.checkOpen(context.Background()); err != nil {
		return 0, w.d.callError(err, "write", w.name)
	}
	for n < len(p) {
		k := min(len(p)-n, maxTransferBytes)
		if _, err := w.call(context.Background(), opWrite, request{}, p[n:n+k]); err != nil { // ends with the connection
			return n, w.d.callError(mapUnreachable(err), "write", w.name)
		}
		n += k
	}
	return n, nil
}

// Commit implements drive.Writer. If the connection is lost during the call, the blob may exist despite the error.
func (w *writer) Commit(ctx context.Context) error {
	if err := w.checkOpen(ctx); err != nil {
		w.Abort()
		return w.d.callError(err, "commit", w.name)
	}
	w.done = true
	if _, err := w.call(ctx, opCommit, request{}, nil); err != nil {
		return w.d.callError(mapUnreachable(err), "commit", w.name)
	}
	return nil
}

// Abort implements drive.Writer.
func (w *writer) Abort() {
	if w.done {
		return
	}
	w.done = true
	_, _ = w.call(context.Background(), opAbort, request{}, nil) // if this fails, the server aborts on disconnect
}
