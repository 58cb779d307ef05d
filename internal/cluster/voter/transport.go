package voter

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"maps"
	"math"
	"runtime"
	"slices"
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
	// allGroups stands for the group in the handshake of shared connections.
	allGroups = math.MaxUint32

	noticeEnd  = 1
	noticePart = 2
	callFile   = 1

	messagePart = 8 << 20   // maximum bytes of a message in one notice
	maxMessage  = 512 << 20 // maximum bytes of a reassembled message; real batches are far smaller
	filePart    = 4 << 20   // maximum bytes of a checkpoint file in one reply
	batchBytes  = 64 << 10  // a notice of this size takes no further messages

	queueLength    = 1024        // messages that may wait for one connection
	connectTimeout = time.Second // short, because Raft's next message triggers another attempt
)

// Links are a node's two connections to each other node, which the Transports of all further groups share. Safe for
// concurrent use.
type Links struct {
	identity *member.Identity
	member   func(member.NodeID) member.Member // the zero Member for a node that is not in the cluster
	shared   bool                              // messages carry the number of their group
	groups   sync.Map                          // *Transport by group
	ctx      context.Context
	stop     context.CancelFunc
	work     sync.WaitGroup

	mu    sync.Mutex
	peers map[member.Caller]*peer // by number and key; guarded by mu
}

// peer holds the link to another node, and a send queue for each of its two connections.
type peer struct {
	number        member.NodeID
	link          *member.Link
	control, bulk chan envelope
}

// envelope is a message that waits for its connection.
type envelope struct {
	raft.Message
	from *Transport
}

func newLinks(i *member.Identity, find func(member.NodeID) member.Member) *Links {
	l := &Links{identity: i, member: find, peers: map[member.Caller]*peer{}}
	l.ctx, l.stop = context.WithCancel(context.Background())
	return l
}

// SharedLinks returns the Links of a node's further groups, and registers their service on port. find looks a
// node up in the cluster map.
func SharedLinks(m *member.Membership, port *member.Port, find func(member.NodeID) member.Member, log *slog.Logger) *Links {
	l := newLinks(m.InGroup(allGroups, func(n member.NodeID) (member.Member, bool) { return find(n), false }, nil).Identity, find)
	l.shared = true
	admit := func(member.Caller) error { return nil } // the identity admits the nodes of the map, and each group its voters
	member.NewServer(member.ServerOptions{Identity: l.identity, Port: port, Log: log, Admit: admit, Services: []member.Service{l.service()}})
	return l
}

// Close closes all outgoing connections and waits for their senders.
func (l *Links) Close() {
	l.stop()
	for _, p := range l.allPeers() {
		p.link.Close()
	}
	l.work.Wait()
}

func (l *Links) allPeers() []*peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.peers))
}

// Transport carries the messages of one Raft group. Safe for concurrent use.
type Transport struct {
	links *Links
	group uint32 // 0 if links is not shared
	state *State
	node  atomic.Pointer[raft.Node] // nil before Run and after Close
}

var _ raft.Transport = (*Transport)(nil)

// Transport returns the transport of a further group.
func (l *Links) Transport(group uint32, b *State) *Transport {
	return &Transport{links: l, group: group, state: b}
}

// NewTransport returns a transport with connections of its own, for a group that must work without a cluster map.
// address returns where a member is reached now.
func NewTransport(i *member.Identity, b *State, address func(*member.Member) string) *Transport {
	return newLinks(i, func(n member.NodeID) member.Member {
		m := b.Member(n)
		m.Address = address(&m)
		return m
	}).Transport(0, b)
}

// Run starts delivering incoming messages to n. It does not block.
func (t *Transport) Run(n *raft.Node) {
	t.node.Store(n)
	t.links.groups.Store(t.group, t)
}

// Close stops delivering messages, and closes the connections unless they are shared.
func (t *Transport) Close() {
	if t.node.Store(nil); !t.links.shared {
		t.links.Close()
	}
}

// Reconnect closes the connections to a node that has moved.
func (t *Transport) Reconnect(n member.NodeID) {
	for _, p := range t.links.allPeers() {
		if p.number == n {
			p.link.DropConnections()
		}
	}
}

// peer returns the peer for a Raft ID, and starts its senders on first use. It returns nil for an unknown node.
func (t *Transport) peer(id raft.NodeID) *peer {
	l, number := t.links, t.state.Number(id)
	key := t.state.Member(number).KeyFingerprint
	caller := member.Caller{NodeID: number, KeyFingerprint: key}
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.peers[caller]; p != nil || key == "" || l.ctx.Err() != nil {
		return p
	}
	p := &peer{number: number, control: make(chan envelope, queueLength), bulk: make(chan envelope, queueLength), link: member.NewLink(member.LinkOptions{
		Identity: l.identity, Service: service, KeyFingerprint: key,
		Target: func() ([]string, member.NodeID) { return []string{l.member(number).Address}, number },
	})}
	l.peers[caller] = p
	l.work.Go(func() { l.sendLoop(p, p.control, p.link.Control) })
	l.work.Go(func() { l.sendLoop(p, p.bulk, p.link.Bulk) })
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
	case q <- envelope{m, t}:
	default: // the queue is full: drop the message, since Raft retransmits
	}
}

