package compound

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/door/nfs/state"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
)

// This file extends exactly-once semantics (RFC 8881, 2.10.6) across timeouts, restarts and failovers.
//
// The reply cache of a session's slots is in memory. Each non-idempotent change therefore also carries a
// fsapi.RequestID, which the volume stores atomically with the change. If the volume sees that ID again, it
// returns the stored result instead of repeating the change.
//
// The ID is derived from the session, slot and sequence ID, so it protects only a retransmission of the same
// request. After NFS4ERR_DELAY, NFS4ERR_GRACE or NFS4ERR_DEADSESSION, the client instead reissues its
// operations as a new request, which the volume cannot recognize. Hence the invariant:
//
//	The client is told to reissue a request only if no attempt at it has made a non-idempotent change.
//
// If that is not certain, the server closes the connection without a reply, which forces a retransmission.
//
// The guarantee has these limits:
//
//   - It lasts only as long as the volume retains the ID: see vfs.FS.CachedResult.
//   - After a restart, it needs a persistent session and a replayable compound. A replay that fails permanently
//     before it finds the stored result, for example on a stale filehandle, counts as not executed.
//   - Setting an ACL, or the owner of a new file, is a separate step without an ID, which a retransmission repeats.

// execState records whether a request has made a non-idempotent change. An attempt starts in one of the first
// three states. The only transition is to execChanged, in execOnceWithAttr.
//
//	state            next change  NFS4ERR_DELAY  NFS4ERR_GRACE  any other outcome
//	execUnchanged    executed     sent           sent           sent
//	execRetried      executed     disconnect     sent           sent
//	execUnconfirmed  looked up    disconnect     DEADSESSION    DEADSESSION
//	execChanged      executed     disconnect     disconnect     sent
type execState uint8

const (
	// execUnchanged is the first attempt on a live session, before any change.
	execUnchanged execState = iota
	// execRetried is a retransmission on a live session. An earlier attempt was aborted, possibly after a change.
	execRetried
	// execUnconfirmed is a request on a dead session, which the previous server may or may not have executed.
	execUnconfirmed
	// execChanged means that a change has succeeded, was found in the volume, or has an unknown outcome.
	execChanged
)

// nextRequestID returns the ID for the compound's next non-idempotent change. A retransmission yields the same
// IDs in the same order. Volumes store them, so the encoding must not change.
func (c *compound) nextRequestID() fsapi.RequestID {
	a := c.sequence
	id := fsapi.RequestID{
		Slot: string(append(a.Session[:], byte(a.Slot), byte(c.numRequestIDs))),
		ID:   string(binary.BigEndian.AppendUint64(nil, uint64(a.Sequence)<<32|uint64(c.checksum))),
	}
	c.numRequestIDs++
	return id
}

// execOnceWithAttr calls change with a copy of t whose credentials carry the next request ID. In state
// execUnconfirmed it only looks up the stored result, and fails if there is none.
func execOnceWithAttr(c *compound, t *fsal.Target, change func(t *fsal.Target) (fsapi.Attr, error)) (fsapi.Attr, error) {
	id := c.nextRequestID()
	if c.exec == execUnconfirmed {
		attr, err := t.FS.CachedResult(&c.call, id)
		if err == nil {
			c.exec = execChanged
		}
		return attr, err
	}
	attr, err := change(t.WithRequest(id))
	if err == nil || mayHaveExecuted(c, err) {
		c.exec = execChanged
	}
	return attr, err
}

// execOnce calls execOnceWithAttr for a change that returns no attributes.
func (c *compound) execOnce(t *fsal.Target, change func(t *fsal.Target) error) error {
	_, err := execOnceWithAttr(c, t, func(t *fsal.Target) (fsapi.Attr, error) { return fsapi.Attr{}, change(t) })
	return err
}

// mayHaveExecuted reports whether a change that failed with err may still have taken effect, as after a timeout.
func mayHaveExecuted(c *compound, err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.WouldBlock, fsapi.Busy, fsapi.Conflict: // transient, but the volume has definitely refused
		return false
	}
	return c.isTransient(err)
}

