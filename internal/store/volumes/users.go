package volumes

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/vfs"
)

// RefuseUsers checks that the volume's clients can follow it to group to. It returns fsapi.Busy if a session, lock
// or record of lost writes cannot move, and fsapi.WouldBlock for an obstacle that is usually temporary.
func (v *Volume) RefuseUsers(ctx context.Context, srv *session.Server, to uint32) error {
	if err := v.Local.CheckIntact(ctx); err != nil { // the record would stay behind
		return fsapi.Errorf(fsapi.Busy, "%s", err.Error())
	}
	for _, c := range srv.MoveCandidates(ctx, v.ID) {
		switch {
		case c.IsNode || strings.HasPrefix(c.Host, DoorsHost):
			if slices.Contains(c.UnlinkedOpenBy, "9p") { // NFS keeps deleted files open for a while without a user
				return fsapi.Errorf(fsapi.WouldBlock,
					"a program has a deleted file open by 9P, which cannot go along: 'strake status' shows the clients, and 'lsof +L1' there the program")
			}
		case !c.CanFollowMove:
			return fsapi.Errorf(fsapi.Busy,
				"the volume is mounted at %s of %s by an older version, which cannot follow it: unmount it until it has moved", c.Dir, c.Host)
		case len(c.UnlinkedOpenBy) > 0:
			return fsapi.Errorf(fsapi.WouldBlock,
				"a program has a deleted file open at %s of %s, which cannot go along: 'lsof +L1' there shows it", c.Dir, c.Host)
		}
	}
	if v.Local.Locks().HasReservations() {
		return fsapi.Errorf(fsapi.WouldBlock, "a server was restarted, and NFS clients may still reclaim their locks")
	}
	for ino, locks := range v.Local.Locks().Held() {
		for i := range locks {
			if !v.Local.Migrating() && srv.IsAway(locks[i].Owner) { // it would miss the grace period
				return fsapi.Errorf(fsapi.WouldBlock, "the mount %s has locks and does not answer: 'strake lock release' frees them if it is gone", srv.LockHolder(locks[i].Owner))
			}
			if by := srv.LockHolder(locks[i].Owner); by == "" || !SessionMoves(by, to) {
				path, _ := vfs.PathOf(ctx, v.Local, ino) // it may have none
				return fsapi.Errorf(fsapi.Busy, "a client of NFS, 9P, WebDAV or NBD has locked %s, and would lose the lock: 'strake lock list' shows all", path)
			}
		}
	}
	return v.refuseClaims(ctx)
}

// refuseClaims refuses a move while the leader's own NFS door has share reservations or delegations, because that
// door has no session in which they could move. It recalls the delegations.
func (v *Volume) refuseClaims(ctx context.Context) (err error) {
	for _, c := range v.Local.NFSClients().Claims() {
		switch {
		case c.Host != 0:
		case c.Deny != 0:
			path, _ := vfs.PathOf(ctx, v.Local, c.Ino) // it may have none
			return fsapi.Errorf(fsapi.Busy, "the NFS client %s has a share reservation of %s, and would lose it: 'strake lock list' shows all",
				c.ClientName, path)
		default:
			c.Recall()
			err = fsapi.Errorf(fsapi.WouldBlock, "the NFS client %s has not returned its delegations yet", c.ClientName)
		}
	}
	return err
}

// DoorsHost is the prefix of the host names under which the first group's leader opens sessions in other groups.
const DoorsHost = session.RelayHostPrefix

// ErrMoving refuses changes during the last step of a move. Doors tell their clients to try again.
var ErrMoving = fsapi.Errorf(fsapi.Closed, "this volume is moving to another group: try again in some seconds")

// SessionMoves reports whether the session of a host moves with its volume to a group.
func SessionMoves(host string, to uint32) bool { return to != 0 || !strings.HasPrefix(host, DoorsHost) }

// Halt freezes a volume for its move to a group, at a moment when all its users can follow. srv may be nil.
func (v *Volume) Halt(ctx context.Context, srv *session.Server, to uint32, freeze func() error) error {
	if srv == nil || v.Local.Migrating() {
		return freeze()
	}
	return srv.Halt(ctx, v.ForSession(v.Name()), func() error {
		if err := v.RefuseUsers(ctx, srv, to); err != nil {
			return err
		}
		return freeze()
	})
}

// IgnoreNotExist turns fsapi.NotExist into nil, for a deletion that may be repeated.
func IgnoreNotExist(err error) error {
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}
