package session

import (
	"context"
	"errors"
	"runtime/debug"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// handler serves the calls of one connection. It replies only when the state that the reply depends on is durable (D9),
// and after a mutation only when other clients have invalidated their caches.
type handler struct {
	s         *session
	conn      *rpc.Server
	bulk      bool
	ackedLoss uint64 // number of the newest lock loss that the client knows of
}

var (
	_ rpc.Handler           = (*handler)(nil)
	_ rpc.DisconnectHandler = (*handler)(nil)
)

// callSpec is an entry of callTable.
type callSpec struct {
	// mutates refuses the call to read-only clients, and makes it await invalidations.
	mutates bool
	// ignoresHalt lets the call run while the volume is halted for a move: it may block indefinitely, or other calls
	// wait for it.
	ignoresHalt bool
	// isReclaim reports whether the call may run during a grace period; nil: never.
	isReclaim func(head []byte) bool
	// noWait reports whether the call has fsapi.Cred.NoWait; nil: never.
	noWait func(head []byte) bool
	run    func(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error)
}

type messagePtr[M any] interface {
	*M
	message.Message
}

// slottedPtr is a pointer to a message that begins with a message.Head.
type slottedPtr[M any] interface {
	messagePtr[M]
	Header() *message.Head
}

func noWait[M any, P messagePtr[M]](head []byte) bool { return message.NoWait(head, P(new(M))) }

// idempotent describes a call that may be executed twice.
func idempotent[M any, P messagePtr[M]](fn func(ctx context.Context, s *session, q P) (message.Message, error)) callSpec {
	return callSpec{run: func(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
		q := P(new(M))
		if err := message.Unmarshal(c.Head, q); err != nil {
			return rpc.Reply{}, err
		}
		s.subscriber.trackMessage(q)
		m, err := fn(ctx, s, q)
		if err != nil {
			return rpc.Reply{}, err
		}
		s.subscriber.trackMessage(m)
		return rpc.Reply{Head: message.Marshal(m)}, nil
	}}
}

// atMostOnce describes a call whose retransmission gets the cached reply.
func atMostOnce[M any, P slottedPtr[M]](fn func(ctx context.Context, s *session, q P, data []byte) (message.Message, error)) callSpec {
	return callSpec{noWait: noWait[M, P], run: func(ctx context.Context, s *session, c *rpc.Call) (rpc.Reply, error) {
		q := P(new(M))
		if err := message.Unmarshal(c.Head, q); err != nil {
			return rpc.Reply{}, err
		}
		b, err := s.runOnce(ctx, q.Header(), func(ctx context.Context) (message.Message, error) {
			s.subscriber.trackMessage(q)
			m, err := fn(ctx, s, q, c.Data)
			if err == nil {
				s.subscriber.trackMessage(m)
			}
			return m, err
		})
		return rpc.Reply{Head: b}, err
	}}
}

// mutation describes an atMostOnce call that changes the volume.
func mutation[M any, P slottedPtr[M]](fn func(ctx context.Context, s *session, q P, data []byte) (message.Message, error)) callSpec {
	c := atMostOnce(fn)
	c.mutates = true
	return c
}

// recallPause is between two attempts of a call that waits for a delegation.
const recallPause = 10 * time.Millisecond

// Call implements rpc.Handler. A call that waits for the recall of a delegation fails with vfs.ErrRecalling about once a second and
// is retried here. That releases its locks, so it cannot block the delegation's holder, a halt or the end of a session.
func (h *handler) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	if c.Op == message.OpSetLock {
		if err := h.s.recordRelayedLock(c.Head); err != nil {
			return rpc.Reply{}, err
		}
	}
	for {
		a, err := h.tryCall(ctx, c)
		if !errors.Is(err, vfs.ErrRecalling) {
			return a, err
		}
		if spec := callTable[c.Op]; spec.noWait != nil && isNode(h.s) && spec.noWait(c.Head) {
			return a, err
		}
		if err := ctx.Err(); err != nil {
			return rpc.Reply{}, fsapi.Wrap(fsapi.KindOf(err), err, "wait for a delegation")
		}
		_ = clock.Sleep(ctx, h.s.srv.o.Clock, recallPause) // the next attempt notes in the slot that the call was cancelled
	}
}

