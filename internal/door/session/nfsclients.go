package session

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A node registers (enrolls) its NFSv4 clients with the volume through its session. This file relays their claims
// (share reservations and delegations), recalls and evictions: see vfs.NFSClient. NFSv4 clients cannot be told that one
// lock was revoked, so an unresponsive session with such clients is ended instead. They then reclaim at another node.

// nfsClients are the NFSv4 clients of a session, by the handles that the node gave them. Safe for concurrent use.
type nfsClients struct {
	mu    sync.Mutex
	all   map[uint64]*nfsClient // guarded by mu
	ended bool                  // the session has ended; guarded by mu
}

// nfsClient is an NFSv4 client that is enrolled, or is being enrolled.
type nfsClient struct {
	s                *session
	handle           uint64
	ready            chan struct{} // closed when enrolled and err are valid
	enrolled         vfs.NFSClient // set under nfsClients.mu
	err              error
	pendingConflicts sync.Map // inodes whose conflict notices the node has not acknowledged
}

func (cs *nfsClients) hasAny() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.all) > 0
}

// get returns nil if the client is unknown or not enrolled yet.
func (cs *nfsClients) get(handle uint64) vfs.NFSClient {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if h := cs.all[handle]; h != nil {
		return h.enrolled
	}
	return nil
}

func (cs *nfsClients) remove(handle uint64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.all, handle)
}

// abandonAll starts each client's grace period when the session has ended.
func (cs *nfsClients) abandonAll() {
	cs.mu.Lock()
	var list []vfs.NFSClient
	for _, h := range cs.all {
		if h.enrolled != nil {
			list = append(list, h.enrolled)
		}
	}
	cs.all, cs.ended = nil, true
	cs.mu.Unlock()
	for _, enrolled := range list {
		enrolled.Abandon()
	}
}

// enrollFunc is vfs.Enroller.Enroll, or Volume.ResumeNFSClient.
type enrollFunc func(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error)

// add enrolls a client once per handle. Enrollment runs on its own goroutine to avoid a deadlock: it may wait for an
// eviction, which may wait for the end of this session, which waits for its calls.
func (cs *nfsClients) add(ctx context.Context, s *session, q *message.Enroll, enroll enrollFunc) (message.Message, error) {
	cs.mu.Lock()
	h := cs.all[q.Handle]
	if h == nil {
		h = &nfsClient{s: s, handle: q.Handle, ready: make(chan struct{})}
		if cs.all == nil {
			cs.all = map[uint64]*nfsClient{}
		}
		cs.all[h.handle] = h
		s.srv.running.Go(func() { h.enroll(q.Enrollment, enroll) })
	}
	cs.mu.Unlock()
	if err := awaitClosed(ctx, h.ready); err != nil {
		return nil, err
	}
	if h.err != nil {
		return nil, h.err
	}
	return &message.Enrolled{Reclaiming: h.enrolled.Reclaiming()}, nil
}

func (c *nfsClient) enroll(e vfs.Enrollment, enroll enrollFunc) {
	defer close(c.ready)
	cs := &c.s.nfsClients
	e.Session, e.OnConflict, e.Evict = c.s.id, c.onConflict, c.evict
	enrolled, err := enroll(c.s.ctx, e)
	if c.err = err; err != nil {
		cs.remove(c.handle)
		return
	}
	cs.mu.Lock()
	c.enrolled = enrolled
	ended := cs.ended
	cs.mu.Unlock()
	if ended {
		enrolled.Abandon()
	}
}

// notifyNode returns when the node has acted on a notice, its session has ended, or the server stops.
func (c *nfsClient) notifyNode(op uint16, ino fsapi.Ino) {
	_, _ = c.s.notices.notifyAndWait(c.s.srv.ctx, c.s, op, func(noticeID uint64) message.Message { // it fails only when the server stops
		return &message.NFSClientNotice{NoticeID: noticeID, Handle: c.handle, Ino: ino}
	})
}