// sendLoop sends the messages from q until Close. On shared links it batches them. After a failure it drops all
// queued messages and reports the peer as unreachable to Raft.
func (l *Links) sendLoop(p *peer, q chan envelope, connect func(context.Context) (*rpc.Client, error)) {
	for wait := connectTimeout; ; {
		var batch []envelope
		select {
		case <-l.ctx.Done():
			return
		case e := <-q:
			batch = append(batch, e)
		}
		data := batch[0].Data
		if l.shared {
			// A removed node must get no more entries, even while the group still lists it as a voter.
			if l.member(p.number).NodeID == 0 {
				p.link.DropConnections()
				continue
			}
			if batch[0].Idle {
				runtime.Gosched() // let the other groups queue their heartbeats for the same batch
			}
			for data = batch[0].appendTo(nil); len(q) > 0 && len(data) < batchBytes; {
				e := <-q
				batch, data = append(batch, e), e.appendTo(data)
			}
		}
		ctx, cancel := context.WithTimeout(l.ctx, wait)
		c, err := connect(ctx)
		if cancel(); err == nil && send(c, data) == nil {
			continue
		}
		for len(q) > 0 { // the queued messages are stale by now
			batch = append(batch, <-q)
		}
		for _, e := range batch {
			if n := e.from.node.Load(); n != nil {
				n.ReportUnreachable(e.To)
				wait = n.Status().Strain.Stretch(connectTimeout) // starved nodes need longer for a handshake
			}
		}
	}
}

func (e *envelope) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, e.from.group)
	return append(binary.BigEndian.AppendUint32(b, uint32(len(e.Data))), e.Data...)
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

// fileRequest is the JSON request for up to filePart bytes of a checkpoint file.
type fileRequest struct {
	Checkpoint uint64 `json:"checkpoint,string"`
	Name       string `json:"name"`
	Offset     int64  `json:"offset"`
	Group      uint32 `json:"group,omitempty"`
}

// Fetch implements raft.Transport.
func (t *Transport) Fetch(ctx context.Context, from raft.NodeID, f raft.CheckpointFile, offset int64) (io.ReadCloser, error) {
	p := t.peer(from)
	if p == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "node %d is not known here yet", from)
	}
	r := &fileReader{ctx: ctx, p: p, buf: make([]byte, filePart), q: fileRequest{f.Checkpoint, f.Name, offset, t.group}}
	return io.NopCloser(r), r.fill() // the first read also reports a missing file
}

// fileReader reads a checkpoint file from another node.
type fileReader struct {
	ctx  context.Context
	p    *peer
	q    fileRequest
	buf  []byte // receives each reply
	rest []byte // the unread part of buf
	end  bool
}

func (r *fileReader) fill() error {
	head, err := json.Marshal(&r.q)
	if err != nil {
		return err
	}
	c, err := r.p.link.Bulk(r.ctx)
	if err != nil {
		return err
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
func (r *fileReader) Read(b []byte) (int, error) {
	if len(r.rest) == 0 && !r.end {
		if err := r.fill(); err != nil {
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

// Service returns the RPC service that receives the messages for a transport from NewTransport.
func (t *Transport) Service() member.Service { return t.links.service() }

func (l *Links) service() member.Service {
	return member.Service{Name: service, AllowedCallers: member.MembersOnly, Open: func(c member.Caller) (rpc.Handler, error) {
		return &receiver{links: l, from: c}, nil
	}}
}

// receiver handles one incoming connection. Notice is called from a single goroutine.
type receiver struct {
	links *Links
	from  member.Caller
	// admitted is the set of *Transport that have admitted the caller. Admission lasts as long as the connection,
	// because a voter that is being removed still takes part in that membership change.
	admitted sync.Map
	parts    []byte
}

// lookup returns the transport and Raft node of a group. n is nil unless the group runs here and admits the
// caller.
func (r *receiver) lookup(group uint32) (t *Transport, n *raft.Node) {
	v, ok := r.links.groups.Load(group)
	if !ok {
		return nil, nil
	}
	t = v.(*Transport)
	if _, ok := r.admitted.Load(t); !ok {
		if t.state.Admit(r.from) != nil {
			return nil, nil
		}
		r.admitted.Store(t, true)
	}
	return t, t.node.Load()
}

func (r *receiver) deliver(group uint32, message []byte) {
	if t, n := r.lookup(group); n != nil {
		// An invalid message is dropped, which Raft tolerates like a lost one.
		_ = n.Receive(func(id raft.NodeID) bool { return t.state.Number(id) == r.from.NodeID }, message)
	}
}

// Notice implements rpc.Handler.
func (r *receiver) Notice(op uint16, head []byte) {
	switch op {
	case noticePart:
		if len(r.parts)+len(head) <= maxMessage {
			r.parts = append(r.parts, head...)
		}
	case noticeEnd:
		if r.parts != nil {
			head, r.parts = append(r.parts, head...), nil
		}
		if !r.links.shared {
			r.deliver(0, head)
			return
		}
		for len(head) >= 8 {
			end := 8 + int64(binary.BigEndian.Uint32(head[4:]))
			if end > int64(len(head)) {
				return
			}
			r.deliver(binary.BigEndian.Uint32(head), head[8:end])
			head = head[end:]
		}
	}
}

// Call implements rpc.Handler.
func (r *receiver) Call(_ context.Context, c *rpc.Call) (rpc.Reply, error) {
	var q fileRequest
	if c.Op != callFile {
		return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported,
			"this node has an older version of strake, which does not know call %d: install the same on all nodes", c.Op)
	}
	if err := json.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, fsapi.Wrap(fsapi.Invalid, err, "read a message from another node")
	}
	_, node := r.lookup(q.Group)
	if node == nil {
		return rpc.Reply{}, fsapi.Errorf(fsapi.Busy, "this node is starting, or does not know node %d as a voter", r.from.NodeID)
	}
	f, err := node.ReadFile(raft.CheckpointFile{Checkpoint: q.Checkpoint, Name: q.Name}, q.Offset)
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
