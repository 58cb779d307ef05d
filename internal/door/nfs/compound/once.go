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

// onceWithAttr calls change with a copy of t that names the compound's next fsapi.RequestID. For a dead session it only
// asks whether that was executed.
func onceWithAttr(c *compound, t *fsal.Target, change func(t *fsal.Target) (fsapi.Attr, error)) (attr fsapi.Attr, err error) {
	a := c.sequence
	r := fsapi.RequestID{
		Slot: string(append(a.Session[:], byte(a.Slot), byte(c.requests))),
		ID:   string(binary.BigEndian.AppendUint64(nil, uint64(a.Sequence)<<32|uint64(c.sum))),
	}
	c.requests++
	if c.unproven {
		attr, err = t.FS.CachedResult(&c.call, r)
	} else {
		attr, err = change(t.WithRequest(r))
	}
	c.unproven, c.carried = c.unproven && err != nil, c.carried || err == nil || leavesOpen(c, err)
	return attr, err
}

// once is onceWithAttr for a change without a result.
func (c *compound) once(t *fsal.Target, change func(t *fsal.Target) error) error {
	_, err := onceWithAttr(c, t, func(t *fsal.Target) (fsapi.Attr, error) { return fsapi.Attr{}, change(t) })
	return err
}

// leavesOpen reports whether a change may have been made in spite of its error.
func leavesOpen(c *compound, err error) bool {
	kind := fsapi.KindOf(err)
	return c.delays(err) && kind != fsapi.WouldBlock && kind != fsapi.Busy && kind != fsapi.Conflict
}

// settle makes durable what was done by once (N1).
func (c *compound) settle(t *fsal.Target) error { return c.s.o.Layer.Settle(&c.call, t.Volume) }

// hangUp closes the connection if the reply would have the client make a new request for a change that may have been made, by
// this attempt or an earlier one. The client then repeats the request as it is.
func (c *compound) hangUp() bool {
	earlier := c.turn.Again || c.turn.Client == nil
	// NFS4ERR_GRACE comes after a change when OPEN has made its file, and cannot have its share reservation yet.
	if again := c.status == nfs4.ErrDelay && (c.carried || earlier) || c.status == nfs4.ErrGrace && c.carried; !again {
		return false
	}
	_ = c.r.Link.Close()
	return true
}

// happensOnce reports whether an operation begins with a fsapi.RequestID.
func happensOnce(args nfs4.Args) bool {
	switch a := args.(type) {
	case *nfs4.CreateArgs, *nfs4.LinkArgs, *nfs4.RemoveArgs, *nfs4.RenameArgs, *nfs4.SetXattrArgs, *nfs4.RemoveXattrArgs:
		return true
	case *nfs4.OpenArgs:
		return a.Create
	case *nfs4.SetattrArgs:
		return setsOnce(a.Attrs.Mask)
	}
	return false
}

// replays reports whether an operation can do without the state of a client.
func replays(op nfs4.Op) bool {
	switch op {
	case nfs4.OpCreate, nfs4.OpLink, nfs4.OpRemove, nfs4.OpRename, nfs4.OpSetXattr, nfs4.OpRemoveXattr, nfs4.OpOpen, nfs4.OpSetattr:
		return true
	}
	return onlyLooks(op)
}

func onlyLooks(op nfs4.Op) bool {
	switch op {
	case nfs4.OpPutFH, nfs4.OpPutRootFH, nfs4.OpSaveFH, nfs4.OpRestoreFH, nfs4.OpGetFH, nfs4.OpLookup, nfs4.OpGetattr, nfs4.OpAccess:
		return true
	}
	return false
}

// replayable reports whether the first effect of the compound is a change that happens once.
func (c *compound) replayable() bool {
	ops := c.m.Ops[1:]
	first := slices.IndexFunc(ops, func(a nfs4.Args) bool { return !onlyLooks(a.Op()) })
	return first >= 0 && happensOnce(ops[first]) && c.sequence.Slot <= math.MaxUint8 && c.m.Count <= state.MaxOps
}

// replay answers a request of a dead session as its door would have, if that has carried it out.
func (c *compound) replay() {
	a := c.sequence
	c.unproven, c.tooBig, c.call.Who.Client = true, nfs4.ErrRepTooBig, state.ClientOf(a.Session)
	// Only this request is answered, so nothing is said that would have the client use other slots.
	c.succeed(nfs4.OpSequence, &nfs4.SequenceRes{Session: a.Session, Sequence: a.Sequence, Slot: a.Slot, HighestSlot: a.HighestSlot, TargetSlot: a.HighestSlot})
	if c.run(c.m.Ops[1:]); !c.hangUp() && c.unproven {
		c.restart(nfs4.ErrDeadSession)
	}
}
