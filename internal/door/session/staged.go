package session

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// The bytes of a large write may stay in the staging buffer of the client's node until they are stored (package
// vfs/relay). If the node loses them, the server asks the client, which keeps every write until it is durable. They
// count as lost only when the end of its session is stored. So no commit succeeds for writes that the volume has dropped,
// which would make the client free its copy.

// StagingBuffers reaches the buffers in which nodes keep data that their mounts wrote. Safe for concurrent use.
type StagingBuffers interface {
	// MayStage reports whether a node may stage writes.
	MayStage(node uint32) bool
	// Read fills p from offset off of a staged write.
	Read(ctx context.Context, node uint32, id uint64, p []byte, off int64) error
	// Done releases a staged write. It does not block.
	Done(node uint32, id uint64)
}

// stagedWrites indexes the staged writes of a session. Safe for concurrent use.
type stagedWrites struct {
	mu  sync.Mutex
	all map[message.WriteID]*stagedWrite // guarded by mu
}

func (w *stagedWrites) add(b *stagedWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all == nil {
		w.all = map[message.WriteID]*stagedWrite{}
	}
	w.all[b.key] = b
}

func (w *stagedWrites) get(key message.WriteID) *stagedWrite {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.all[key]
}

func (w *stagedWrites) remove(b *stagedWrite) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.all[b.key] == b {
		delete(w.all, b.key)
	}
}

// stagedWrite refers to the n bytes of one write call, which node has under id.
type stagedWrite struct {
	s    *session
	key  message.WriteID
	node uint32
	id   uint64
	n    int64

	released chan struct{} // closed by Done
	resent   chan struct{} // closed when the client has replied to a resend request; data is valid then
	once     sync.Once
	data     []byte // nil: the client does not have it
}

var _ vfs.StagedData = (*stagedWrite)(nil)

// StagedAt returns the node and id of a staged write. ok is false if the bytes are in this server's memory.
func StagedAt(h vfs.StagedData) (node uint32, id uint64, ok bool) {
	if c, is := h.(stagedContent); is {
		return c.node, c.id, true
	}
	b, is := h.(*stagedWrite)
	if !is || b.wasResent() {
		return 0, 0, false
	}
	return b.node, b.id, true
}

func (w *stagedWrite) wasResent() bool { return chans.IsClosed(w.resent) }

// ReadAt implements vfs.StagedData.
func (w *stagedWrite) ReadAt(ctx context.Context, p []byte, off int64) error {
	if !w.wasResent() {
		err := w.s.srv.o.Staging.Read(ctx, w.node, w.id, p, off)
		if err == nil || ctx.Err() != nil {
			return err
		}
		if err := w.requestResend(ctx, err); err != nil {
			return err
		}
	}
	if w.data == nil {
		return w.giveUp()
	}
	copy(p, w.data[off:])
	return nil
}

// giveUp handles bytes that the client does not have either. The volume will drop the file's other staged writes with
// them, so the session must end first.
func (w *stagedWrite) giveUp() error {
	s, cause := w.s, errors.New("the client does not have it")
	switch {
	case chans.IsClosed(w.released): // stored or truncated meanwhile
		return cause
	case chans.IsClosed(s.endDurable):
		return w.lostError(cause)
	case s.srv.ctx.Err() != nil:
		return vfs.ErrServerStopping
	}
	s.srv.running.Go(func() { s.srv.endSession(s, 0) }) // in the background: it waits for this call
	return vfs.ErrSessionEnding
}

func (w *stagedWrite) lostError(err error) error {
	return fsapi.Errorf(fsapi.Lost, "data that %s wrote to inode %d and did not sync has not reached the server: %w", w.s.rec.Host, w.key.Ino, err)
}

// noticeRetryInterval is how often a notice is repeated, since the client may be reconnecting.
const noticeRetryInterval = 500 * time.Millisecond

