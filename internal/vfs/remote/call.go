package remote

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// call makes an idempotent call, and resends it whenever the connection is lost.
func (fs *FS) call(ctx context.Context, op uint16, q, a message.Message) error {
	_, err := fs.callInto(ctx, op, q, a, nil)
	return err
}

// callInto is call for a reply with data. It returns the number of bytes put into into.
func (fs *FS) callInto(ctx context.Context, op uint16, q, a message.Message, into []byte) (int, error) {
	if !bypassesBacklog(op) && !isPrefetch(q) {
		if err := fs.dirLease.flushAll(ctx); err != nil {
			return 0, err
		}
	}
	head, wait := message.Marshal(q), deadlineOf(ctx, fs)
	for l := (*link)(nil); ; {
		var err error
		if l, err = fs.awaitTurn(ctx, l, wait); err != nil {
			return 0, err
		}
		if err := contextError(ctx); err != nil {
			return 0, err
		}
		sentAt := fs.o.SinceBoot()
		reply, n, err := l.connFor(op).Call(message.EncodeRetries(ctx), op, head, nil, into)
		if errors.Is(err, rpc.ErrBroken) {
			continue
		}
		if err != nil {
			return 0, err
		}
		if l.connFor(op) == l.control {
			fs.cache.extendLease(sentAt)
		}
		return n, fs.idMap.Load().decode(reply, a)
	}
}

// isPrefetch reports whether a call only fills the cache, which is not asked about inodes with deferred changes.
func isPrefetch(q message.Message) bool {
	list, ok := q.(*message.ReadDir)
	return ok && list.Prefetch
}

// contextError returns an error if ctx has ended. Such a call is not sent: its reply would race with the cancellation.
func contextError(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return fsapi.Wrap(fsapi.KindOf(err), err, "wait for the server")
	}
	return nil
}

// slotTable hands out slots, as in NFSv4.1. The server recognizes a retransmission by its slot and sequence number.
type slotTable struct {
	mu    sync.Mutex
	free  []*slot // guarded by mu
	count uint32  // guarded by mu
}

type slot struct {
	id  uint32
	seq uint64 // of the newest call
}

func (s *slotTable) acquire() *slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.free); n > 0 {
		sl := s.free[n-1]
		s.free = s.free[:n-1]
		return sl
	}
	s.count++
	return &slot{id: s.count}
}

// busy reports whether a call is under way.
func (s *slotTable) busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return int(s.count) > len(s.free)
}

func (s *slotTable) release(sl *slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, sl)
}

// request is a message with a head.
type request interface {
	message.Message
	Header() *message.Head
}

// callOnce makes a call that the server executes at most once.
func (fs *FS) callOnce(ctx context.Context, op uint16, q request, a message.Message) error {
	_, err := fs.execute(ctx, &onceCall{op: op, req: q, reply: a})
	return err
}

// execute runs an at-most-once call. If ctx ends while the outcome is unknown, it is resolved in the background, and
// resolved is closed after o.onResolved has run. Otherwise resolved is nil.
func (fs *FS) execute(ctx context.Context, o *onceCall) (resolved <-chan struct{}, err error) {
	o.direct = fs.dirLease.beginDirect(o.req)
	defer fs.dirLease.endDirect(o.direct)
	if !bypassesBacklog(o.op) {
		if err := fs.dirLease.flushAll(ctx); err != nil {
			return nil, err
		}
	}
	if o.changesMetadata() {
		if err := fs.abandoned.wait(ctx, fs); err != nil {
			return nil, err
		}
	}
	s := fs.slots.acquire()
	s.seq++
	*o.req.Header() = message.Head{Slot: s.id, Seq: s.seq}
	o.fs, o.pid = fs, vfs.CallerOf(ctx).Pid
	o.session = vfs.SessionFence(ctx)
	err = o.resolve(ctx)
	if !o.unresolved {
		fs.slots.release(s)
		return nil, err
	}
	if len(o.data) > 0 { // it belongs to the caller
		o.data = append([]byte(nil), o.data...)
	}
	o.into = make([]byte, len(o.into))           // so does this
	o.onReply, o.abandoned = o.onLateReply, true // its caller has given up
	done := make(chan struct{})
	if o.changesMetadata() {
		fs.abandoned.add(done)
	}
	fs.running.Go(func() {
		defer close(done)
		err := o.resolve(fs.ctx)
		for o.unresolved && fs.ctx.Err() == nil { // the server refuses us for now
			_ = clock.Sleep(fs.ctx, fs.o.Clock, maxBackoff)
			err = o.resolve(fs.ctx)
		}
		if o.onResolved != nil {
			o.onResolved(err == nil)
		}
		fs.slots.release(s)
	})
	return done, err
}

