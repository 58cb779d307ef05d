package voter

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/kv/raft"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

const (
	service = "metadata"

	noticeEnd  = 1
	noticePart = 2
	callFile   = 1

	messagePart = 8 << 20   // bytes of a message in one notice
	messageMost = 512 << 20 // bytes of a message: a batch is far smaller
	filePart    = 4 << 20   // bytes of a file in one answer

	queued   = 1024        // messages that wait for a connection
	patience = time.Second // for a connection: the next message comes soon
)

// Transport carries the messages of Raft. Safe for concurrent use.
type Transport struct {
	identity *member.Identity
	state    *State
	node     atomic.Pointer[raft.Node] // nil: it does not run yet
	ctx      context.Context
	stop     context.CancelFunc
	work     sync.WaitGroup

	mu    sync.Mutex
	peers map[raft.NodeID]*peer    // guarded by mu
	moved map[member.NodeID]string // see Redirect; guarded by mu
}

// peer is another node.
type peer struct {
	id            raft.NodeID
	link          *member.Link
	control, bulk chan []byte
}

var _ raft.Transport = (*Transport)(nil)

// NewTransport makes a transport, to which Run gives the node that it is of.
func NewTransport(i *member.Identity, b *State) *Transport {
	t := &Transport{identity: i, state: b, peers: map[raft.NodeID]*peer{}, moved: map[member.NodeID]string{}}
	t.ctx, t.stop = context.WithCancel(context.Background())
	return t
}

// Run gives messages that come to a node.
func (t *Transport) Run(n *raft.Node) { t.node.Store(n) }

// Close ends all connections to others.
func (t *Transport) Close() {
	t.stop()
	t.mu.Lock()
	for _, p := range t.peers {
		p.link.Close()
	}
	t.mu.Unlock()
	t.work.Wait()
}

// Redirect has a node reached at another address than the recorded one; "" ends that.
func (t *Transport) Redirect(n member.NodeID, address string) {
	var stale []*member.Link
	t.mu.Lock()
	t.moved[n] = address
	for id, p := range t.peers {
		if t.state.Number(id) == n && address != "" {
			stale = append(stale, p.link)
		}
	}
	t.mu.Unlock()
	for _, l := range stale {
		l.DropConnections()
	}
}

// Redirected returns the address of Redirect; "": there is none.
func (t *Transport) Redirected(n member.NodeID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.moved[n]
}

func (t *Transport) address(n member.NodeID) string {
	return cmp.Or(t.Redirected(n), t.state.Member(n).Address)
}

func (t *Transport) peer(id raft.NodeID) *peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[id]; p != nil || t.ctx.Err() != nil {
		return p
	}
	number := t.state.Number(id)
	key := t.state.Member(number).KeyFingerprint
	if key == "" {
		return nil // it is not known here yet
	}
	p := &peer{id: id, control: make(chan []byte, queued), bulk: make(chan []byte, queued), link: member.NewLink(member.LinkOptions{
		Identity: t.identity, Service: service, KeyFingerprint: key,
		Target: func() ([]string, member.NodeID) { return []string{t.address(number)}, number },
	})}
	t.peers[id] = p
	t.work.Go(func() { t.carry(p, p.control, p.link.Control) })
	t.work.Go(func() { t.carry(p, p.bulk, p.link.Bulk) })
	return p
}

// Send implements raft.Transport.
func (t *Transport) Send(m raft.Message) {
	p := t.peer(m.To)
	if p == nil {
		return
	}
	q := p.control
	if m.Bulk {
		q = p.bulk
	}
	select {
	case q <- m.Data:
	default: // it is lost, and Raft sends it again
	}
}

// carry sends what comes from a queue, until Close.
func (t *Transport) carry(p *peer, q chan []byte, connect func(context.Context) (*rpc.Client, error)) {
	for wait := patience; ; {
		var data []byte
		select {
		case <-t.ctx.Done():
			return
		case data = <-q:
		}
		ctx, cancel := context.WithTimeout(t.ctx, wait)
		c, err := connect(ctx)
		cancel()
		if err == nil {
			err = send(c, data)
		}
		if err == nil {
			continue
		}
		for len(q) > 0 { // they are old
			<-q
		}
		if n := t.node.Load(); n != nil {
			n.ReportUnreachable(p.id)
			wait = n.Status().Strain.Stretch(patience) // starved nodes need longer for a handshake
		}
	}
}

