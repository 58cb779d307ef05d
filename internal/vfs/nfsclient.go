package vfs

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// NFSv4 clients hold locks, share reservations and delegations that must survive the loss of their door: they
// reclaim them at the next one (RFC 8881, 8.4.2). This file defines the interface between such a door and a volume's
// lock service.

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
	// Recovering means that the client has not finished reclaiming. If it may not reclaim now, another restart before
	// ReclaimComplete does not give it that right.
	Recovering bool
	// Name is the client's address, for people.
	Name string
	// Grace is how long the client has to reclaim after its door was lost.
	Grace time.Duration
	// OnConflict is called when this client's lock, share reservation or delegation of ino blocks or refuses another
	// client. It must not block. It may be called concurrently and repeatedly.
	OnConflict func(ino fsapi.Ino)
	// Evict is called when the client has switched to another door, or the volume has revoked all its state. The NFSClient is
	// unusable then. Evict returns when the door has released the client's locks in this volume. It may call the FS.
	Evict func()
	// CancelCalls is called before Evict if the door's session has ended, so that others may already hold the client's
	// locks. It cancels the contexts of the client's current and future calls. It must return at once, and must not call
	// the FS. It may be nil.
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
	// Deny is the share reservation: the access (OpenRead, OpenWrite) that other clients are denied.
	Deny OpenFlags
	// Delegation is LockRead to exclude changes by other clients, and LockWrite to exclude their opens too.
	Delegation LockType
}

// NFSClient is an enrolled client in one volume. It takes byte-range locks through files that it has opened with its
// fsapi.Cred.Client. Safe for concurrent use.
type NFSClient interface {
	// Reclaiming reports whether the client may reclaim, because no other client can have acquired the state that it
	// held before Enroll. It is false after ReclaimComplete, and once Enrollment.Grace has passed.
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
	// Withdraw deletes the record, and then releases the claims. A door that revokes a client's byte-range locks must
	// call it first. Otherwise the client could reclaim them after a crash, although another has held them since.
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

// ReclaimComplete calls Enroller.ReclaimComplete. It does nothing if fs is not an Enroller.
func ReclaimComplete(ctx context.Context, fs FS, e Enrollment) error {
	if to, ok := fs.(Enroller); ok {
		return to.ReclaimComplete(ctx, e)
	}
	return nil
}
