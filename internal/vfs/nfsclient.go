package vfs

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Clients of NFSv4 hold locks, share reservations and delegations that must outlast their door: when it is lost, they
// reclaim them at the next one (RFC 8881, 8.4.2). This file has what such a door needs of a volume's lock service.

// HostID names a door that serves such clients. It is the same after a restart: the number of a cluster node, or 0 for the
// door of a single server or of the leader.
type HostID uint32

// Enrollment registers an NFSv4 client with a volume's lock service, like a server's client record on stable storage.
type Enrollment struct {
	Client fsapi.ClientID
	Host   HostID
	// BootVerifier differs after each restart of the client, which then reclaims nothing.
	BootVerifier uint64
	// FormerHosts are other doors that the client has left for this one.
	FormerHosts []HostID
	// Session is the fsapi.Call.Session of the door's calls; package door/session sets it. Calls of the client through
	// another door recall its delegations, as it has another cache there.
	Session fsapi.SessionID
	// Recovering says that the client has not finished reclaiming. If it has no right to reclaim now, it gets none by a
	// further restart either, until ReclaimComplete.
	Recovering bool
	// Name is the client's address, for people.
	Name string
	// Grace is how long the client has to reclaim after its door was lost.
	Grace time.Duration
	// OnConflict is called when another client waits for, or was refused because of, a lock, share reservation or
	// delegation that this one has of an inode. It must not block. It may be called concurrently and repeatedly.
	OnConflict func(ino fsapi.Ino)
	// Evict is called when the client has switched to another door, or the volume has revoked all its state. The NFSClient is
	// unusable then. Evict returns when the door has released the client's locks in this volume. It may call the FS.
	Evict func()
	// CancelCalls is called before Evict if others may have the client's locks already, as its door's session has ended. It cancels the
	// contexts of the client's calls, those to come included. It must return at once, and not call the FS. It may be nil.
	CancelCalls func()
}

// Enroller is a volume that keeps the state of NFSv4 clients.
type Enroller interface {
	// Enroll stores a record of the client, and returns when that is durable. From then on, the loss of the door or of
	// the server starts a grace period for the client. It replaces the client's records at Host and FormerHosts, after
	// their doors have evicted it; the client may then reclaim what it had there. It returns fsapi.NotSupported if the
	// leader runs an earlier release.
	Enroll(ctx context.Context, e Enrollment) (NFSClient, error)
	// ReclaimComplete ends the grace periods of the client's records at Host and FormerHosts, in all volumes of the store, and
	// deletes those that Enroll has not replaced. It returns when that is durable. It ignores the callbacks of e.
	ReclaimComplete(ctx context.Context, e Enrollment) error
}

// Claim is a client's share reservation and delegation of one regular file. The zero Claim has neither.
type Claim struct {
	// Deny is its share reservation: the ways in which others may not open the file, of OpenRead and OpenWrite.
	Deny OpenFlags
	// Delegation is LockRead if nobody else changes the file, and LockWrite if nobody else opens it either.
	Delegation LockType
}

// NFSClient is an enrolled client in one volume. It takes byte-range locks through files that it has opened with its
// fsapi.Cred.Client. Safe for concurrent use.
type NFSClient interface {
	// Reclaiming reports whether the client may reclaim: nobody can have got what it had before Enroll. It is false after
	// ReclaimComplete, and after Enrollment.Grace.
	Reclaiming() bool
	// Claim replaces the client's claim of a file, without waiting for other clients. A claim that adds nothing always
	// succeeds. Otherwise it returns
	//
	//   - ErrShareDenied if the file is open in a way that Deny forbids;
	//   - fsapi.WouldBlock if others use the file, so that it cannot be delegated;
	//   - ErrRecalling if Deny must wait for another client's delegation;
	//   - ErrGrace during a grace period, unless reclaim is set.
	//
	// Only other claims can refuse a reclaim. If others merely have the file open, it is granted and OnConflict is called.
	Claim(ctx context.Context, ino fsapi.Ino, c Claim, reclaim bool) error
	// Withdraw deletes the record, and then releases the claims. A door that takes byte-range locks from a client releases
	// them afterwards: else the client could reclaim them after a crash, although another has had them.
	Withdraw(ctx context.Context) error
	// Abandon starts the client's grace period, and then releases the claims. A door that stops calls it before it releases
	// the client's byte-range locks.
	Abandon()
}

// Errors of the lock service. errors.Is finds them through a session, too.
var (
	// ErrShareDenied refuses to open or resize a file against another client's Claim.Deny, and the reverse.
	ErrShareDenied = fsapi.Codef(fsapi.Busy, fsapi.CodeShareDenied, "the file is in use: a share reservation forbids this access")
	// ErrGrace refuses a new lock or claim while clients may still reclaim theirs.
	ErrGrace = fsapi.Codef(fsapi.WouldBlock, fsapi.CodeGrace, "the server was restarted: locks are reserved for their previous owners")
	// ErrNoGrace refuses a reclaim that comes after the client's grace period.
	ErrNoGrace = fsapi.Codef(fsapi.Stale, fsapi.CodeNoGrace, "the time to reclaim locks has passed")
	// ErrRecalling refuses a call whose fsapi.Cred.NoWait is set, while a delegation is recalled. The call had no effect.
	ErrRecalling = fsapi.Codef(fsapi.WouldBlock, fsapi.CodeRecalling, "a delegation of the file is being recalled")
)

// Enroll calls Enroller.Enroll. It returns fsapi.NotSupported if fs is no Enroller.
func Enroll(ctx context.Context, fs FS, e Enrollment) (NFSClient, error) {
	if to, ok := fs.(Enroller); ok {
		return to.Enroll(ctx, e)
	}
	return nil, fsapi.Errorf(fsapi.NotSupported, "this volume keeps no locks for clients of NFSv4")
}

// ReclaimComplete is Enroller.ReclaimComplete. It does nothing if fs is no Enroller.
func ReclaimComplete(ctx context.Context, fs FS, e Enrollment) error {
	if to, ok := fs.(Enroller); ok {
		return to.ReclaimComplete(ctx, e)
	}
	return nil
}
