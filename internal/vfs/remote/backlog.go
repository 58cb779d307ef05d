package remote

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// backlog is the deferred changes that the server has not answered. One batch is under way at a time. When it is answered, its
// names are durable, and its data is kept like any other. All fields but poke are guarded by dirLease.mu.
type backlog struct {
	poke chan struct{} // of one: the sender is to look

	list   []*deferred
	bytes  int                  // of data in list
	last   uint64               // number of the newest change
	newest map[fsapi.Ino]uint64 // number of the newest change in list, by the inodes that it is about
	urgent uint64               // somebody waits for the changes up to this number
	moved  chan struct{}        // closed when something has happened that callers may wait for; nil: none waits

	batch   *message.Deferred // the beginning of list, as it was sent; nil: none is under way
	batches uint64            // counts them
	stops   uint64            // dirLease.stops when batch was made

	lost       map[fsapi.Ino]error // files and directories whose next fsync must fail (D6)
	damaged    map[fsapi.Ino]error // those files of lost that lack writes, until a rename or link has failed for that
	unreported error               // a loss that Syncfs or Close must report
}

// deferred is a change in the backlog.
type deferred struct {
	message.DeferredChange
	since   time.Duration     // by Options.Awake
	numbers *message.InoRange // that has the number of a new inode
	file    *file             // that it opens; nil: none
	closed  bool              // file was closed
	inode   *inode            // of kept
	kept    *kept             // nil: it changes no data
}

func (ch *deferred) inos() [3]fsapi.Ino { return [...]fsapi.Ino{ch.Ino, ch.Dir, ch.ToDir} }

// Bounds of the backlog. A batch travels over the control connection, and others wait for a whole backlog at a recall.
const (
	// batchDelay is for how long changes gather while nobody waits for them.
	batchDelay     = 20 * time.Millisecond
	batchChanges   = 512
	batchBytes     = 512 << 10
	backlogBatches = 4
	// maxLost bounds backlog.lost. Beyond it older losses are reported by Syncfs and Close only.
	maxLost = 1 << 16
)

func (b *backlog) init() {
	b.poke, b.newest, b.lost = make(chan struct{}, 1), map[fsapi.Ino]uint64{}, map[fsapi.Ino]error{}
	b.damaged = map[fsapi.Ino]error{}
}

func (b *backlog) wake() {
	select {
	case b.poke <- struct{}{}:
	default:
	}
}

// advance wakes the callers of dirLease.waitLocked.
func (b *backlog) advance() {
	if b.moved != nil {
		close(b.moved)
		b.moved = nil
	}
}

// holds reports whether there is enough for so many batches.
func (b *backlog) holds(batches int) bool {
	return len(b.list) >= batches*batchChanges || b.bytes >= batches*batchBytes
}

func (b *backlog) full() bool { return b.holds(backlogBatches) }

// has reports whether a change with at most a number is left.
func (b *backlog) has(number uint64) bool { return len(b.list) > 0 && b.list[0].Number <= number }

func (b *backlog) add(ch *deferred) {
	b.last++
	ch.Number = b.last
	b.list, b.bytes = append(b.list, ch), b.bytes+len(ch.Bytes)
	for _, ino := range ch.inos() {
		if ino != 0 {
			b.newest[ino] = ch.Number
		}
	}
	if len(b.list) == 1 || b.holds(1) {
		b.wake()
	}
}

// independent reports whether a call need not wait for the whole backlog. Those about an inode have waited for its changes.
func independent(op uint16) bool {
	switch op {
	case message.OpRenew, message.OpNumbers, message.OpCommit, message.OpCommits, message.OpTidy, message.OpClose, message.OpReopen, message.OpBye,
		message.OpLookup, message.OpGetattr, message.OpGetxattr, message.OpOpen, message.OpGlance, message.OpFileAttr, message.OpRead, message.OpWrite:
		return true
	}
	return false
}

// drain returns when the server has answered the changes before the call, or they are lost.
func (d *dirLease) drain(ctx context.Context) error {
	if d.off() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.drainLocked(ctx, d.backlog.last)
}

// await is drain for the changes of one inode. No more are deferred after it, unless it is a directory.
func (d *dirLease) await(ctx context.Context, ino fsapi.Ino) error {
	if d.off() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.files, ino)
	return d.drainLocked(ctx, d.backlog.newest[ino])
}

