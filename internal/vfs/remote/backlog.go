package remote

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// backlog queues the changes that were acknowledged under the directory lease but not yet by the server. They are sent in order,
// one batch at a time. After the reply, a batch's names are durable and its data is in the replay buffer. If a change fails, it
// goes to the spool with all later ones, which may depend on it. All fields but wakeup are guarded by dirLease.mu.
type backlog struct {
	wakeup chan struct{} // capacity 1; wakes the sender

	list       []*deferredChange
	bytes      int                  // the weight of list
	lastSeq    uint64               // number of the newest change
	newest     map[fsapi.Ino]uint64 // number of each inode's newest change in list
	awaitedSeq uint64               // a caller waits for the changes up to this number
	progress   chans.Broadcast      // notified to wake waiting callers

	batch      *message.Deferred // the in-flight prefix of list; nil: none
	batches    uint64            // counts them
	generation uint64            // dirLease.generation when batch was made
}

// deferredChange is a change in the backlog.
type deferredChange struct {
	message.DeferredChange
	since    time.Duration     // by Options.SinceBoot
	inoRange *message.InoRange // contains the number of a new inode
	file     *file             // that it opens; nil: none
	closed   bool              // file was closed
	inode    *inode            // of write
	write    *pendingWrite     // nil: it changes no data
}

func (ch *deferredChange) inos() [4]fsapi.Ino {
	return [...]fsapi.Ino{ch.Ino, ch.Dir, ch.ToDir, ch.Replaced}
}

// weight returns how many bytes the change counts for in the bounds. Replacing a file makes the server wait for its drives.
func (ch *deferredChange) weight() int {
	if ch.Kind == message.DeferReplace {
		return batchBytes / 32
	}
	return len(ch.Bytes)
}

// Bounds of the backlog. A batch uses the control connection, and a recall waits for the whole backlog.
const (
	// batchDelay is for how long changes gather while nobody waits for them.
	batchDelay     = 20 * time.Millisecond
	batchChanges   = 512
	batchBytes     = 512 << 10
	backlogBatches = 4
)

func (b *backlog) init() { b.wakeup, b.newest = make(chan struct{}, 1), map[fsapi.Ino]uint64{} }

func (b *backlog) wake() { chans.Wake(b.wakeup) }

func (b *backlog) wakeWaiters() {
	b.progress.Notify()
}

func (b *backlog) fillsBatches(batches int) bool {
	return len(b.list) >= batches*batchChanges || b.bytes >= batches*batchBytes
}

func (b *backlog) full() bool { return b.fillsBatches(backlogBatches) }

func (b *backlog) hasUpTo(number uint64) bool { return len(b.list) > 0 && b.list[0].Seq <= number }

func (b *backlog) add(ch *deferredChange) {
	b.lastSeq++
	ch.Seq = b.lastSeq
	b.list, b.bytes = append(b.list, ch), b.bytes+ch.weight()
	for _, ino := range ch.inos() {
		if ino != 0 {
			b.newest[ino] = ch.Seq
		}
	}
	if len(b.list) == 1 || b.fillsBatches(1) {
		b.wake()
	}
}

// bypassesBacklog reports whether a call may be sent before the backlog is empty. Calls about one inode use flushInode
// instead.
func bypassesBacklog(op uint16) bool {
	switch op {
	case message.OpRenew, message.OpGrantInos, message.OpCommit, message.OpCommits, message.OpTrimRecords, message.OpClose, message.OpReopen, message.OpBye,
		message.OpLookup, message.OpGetattr, message.OpGetxattr, message.OpXattrs, message.OpParent, message.OpLeaseDir, message.OpOpen, message.OpReadSmall, message.OpFileAttr, message.OpRead, message.OpWrite:
		return true
	}
	return false
}

// flushAll blocks until all earlier deferred changes are applied or handed over.
func (d *dirLease) flushAll(ctx context.Context) error {
	if d.disabled() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.flushLocked(ctx, d.backlog.lastSeq)
}

// flushInode is flushAll for one inode. Later changes of it are not deferred, unless it is a directory.
func (d *dirLease) flushInode(ctx context.Context, ino fsapi.Ino) error {
	if d.disabled() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.files, ino)
	return d.flushLocked(ctx, d.backlog.newest[ino])
}

