package session

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// pendingNotices tracks the notices that a client has not acknowledged yet. Safe for concurrent use.
type pendingNotices struct {
	maxSilence time.Duration // of the client, after which a wait fails; 0: no limit

	mu      sync.Mutex
	waiting map[uint64]chan message.Ack // by notice id; guarded by mu
}

// expect registers a notice. Numbers are random, because the client may acknowledge a notice of an earlier server.
func (n *pendingNotices) expect() (noticeID uint64, ack <-chan message.Ack) {
	noticeID, c := uint64(newID()), make(chan message.Ack, 1)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting == nil {
		n.waiting = map[uint64]chan message.Ack{}
	}
	n.waiting[noticeID] = c
	return noticeID, c
}

// acknowledge ends the wait for a notice. It ignores unknown numbers.
func (n *pendingNotices) acknowledge(m message.Ack) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.waiting[m.NoticeID]; c != nil {
		c <- m
		delete(n.waiting, m.NoticeID)
	}
}

func (n *pendingNotices) anyPending() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.waiting) > 0
}

// reconnectPoll is how often notifyAndWait checks whether the client has reconnected.
const reconnectPoll = 100 * time.Millisecond

// notifyAndWait sends a notice, again on each new connection, until the client acknowledges it. It returns the zero Ack
// if the session ends first.
func (n *pendingNotices) notifyAndWait(ctx context.Context, s *session, op uint16, notice func(noticeID uint64) message.Message) (message.Ack, error) {
	noticeID, ack := n.expect()
	defer n.acknowledge(message.Ack{NoticeID: noticeID})
	head := message.Marshal(notice(noticeID))
	for notified := (*rpc.Server)(nil); ; {
		if silent := s.silentFor(); n.maxSilence > 0 && silent >= n.maxSilence {
			return message.Ack{}, fsapi.Errorf(fsapi.TimedOut, "the client has been unreachable for %v", silent.Round(time.Second))
		}
		if c := s.controlConn(); c != nil && c != notified {
			notified = c
			// A client that does not read holds this up until its connection ends, as it does after an error.
			go func() { _ = c.Notify(op, head) }()
		}
		select {
		case m := <-ack:
			return m, nil
		case <-s.endDurable:
			return message.Ack{}, nil
		case <-s.srv.ctx.Done():
			return message.Ack{}, errStopping
		case <-ctx.Done():
			return message.Ack{}, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for "+s.rec.Host)
		case <-s.srv.o.Clock.After(reconnectPoll):
		}
	}
}
