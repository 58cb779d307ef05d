package compound

import (
	"context"
	"errors"
	"hash/crc32"

	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/door/nfs/state"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// compound is one call. It is for one goroutine.
type compound struct {
	s      *Server
	server context.Context // of the RPC server
	r      *oncrpc.Request
	call   fsal.Call // the context of what it asks of volumes
	m      nfs4.Compound

	start     int         // offset of the COMPOUND reply header in r.Results
	body      int         // offset of the first operation's result in r.Results
	results   int         // results appended so far
	status    nfs4.Status // status of the last result
	room      int         // size limit of the whole reply, in bytes
	tooBig    nfs4.Status // status for a result that exceeds the limit
	fromCache bool        // r.Results is a complete reply from the slot's reply cache

	sequence *nfs4.SequenceArgs // nil if the compound does not start with SEQUENCE
	sum      uint32             // distinguishes a retransmission from a false retry
	turn     state.Turn         // its Client is nil unless the session is live on this server
	requests int                // request IDs used so far
	exec     execState          // see once.go

	current, saved object
	changes        int // counts the operations that may have changed attributes
}

// object is what the current or the saved filehandle stands for. The zero value is none.
type object struct {
	*fsal.Target              // nil: it is no file of a volume
	pseudo       string       // the path of a directory that only leads to exports; empty: it is none
	link         *fsal.Target // where set, pseudo is the target of a link to a volume, which is in this directory
	fromRoot     bool         // PUTROOTFH has made it current
	state        nfs4.StateID
	seen         int // compound.changes when Target.Was was read
}

// serve carries out the operations.
func (c *compound) serve() {
	first := c.m.Ops[0]
	switch a, sequenced := first.(*nfs4.SequenceArgs); {
	case sequenced:
		c.sequenced(a)
	case !first.Op().In(c.m.Minor):
		c.fail(first.Op(), nfs4.ErrOpIllegal)
	case !needsNoSession(first.Op()):
		c.fail(first.Op(), nfs4.ErrOpNotInSession)
	case c.m.Count > 1:
		c.fail(first.Op(), nfs4.ErrNotOnlyOp)
	default:
		c.run(c.m.Ops)
	}
}

func needsNoSession(op nfs4.Op) bool {
	return op == nfs4.OpExchangeID || op == nfs4.OpCreateSession || op == nfs4.OpDestroySession || op == nfs4.OpBindConnToSession ||
		op == nfs4.OpDestroyClientID
}

// summed is how many bytes of a request tell it from another one in the same slot.
const summed = 2 << 10

// sequenced serves a compound that begins with SEQUENCE.
func (c *compound) sequenced(a *nfs4.SequenceArgs) {
	c.sequence = a
	c.sum = crc32.Update(c.call.Who.Uid, crc32.IEEETable, c.m.Body[:min(len(c.m.Body), summed)])
	var err error
	c.turn, err = c.s.state.Begin(c.server, state.Sequence{
		SequenceArgs: a, Back: c.r.Back, Size: c.r.Size, Ops: c.m.Count, Sum: c.sum,
	})
	noteStray(c, a.Session, err)
	switch {
	case errors.Is(err, nfs4.ErrDeadSession) && c.replayable():
		c.replay()
	case err != nil:
		c.fail(nfs4.OpSequence, err)
	case c.turn.Retry && len(c.turn.Reply) > 0:
		c.r.Results = append(c.r.Results[:c.start], c.turn.Reply...)
		c.fromCache = true
	case c.turn.Retry:
		c.succeed(nfs4.OpSequence, &c.turn.Result)
		if len(c.m.Ops) > 1 {
			c.fail(c.m.Ops[1].Op(), nfs4.ErrRetryUncachedRep)
		}
	default:
		c.take()
	}
}

// take serves a compound that has got its slot.
func (c *compound) take() {
	if c.turn.Again {
		c.exec = execRetried
	}
	c.call.Context = c.turn.Client.Context()
	c.call.Who.Client = c.turn.Client.ID()
	c.room, c.tooBig = int(c.turn.Limits.MaxResponse), nfs4.ErrRepTooBig
	if cached := int(c.turn.Limits.MaxCached); c.sequence.CacheThis && cached < c.room {
		c.room, c.tooBig = cached, nfs4.ErrRepTooBigToCache
	}
	c.succeed(nfs4.OpSequence, &c.turn.Result)
	if c.left() < 0 {
		c.restart(c.tooBig)
		c.turn.Abort()
		return
	}
	c.run(c.m.Ops[1:])
	if c.mustRetransmit() {
		_ = c.r.Link.Close()
		c.turn.Abort()
		return
	}
	c.finish()
	c.turn.Done(c.r.Results[c.start:])
}

// run carries out operations until one fails.
func (c *compound) run(ops []nfs4.Args) {
	for i, a := range ops {
		op, at := a.Op(), len(c.r.Results)
		c.r.Results = nfs4.AppendStatus(c.r.Results, op, nfs4.OK)
		err := c.do(a)
		if err == nil && c.left() < 0 {
			err = c.tooBig
		}
		if err != nil {
			c.r.Results = c.r.Results[:at]
			c.fail(op, err)
			if op == nfs4.OpPutFH {
				c.releaseAnyway(a.(*nfs4.PutFHArgs).Handle, ops[i+1:])
			}
			return
		}
		c.results++
	}
}

// left is how many more bytes the reply may have.
func (c *compound) left() int { return c.room - (len(c.r.Results) - rpcmsg.MarkSize) }

// reply appends the result of the operation that is under way.
func (c *compound) reply(res nfs4.Result) { c.r.Results = nfs4.AppendResult(c.r.Results, res) }

func (c *compound) succeed(op nfs4.Op, res nfs4.Result) {
	c.r.Results = nfs4.AppendStatus(c.r.Results, op, nfs4.OK)
	c.reply(res)
	c.results++
}

// fail appends the last result.
func (c *compound) fail(op nfs4.Op, err error) {
	if !op.In(c.m.Minor) {
		op = nfs4.OpIllegal
	}
	c.status = c.statusOf(op, err)
	c.r.Results = nfs4.AppendStatus(c.r.Results, op, c.status)
	c.results++
	if denied, ok := errors.AsType[*state.DeniedError](err); ok {
		c.reply(&denied.By)
	} else if op == nfs4.OpSetattr {
		c.reply(&nfs4.Bitmap{})
	}
}

// restart replaces all results by a failure of SEQUENCE.
func (c *compound) restart(s nfs4.Status) {
	c.r.Results, c.results = c.r.Results[:c.body], 0
	c.fail(nfs4.OpSequence, s)
}

// finish completes the header of the reply, unless that came from a slot.
func (c *compound) finish() {
	if !c.fromCache {
		_ = nfs4.AppendReplyHeader(c.r.Results[:c.start], c.status, c.m.Tag, c.results)
	}
}

// do carries out one operation, and appends its result if it succeeds.
func (c *compound) do(args nfs4.Args) error {
	switch op := args.Op(); {
	case !op.In(c.m.Minor):
		return nfs4.ErrOpIllegal
	case c.inDeadSession() && !replays(op):
		return nfs4.ErrDeadSession
	}
	return c.dispatch(args)
}

func (c *compound) dispatch(args nfs4.Args) error {
	switch a := args.(type) {
	case *nfs4.SequenceArgs:
		return nfs4.ErrSequencePos
	case *nfs4.ExchangeIDArgs:
		return exchangeID(c, a)
	case *nfs4.CreateSessionArgs:
		return createSession(c, a)
	case *nfs4.DestroySessionArgs:
		return destroySession(c, a)
	case *nfs4.BindConnToSessionArgs:
		return bindConn(c, a)
	case *nfs4.DestroyClientIDArgs:
		return c.s.state.DestroyClientID(a.Client)
	case *nfs4.BackchannelCtlArgs:
		c.turn.BackchannelCtl(a)
		return nil
	case *nfs4.ReclaimCompleteArgs:
		return reclaimComplete(c, a)

	case *nfs4.PutFHArgs:
		return putFH(c, a.Handle)
	case *nfs4.LookupArgs:
		return lookup(c, a.Name)
	case *nfs4.SecinfoArgs:
		return secinfo(c, lookup(c, a.Name))
	case *nfs4.SecinfoNoNameArgs:
		return secinfoNoName(c, a)
	case *nfs4.ReaddirArgs:
		return readdir(c, a)

	case *nfs4.AccessArgs:
		return access(c, a)
	case *nfs4.GetattrArgs:
		return getattr(c, a)
	case *nfs4.VerifyArgs:
		return verify(c, &a.Attrs, true)
	case *nfs4.NVerifyArgs:
		return verify(c, &a.Attrs, false)
	case *nfs4.SetattrArgs:
		return setattr(c, a)
	case *nfs4.GetXattrArgs:
		return getXattr(c, a)
	case *nfs4.SetXattrArgs:
		return setXattr(c, a)
	case *nfs4.ListXattrsArgs:
		return listXattrs(c, a)
	case *nfs4.RemoveXattrArgs:
		return removeXattr(c, a)

	case *nfs4.CreateArgs:
		return create(c, a)
	case *nfs4.LinkArgs:
		return link(c, a)
	case *nfs4.RemoveArgs:
		return remove(c, a)
	case *nfs4.RenameArgs:
		return rename(c, a)

	case *nfs4.OpenArgs:
		return (&opening{compound: c, a: a}).run()
	case *nfs4.OpenDowngradeArgs:
		return openDowngrade(c, a)
	case *nfs4.CloseArgs:
		return closeFile(c, a)
	case *nfs4.DelegReturnArgs:
		return delegReturn(c, a)
	case *nfs4.LockArgs:
		return lock(c, a)
	case *nfs4.LockTArgs:
		return lockTest(c, a)
	case *nfs4.LockUArgs:
		return unlock(c, a)
	case *nfs4.TestStateIDArgs:
		return testStateIDs(c, a)
	case *nfs4.FreeStateIDArgs:
		return c.turn.Client.Free(&c.call, c.current.stateID(a.State))

	case *nfs4.ReadArgs:
		return read(c, a)
	case *nfs4.WriteArgs:
		return write(c, a)
	case *nfs4.CommitArgs:
		return commit(c, a)
	case *nfs4.SeekArgs:
		return seek(c, a)
	case *nfs4.AllocateArgs:
		return allocate(c, a)
	case *nfs4.DeallocateArgs:
		return deallocate(c, a)
	case *nfs4.CloneArgs:
		return clone(c, a)
	case *nfs4.CopyArgs:
		return copyFile(c, a)
	}
	return bare(c, args.Op())
}