// requestResend asks the client for the bytes and waits for its reply. A client that is silent for LockLease loses its
// session. Until that is stored, it may still reconnect and replay the write, so the error is not yet fsapi.Lost.
func (w *stagedWrite) requestResend(ctx context.Context, cause error) error {
	s := w.s
	for {
		c := s.controlConn()
		if c != nil {
			_ = c.Notify(message.NoticeResend, message.Marshal(&w.key)) // an error ends the connection
		}
		select {
		case <-w.resent:
			return nil
		case <-w.released: // which is why the node no longer has it
			return cause
		case <-s.ctx.Done():
			if chans.IsClosed(s.endDurable) {
				return w.lostError(cause)
			}
			if s.srv.ctx.Err() != nil {
				return vfs.ErrServerStopping
			}
			return vfs.ErrSessionEnding
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for what a client wrote")
		case <-s.srv.o.Clock.After(noticeRetryInterval):
		}
		if silent := s.silentFor(); silent >= LockLease {
			s.srv.running.Go(func() { s.srv.endSession(s, silent) }) // in the background: it waits for this call
			return vfs.ErrSessionEnding
		}
	}
}

// Done implements vfs.StagedData.
func (w *stagedWrite) Done() {
	close(w.released)
	w.s.staged.remove(w)
	w.s.srv.o.Staging.Done(w.node, w.id)
}

// errNotStaged makes the client send an ordinary write instead. The call counts as not executed.
var errNotStaged = fsapi.Errorf(fsapi.Busy, "the bytes must be sent")

// errNeverStaged is errNotStaged for all writes through a handle.
var errNeverStaged = fmt.Errorf("%w, as all of this file", errNotStaged)

// stageWrite handles a write whose bytes stay on the client's node.
func stageWrite(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
	var q message.StageWrite
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	b, err := s.runOnce(ctx, q.Header(), func(ctx context.Context) (m message.Message, err error) {
		err = s.withLease(q.WantLease, func(grant func(...fsapi.Ino)) (err error) {
			m, err = s.recordStagedWrite(ctx, &q, grant)
			return err
		})
		return m, err
	})
	if errors.Is(err, errNotStaged) {
		return rpc.Reply{Head: message.Marshal(&message.Written{NotStaged: true, NeverStaged: errors.Is(err, errNeverStaged)})}, nil
	}
	return rpc.Reply{Head: b}, err
}

func (s *session) recordStagedWrite(ctx context.Context, q *message.StageWrite, grant func(...fsapi.Ino)) (message.Message, error) {
	f, err := s.file(q.Handle)
	if err != nil {
		return nil, err
	}
	staging := s.srv.o.Staging
	if !s.rights.Load().allowsDirectIO() || !s.canResend.Load() || staging == nil || f.flags&(vfs.OpenWrite|vfs.OpenSync|vfs.OpenDsync) != vfs.OpenWrite {
		return nil, errNeverStaged
	}
	if !staging.MayStage(q.Node) || q.N <= 0 || q.N > rpc.MaxData || q.Data.Seq == 0 || q.IsRetransmit || !q.Data.AckedAt.IsZero() {
		return nil, errNotStaged
	}
	grant(f.Ino())
	b := &stagedWrite{s: s, key: message.WriteID{Ino: f.Ino(), Seq: q.Data.Seq}, node: q.Node, id: q.ID, n: q.N, released: make(chan struct{}), resent: make(chan struct{})}
	s.staged.add(b)
	cred := *f.cred
	cred.Call.Write = q.Data
	off, ok, err := s.vol.Local.StageWrite(ctx, &cred, f.Ino(), q.Append, vfs.StagedWrite{Off: q.Off, N: q.N, Node: q.Node, Bytes: b})
	if err != nil || !ok {
		s.staged.remove(b)
		if err == nil {
			err = errNotStaged
		}
		return nil, err
	}
	return s.writeReply(ctx, f, int(q.N), off)
}

// receiveResend handles the client's reply to requestResend.
func receiveResend(_ context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
	var q message.Resend
	if err := message.Unmarshal(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	if b := s.staged.get(q.WriteID); b != nil && (q.Missing || int64(len(c.Data)) == b.n) {
		b.once.Do(func() {
			if !q.Missing {
				b.data = append([]byte(nil), c.Data...)
			}
			close(b.resent)
		})
	}
	return rpc.Reply{Head: message.Marshal(&message.Empty{})}, nil
}