func send(c *rpc.Client, data []byte) error {
	for len(data) > messagePart {
		if err := c.Notify(noticePart, data[:messagePart]); err != nil {
			return err
		}
		data = data[messagePart:]
	}
	return c.Notify(noticeEnd, data)
}

// fileRequest asks for a part of a file of a checkpoint, as JSON.
type fileRequest struct {
	Checkpoint uint64 `json:"checkpoint,string"`
	Name       string `json:"name"`
	Offset     int64  `json:"offset"`
}

// Fetch implements raft.Transport.
func (t *Transport) Fetch(ctx context.Context, from raft.NodeID, f raft.CheckpointFile, offset int64) (io.ReadCloser, error) {
	p := t.peer(from)
	if p == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "node %d is not known here yet", from)
	}
	r := &fetched{ctx: ctx, p: p, q: fileRequest{f.Checkpoint, f.Name, offset}}
	return r, r.more() // also to learn whether there is such a file
}

// fetched reads a file on another node.
type fetched struct {
	ctx  context.Context
	p    *peer
	q    fileRequest
	buf  []byte // all of it
	rest []byte // what was not read yet
	end  bool
}

func (r *fetched) more() error {
	head, err := json.Marshal(&r.q)
	if err != nil {
		return err
	}
	c, err := r.p.link.Bulk(r.ctx)
	if err != nil {
		return err
	}
	if r.buf == nil {
		r.buf = make([]byte, filePart)
	}
	_, n, err := c.Call(r.ctx, callFile, head, nil, r.buf)
	if err != nil {
		return err
	}
	r.rest, r.end = r.buf[:n], n == 0
	r.q.Offset += int64(n)
	return nil
}

// Read implements io.Reader.
func (r *fetched) Read(b []byte) (int, error) {
	if len(r.rest) == 0 && !r.end {
		if err := r.more(); err != nil {
			return 0, err
		}
	}
	if r.end {
		return 0, io.EOF
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Close implements io.Closer.
func (r *fetched) Close() error { return nil }

// Service is what this node offers to the others.
func (t *Transport) Service() member.Service {
	return member.Service{Name: service, AllowedCallers: member.MembersOnly, Open: func(c member.Caller) (rpc.Handler, error) {
		if t.node.Load() == nil {
			return nil, fsapi.Errorf(fsapi.Busy, "this node is starting")
		}
		return &received{t: t, from: c.NodeID}, nil
	}}
}

// received is a connection from another node. One goroutine calls Notice.
type received struct {
	t     *Transport
	from  member.NodeID
	parts []byte
}

// Notice implements rpc.Handler.
func (r *received) Notice(op uint16, head []byte) {
	switch op {
	case noticePart:
		if len(r.parts)+len(head) <= messageMost {
			r.parts = append(r.parts, head...)
		}
	case noticeEnd:
		if r.parts != nil {
			head, r.parts = append(r.parts, head...), nil
		}
		_ = r.t.node.Load().Receive(func(id raft.NodeID) bool { return r.t.state.Number(id) == r.from }, head) // what cannot be read is as good as lost
	}
}

// Call implements rpc.Handler.
func (r *received) Call(_ context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q fileRequest
	if c.Op != callFile {
		return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported, "this node has an older version of strake, which does not know call %d: install the same on all nodes", c.Op)
	}
	if err := json.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, fsapi.Wrap(fsapi.Invalid, err, "read a message from another node")
	}
	f, err := r.t.node.Load().ReadFile(raft.CheckpointFile{Checkpoint: q.Checkpoint, Name: q.Name}, q.Offset)
	if err != nil {
		return rpc.Reply{}, err
	}
	defer f.Close()
	b := c.ReplyBuffer(filePart)
	n, err := io.ReadFull(f, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = nil
	}
	return rpc.Reply{Data: b[:n]}, fsapi.Wrap(fsapi.IO, err, "read a checkpoint")
}
