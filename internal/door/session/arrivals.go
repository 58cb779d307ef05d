package session

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A client of a node's door may switch to another node (roam). Before it changes the volume there, every other node
// must finish the changes that it was making for the client (yield), or have its session durably ended (D13). Package
// door/roam has the nodes' part.

// nodeNotices tracks the notices that a node has not acknowledged yet.
type nodeNotices struct {
	roaming atomic.Bool // the node serves clients that may switch nodes

	mu      sync.Mutex
	waiting map[uint64]chan bool // for message.Ack.MultiConnElsewhere, by notice id; guarded by mu
}

// expect registers a notice. Numbers are random, because the node may acknowledge a notice of an earlier server.
func (n *nodeNotices) expect() (noticeID uint64, ack <-chan bool) {
	noticeID, c := uint64(newID()), make(chan bool, 1)
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting == nil {
		n.waiting = map[uint64]chan bool{}
	}
	n.waiting[noticeID] = c
	return noticeID, c
}

// acknowledge ends the wait for a notice. It ignores unknown numbers.
func (n *nodeNotices) acknowledge(m message.Ack) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c := n.waiting[m.NoticeID]; c != nil {
		c <- m.MultiConnElsewhere
		delete(n.waiting, m.NoticeID)
	}
}

func (n *nodeNotices) anyPending() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.waiting) > 0
}

// isNode reports whether a session has the rights of a cluster node. Only nodes may block others or act for their own clients.
func isNode(s *session) bool { return s.rights.Load().principal == nil && !s.rec.ReadOnly }

var errNotNode = fsapi.Errorf(fsapi.NotPermitted, "only nodes of the cluster may make this call")

// Arrive implements vfs.Arriver for this server's own doors.
func (srv *Server) Arrive(ctx context.Context, id fsapi.VolumeID, a vfs.Arrival) (vfs.Admission, error) {
	shared, err := srv.awaitYields(ctx, id, a, nil)
	return vfs.Admission{MultiConnElsewhere: shared}, err
}

func arrive(ctx context.Context, s *session, q *message.Arrive) (message.Message, error) {
	if !isNode(s) {
		return nil, errNotNode
	}
	s.notices.roaming.Store(true) // set first: of two concurrent arrivals, at least one sees the other
	shared, err := s.srv.awaitYields(ctx, s.vol.ID, q.Arrival, s)
	if err == nil && s.srv.o.Yield != nil {
		var localShares bool
		localShares, err = s.srv.o.Yield(ctx, q.Arrival)
		shared = shared || localShares
	}
	return &message.Admitted{Admission: vfs.Admission{Session: s.id, MultiConnElsewhere: shared}}, err
}

// awaitYields blocks until all other roaming sessions of a volume have yielded or ended. It returns vfs.Admission.MultiConnElsewhere.
func (srv *Server) awaitYields(ctx context.Context, id fsapi.VolumeID, a vfs.Arrival, except *session) (bool, error) {
	var all errgroup.Group
	var shared atomic.Bool
	for _, s := range srv.sessionsOf(id) {
		if s != except && s.notices.roaming.Load() {
			all.Go(func() error {
				nodeShares, err := notifyAndWait(ctx, s, message.NoticeArrived, func(noticeID uint64) message.Message {
					return &message.Arrive{Arrival: a, NoticeID: noticeID}
				})
				if nodeShares {
					shared.Store(true)
				}
				return err
			})
		}
	}
	err := all.Wait()
	return shared.Load(), err
}

// yieldPoll is how often notifyAndWait checks whether the node has reconnected.
const yieldPoll = 100 * time.Millisecond

// notifyAndWait sends a notice, again on each new connection, until the node acknowledges it or its session ends.
// Server.expireSessions ends the session of a node that stays silent for LockLease.
func notifyAndWait(ctx context.Context, s *session, op uint16, notice func(noticeID uint64) message.Message) (shared bool, err error) {
	noticeID, ack := s.notices.expect()
	defer s.notices.acknowledge(message.Ack{NoticeID: noticeID})
	for notified := (*rpc.Server)(nil); ; {
		c := s.controlConn()
		if c != nil && c != notified {
			notified = c
			_ = c.Notify(op, message.Marshal(notice(noticeID))) // an error ends the connection
		}
		select {
		case shared = <-ack:
			return shared, nil
		case <-s.endDurable:
			return false, nil
		case <-s.srv.ctx.Done():
			return false, errStopping
		case <-ctx.Done():
			return false, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for "+s.rec.Host)
		case <-s.srv.o.Clock.After(yieldPoll):
		}
	}
}

// hardLinks lists the names of a file. A node needs them to confine a client to an exported directory.
func hardLinks(ctx context.Context, s *session, q *message.Inode) (message.Message, error) {
	l, ok := s.vol.FS.(vfs.LinkLister)
	if !ok || !isNode(s) {
		return nil, errNotNode
	}
	list, err := l.HardLinks(ctx, q.Ino)
	return &message.HardLinks{List: list[:min(len(list), pageEntries)]}, err
}