// flushLocked waits for the changes up to a number. REQUIRES d.mu, which is released meanwhile.
func (d *dirLease) flushLocked(ctx context.Context, number uint64) error {
	b := &d.backlog
	for p := deadlineOf(ctx, d.fs); b.hasUpTo(number); {
		b.awaitedSeq = max(b.awaitedSeq, number)
		b.wake()
		if err := p.check(); err != nil {
			return err
		}
		if err := d.waitLocked(ctx); err != nil {
			return err
		}
	}
	return nil
}

// waitLocked waits for backlog.wakeWaiters, as FS.waitOrPoll does. REQUIRES d.mu, which is released meanwhile.
func (d *dirLease) waitLocked(ctx context.Context) error {
	b := &d.backlog
	progress := b.progress.Next()
	d.mu.Unlock()
	defer d.mu.Lock()
	return d.fs.waitOrPoll(ctx, progress)
}

// pending returns the length of the backlog.
func (d *dirLease) pending() int {
	if d.disabled() {
		return 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.backlog.list)
}

// run sends batches, and gives the lease back when it is idle, until the FS is closed.
func (d *dirLease) run() {
	fs := d.fs
	for lost := (*link)(nil); fs.ctx.Err() == nil; {
		if due, next := d.batchDue(); !due {
			select {
			case <-d.backlog.wakeup:
			case <-next:
			case <-fs.ctx.Done():
			}
			continue
		}
		mayRelease := d.prepareRelease()
		l, err := fs.awaitLink(fs.ctx, lost, nil)
		switch {
		case err != nil: // the server refuses us for now
			_ = clock.Sleep(fs.ctx, fs.o.Clock, maxBackoff)
		case !l.beginCall():
			lost = l
		default:
			if d.sendBatch(l, mayRelease) != nil {
				lost = l
			}
			l.endCall()
		}
	}
}

// prepareRelease reports whether only the release is left to send. It then gives the server the handles of openLeased.
func (d *dirLease) prepareRelease() bool {
	d.mu.Lock()
	due := d.releasePending && len(d.backlog.list) == 0
	d.mu.Unlock()
	if due {
		ctx, cancel := context.WithTimeout(d.fs.ctx, leaseIdle) // a recall may be waiting
		defer cancel()
		forEachParallel(d.fs.cachedOpens.withoutData(), func(g *cachedOpen) {
			_, _ = g.promote(ctx) // the handle's next use tries again
		})
	}
	return due
}

// batchDue reports whether to send a batch now. If not, next fires when to check again; nil: only after a wakeup.
func (d *dirLease) batchDue() (due bool, next <-chan time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b, now := &d.backlog, d.fs.o.SinceBoot()
	if d.held && !d.releasePending && now-d.lastUsed >= leaseIdle {
		d.releaseLocked()
	}
	switch {
	case d.releasePending || b.batch != nil || b.hasUpTo(b.awaitedSeq) || b.fillsBatches(1) || len(b.list) > 0 && now-b.list[0].since >= batchDelay:
		return true, nil
	case len(b.list) > 0:
		return false, d.fs.o.Clock.After(b.list[0].since + batchDelay - now)
	case d.held:
		return false, d.fs.o.Clock.After(d.lastUsed + leaseIdle - now)
	}
	return false, nil
}

// nextBatch returns the in-flight batch for retransmission, or builds a new one.
func (d *dirLease) nextBatch(mayRelease bool) *message.Deferred {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := &d.backlog
	if b.batch != nil {
		b.batch.IsRetransmit = true
		return b.batch
	}
	b.batches++
	q, bytes := &message.Deferred{Head: message.Head{Slot: message.DeferredSlot, Seq: b.batches}}, 0
	for _, ch := range b.list {
		if len(q.Changes) == batchChanges || bytes >= batchBytes {
			break
		}
		if ch.file != nil && !ch.closed {
			ch.Handle = ch.file.handle
		}
		if r := ch.inoRange; r != nil && (len(q.Ranges) == 0 || q.Ranges[len(q.Ranges)-1].First != r.First) {
			q.Ranges = append(q.Ranges, *r)
		}
		q.Changes, bytes = append(q.Changes, ch.DeferredChange), bytes+ch.weight()
	}
	// The release is a batch of its own: once other clients see the changes, they must never be resent.
	q.Release = mayRelease && d.releasePending && len(b.list) == 0
	b.batch, b.generation = q, d.generation
	return q
}

