package remote

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// writers are those of one connection that have not ended. Safe for concurrent use.
type writers struct {
	mu   sync.Mutex
	over bool                    // guarded by mu
	all  map[uint64]drive.Writer // guarded by mu
}

// add gives a writer its number, or aborts it where the connection has ended.
func (ws *writers) add(w drive.Writer) (*answer, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.over {
		w.Abort()
		return nil, errReopen
	}
	if ws.all == nil {
		ws.all = map[uint64]drive.Writer{}
	}
	id := rand.Uint64() | 1
	ws.all[id] = w
	return &answer{Writer: id}, nil
}

// get is a writer. last: it ends with the call.
func (ws *writers) get(q *request, last bool) (drive.Writer, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.all[q.Writer]
	if w == nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "write %s: the writer has ended", q.Name)
	}
	if last {
		delete(ws.all, q.Writer)
	}
	return w, nil
}

// Close drops what was not committed.
func (ws *writers) Close() error {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, w := range ws.all {
		w.Abort()
	}
	ws.all, ws.over = nil, true
	return nil
}

func (ws *writers) write(q *request, p []byte) error {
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

func (ws *writers) commit(ctx context.Context, q *request) error {
	w, err := ws.get(q, true)
	if err != nil {
		return err
	}
	defer w.Abort()
	return w.Commit(ctx)
}

func (ws *writers) abort(q *request) {
	if w, err := ws.get(q, true); err == nil {
		w.Abort()
	}
}

// taking answers machines that have permits.
type taking struct {
	writers
	l *Server
}

// trusted answers nodes that serve clients.
type trusted struct {
	*taking
	admit func() error
}

var _ rpc.Handler = (*taking)(nil)

// Taking answers another machine than the leader on one connection: it reads the drives that a leader has open, and writes what it
// has permits for. admit is asked before each call, and refuses a machine that may do neither.
func (l *Server) Taking(admit func() error) rpc.Handler { return trusted{&taking{l: l}, admit} }

// Call implements rpc.Handler.
func (t trusted) Call(ctx context.Context, c *rpc.Call) (rpc.Answer, error) {
	if err := t.admit(); err != nil && c.Op != opAbort {
		return rpc.Answer{}, err
	}
	if c.Op != opPull && c.Op != opPut {
		return t.taking.Call(ctx, c)
	}
	var q request
	if err := decode(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	if ctx = withClass(ctx, q.Class); c.Op == opPull {
		return t.pull(ctx, &q, c)
	}
	return rpc.Answer{}, t.put(ctx, &q, c.Data)
}

// Notice implements rpc.Handler.
func (t *taking) Notice(uint16, []byte) {}

// Call implements rpc.Handler.
func (t *taking) Call(ctx context.Context, c *rpc.Call) (rpc.Answer, error) {
	var q request
	err := decode(c.Head, &q)
	if err != nil {
		return rpc.Answer{}, err
	}
	a := &answer{}
	switch ctx = withClass(ctx, q.Class); c.Op {
	case opCreate:
		var w drive.Writer
		if w, err = t.create(context.WithoutCancel(ctx), &q); err == nil { // the writer outlives the call
			a, err = t.add(w)
		}
	case opWrite:
		err = t.write(&q, c.Data)
	case opCommit:
		err = t.commit(ctx, &q)
	case opAbort:
		t.abort(&q)
	default:
		err = fsapi.Errorf(fsapi.Unauthorized, "only the leader may ask for this")
	}
	if err != nil {
		return rpc.Answer{}, err
	}
	head, err := encode(a)
	return rpc.Answer{Head: head}, err
}

func (t *taking) create(ctx context.Context, q *request) (drive.Writer, error) {
	d, err := t.l.Permitted(Permit{q.Drive, q.Open})
	if err != nil {
		return nil, err
	}
	return d.Create(ctx, q.Name, q.Size)
}

// put writes a whole blob.
func (t trusted) put(ctx context.Context, q *request, data []byte) error {
	q.Size = int64(len(data))
	w, err := t.create(ctx, q)
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(data); err != nil {
		return err
	}
	return w.Commit(ctx)
}

func (t trusted) pull(ctx context.Context, q *request, c *rpc.Call) (rpc.Answer, error) {
	if q.Size < 0 || q.Size > rpc.MaxData {
		return rpc.Answer{}, fsapi.Errorf(fsapi.Invalid, "read %s: %d bytes at a time", q.Name, q.Size)
	}
	d, err := t.l.Reading(q.Drive)
	if err != nil {
		return rpc.Answer{}, err
	}
	p := c.Room(int(q.Size))
	n, err := d.ReadAt(ctx, q.Name, q.Off, p)
	if errors.Is(err, io.EOF) {
		err = nil // fewer bytes say it
	}
	return rpc.Answer{Data: p[:n]}, err
}
