package remote

import (
	"context"
	"io"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// directDrive is another node's drive as used by a node that serves clients, bypassing the leader. It can read, and
// create blobs with a permit, but never delete or replace one.
type directDrive struct {
	readOnlyDrive
	node   Node
	info   drive.Info
	permit Permit
	usePut bool // small blobs are sent by opPut
}

// DirectWriter returns a drive of another node on which p allows creating blobs, through Server.DirectHandler.
func DirectWriter(n Node, info drive.Info, p Permit) drive.Drive {
	return &directDrive{node: n, info: info, permit: p, usePut: true}
}

// DirectReader returns a drive of another node for reads through Server.DirectHandler. They use
// the control connection, so that they do not queue behind this node's uploads.
func DirectReader(n Node, info drive.Info) drive.Drive { return &directDrive{node: n, info: info} }

// Info implements drive.Drive.
func (d *directDrive) Info() drive.Info { return d.info }

// ReadAt implements drive.Drive. Its pieces are small, since they share their connection with other calls.
func (d *directDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	return readInPieces(ctx, name, off, p, 256<<10, 8, d.readPiece)
}

func (d *directDrive) readPiece(ctx context.Context, name string, off int64, p []byte) (int, error) {
	c, err := d.node.Control(ctx)
	if err != nil {
		return 0, err
	}
	_, n, err := roundTrip(ctx, c, opDirectRead, &request{Drive: d.info.ID, IOClass: classOf(ctx), Name: name, Off: off, Size: int64(len(p))}, nil, p)
	if err == nil && n < len(p) {
		err = io.EOF
	}
	return n, mapUnreachable(err)
}

// Create implements drive.Drive. With usePut it sends nothing yet, so a later call of the writer reports a rejection.
func (d *directDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	c, err := d.node.Bulk(ctx)
	if err != nil {
		return nil, err
	}
	w := &directBlobWriter{ctx: ctx, client: c, q: request{Drive: d.permit.Drive, Token: d.permit.Token, IOClass: classOf(ctx), Name: name, Size: size}}
	if !d.usePut {
		if err := w.ensureCreated(); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// maxPutBytes is the largest blob that is sent in one call. Each further call would queue behind other uploads.
const maxPutBytes = 2 << 20

// directBlobWriter writes a blob on another machine. It belongs to its connection.
type directBlobWriter struct {
	ctx      context.Context // of Create
	client   *rpc.Client
	q        request // common to all calls; Writer is 0 until opCreate has succeeded
	buffered []byte  // bytes written before opCreate
	done     bool
}

func (w *directBlobWriter) call(ctx context.Context, op uint16, data []byte) (a response, err error) {
	a, _, err = roundTrip(ctx, w.client, op, &w.q, data, nil)
	return a, mapUnreachable(err)
}

// Write implements io.Writer.
func (w *directBlobWriter) Write(p []byte) (n int, err error) {
	if w.q.WriterID == 0 && len(w.buffered)+len(p) <= maxPutBytes {
		w.buffered = append(w.buffered, p...)
		return len(p), nil
	}
	if err = w.ensureCreated(); err == nil {
		err = w.sendData(p)
	}
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

// ensureCreated creates the remote writer, once, and sends the buffered bytes.
func (w *directBlobWriter) ensureCreated() error {
	if w.q.WriterID != 0 {
		return nil
	}
	a, err := w.call(w.ctx, opCreate, nil)
	if err != nil {
		return err
	}
	buffered := w.buffered
	w.q.WriterID, w.buffered = a.WriterID, nil
	return w.sendData(buffered)
}

func (w *directBlobWriter) sendData(p []byte) error {
	for piece := range slices.Chunk(p, maxTransferBytes) {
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
func (w *directBlobWriter) Commit(ctx context.Context) error {
	if w.done {
		return fsapi.Errorf(fsapi.Closed, "the writer has ended")
	}
	if w.q.WriterID == 0 {
		_, err := w.call(ctx, opPut, w.buffered)
		w.Abort()
		return err
	}
	w.done = true
	_, err := w.call(ctx, opCommit, nil)
	return err
}

// Abort implements drive.Writer.
func (w *directBlobWriter) Abort() {
	if !w.done && w.q.WriterID != 0 {
		_, _ = w.call(context.WithoutCancel(w.ctx), opAbort, nil) // if this fails, the server aborts on disconnect
	}
	w.done = true
}
