package remote

import (
	"context"
	"errors"
	"io"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// pushed is a drive of another machine for a node that serves clients: it can be read, takes new blobs with a permit, and does
// nothing else.
type pushed struct {
	reading
	node Node
	info drive.Info
	p    Permit
	puts bool // small blobs are sent by opPut
}

// Push is a drive of another machine that p lets this one write new blobs to, by way of its Server.Taking.
func Push(n Node, info drive.Info, p Permit) drive.Drive {
	return &pushed{node: n, info: info, p: p, puts: true}
}

// Pull is a drive of another machine that this one reads by way of its Server.Taking, at most rpc.MaxData bytes at a time.
// Reads use the control connection: they must not wait behind the blobs that this machine sends.
func Pull(n Node, info drive.Info) drive.Drive { return &pushed{node: n, info: info} }

// Info implements drive.Drive.
func (d *pushed) Info() drive.Info { return d.info }

// ReadAt implements drive.Drive.
func (d *pushed) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	head, err := encode(&request{Drive: d.info.ID, Class: classOf(ctx), Name: name, Off: off, Size: int64(len(p))})
	if err != nil {
		return 0, err
	}
	c, err := d.node.Control(ctx)
	if err != nil {
		return 0, err
	}
	_, n, err := c.Call(ctx, opPull, head, nil, p)
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, away(err)
}

// Create implements drive.Drive. With puts nothing is sent yet, so a refusal comes with a later call of the writer.
func (d *pushed) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	c, err := d.node.Bulk(ctx)
	if err != nil {
		return nil, err
	}
	w := &pushWriter{ctx: ctx, client: c, q: request{Drive: d.p.Drive, Open: d.p.Number, Class: classOf(ctx), Name: name, Size: size}}
	if !d.puts {
		if err := w.begin(); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// putBytes is the size up to which a blob is sent by one call. Each further call would wait behind other blobs on their way.
const putBytes = 2 << 20

// pushWriter writes a blob on another machine. It belongs to its connection.
type pushWriter struct {
	ctx    context.Context // of Create
	client *rpc.Client
	q      request // what is the same in all calls; Writer is 0 until the blob was begun there
	kept   []byte  // what was written before that
	done   bool
}

func (w *pushWriter) call(ctx context.Context, op uint16, data []byte) (a answer, err error) {
	head, err := encode(&w.q)
	if err != nil {
		return a, err
	}
	if head, _, err = w.client.Call(ctx, op, head, data, nil); err != nil {
		return a, away(err)
	}
	return a, decode(head, &a)
}

// Write implements io.Writer.
func (w *pushWriter) Write(p []byte) (n int, err error) {
	if w.q.Writer == 0 && len(w.kept)+len(p) <= putBytes {
		w.kept = append(w.kept, p...)
		return len(p), nil
	}
	if err = w.begin(); err == nil {
		err = w.send(p)
	}
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// begin begins the blob there, unless that was done.
func (w *pushWriter) begin() error {
	if w.q.Writer != 0 {
		return nil
	}
	a, err := w.call(w.ctx, opCreate, nil)
	if err != nil {
		return err
	}
	kept := w.kept
	w.q.Writer, w.kept = a.Writer, nil
	return w.send(kept)
}

func (w *pushWriter) send(p []byte) error {
	for piece := range slices.Chunk(p, pieceOfBytes) {
		if err := w.ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "write "+w.q.Name)
		}
		if _, err := w.call(context.WithoutCancel(w.ctx), opWrite, piece); err != nil { // an abort must not overtake it
			return err
		}
	}
	return nil
}

// Commit implements drive.Writer.
func (w *pushWriter) Commit(ctx context.Context) error {
	if w.done {
		return fsapi.Errorf(fsapi.Closed, "the writer has ended")
	}
	if w.q.Writer == 0 {
		_, err := w.call(ctx, opPut, w.kept)
		if errors.Is(err, fsapi.Unauthorized) { // so says an earlier release of a call that it does not know
			err = w.begin()
		}
		if err != nil || w.q.Writer == 0 {
			w.Abort()
			return err
		}
	}
	w.done = true
	_, err := w.call(ctx, opCommit, nil)
	return err
}

// Abort implements drive.Writer.
func (w *pushWriter) Abort() {
	if !w.done && w.q.Writer != 0 {
		_, _ = w.call(context.WithoutCancel(w.ctx), opAbort, nil) // else it ends with the connection
	}
	w.done = true
}
