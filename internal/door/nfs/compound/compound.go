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

// compound is the execution state of one COMPOUND call. Each operation appends its result directly to
// r.Results, and finish then rewrites the reply header with the final status and count. It is not safe for
// concurrent use.
type compound struct {
	s         *Server
	serverCtx context.Context // the RPC server's context, which outlives the client's
	r         *oncrpc.Request
	call      fsal.Call // the context for all calls to volumes
	args      nfs4.Compound

	headerOffset  int         // offset of the COMPOUND reply header in r.Results
	resultsOffset int         // offset of the first operation's result in r.Results
	numResults    int         // results appended so far
	status        nfs4.Status // status of the last result
	maxReply      int         // size limit of the whole reply, in bytes
	tooBig        nfs4.Status // status for a result that exceeds the limit
	fromCache     bool        // r.Results is a complete reply from the slot's reply cache

	sequence      *nfs4.SequenceArgs // nil if the compound does not start with SEQUENCE
	checksum      uint32             // distinguishes a retransmission from a false retry
	slot          state.SlotUse      // its Client is nil unless the session is live on this server
	numRequestIDs int                // request IDs used so far
	exec          execState          // see once.go

	current, saved object // the current and the saved filehandle
	attrEpoch      int    // incremented by each operation that may change attributes; see refresh
}

// object is the value of the current or saved filehandle. It is one of:
//
//   - unset: the zero value;
//   - a file or directory of a volume: Target is set;
//   - a pseudo directory: only pseudo is set;
//   - a volume link (see volumes.go): pseudo and link are set.
type object struct {
	*fsal.Target
	pseudo    string       // path of the pseudo directory, or the link's target
	link      *fsal.Target // the directory that contains the link
	fromRoot  bool         // set by PUTROOTFH
	state     nfs4.StateID // the current or saved stateid
	attrEpoch int          // value of compound.attrEpoch when Target.Attrs was read
}

// serve executes a non-empty compound. It must either start with SEQUENCE, or consist of a single operation
// that needs no session.
func (c *compound) serve() {
	first := c.args.Ops[0]
	switch a, sequenced := first.(*nfs4.SequenceArgs); {
	case sequenced:
		c.serveSequence(a)
	case !first.Op().In(c.args.Minor):
		c.fail(first.Op(), nfs4.ErrOpIllegal)
	case !needsNoSession(first.Op()):
		c.fail(first.Op(), nfs4.ErrOpNotInSession)
	case c.args.Count > 1:
		c.fail(first.Op(), nfs4.ErrNotOnlyOp)
	default:
		c.run(c.args.Ops)
	}
}

func needsNoSession(op nfs4.Op) bool {
	return op == nfs4.OpExchangeID || op == nfs4.OpCreateSession || op == nfs4.OpDestroySession || op == nfs4.OpBindConnToSession ||
		op == nfs4.OpDestroyClientID
}

// checksumBytes is the length of the request prefix that is checksummed to detect false retries.
const checksumBytes = 2 << 10

// serveSequence serves a compound that starts with SEQUENCE. Depending on the session and slot, it executes
// the request, answers it from the reply cache, or replays it for a dead session.
func (c *compound) serveSequence(a *nfs4.SequenceArgs) {
	c.sequence = a
	c.checksum = crc32.Update(c.call.Cred.Uid, crc32.IEEETable, c.args.Body[:min(len(c.args.Body), checksumBytes)])
	var err error
	c.slot, err = c.s.state.Begin(c.serverCtx, state.Sequence{
		SequenceArgs: a, Back: c.r.Back, Size: c.r.Size, Ops: c.args.Count, Checksum: c.checksum,
	})
	recordUnknownSession(c, a.Session, err)
	switch {
	case errors.Is(err, nfs4.ErrDeadSession) && c.replayable():
		c.replay()
	case err != nil:
		c.fail(nfs4.OpSequence, err)
	case c.slot.Cached && len(c.slot.Reply) > 0:
		c.r.Results = append(c.r.Results[:c.headerOffset], c.slot.Reply...)
		c.fromCache = true
	case c.slot.Cached: // the reply was too large to cache
		c.succeed(nfs4.OpSequence, &c.slot.Result)
		if len(c.args.Ops) > 1 {
			c.fail(c.args.Ops[1].Op(), nfs4.ErrRetryUncachedRep)
		}
	default:
		c.serveInSlot()
	}
}