// onConflict implements vfs.Enrollment.OnConflict.
func (c *nfsClient) onConflict(ino fsapi.Ino) {
	if _, pending := c.pendingConflicts.LoadOrStore(ino, true); !pending {
		go func() {
			defer c.pendingConflicts.Delete(ino)
			c.notifyNode(message.NoticeConflict, ino)
		}()
	}
}

// evict implements vfs.Enrollment.Evict.
func (c *nfsClient) evict() {
	c.notifyNode(message.NoticeEvict, 0)
	if chans.IsClosed(c.s.endDurable) {
		_ = awaitClosed(c.s.srv.ctx, c.s.locksReleased) // or the server stops, and grants no lock any more
	}
	c.s.nfsClients.remove(c.handle)
}

func enroll(ctx context.Context, s *session, q *message.Enroll, _ []byte) (message.Message, error) {
	if !isNode(s) {
		return nil, errNotNode
	}
	return s.nfsClients.add(ctx, s, q, func(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error) {
		return vfs.Enroll(ctx, s.vol.FS, e)
	})
}

// resumeNFSClient restores an enrollment during the grace period after a restart or a move.
func resumeNFSClient(ctx context.Context, s *session, q *message.Enroll) (message.Message, error) {
	switch {
	case !isNode(s):
		return nil, errNotNode
	case s.hasReclaimed() || s.vol.ResumeNFSClient == nil:
		return nil, errNotEnrolled
	}
	return s.nfsClients.add(ctx, s, q, func(ctx context.Context, e vfs.Enrollment) (vfs.NFSClient, error) {
		return s.vol.ResumeNFSClient(ctx, e, s.rec.AwaitingClient)
	})
}

var errNotEnrolled = fsapi.Errorf(fsapi.Stale, "the client is not enrolled any more")

func reclaimComplete(ctx context.Context, s *session, q *message.Enroll) (message.Message, error) {
	if !isNode(s) {
		return nil, errNotNode
	}
	return &message.Empty{}, vfs.ReclaimComplete(ctx, s.vol.FS, q.Enrollment)
}

func setClaim(ctx context.Context, s *session, q *message.Claim, _ []byte) (message.Message, error) {
	h := s.nfsClients.get(q.Handle)
	if h == nil {
		return nil, errNotEnrolled
	}
	err := h.Claim(ctx, q.Ino, q.Claim, q.Reclaim)
	if err == nil && !q.Resumed && q.Claim.Deny&vfs.OpenRead != 0 {
		s.srv.AwaitInvalidations(ctx) // mounts must stop opening the file from their caches
	}
	return &message.Empty{}, err
}

// isResumedClaim reports whether a claim was granted before the restart.
func isResumedClaim(head []byte) bool {
	var q message.Claim
	return message.Unmarshal(head, &q) == nil && q.Resumed
}

// withdraw deletes a client's record and releases its state for good.
func withdraw(ctx context.Context, s *session, q *message.NFSClient, _ []byte) (message.Message, error) {
	if h := s.nfsClients.get(q.Handle); h != nil {
		if err := h.Withdraw(ctx); err != nil {
			return nil, err
		}
		s.nfsClients.remove(q.Handle)
	}
	return &message.Empty{}, nil
}

// abandon releases a client's state, but gives it a grace period to reclaim at another node.
func abandon(_ context.Context, s *session, q *message.NFSClient) (message.Message, error) {
	if h := s.nfsClients.get(q.Handle); h != nil {
		h.Abandon()
		s.nfsClients.remove(q.Handle)
	}
	return &message.Empty{}, nil
}

func reclaiming(_ context.Context, s *session, q *message.NFSClient) (message.Message, error) {
	h := s.nfsClients.get(q.Handle)
	return &message.Enrolled{Reclaiming: h != nil && h.Reclaiming()}, nil
}