func (h *handler) tryCall(ctx context.Context, c *rpc.Call) (a rpc.Reply, err error) {
	s := h.s
	defer func() {
		if v := recover(); v != nil {
			s.srv.o.Log.Error("a call panicked: this is a defect", "call", c.Op, "panic", v, "stack", string(debug.Stack()))
			err = fsapi.Errorf(fsapi.Other, "the server failed to answer: its log says why")
		}
	}()
	spec, ok := callTable[c.Op]
	if !ok {
		return a, fsapi.Errorf(fsapi.NotSupported, "the server does not know call %d: it may be older than the client", c.Op)
	}
	if spec.mutates && s.rec.ReadOnly {
		return a, errReadOnlyToken
	}
	if err := s.awaitGrace(ctx, &spec, c); err != nil {
		return a, err
	}
	if err := s.checkCredential(); err != nil {
		return a, err
	}
	if !spec.ignoresHalt {
		if err := s.volState.beginCall(ctx); err != nil {
			return a, err
		}
		defer s.volState.endCall()
	}
	s.gate.RLock()
	defer s.gate.RUnlock()
	if s.ctx.Err() != nil {
		return a, errSessionEnded
	}
	if spec.mutates {
		s.changing.RLock()
		defer s.changing.RUnlock()
	}
	if !s.locks.upToDate(h.ackedLoss) || s.vol.Local.Migrating() { // the call has outlived its connection
		h.conn.Close()
		return a, errSessionEnded
	}
	ctx = vfs.WithCaller(ctx, vfs.Caller{Door: "remote", Address: s.address(), Retries: message.DecodeRetries(ctx), Relayed: strings.HasPrefix(s.rec.Host, RelayHostPrefix)})
	ctx = vfs.WithLeaseHolder(ctx, &s.dirLease.holder)
	confirm, confirmRead := s.beginConfirmation(c)
	if spec.mutates && !h.bulk {
		s.changes.replies.Add(1)
		defer s.changes.replies.Add(-1)
	}
	s.subscriber.runCall(revealsInodes(c.Op, &spec), func() { a, err = spec.run(ctx, s, c) })
	var changed dirAttrs
	if confirmRead != nil && (err == nil || c.Op == message.OpLookup && errors.Is(err, fsapi.NotExist)) {
		confirm = confirmRead
	} else if c.Op != message.OpBatch && c.Op != message.OpBatches && c.Op != message.OpDeferred { // their client has no use for the leases, for which other writers would wait
		changed = s.changes.changedDirAttrs()
	}
	// A successful write reveals no state, and the client can replay it until it is durable. Nor does a close, after
	// which the client reclaims nothing of the handle.
	if err != nil || c.Op != message.OpWrite && c.Op != message.OpStageWrite && c.Op != message.OpClose {
		if cerr := confirm(ctx); cerr != nil { // an error may depend on uncommitted state, too
			if ctx.Err() == nil {
				s.fence() // send no reply: the client must retry at the next server
			}
			return rpc.Reply{}, cerr
		}
	}
	if spec.mutates {
		s.srv.AwaitInvalidations(ctx)
	}
	if !h.bulk {
		s.leases.renew(s.srv.o.Clock.Now())
	}
	s.changes.flush(!h.bulk, changed) // notices precede the reply
	return a, err
}

// beginConfirmation returns the wait for all state that a call may see (D9). Some calls wait only for the inodes that they have
// read, so that other clients' changes do not delay them. For those, confirmRead is enough after an ordinary result.
func (s *session) beginConfirmation(c *rpc.Call) (confirm, confirmRead func(context.Context) error) {
	o := &s.srv.o
	if o.ConfirmLeadership == nil {
		return func(context.Context) error { return nil }, nil
	}
	if o.ConfirmRead != nil && !s.isConfined() && awaitsOwnInodes(c) { // a view reads further inodes
		confirmRead = o.ConfirmRead()
	}
	return o.ConfirmLeadership(), confirmRead
}

func awaitsOwnInodes(c *rpc.Call) bool {
	switch c.Op {
	case message.OpGetattr:
		var q message.Inode
		return message.Unmarshal(c.Head, &q) == nil && q.Ino < fsapi.FirstVirtualIno
	case message.OpLookup:
		var q message.Named
		plain := message.Unmarshal(c.Head, &q) == nil && q.Cred.KernelChecked && q.Ahead == nil && len(q.Xattrs) == 0
		return plain && q.Dir < fsapi.FirstVirtualIno && q.Name != "." && q.Name != ".."
	}
	return false
}

// RelayHostPrefix begins the host names of sessions whose calls have vfs.Caller.Relayed.
const RelayHostPrefix = "doors of "

// awaitGrace blocks during a grace period, unless the call reclaims state.
func (s *session) awaitGrace(ctx context.Context, spec *callSpec, c *rpc.Call) error {
	restart, arrival := s.srv.restartGrace, s.volState.grace.Load()
	if restart.ended() && arrival.ended() || spec.isReclaim != nil && spec.isReclaim(c.Head) || !spec.mutates && s.isSucceeding() {
		return nil
	}
	if err := s.srv.awaitGraceEnd(ctx, restart); err != nil {
		return err
	}
	return s.srv.awaitGraceEnd(ctx, s.srv.startMoveGrace(s.volState))
}

var (
	errReadOnlyToken = fsapi.Errorf(fsapi.ReadOnly, "this client's token is read-only")
	errSessionEnded  = fsapi.Errorf(fsapi.Fenced, "the server has ended this client's session")
	errStopping      = fsapi.Errorf(fsapi.Closed, "the server is stopping")
)

// Notice implements rpc.Handler.
func (h *handler) Notice(op uint16, head []byte) {
	switch op {
	case message.NoticeCommitted:
		var m message.Committed
		if message.Unmarshal(head, &m) == nil {
			for _, f := range m.Files {
				h.s.vol.Local.ForgetWrites(h.s.id, f.Ino, f.Below)
			}
		}
	case message.NoticeRead:
		var m message.Inode
		if message.Unmarshal(head, &m) == nil && (!h.s.rec.Confined || h.s.fs().Access(h.s.ctx, fsapi.Root, m.Ino, 4) == nil) {
			h.s.vol.Local.TouchAtime(m.Ino)
		}
	case message.NoticeAck:
		var m message.Ack
		if message.Unmarshal(head, &m) == nil {
			h.s.notices.acknowledge(m)
			h.s.writeBacks.notices.acknowledge(m)
		}
	case message.NoticeInvalidated:
		var m message.Invalidated
		if message.Unmarshal(head, &m) == nil {
			h.s.srv.invalidations.acknowledge(h.s.id, m)
		}
	}
}