// serveInSlot executes a request that holds its slot, and releases the slot.
func (c *compound) serveInSlot() {
	if c.slot.AfterAbort {
		c.exec = execRetried
	}
	c.call.Context = c.slot.Client.Context()
	c.call.Cred.Client = c.slot.Client.ID()
	c.maxReply, c.tooBig = int(c.slot.Limits.MaxResponse), nfs4.ErrRepTooBig
	if cached := int(c.slot.Limits.MaxCached); c.sequence.CacheThis && cached < c.maxReply {
		c.maxReply, c.tooBig = cached, nfs4.ErrRepTooBigToCache
	}
	c.succeed(nfs4.OpSequence, &c.slot.Result)
	if c.replySpace() < 0 {
		c.failSequence(c.tooBig)
		c.slot.Abort()
		return
	}
	c.run(c.args.Ops[1:])
	if c.mustRetransmit() {
		_ = c.r.Link.Close()
		c.slot.Abort()
		return
	}
	c.finish()
	c.slot.Done(c.r.Results[c.headerOffset:])
}

// run executes ops in order, and stops at the first failure.
func (c *compound) run(ops []nfs4.Args) {
	for i, a := range ops {
		op, at := a.Op(), len(c.r.Results)
		c.r.Results = nfs4.AppendStatus(c.r.Results, op, nfs4.OK)
		err := c.execute(a)
		if err == nil && c.replySpace() < 0 {
			err = c.tooBig
		}
		if err != nil {
			c.r.Results = c.r.Results[:at]
			c.fail(op, err)
			if op == nfs4.OpPutFH {
				c.releaseAfterFailedPutFH(a.(*nfs4.PutFHArgs).Handle, ops[i+1:])
			}
			return
		}
		c.numResults++
	}
}

// replySpace returns how many more bytes fit in the reply. It is negative if the reply is too large.
func (c *compound) replySpace() int { return c.maxReply - (len(c.r.Results) - rpcmsg.MarkSize) }

// reply appends the result body of the current operation.
func (c *compound) reply(res nfs4.Result) { c.r.Results = nfs4.AppendResult(c.r.Results, res) }

func (c *compound) succeed(op nfs4.Op, res nfs4.Result) {
	c.r.Results = nfs4.AppendStatus(c.r.Results, op, nfs4.OK)
	c.reply(res)
	c.numResults++
}

// fail appends an error result, which ends the compound. NFS4ERR_DENIED and a failed SETATTR also have a
// body.
func (c *compound) fail(op nfs4.Op, err error) {
	if !op.In(c.args.Minor) {
		op = nfs4.OpIllegal
	}
	c.status = c.statusOf(op, err)
	c.r.Results = nfs4.AppendStatus(c.r.Results, op, c.status)
	c.numResults++
	if denied, ok := errors.AsType[*state.DeniedError](err); ok {
		c.reply(&denied.By)
	} else if op == nfs4.OpSetattr {
		c.reply(&nfs4.Bitmap{})
	}
}

// failSequence discards all results and replaces them with a failed SEQUENCE.
func (c *compound) failSequence(s nfs4.Status) {
	c.r.Results, c.numResults = c.r.Results[:c.resultsOffset], 0
	c.fail(nfs4.OpSequence, s)
}

// finish rewrites the reply header in place with the final status and the number of results.
func (c *compound) finish() {
	if !c.fromCache {
		_ = nfs4.AppendReplyHeader(c.r.Results[:c.headerOffset], c.status, c.args.Tag, c.numResults)
	}
}

// execute runs one operation, and appends its result body if it succeeds.
func (c *compound) execute(args nfs4.Args) error {
	switch op := args.Op(); {
	case !op.In(c.args.Minor):
		return nfs4.ErrOpIllegal
	case c.inDeadSession() && !allowedInReplay(op):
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
		c.slot.BackchannelCtl(a)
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
		return (&openOp{compound: c, a: a}).run()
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
		return c.slot.Client.Free(&c.call, c.current.stateID(a.State))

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
	return dispatchNoArgs(c, args.Op())
}
