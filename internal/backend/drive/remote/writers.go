package remote

import (
	"cmp"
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

// serveWrite handles opCreate, opWrite, opCommit, opAbort and opPut. Only opCreate has a response.
func (ws *writerTable) serveWrite(ctx context.Context, d drive.Drive, q *request, c *rpc.Call) (_ *response, err error) {
	var w drive.Writer
	switch c.Op {
	case opCreate:
		if w, err = d.Create(context.WithoutCancel(ctx), q.Name, q.Size); err == nil { // the writer outlives the call
			return ws.add(w)
		}
	case opPut:
		w, err = d.Create(ctx, q.Name, int64(len(c.Data)))
	default:
		w, err = ws.get(q, c.Op != opWrite)
	}
	if err != nil {
		return nil, err
	}
	if c.Op != opWrite {
		defer w.Abort()
	}
	if c.Op == opWrite || c.Op == opPut {
		if n, err := w.Write(c.Data); err != nil || n < len(c.Data) {
			return nil, cmp.Or(err, io.ErrShortWrite)
		}
	}
	if c.Op == opCommit || c.Op == opPut {
		err = w.Commit(ctx)
	}
	return nil, err
}
