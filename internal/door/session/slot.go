package session

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// slot caches the reply to the last call of a sequence, like a slot of NFSv4.1. A client has one call in flight per slot.
type slot struct {
	seq    uint64
	cancel context.CancelFunc
	done   chan struct{} // closed when reply and err are valid
	reply  []byte
	err    error
	locked fsapi.Ino // the inode that the call locked, or 0; guarded by session.mu
}

// runOnce executes a call at most once per slot and number. The call continues if its connection is lost; a
// retransmission waits for it and gets the same reply.
func (s *session) runOnce(ctx context.Context, h *message.Head, run func(ctx context.Context) (message.Message, error)) ([]byte, error) {
	if h.Seq == 0 {
		m, err := run(ctx)
		if err != nil {
			return nil, err
		}
		return message.Marshal(m), nil
	}
	s.mu.Lock()
	for sl := s.slots[h.Slot]; sl != nil && sl.seq >= h.Seq; sl = s.slots[h.Slot] {
		s.mu.Unlock()
		if sl.seq > h.Seq {
			return nil, fsapi.Errorf(fsapi.Invalid, "call %d of slot %d comes after call %d", h.Seq, h.Slot, sl.seq)
		}
		if reply, err := sl.awaitReply(ctx); !errors.Is(err, errNotStaged) && !errors.Is(err, vfs.ErrRecalling) {
			return reply, err
		}
		s.mu.Lock()
		if s.slots[h.Slot] == sl { // the call had no effect, and no other retransmission has taken over
			break
		}
	}
	sl := &slot{seq: h.Seq, done: make(chan struct{})}
	inner, cancel := context.WithCancel(vfs.WithCaller(s.ctx, vfs.CallerOf(ctx)))
	sl.cancel = cancel
	s.slots[h.Slot] = sl
	s.mu.Unlock()
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if !errors.Is(context.Cause(ctx), rpc.ErrBroken) {
			cancel()
		}
	})()
	m, err := run(inner)
	if sl.err = err; err == nil {
		sl.reply = message.Marshal(m)
	}
	close(sl.done)
	return sl.reply, sl.err
}

// awaitReply waits for the original call. Cancelling the retransmission cancels the original.
func (sl *slot) awaitReply(ctx context.Context) ([]byte, error) {
	select {
	case <-sl.done:
	case <-ctx.Done():
		if errors.Is(context.Cause(ctx), rpc.ErrBroken) {
			return nil, ctx.Err()
		}
		sl.cancel()
		<-sl.done
	}
	return sl.reply, sl.err
}
