package nlm

import (
	"context"
	"errors"
	"hash/maphash"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nlm"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
)

// call is the state of one NLM call.
type call struct {
	context.Context
	d   *Door
	r   *oncrpc.Request
	sum uint64 // hash of the arguments, for the duplicate request cache
	// unauthorized means that the export does not admit the client.
	unauthorized bool
}

// procedure is an entry of the dispatch table. run returns the encoded results, which are ignored if the
// arguments were malformed.
type procedure struct {
	run func(c *call) []byte
	res uint32 // for a _MSG procedure, the _RES procedure that delivers the results; otherwise 0
}

// procedures returns the dispatch table. Messages that only clients should receive are ignored.
func procedures() [nlm.ProcFreeAll + 1]procedure {
	return [...]procedure{
		nlm.ProcTest:       {run: (*call).test},
		nlm.ProcLock:       {run: (*call).lock},
		nlm.ProcCancel:     {run: (*call).cancel},
		nlm.ProcUnlock:     {run: (*call).unlock},
		nlm.ProcGranted:    {run: (*call).granted},
		nlm.ProcTestMsg:    {run: (*call).test, res: nlm.ProcTestRes},
		nlm.ProcLockMsg:    {run: (*call).lock, res: nlm.ProcLockRes},
		nlm.ProcCancelMsg:  {run: (*call).cancel, res: nlm.ProcCancelRes},
		nlm.ProcUnlockMsg:  {run: (*call).unlock, res: nlm.ProcUnlockRes},
		nlm.ProcGrantedMsg: {run: (*call).ignore},
		nlm.ProcTestRes:    {run: (*call).ignore},
		nlm.ProcLockRes:    {run: (*call).ignore},
		nlm.ProcCancelRes:  {run: (*call).ignore},
		nlm.ProcUnlockRes:  {run: (*call).ignore},
		nlm.ProcGrantedRes: {run: (*call).grantedRes},
		nlm.ProcNotify:     {run: (*call).monitorCallback},
		nlm.ProcShare:      {run: (*call).share},
		nlm.ProcUnshare:    {run: (*call).unshare},
		nlm.ProcNMLock:     {run: (*call).lock},
		nlm.ProcFreeAll:    {run: (*call).freeAll},
	}
}

var table = procedures()

// serve dispatches a call of the NLM program, version 1, 3 or 4.
func (d *Door) serve(ctx context.Context, r *oncrpc.Request) rpcmsg.AcceptStat {
	if r.Version == 2 || r.Procedure >= uint32(len(table)) || table[r.Procedure].run == nil ||
		r.Procedure >= nlm.ProcShare && r.Version < nlm.Version3 {
		return rpcmsg.ProcUnavail
	}
	p := &table[r.Procedure]
	c := &call{Context: ctx, d: d, r: r, sum: maphash.Bytes(d.seed, r.Args.Rest())}
	results := p.run(c)
	if r.Args.End() != nil {
		return rpcmsg.GarbageArgs
	}
	if p.res == 0 {
		r.Results = append(r.Results, results...)
		return rpcmsg.Success
	}
	if !c.unauthorized { // its source address may be spoofed
		d.sendAsyncReply(peerOf(r), p.res, results)
	}
	return rpcmsg.Success
}

// sendAsyncReply delivers results in a _RES call, in the background. It tries once, and drops the reply if
// too many are pending: the client will retransmit.
func (d *Door) sendAsyncReply(to peer, procedure uint32, results []byte) {
	select {
	case d.asyncReplies <- struct{}{}:
	default:
		return
	}
	if !d.spawn(func() {
		defer func() { <-d.asyncReplies }()
		if _, err := d.call(d.ctx, to, procedure, results); err != nil && d.ctx.Err() == nil {
			d.o.Log.Info("nlm: cannot deliver a reply to the client", "client", to.addr, "err", err)
		}
	}) {
		<-d.asyncReplies
	}
}

// malformed reports whether decoding the arguments has failed.
func (c *call) malformed() bool { return c.r.Args.End() != nil }

// res encodes an nlm_res.
func (c *call) res(cookie []byte, s nlm.Stat) []byte {
	r := nlm.Res{Cookie: cookie, Stat: s.In(c.r.Version)}
	return r.Append(nil)
}

// statOf maps an error to an NLM status.
func statOf(err error) nlm.Stat {
	if err == nil {
		return nlm.Granted
	}
	if errors.Is(err, vfs.ErrShareDenied) {
		return nlm.Denied
	}
	if errors.Is(err, vfs.ErrGrace) { // an NFSv4 client's grace period
		return nlm.GracePeriod
	}
	switch fsapi.KindOf(err) {
	case fsapi.WouldBlock:
		return nlm.Denied
	case fsapi.Deadlock:
		return nlm.Deadlock
	case fsapi.Stale, fsapi.BadHandle, fsapi.NotExist:
		return nlm.StaleHandle
	case fsapi.ReadOnly:
		return nlm.ReadOnly
	case fsapi.Closed: // the volume is moving or the server is stopping: only this status makes the client retry
		return nlm.GracePeriod
	case fsapi.Interrupted, fsapi.TimedOut:
		return nlm.NoLocks
	}
	return nlm.Failed
}

func (c *call) ignore() []byte {
	c.r.Args = oncrpc.Request{}.Args
	return nil
}

// granted rejects NLM_GRANTED, because the server never waits for a lock as a client.
func (c *call) granted() []byte {
	a := nlm.ReadTest(&c.r.Args, c.r.Version)
	return c.res(a.Cookie, nlm.Denied)
}

// grantedRes handles NLM_GRANTED_RES, the response to NLM_GRANTED_MSG.
func (c *call) grantedRes() []byte {
	if r := nlm.ReadRes(&c.r.Args); !c.malformed() {
		c.d.grants.deliver(c.r.Client.Addr(), r)
	}
	return nil
}

func (c *call) freeAll() []byte {
	if n := nlm.ReadNotify(&c.r.Args); !c.malformed() {
		c.d.hostRestarted(c.r.Client.Addr(), n.Name, 0)
	}
	return nil
}
