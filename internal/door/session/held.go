package session

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Who writes much on a node keeps the bytes there until they are stored (package vfs/relay). Where that machine loses them,
// the client has them yet, as it has everything that is not durable.

// StagingBuffers reaches the buffers in which nodes keep data that their mounts wrote. Safe for concurrent use.
type StagingBuffers interface {
	// May reports whether bytes may stay with a node.
	May(node uint32) bool
	// Read fills p from off with what a node has by an id.
	Read(ctx context.Context, node uint32, id uint64, p []byte, off int64) error
	// Done says that it is needed no more. It returns at once.
	Done(node uint32, id uint64)
}

// held is what a client wrote that is with its machine. Safe for concurrent use.
type held struct {
	mu  sync.Mutex
	all map[message.Wanted]*heldBytes // guarded by mu
}

func (h *held) add(b *heldBytes) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.all == nil {
		h.all = map[message.Wanted]*heldBytes{}
	}
	h.all[b.name] = b
}

func (h *held) get(name message.Wanted) *heldBytes {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.all[name]
}

func (h *held) remove(b *heldBytes) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.all[b.name] == b {
		delete(h.all, b.name)
	}
}

// heldBytes is what one call wrote.
type heldBytes struct {
	s    *session
	name message.Wanted
	node uint32
	id   uint64
	n    int64

	over chan struct{} // closed when it is needed no more
	came chan struct{} // closed when the client has answered Wanted; data is valid then
	once sync.Once
	data []byte // nil: the client does not have it
}

var _ vfs.Held = (*heldBytes)(nil)

// StagedAt is where bytes are that a session holds; ok is false where they are in this machine's memory.
func StagedAt(h vfs.Held) (node uint32, id uint64, ok bool) {
	b, is := h.(*heldBytes)
	if !is || b.here() {
		return 0, 0, false
	}
	return b.node, b.id, true
}

func (b *heldBytes) here() bool { return closed(b.came) }

// ReadAt implements vfs.Held.
func (b *heldBytes) ReadAt(ctx context.Context, p []byte, off int64) error {
	if !b.here() {
		err := b.s.srv.o.Staging.Read(ctx, b.node, b.id, p, off)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if err := b.ask(ctx, err); err != nil {
			return err
		}
	}
	if b.data == nil {
		return b.lost(errors.New("the client does not have it"))
	}
	copy(p, b.data[off:])
	return nil
}

func (b *heldBytes) lost(err error) error {
	return fsapi.Errorf(fsapi.Lost, "data that %s wrote to inode %d and did not sync is lost: %w", b.s.rec.Host, b.name.Ino, err)
}

// askAgain is how often the client is asked: it may be connecting.
const askAgain = 500 * time.Millisecond

// ask returns when the client has answered. One that is silent for too long loses its session. What it wrote is lost when that is stored, and
// not before: until then it may come back, to this server or the next, and write it again.
func (b *heldBytes) ask(ctx context.Context, cause error) error {
	s := b.s
	for {
		s.mu.Lock()
		c := s.conns[0]
		s.mu.Unlock()
		if c != nil {
			_ = c.Notify(message.NoticeWanted, message.Marshal(&b.name)) // an error ends the connection
		}
		select {
		case <-b.came:
			return nil
		case <-b.over: // that is why the machine does not have it
			return cause
		case <-s.ctx.Done():
			select {
			case <-s.gone:
				return b.lost(cause)
			default:
			}
			if s.srv.ctx.Err() != nil {
				return vfs.ErrServerEnds
			}
			return vfs.ErrHolderEnds
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for what a client wrote")
		case <-s.srv.o.Clock.After(askAgain):
		}
		if silent := s.silent(); silent >= Lease {
			s.srv.running.Go(func() { s.srv.end(s, silent) }) // calls that wait here end first
			return vfs.ErrHolderEnds
		}
	}
}

// Done implements vfs.Held.
func (b *heldBytes) Done() {
	close(b.over)
	b.s.held.remove(b)
	b.s.srv.o.Staging.Done(b.node, b.id)
}

// errSend says that a client must send what it wrote. The call counts as not made.
var errSend = fsapi.Errorf(fsapi.Busy, "the bytes must be sent")

// errSendAlways is errSend for all writes through a handle.
var errSendAlways = fmt.Errorf("%w, as all of this file", errSend)

// hold is write for bytes that stay where they are.
func hold(ctx context.Context, s *session, c *rpc.Call) (rpc.Answer, error) {
	var q message.Hold
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	b, err := s.once(ctx, q.Of(), func(ctx context.Context) (m message.Message, err error) {
		err = s.lease(q.Lease, func(on func(...fsapi.Ino)) (err error) {
			m, err = s.hold(ctx, &q, on)
			return err
		})
		return m, err
	})
	if errors.Is(err, errSend) {
		return rpc.Answer{Head: message.Marshal(&message.Written{Send: true, Always: errors.Is(err, errSendAlways)})}, nil
	}
	return rpc.Answer{Head: b}, err
}

func (s *session) hold(ctx context.Context, q *message.Hold, on func(...fsapi.Ino)) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	shelves := s.srv.o.Staging
	if !s.rights.Load().direct() || !s.supplies.Load() || shelves == nil || f.flags&(vfs.OpenWrite|vfs.OpenSync|vfs.OpenDsync) != vfs.OpenWrite {
		return nil, errSendAlways
	}
	if !shelves.May(q.Node) || q.N <= 0 || q.N > rpc.MaxData || q.Data.Number == 0 || q.Repeat || !q.Data.At.IsZero() {
		return nil, errSend
	}
	on(f.Ino())
	b := &heldBytes{s: s, name: message.Wanted{Ino: f.Ino(), Number: q.Data.Number}, node: q.Node, id: q.ID, n: q.N, over: make(chan struct{}), came: make(chan struct{})}
	s.held.add(b)
	ok, err := s.vol.Local.Hold(numberedBy(ctx, &q.Data), f.cred, f.Ino(), q.Append, vfs.HeldPart{Off: q.Off, N: q.N, Node: q.Node, Bytes: b})
	if err != nil || !ok {
		s.held.remove(b)
		if err == nil {
			err = errSend
		}
		return nil, err
	}
	return s.written(ctx, f, int(q.N), q.Data.Offset)
}

// supply takes what a client wrote, and its machine has lost.
func supply(_ context.Context, s *session, c *rpc.Call) (rpc.Answer, error) {
	var q message.Supply
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	if b := s.held.get(q.Wanted); b != nil && (q.None || int64(len(c.Data)) == b.n) {
		b.once.Do(func() {
			if !q.None {
				b.data = append([]byte(nil), c.Data...)
			}
			close(b.came)
		})
	}
	return rpc.Answer{Head: message.Marshal(&message.Empty{})}, nil
}
