package remote

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// putWriter is the leader's writer under drive.LateErrors. It sends a blob of up to maxPutBytes in one call, and
// becomes an ordinary writer for a larger one.
type putWriter struct {
	ctx      context.Context // of Create
	d        *Drive
	name     string
	size     int64
	buffered []byte
	created  drive.Writer // nil until the blob has outgrown the buffer
	done     bool
}

// Write implements io.Writer.
func (w *putWriter) Write(p []byte) (int, error) {
	if w.created == nil && !w.done && len(w.buffered)+len(p) <= maxPutBytes {
		w.buffered = append(w.buffered, p...)
		return len(p), nil
	}
	if err := w.create(); err != nil {
		return 0, err
	}
	return w.created.Write(p)
}

// create creates the ordinary writer, once, and gives it the buffered bytes.
func (w *putWriter) create() (err error) {
	if w.done {
		return fsapi.Errorf(fsapi.Closed, "the writer has ended")
	}
	if w.created != nil {
		return nil
	}
	if w.created, err = w.d.createNow(w.ctx, w.name, w.size); err == nil {
		_, err = w.created.Write(w.buffered)
	}
	if w.buffered = nil; err != nil {
		w.Abort()
	}
	return err
}

// Commit implements drive.Writer.
func (w *putWriter) Commit(ctx context.Context) error {
	if w.created == nil && !w.done {
		err := w.put(ctx)
		if !errors.Is(err, fsapi.BadHandle) && !errors.Is(err, rpc.ErrBroken) { // from which createNow recovers
			w.Abort()
			if err != nil {
				return w.d.callError(mapUnreachable(err), "commit", w.name)
			}
			return nil
		}
	}
	if err := w.create(); err != nil {
		return err
	}
	return w.created.Commit(ctx)
}

func (w *putWriter) put(ctx context.Context) (err error) {
	call := &writer{d: w.d, name: w.name, class: classOf(w.ctx)}
	if call.handle, err = w.d.currentHandle(ctx); err != nil {
		return err
	}
	if call.client, err = w.d.o.Node.Bulk(ctx); err != nil {
		return err
	}
	_, err = call.call(ctx, opPut, request{}, w.buffered)
	return err
}

// Abort implements drive.Writer.
func (w *putWriter) Abort() {
	if w.done, w.buffered = true, nil; w.created != nil {
		w.created.Abort()
	}
}

func (lc *leaderConn) put(ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*response, []byte, error) {
	w, err := d.Create(ctx, q.Name, int64(len(c.Data)))
	if err != nil {
		return nil, nil, err
	}
	defer w.Abort()
	if _, err := w.Write(c.Data); err != nil {
		return nil, nil, err
	}
	return nil, nil, w.Commit(ctx)
}
