package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// replayBuffer bounds the memory of the writes that the FS keeps for replay after a server failure. It frees them by
// asking the server to commit them, and never before they are durable or handed over.
type replayBuffer struct {
	limit  int64 // bytes; writers block beyond it, small ones a little later: see headroomFor
	fs     *FS
	wakeup chan struct{} // capacity 1; wakes run

	mu        sync.Mutex
	freed     chans.Broadcast         // guarded by mu
	bytes     int64                   // reserved; guarded by mu
	waiting   int                     // writers in reserve; guarded by mu
	err       error                   // of the last background commit; guarded by mu
	committed []message.CommittedFile // to report to the server; guarded by mu

	sinceTrim int // files committed since the last trimServerRecords; only run uses it
}

// ReplayBudget is a limit that the replay buffers of several FS share. Safe for concurrent use.
type ReplayBudget struct {
	limit int64
	used  atomic.Int64
}

// NewReplayBudget returns a limit in bytes. Each FS may always use 2 MiB, so that none waits for another whose server is
// unreachable.
func NewReplayBudget(limit int64) *ReplayBudget { return &ReplayBudget{limit: limit} }

const guaranteedBytes = 2 << 20

// full reports whether an FS that uses own bytes must wait for n more, with the limit raised by extra. b may be nil.
func (b *ReplayBudget) full(own, n, extra int64) bool {
	return b != nil && own+n > guaranteedBytes && b.used.Load()+n > b.limit+extra
}

// add may be called where b is nil.
func (b *ReplayBudget) add(n int64) {
	if b != nil {
		b.used.Add(n)
	}
}

// Writes are committed when they are commitAge old.
const (
	commitAge          = time.Second
	commitPollInterval = 250 * time.Millisecond
)

func (b *replayBuffer) init(fs *FS) {
	b.fs, b.wakeup = fs, make(chan struct{}, 1)
	b.limit = int64(fs.o.MemoryScale.Buffer(128<<20, 16<<20))
}

// reserve waits for n bytes of space for i. While the buffer is full, it fails if commits fail, if the server is unreachable
// for Options.Timeout, and as waitOrPoll does.
func (b *replayBuffer) reserve(ctx context.Context, i *inode, n int64) error {
	p := deadlineOf(ctx, b.fs)
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.fullLocked(n, 0) {
		b.mu.Unlock()
		extra := b.headroomFor(i, n)
		b.mu.Lock()
		if !b.fullLocked(n, extra) {
			break
		}
		if b.err != nil {
			return b.err
		}
		if !b.fs.linked.Load() {
			if err := p.check(); err != nil {
				return err
			}
		}
		b.waiting++
		b.wake()
		freed := b.freed.Next()
		b.mu.Unlock()
		err := b.fs.waitOrPoll(ctx, freed)
		b.mu.Lock()
		b.waiting--
		if err != nil {
			return err
		}
	}
	b.bytes += n
	b.fs.o.ReplayBudget.add(n)
	return nil
}

// fullLocked reports whether n more bytes exceed a limit by more than extra. REQUIRES b.mu.
func (b *replayBuffer) fullLocked(n, extra int64) bool {
	return b.bytes > 0 && (b.bytes+n > b.limit+extra || b.fs.o.ReplayBudget.full(b.bytes, n, extra))
}

// headroomFor returns by how many bytes a write of n may exceed the limits: an eighth, less twice the file's own
// uncommitted data. A large copy thus blocks while a small commit still fits.
func (b *replayBuffer) headroomFor(i *inode, n int64) int64 {
	i.mu.Lock()
	defer i.mu.Unlock()
	limit := b.limit
	if shared := b.fs.o.ReplayBudget; shared != nil {
		limit = min(limit, shared.limit)
	}
	left := limit/8 - 2*n
	for _, w := range i.uncommitted {
		if left -= 2 * int64(len(w.data)); left <= 0 {
			break
		}
	}
	return max(left, 0)
}

func (b *replayBuffer) releaseAll() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fs.o.ReplayBudget.add(-b.bytes)
	b.bytes = 0
}

func (b *replayBuffer) wake() { chans.Wake(b.wakeup) }

func (b *replayBuffer) release(n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes -= n
	b.fs.o.ReplayBudget.add(-n)
	b.freed.Notify()
}

// noteCommitted records that an inode's writes below a number will not be replayed.
func (b *replayBuffer) noteCommitted(ino fsapi.Ino, below uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.committed = append(b.committed, message.CommittedFile{Ino: ino, Below: below})
}

func (b *replayBuffer) setCommitError(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
	b.freed.Notify()
}

// run commits old writes, or all under memory pressure, until the FS is closed.
func (b *replayBuffer) run() {
	for {
		select {
		case <-b.fs.ctx.Done():
			return
		case <-b.wakeup:
		}
		for b.hasUncommitted() {
			b.setCommitError(b.commit(b.fs.ctx, func(at time.Time) bool { return b.underPressure() || b.fs.o.Clock.Now().Sub(at) >= commitAge }))
			b.reportCommitted()
			select {
			case <-b.fs.ctx.Done():
				return
			case <-b.wakeup:
			case <-b.fs.o.Clock.After(commitPollInterval):
			}
		}
		b.reportCommitted() // of files that their programs have synced
	}
}

// underPressure reports whether writers wait, or may soon have to.
func (b *replayBuffer) underPressure() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting > 0 || b.bytes > b.limit/2 || b.fs.o.ReplayBudget.full(b.bytes, 0, 0)
}

func (b *replayBuffer) hasUncommitted() bool {
	for _, i := range b.fs.allInodes() {
		if !i.oldestUncommitted().IsZero() {
			return true
		}
	}
	return false
}