// sendBatch sends a batch and applies the reply. After an error the link is closed, and the batch must be resent.
func (d *dirLease) sendBatch(l *link, mayRelease bool) error {
	q, sentAt := d.nextBatch(mayRelease), d.fs.o.SinceBoot()
	var a message.Applied
	reply, _, err := l.control.Call(d.fs.ctx, message.OpDeferred, message.Marshal(q), nil, nil)
	if err == nil {
		d.fs.cache.extendLease(sentAt)
		err = message.Unmarshal(reply, &a)
	}
	if err != nil && (errors.Is(err, rpc.ErrBroken) || d.fs.ctx.Err() != nil || endsLink(err)) {
		l.close()
		return rpc.ErrBroken
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	b, applied := &d.backlog, min(len(a.Tokens), len(q.Changes))
	for n, ch := range b.list[:applied] {
		d.onAppliedLocked(ch, a.Tokens[n])
	}
	b.list, b.batch = slices.Delete(b.list, 0, applied), nil
	switch {
	case applied < len(q.Changes):
		d.fs.Unsaved.handOverLocked(nil, true, cmp.Or(err, errors.New(a.Failure)))
	case q.Release && b.generation == d.generation:
		d.held, d.releasePending = false, false
	case a.Recall && !d.releasePending:
		d.releaseLocked()
	}
	b.wakeWaiters()
	return nil
}

// endsLink reports whether an error is about the server or the session, and says nothing of the batch.
func endsLink(err error) bool {
	kind := fsapi.KindOf(err)
	return kind == fsapi.Fenced || kind == fsapi.Closed || kind == fsapi.Unauthorized || kind == fsapi.Interrupted
}

// onAppliedLocked records that the server has applied a change. REQUIRES d.mu.
func (d *dirLease) onAppliedLocked(ch *deferredChange, token []byte) {
	if f := ch.file; f != nil {
		f.token = token
		f.inode.setToken(token)
	}
	d.retireLocked(ch, true)
}

// retireLocked forgets a change that was made, or handed over. REQUIRES d.mu.
func (d *dirLease) retireLocked(ch *deferredChange, applied bool) {
	b := &d.backlog
	b.bytes -= ch.weight()
	for _, ino := range ch.inos() {
		if b.newest[ino] == ch.Seq {
			delete(b.newest, ino)
			delete(d.files, ino)
		}
	}
	switch {
	case ch.write != nil:
		i := d.fs.acquireInode(ch.Ino)
		ch.inode.endWrite(ch.write, applied)
		i.release()
	case ch.Kind != message.DeferMake:
		d.fs.cache.invalidate(d.fs.ctx, ch.Ino, afterChange)
		if ch.Replaced != 0 {
			d.fs.cache.invalidate(d.fs.ctx, ch.Replaced, afterChange)
		}
	case ch.file != nil:
		if ch.file.pendingCreate = nil; ch.closed && ch.Handle != 0 {
			d.fs.closeHandle(ch.Handle)
		}
	}
}

// clearBacklogLocked forgets a backlog that was handed over, and releases the lease. The handles of the files that it
// would have created fail with err, since the spool creates those under other numbers. REQUIRES d.mu.
func (d *dirLease) clearBacklogLocked(err error) {
	b := &d.backlog
	d.releaseLocked()
	b.batch = nil
	b.wakeWaiters()
	if len(b.list) == 0 {
		return
	}
	for _, ch := range b.list {
		if ch.file != nil {
			ch.file.fatalErr.Store(&err)
		}
		d.retireLocked(ch, false)
	}
	b.list = nil
	d.fs.cache.invalidate(d.fs.ctx, everyInode, afterMissedChanges)
}

func (d *dirLease) onSessionEnded() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.held = false
	d.releaseLocked()
}

// replay sends the backlog to a restarted server, during its grace period.
func (d *dirLease) replay(l *link) error {
	for d.pending() > 0 {
		if err := d.sendBatch(l, false); err != nil {
			return err
		}
	}
	return nil
}

// shutdown sends the backlog of an FS that is being closed. The error says what is lost.
func (d *dirLease) shutdown(ctx context.Context) error {
	d.release(false)
	err := d.flushAll(ctx)
	if n := d.pending(); err != nil && n > 0 {
		return fsapi.Errorf(fsapi.Lost, "%d changes of files and directories could not be saved on the server: %s", n, err.Error())
	}
	return err
}