// abandonedCalls are cancelled changes of names and attributes whose outcome is unknown. The server
// may still apply them, so later changes wait: a cancelled removal must not hit a file that got
// the name since. Safe for concurrent use.
type abandonedCalls struct {
	mu  sync.Mutex
	all []<-chan struct{} // closed when it is known; guarded by mu
}

func (c *abandonedCalls) add(resolved <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.all = append(c.all, resolved)
}

// wait returns when the outcome of every abandoned call is known, or the caller stops waiting.
func (c *abandonedCalls) wait(ctx context.Context, fs *FS) error {
	for p := deadlineOf(ctx, fs); ; {
		c.mu.Lock()
		c.pruneLocked()
		if len(c.all) == 0 {
			c.mu.Unlock()
			return nil
		}
		first := c.all[0]
		c.mu.Unlock()
		if err := p.check(); err != nil {
			return err
		}
		if err := fs.waitOrPoll(ctx, first); err != nil {
			return err
		}
	}
}

// count is the number of calls whose outcome is still unknown.
func (c *abandonedCalls) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pruneLocked()
	return len(c.all)
}

// pruneLocked forgets the calls whose outcome is known. REQUIRES c.mu.
func (c *abandonedCalls) pruneLocked() {
	c.all = slices.DeleteFunc(c.all, func(resolved <-chan struct{}) bool {
		return chans.IsClosed(resolved)
	})
}

// changesMetadata reports whether the call changes names or attributes. inode.beginWrite orders data changes.
func (o *onceCall) changesMetadata() bool {
	switch o.op {
	case message.OpWrite, message.OpTruncate, message.OpAllocate, message.OpCopyRange:
		return false
	}
	return mutatingOps[o.op]
}

// isRepeatable reports whether a new session may repeat the call: it changes nothing, or sets a mode or an owner for a
// caller who still waits. Editors and cp ignore the failure of those, and would report a file with the wrong rights as saved.
func (o *onceCall) isRepeatable() bool {
	switch q := o.req.(type) {
	case *message.Open:
		return q.Flags&vfs.OpenTrunc == 0
	case *message.Setattr:
		// A handle that could not be reopened may mean that another file has the inode number now.
		stale := slices.ContainsFunc(o.fs.handlesOf(q.Ino), func(f *file) bool { return f.fatalErr.Load() != nil })
		return setsOnlyRights(q.Set) && !stale && !o.abandoned && !o.fs.lostLockSince(o.pid, o.lossesAtSend)
	}
	return o.op == message.OpSync || o.op == message.OpSyncDir
}

// onceCall is an at-most-once call. It is resent under the same slot and number until it has a reply, but in another
// session only if isRepeatable says so, and a change never after a lock that it may depend on was lost (D13).
type onceCall struct {
	op       uint16
	req      request
	reply    message.Message
	data     []byte
	into     []byte // receives the data of the reply
	received int    // bytes of it
	// onReply, if set, applies a successful reply to the state that the FS would reclaim. It must not block or make calls.
	onReply func()
	// onLateReply, which may be nil, replaces onReply after the caller has cancelled.
	onLateReply func()
	// onResolved, if set, is called with the outcome of a cancelled call.
	onResolved func(executed bool)
	// precondition, if set, is called before each transmission. It may make calls. Its error ends this one.
	precondition func(context.Context) error
	// uninterruptible ignores cancellation once the call is sent, since the server replies at once.
	uninterruptible bool

	fs           *FS
	direct       *directChange   // nil: the lease need not know of the call
	pid          uint32          // of the calling thread; 0: unknown
	via          *file           // the call is not sent once this handle is unusable; may be nil
	session      fsapi.SessionID // the only one that the call may be made in; 0: any
	brokenLink   *link
	epoch        int    // of the session that it was sent in; 0: it was not sent
	lossesAtSend int    // how many locks the FS had lost when it was sent first
	absences     uint64 // Presence.absences then
	unresolved   bool   // it may have been executed, and there is no reply
	abandoned    bool   // the caller has given up
	cancelledOn  *link  // the link that delivered the cancellation, or nil
}