// drainLocked waits for the changes up to a number. REQUIRES d.mu, which is released meanwhile.
func (d *dirLease) drainLocked(ctx context.Context, number uint64) error {
	b := &d.backlog
	for p := deadlineOf(ctx, d.fs); b.has(number); {
		b.urgent = max(b.urgent, number)
		b.wake()
		if err := cmp.Or(p.check(), d.waitLocked(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// waitLocked is FS.await for backlog.advance. REQUIRES d.mu, which is released meanwhile.
func (d *dirLease) waitLocked(ctx context.Context) error {
	b := &d.backlog
	if b.moved == nil {
		b.moved = make(chan struct{})
	}
	moved := b.moved
	d.mu.Unlock()
	defer d.mu.Lock()
	return d.fs.await(ctx, moved)
}

// pending is how many changes are in the backlog. No inode that they change has a number below lowest.
func (d *dirLease) pending() (changes int, lowest fsapi.Ino) {
	if d.off() {
		return 0, 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.backlog.list), d.lowest
}

// run sends batches, and gives the lease back when it is idle, until the FS is closed.
func (d *dirLease) run() {
	fs := d.fs
	for lost := (*link)(nil); fs.ctx.Err() == nil; {
		if due, next := d.due(); !due {
			select {
			case <-d.backlog.poke:
			case <-next:
			case <-fs.ctx.Done():
			}
			continue
		}
		l, err := fs.connected(fs.ctx, lost, nil)
		switch {
		case err != nil: // the server refuses us for now
			_ = clock.Sleep(fs.ctx, fs.o.Clock, lastPause)
		case !l.begin():
			lost = l
		default:
			if d.send(l) != nil {
				lost = l
			}
			l.done()
		}
	}
}

// due reports whether a batch is to be sent. If not, next tells when that may change by itself; nil: it does not.
func (d *dirLease) due() (due bool, next <-chan time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	b, now := &d.backlog, d.fs.o.Awake()
	if d.held && !d.owed && now-d.used >= leaseIdle {
		d.stopLocked()
	}
	switch {
	case d.owed || b.batch != nil || b.has(b.urgent) || b.holds(1) || len(b.list) > 0 && now-b.list[0].since >= batchDelay:
		return true, nil
	case len(b.list) > 0:
		return false, d.fs.o.Clock.After(b.list[0].since + batchDelay - now)
	case d.held:
		return false, d.fs.o.Clock.After(d.used + leaseIdle - now)
	}
	return false, nil
}

// nextBatch is the batch under way, or else a new one.
func (d *dirLease) nextBatch() *message.Deferred {
	d.mu.Lock()
	defer d.mu.Unlock()
	b := &d.backlog
	if b.batch != nil {
		b.batch.Repeat = true
		return b.batch
	}
	b.batches++
	q, bytes := &message.Deferred{Head: message.Head{Slot: message.DeferredSlot, Number: b.batches}}, 0
	for _, ch := range b.list {
		if len(q.Changes) == batchChanges || bytes >= batchBytes {
			break
		}
		if ch.file != nil && !ch.closed {
			ch.Handle = ch.file.handle
		}
		if r := ch.numbers; r != nil && (len(q.Ranges) == 0 || q.Ranges[len(q.Ranges)-1].First != r.First) {
			q.Ranges = append(q.Ranges, *r)
		}
		q.Changes, bytes = append(q.Changes, ch.DeferredChange), bytes+len(ch.Bytes)
	}
	// The lease is given back by a batch of its own: whoever sees the changes must know that they will not be repeated.
	q.Release = d.owed && len(b.list) == 0
	b.batch, b.stops = q, d.stops
	return q
}

// send sends a batch over a link, and notes the answer. After an error the link is lost, and the batch is to be sent again.
func (d *dirLease) send(l *link) error {
	q, asked := d.nextBatch(), d.fs.o.Awake()
	var a message.Applied
	answer, _, err := l.control.Call(d.fs.ctx, message.OpDeferred, message.Marshal(q), nil, nil)
	if err == nil {
		d.fs.cache.extend(asked)
		err = message.Unmarshal(answer, &a)
	}
	if err != nil && (errors.Is(err, rpc.ErrBroken) || d.fs.ctx.Err() != nil || endsLink(err)) {
		l.close()
		return rpc.ErrBroken
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	b, made := &d.backlog, min(len(a.Tickets), len(q.Changes))
	for n, ch := range b.list[:made] {
		d.answeredLocked(ch, a.Tickets[n])
	}
	b.list, b.batch = slices.Delete(b.list, 0, made), nil
	switch {
	case made < len(q.Changes):
		d.loseLocked(cmp.Or(err, errors.New(a.Failure)))
	case q.Release && b.stops == d.stops:
		d.held, d.owed = false, false
	}
	b.advance()
	return nil
}

// endsLink reports whether an error is about the server or the session, and says nothing of the batch.
func endsLink(err error) bool {
	kind := fsapi.KindOf(err)
	return kind == fsapi.Fenced || kind == fsapi.Closed || kind == fsapi.Unauthorized || kind == fsapi.Interrupted
}

// answeredLocked takes in that the server has made a change. REQUIRES d.mu.
func (d *dirLease) answeredLocked(ch *deferred, ticket []byte) {
	if f := ch.file; f != nil {
		f.ticket = ticket
		f.i.setTicket(ticket)
	}
	d.retireLocked(ch, true)
}

// retireLocked forgets a change that was made, or is lost. REQUIRES d.mu.
func (d *dirLease) retireLocked(ch *deferred, made bool) {
	b := &d.backlog
	b.bytes -= len(ch.Bytes)
	for _, ino := range ch.inos() {
		if b.newest[ino] == ch.Number {
			delete(b.newest, ino)
			delete(d.files, ino)
		}
	}
	switch {
	case ch.kept != nil:
		i := d.fs.hold(ch.Ino)
		ch.inode.end(ch.kept, made)
		i.drop()
	case ch.Kind != message.DeferMake:
		d.fs.cache.touch(ch.Ino)
	case ch.file != nil:
		if ch.file.making = nil; ch.closed && ch.Handle != 0 {
			_ = d.fs.release(ch.Handle, false) // it fails only if it waits
		}
	}
}

// loseLocked gives up the backlog and the lease: each change may rest on those before it. REQUIRES d.mu.
func (d *dirLease) loseLocked(cause error) {
	b := &d.backlog
	d.stopLocked()
	b.batch = nil
	b.advance()
	if len(b.list) == 0 {
		return
	}
	err := fsapi.Errorf(fsapi.Lost, "up to %d changes of new files and directories were not synced, and are lost: %s", len(b.list), cause.Error())
	d.fs.o.Log.Error("changes could not be saved", "err", err)
	if b.unreported = err; len(b.lost) > maxLost {
		clear(b.lost)
		clear(b.damaged)
	}
	for _, ch := range b.list {
		if ch.file != nil {
			ch.file.gone.Store(&err)
		}
		if ch.Kind == message.DeferWrite {
			b.damaged[ch.Ino] = err
		}
		for _, ino := range ch.inos() {
			if ino != 0 {
				b.lost[ino] = err
			}
		}
		d.retireLocked(ch, false)
	}
	b.list = nil
	unknown := fsapi.Change{Kind: fsapi.ChangeUnknown}
	d.fs.cache.changed(&unknown, false)
	d.fs.watch.Tell(unknown)
}

// lose gives up the backlog of a session that the server has ended.
func (d *dirLease) lose() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.held = false
	d.loseLocked(errors.New("the server ended this mount's session after a timeout"))
}

// replay sends the backlog to a server that has restarted, before that serves anybody else.
func (d *dirLease) replay(l *link) error {
	for n, _ := d.pending(); n > 0; n, _ = d.pending() {
		if err := d.send(l); err != nil {
			return err
		}
	}
	return nil
}

// report is the loss that the next fsync of a file or directory must report, once.
func (d *dirLease) report(ino fsapi.Ino) error {
	if d.off() {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	err := d.backlog.lost[ino]
	delete(d.backlog.lost, ino)
	delete(d.backlog.damaged, ino)
	return err
}

// intact is drain before a rename or link. It fails, once, if the source has lost writes that no program was told of: the file must
// not take the place of a good one (D2). source is called only after such a loss, and returns 0 if there is no source.
func (d *dirLease) intact(ctx context.Context, source func() fsapi.Ino) error {
	if d.off() {
		return nil
	}
	d.mu.Lock()
	b := &d.backlog
	err := d.drainLocked(ctx, b.last)
	none := len(b.damaged) == 0
	d.mu.Unlock()
	if err != nil || none {
		return err
	}
	ino := source()
	d.mu.Lock()
	defer d.mu.Unlock()
	err = b.damaged[ino]
	delete(b.damaged, ino)
	return err
}

// sync is drain that reports any loss since the last call.
func (d *dirLease) sync(ctx context.Context) error {
	err := d.drain(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		err, d.backlog.unreported = d.backlog.unreported, nil
	}
	return err
}

// leave sends the backlog of an FS that is being closed. The error says what is lost.
func (d *dirLease) leave(ctx context.Context) error {
	d.stop(false)
	err := d.sync(ctx)
	if n, _ := d.pending(); err != nil && n > 0 {
		return fsapi.Errorf(fsapi.Lost, "%d changes of new files and directories could not be saved on the server: %s", n, err.Error())
	}
	return err
}