// commit makes the changes of those files durable whose oldest one is due.
func (b *replayBuffer) commit(ctx context.Context, due func(at time.Time) bool) error {
	return b.commitInodes(ctx, slices.DeleteFunc(b.fs.allInodes(), func(i *inode) bool {
		at := i.oldestUncommitted()
		return at.IsZero() || !due(at)
	}))
}

// commitInodes tries all files, and returns the first error.
func (b *replayBuffer) commitInodes(ctx context.Context, list []*inode) (failed error) {
	var first sync.Once
	forEachParallel(b.commitInBatches(ctx, list), func(i *inode) {
		if err := i.commit(ctx); err != nil {
			first.Do(func() { failed = err })
		}
	})
	return failed
}

const maxFilesPerCommit = 256

// commitInBatches commits many files per call, and returns those that must be committed singly.
func (b *replayBuffer) commitInBatches(ctx context.Context, list []*inode) (left []*inode) {
	for len(list) > 1 && b.fs.cache.enabled() {
		part := list[:min(len(list), maxFilesPerCommit)]
		list = list[len(part):]
		below, inos := make([]uint64, len(part)), make([]fsapi.Ino, len(part))
		startSeq, _ := b.fs.cache.beginFill()
		for n, i := range part {
			below[n], inos[n] = i.ackedBelow(), i.ino
		}
		var a message.Attrs
		if b.fs.call(ctx, message.OpCommits, &message.Inodes{Inos: inos}, &a) != nil {
			return append(left, append(part, list...)...)
		}
		done := make(map[fsapi.Ino]*fsapi.Attr, len(a.List))
		for n := range a.List {
			done[a.List[n].Ino] = &a.List[n]
		}
		for n, i := range part {
			if attr := done[i.ino]; attr != nil {
				i.dropCommitted(below[n])
				b.fs.cache.fillAfterCommit(startSeq, i.ino, attr)
			} else {
				left = append(left, i)
			}
		}
	}
	return append(left, list...)
}

// commitAll commits every write. It returns fsapi.Lost with the amount that is left.
func (b *replayBuffer) commitAll(ctx context.Context) error {
	err := b.commit(ctx, func(time.Time) bool { return true })
	if err == nil {
		return nil
	}
	files, bytes := 0, int64(0)
	for _, i := range b.fs.allInodes() {
		if !i.oldestUncommitted().IsZero() {
			files++
		}
	}
	b.mu.Lock()
	bytes = b.bytes
	b.mu.Unlock()
	if files == 0 && bytes == 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.Lost, "%d files with %d bytes that were written could not be saved on the server: %w", files, bytes, err)
}

// reportCommitted lets the server forget the writes that will not be replayed.
func (b *replayBuffer) reportCommitted() {
	b.mu.Lock()
	done := b.committed
	b.committed = nil
	b.mu.Unlock()
	if len(done) > 0 {
		b.fs.notify(message.NoticeCommitted, &message.Committed{Files: done}) // else it remembers a little longer than it must
	}
	if b.sinceTrim += len(done); b.sinceTrim >= trimEvery {
		b.sinceTrim = 0
		b.trimServerRecords()
	}
}

// trimEvery is the number of committed files between calls of trimServerRecords.
const trimEvery = 1024

// trimServerRecords makes the server delete its stored records of writes that will not be replayed.
func (b *replayBuffer) trimServerRecords() {
	// After an error the next call removes them. An older server keeps them until the session ends.
	_ = b.fs.call(b.fs.ctx, message.OpTrimRecords, &message.Number{N: int64(b.replayFloor())}, &message.Empty{})
}

// replayFloor returns a number below which no write of any file will be resent. It advances all files past the highest
// number so far, so that an idle open file does not hold the next floor down.
func (b *replayBuffer) replayFloor() uint64 {
	fs := b.fs
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for _, i := range fs.inodes {
		i.mu.Lock()
		fs.maxWriteNumber = max(fs.maxWriteNumber, i.nextSeq)
		i.mu.Unlock()
	}
	floor := fs.maxWriteNumber + 1
	for _, i := range fs.inodes {
		i.mu.Lock()
		i.nextSeq = max(i.nextSeq, fs.maxWriteNumber+1)
		floor = min(floor, i.ackedBelowLocked())
		if len(i.uncommitted) > 0 {
			floor = min(floor, i.uncommitted[0].Seq)
		}
		i.mu.Unlock()
	}
	return floor
}

func (fs *FS) allInodes() []*inode {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.Collect(maps.Values(fs.inodes))
}

// resendWrite sends the bytes of a write that a node's staging buffer has lost.
func (b *replayBuffer) resendWrite(m message.WriteID) {
	fs := b.fs
	data, ok := b.findWrite(m)
	head := message.Marshal(&message.Resend{WriteID: m, Missing: !ok})
	for l := (*link)(nil); ; {
		var err error
		if l, err = fs.awaitLink(fs.ctx, l, nil); err != nil {
			return
		}
		if _, _, err = l.connFor(message.OpResend).Call(fs.ctx, message.OpResend, head, data, nil); !errors.Is(err, rpc.ErrBroken) {
			return // an error: the server asks again
		}
	}
}

func (b *replayBuffer) findWrite(m message.WriteID) (data []byte, ok bool) {
	i := findInode(b.fs, m.Ino)
	if i == nil {
		return nil, false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, list := range [][]*pendingWrite{i.uncommitted, i.inFlight} {
		for _, c := range list {
			if c.Seq == m.Seq && c.data != nil {
				return c.data, true
			}
		}
	}
	return nil, false
}