func errOutcomeUnknown() error {
	return fsapi.Errorf(fsapi.Lost, "the server ended this mount's session after a timeout: it is unknown whether the last change was made")
}

// resolve sends the call until it has a reply, must not be resent, or ctx ends.
func (o *onceCall) resolve(ctx context.Context) error {
	wait := deadlineOf(ctx, o.fs)
	for {
		if o.epoch != 0 {
			wait = nil
		}
		l, err := o.fs.awaitTurn(ctx, o.brokenLink, wait)
		if err != nil {
			return err
		}
		switch {
		case o.session != 0 && o.session != l.session:
			o.unresolved = false
			return vfs.ErrSessionEnded
		case o.epoch == 0 && o.session != 0 && mutatingOps[o.op] && ctx.Err() != nil: // see vfs.Enrollment.CancelCalls
			return contextError(ctx)
		case o.epoch == 0:
			o.lossesAtSend, o.absences = o.fs.locksLost(), o.fs.Presence.absences.Load()
		case (mutatingOps[o.op] || o.op == message.OpOpen) && o.absences != o.fs.Presence.absences.Load(): // days may have passed since its caller saw it fail
			o.unresolved = false
			return vfs.ErrAway
		case l.epoch != o.epoch && o.fs.Unsaved.spooled() && o.isRepeatable():
			o.req.Header().IsRetransmit = false
		case l.epoch != o.epoch:
			o.unresolved = false
			return errOutcomeUnknown()
		case mutatingOps[o.op] && o.fs.lostLockSince(o.pid, o.lossesAtSend):
			o.unresolved = false
			return fsapi.Errorf(fsapi.Lost, "this mount timed out, and another machine may now hold a lock that this program had: it is unknown whether the last change was made")
		}
		if o.precondition != nil {
			if err := o.precondition(ctx); err != nil {
				o.unresolved = o.unresolved && ctx.Err() != nil
				return err
			}
		}
		if o.via != nil {
			if err := o.via.checkUsable(); err != nil {
				o.unresolved = false
				return err
			}
		}
		o.epoch, o.unresolved = l.epoch, true
		if o.abandoned && o.op == message.OpSetLock && o.cancelledOn != l {
			o.cancelLockWait(l)
		}
		switch err := o.send(ctx, l); {
		case errors.Is(err, rpc.ErrBroken):
			o.brokenLink = l
		case err != nil && ctx.Err() != nil && !o.uninterruptible:
			o.cancelledOn = l
			return err
		default:
			o.unresolved = false
			return err
		}
	}
}

// cancelLockWait repeats the cancellation of a blocking lock call on a new link, and keeps a new server from waiting.
func (o *onceCall) cancelLockWait(l *link) {
	o.req.(*message.Lock).Wait = false
	ctx, cancel := context.WithCancel(o.fs.ctx)
	cancel()
	_, _, _ = l.connFor(o.op).Call(ctx, o.op, message.Marshal(o.req), nil, nil) // resolve resends it to get the reply
	o.cancelledOn = l
}

func (o *onceCall) transmit(ctx context.Context, l *link) (reply []byte, got int, err error) {
	if q, ok := o.req.(*message.Batch); ok && !q.IsRetransmit && vfs.IsBlind(q.Ops) {
		reply, err = sendBlind(ctx, o.fs, l, q)
		return reply, 0, err
	}
	return l.connFor(o.op).Call(message.EncodeRetries(ctx), o.op, message.Marshal(o.req), o.data, o.into)
}

// send sends the call once. It applies the reply before the link can end, so a reclaim never misses it.
func (o *onceCall) send(ctx context.Context, l *link) error {
	if o.uninterruptible {
		ctx = context.WithoutCancel(ctx)
	}
	if !l.beginCall() {
		return rpc.ErrBroken
	}
	defer l.endCall()
	sentAt := o.fs.o.SinceBoot()
	reply, got, err := o.transmit(ctx, l)
	o.req.Header().IsRetransmit, o.received = true, got
	if err == nil {
		err = o.fs.idMap.Load().decode(reply, o.reply)
	}
	if err != nil {
		return err
	}
	if l.connFor(o.op) == l.control {
		o.fs.cache.extendLease(sentAt)
	}
	if o.fs.testHookReply != nil {
		o.fs.testHookReply(o.op)
	}
	if o.onReply != nil {
		o.onReply()
	}
	return nil
}
