package remote

import (
	"context"
	"io"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// writerTable holds a connection's open blob writers. None outlives the connection. Safe for concurrent use.
type writerTable struct {
	mu     sync.Mutex
	closed bool                    // guarded by mu
	all    map[uint64]drive.Writer // guarded by mu
}

// add assigns a writer an id, or aborts it if the connection has ended.
func (ws *writerTable) add(w drive.Writer) (*response, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.closed {
		w.Abort()
		return nil, errReopen
	}
	if ws.all == nil {
		ws.all = map[uint64]drive.Writer{}
	}
	id := newCapability()
	ws.all[id] = w
	return &response{WriterID: id}, nil
}

// get returns the request's writer, and removes it from the table if last is set.
func (ws *writerTable) get(q *request, last bool) (drive.Writer, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.all[q.WriterID]
	if w == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "write %s: the writer has ended", q.Name)
	}
	if last {
		delete(ws.all, q.WriterID)
	}
	return w, nil
}

// Close aborts all open writers.
func (ws *writerTable) Close() error {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, w := range ws.all {
		w.Abort()
	}
	ws.all, ws.closed = nil, true
	return nil
}

func (ws *writerTable) write(q *request, p []byte) error {
	w, err := ws.get(q, false)
	if err != nil {
		return err
	}
	n, err := w.Write(p)
	if err == nil && n < len(p) {
		err = io.ErrShortWrite
	}
	return err
}

func (ws *writerTable) commit(ctx context.Context, q *request) error {
	w, err := ws.get(q, true)
	if err != nil {
		return err
	}
	defer w.Abort()
	return w.Commit(ctx)
}

func (ws *writerTable) abort(q *request) {
	if w, err := ws.get(q, true); err == nil {
		w.Abort()
	}
}

// permitConn serves writes from a node that has permits.
type permitConn struct {
	writerTable
	server *Server
}

// directConn adds reads and single-call writes, for nodes that serve clients.
type directConn struct {
	*permitConn
	authorize func() error
}

var _ rpc.Handler = (*permitConn)(nil)

// DirectHandler returns the handler for one connection from a node that serves clients. That node may read the drives
// that a leader has open, and write with permits. authorize is called before each call and may reject the node.
func (s *Server) DirectHandler(authorize func() error) rpc.Handler {
	return directConn{&permitConn{server: s}, authorize}
}

// Call implements rpc.Handler.
func (dc directConn) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	if err := dc.authorize(); err != nil && c.Op != opAbort {
		return rpc.Reply{}, err
	}
	if c.Op != opDirectRead && c.Op != opPut {
		return dc.permitConn.Call(ctx, c)
	}
	var q request
	if err := decode(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	if ctx = withClass(ctx, q.IOClass); c.Op == opDirectRead {
		return dc.read(ctx, &q, c)
	}
	return rpc.Reply{}, dc.put(ctx, &q, c.Data)
}

// Notice implements rpc.Handler.
func (pc *permitConn) Notice(uint16, []byte) {}

// Call implements rpc.Handler.
func (pc *permitConn) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q request
	err := decode(c.Head, &q)
	if err != nil {
		return rpc.Reply{}, err
	}
	a := &response{}
	switch ctx = withClass(ctx, q.IOClass); c.Op {
	case opCreate:
		var w drive.Writer
		if w, err = pc.create(context.WithoutCancel(ctx), &q); err == nil { // the writer outlives the call
			a, err = pc.add(w)
		}
	case opWrite:
		err = pc.write(&q, c.Data)
	case opCommit:
		err = pc.commit(ctx, &q)
	case opAbort:
		pc.abort(&q)
	default:
		err = fsapi.Errorf(fsapi.Unauthorized, "only the leader may ask for this")
	}
	if err != nil {
		return rpc.Reply{}, err
	}
	head, err := encode(a)
	return rpc.Reply{Head: head}, err
}

func (pc *permitConn) create(ctx context.Context, q *request) (drive.Writer, error) {
	d, err := pc.server.DriveForPermit(Permit{q.Drive, q.Token})
	if err != nil {
		return nil, err
	}
	return d.Create(ctx, q.Name, q.Size)
}

// put writes a whole blob.
func (dc directConn) put(ctx context.Context, q *request, data []byte) error {
	q.Size = int64(len(data))
	w, err := dc.create(ctx, q)
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(data); err != nil {
		return err
	}
	return w.Commit(ctx)
}

func (dc directConn) read(ctx context.Context, q *request, c *rpc.Call) (rpc.Reply, error) {
	d, err := dc.server.ReadOnlyDrive(q.Drive)
	if err != nil {
		return rpc.Reply{}, err
	}
	return serveRead(ctx, d, q, c, rpc.MaxData)
}