// syncMetadata makes the changes of execOnce durable. It must succeed before the reply is sent (N1).
func (c *compound) syncMetadata(t *fsal.Target) error {
	return c.s.o.Layer.SyncMetadata(&c.call, t.Volume)
}

// mustRetransmit reports whether sending the compound's status would break the invariant above. If so, the
// caller must close the connection, and must not advance the slot's sequence ID.
func (c *compound) mustRetransmit() bool {
	switch c.status {
	case nfs4.ErrDelay:
		return c.exec != execUnchanged
	case nfs4.ErrGrace:
		// OPEN can create its file and then be refused its share reservation. A retransmission gets the
		// stored result of the create first, so it is also in execChanged by then.
		return c.exec == execChanged
	}
	return false
}

// inDeadSession reports whether the running compound is a replay, and so has no slot and no client state.
func (c *compound) inDeadSession() bool { return c.sequence != nil && c.slot.Client == nil }

// usesRequestID reports whether the operation makes its first change through execOnce.
func usesRequestID(args nfs4.Args) bool {
	switch a := args.(type) {
	case *nfs4.CreateArgs, *nfs4.LinkArgs, *nfs4.RemoveArgs, *nfs4.RenameArgs, *nfs4.SetXattrArgs, *nfs4.RemoveXattrArgs:
		return true
	case *nfs4.OpenArgs:
		return a.Create
	case *nfs4.SetattrArgs:
		return setattrUsesRequestID(a.Attrs.Mask)
	}
	return false
}

// allowedInReplay reports whether op can run without the client's state.
func allowedInReplay(op nfs4.Op) bool {
	switch op {
	case nfs4.OpCreate, nfs4.OpLink, nfs4.OpRemove, nfs4.OpRename, nfs4.OpSetXattr, nfs4.OpRemoveXattr, nfs4.OpOpen, nfs4.OpSetattr:
		return true
	}
	return isLookupOp(op)
}

// isLookupOp reports whether op only selects a filehandle or reads attributes.
func isLookupOp(op nfs4.Op) bool {
	switch op {
	case nfs4.OpPutFH, nfs4.OpPutRootFH, nfs4.OpSaveFH, nfs4.OpRestoreFH, nfs4.OpGetFH, nfs4.OpLookup, nfs4.OpGetattr, nfs4.OpAccess:
		return true
	}
	return false
}

// replayable reports whether the volume can tell if this compound was executed: its first operation other
// than a lookup must use a request ID.
func (c *compound) replayable() bool {
	if c.sequence.Slot > math.MaxUint8 || c.args.Count > state.MaxOps {
		return false // no server has accepted it, and it would overflow the bytes in nextRequestID
	}
	ops := c.args.Ops[1:]
	first := slices.IndexFunc(ops, func(a nfs4.Args) bool { return !isLookupOp(a.Op()) })
	return first >= 0 && usesRequestID(ops[first])
}

// replay serves a request on a persistent session that this server does not know. If the volume has stored
// the request's first change, the remaining operations run and the client gets the reply that it missed.
// Otherwise it gets NFS4ERR_DEADSESSION, creates a new session and reissues the request.
func (c *compound) replay() {
	a := c.sequence
	c.exec = execUnconfirmed
	c.tooBig = nfs4.ErrRepTooBig
	c.call.Cred.Client = state.ClientOf(a.Session)
	// Echo the client's highest slot, so that it does not start using more slots of the dead session.
	c.succeed(nfs4.OpSequence, &nfs4.SequenceRes{
		Session: a.Session, Sequence: a.Sequence, Slot: a.Slot, HighestSlot: a.HighestSlot, TargetSlot: a.HighestSlot,
	})
	c.run(c.args.Ops[1:])
	switch {
	case c.mustRetransmit():
		_ = c.r.Link.Close()
	case c.exec == execUnconfirmed:
		c.failSequence(nfs4.ErrDeadSession)
	}
}
