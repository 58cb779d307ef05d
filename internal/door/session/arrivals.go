package session

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// A client of a node's door may switch to another node (roam). Before it changes the volume there, every other node
// must finish the changes that it was making for the client (yield), or have its session durably ended (D13). Package
// door/roam has the nodes' part.

// nodeNotices tracks the notices that a node must acknowledge. Server.expireSessions ends the session of a node that
// has one pending and stays silent for LockLease.
type nodeNotices struct {
	pendingNotices
	roaming atomic.Bool // the node serves clients that may switch nodes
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
				ack, err := s.notices.notifyAndWait(ctx, s, message.NoticeArrived, func(noticeID uint64) message.Message {
					return &message.Arrive{Arrival: a, NoticeID: noticeID}
				})
				if ack.MultiConnElsewhere {
					shared.Store(true)
				}
				return err
			})
		}
	}
	err := all.Wait()
	return shared.Load(), err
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
