package remote

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// batchQueue sends the blind batches of concurrent callers in one message.OpBatches. While a call is in flight, those
// that arrive wait for the next. A lone caller never waits. Safe for concurrent use; mu is a leaf.
type batchQueue struct {
	mu          sync.Mutex
	waiting     []*queuedBatch // guarded by mu
	inFlight    int            // calls that hold others back; guarded by mu
	expected    int            // so many batches end the pause; guarded by mu
	pause       *time.Timer    // runs while the callers of the last call may return; nil: they are not waited for; guarded by mu
	unsupported bool           // the server has refused the call; guarded by mu
}

// queuedBatch is a batch on its way.
type queuedBatch struct {
	message.BlindBatch
	content []byte
	done    chan struct{} // closed when reply and err are valid
	reply   []byte
	err     error
}

// batchLane is how a batchQueue sends. Small batches have their own, so that they never wait for large content.
type batchLane struct {
	*batchQueue
	fs       *FS
	l        *link
	calls    int           // in flight at a time
	maxBytes int           // of content in one call
	overdue  time.Duration // after which a call holds no others back
	maxPause time.Duration
}

// maxSmallBatchBytes is the content of a batch in the small lane.
const maxSmallBatchBytes = 256 << 10

func laneFor(fs *FS, l *link, bytes int) batchLane {
	if bytes <= maxSmallBatchBytes {
		return batchLane{&l.smallBatches, fs, l, 1, message.MaxJournaledBatchBytes, 50 * time.Millisecond, 5 * time.Millisecond}
	}
	return batchLane{&l.largeBatches, fs, l, 8, 2 * vfs.MaxBlindBytes, 2 * time.Second, 0}
}

var errNoBlindBatches = fsapi.Errorf(fsapi.NotSupported, "the server takes no blind batches")

// sendBlind makes the first transmission of a blind batch, and returns as rpc.Client.Call does.
func sendBlind(ctx context.Context, fs *FS, l *link, q *message.Batch) ([]byte, error) {
	b := &queuedBatch{BlindBatch: message.BlindBatch{Batch: *q}, done: make(chan struct{})}
	if i := slices.IndexFunc(q.Ops, func(op vfs.Op) bool { return op.Kind == vfs.OpPut }); i >= 0 {
		b.Ops = slices.Clone(q.Ops)
		b.content, b.PutBytes, b.Ops[i].Data = q.Ops[i].Data, uint32(len(q.Ops[i].Data)), nil
	}
	if !laneFor(fs, l, len(b.content)).add(b) {
		return nil, errNoBlindBatches
	}
	select {
	case <-b.done:
		return b.reply, b.err
	case <-ctx.Done():
		return nil, contextError(ctx)
	}
}

func (q batchLane) add(b *queuedBatch) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.unsupported {
		return false
	}
	q.waiting = append(q.waiting, b)
	q.dispatchLocked()
	return true
}

// dispatchLocked starts the calls that are due. REQUIRES q.mu.
func (q batchLane) dispatchLocked() {
	for len(q.waiting) > 0 && q.inFlight < q.calls {
		n, bytes := 1, len(q.waiting[0].content)
		for ; n < min(len(q.waiting), message.MaxBatches) && bytes+len(q.waiting[n].content) <= q.maxBytes; n++ {
			bytes += len(q.waiting[n].content)
		}
		if q.pause != nil && n == len(q.waiting) && n < q.expected {
			return
		}
		q.endPauseLocked()
		group := slices.Clone(q.waiting[:n])
		q.waiting = slices.Delete(q.waiting, 0, n)
		q.inFlight++
		go q.run(group) // it ends with the link
	}
}

func (q batchLane) endPauseLocked() {
	if q.pause != nil {
		q.pause.Stop()
		q.pause = nil
	}
}

// run makes one call, and then lets the next begin. Callers often return at once with another batch, so that one waits
// briefly for them: they would otherwise split into small groups that take turns.
func (q batchLane) run(group []*queuedBatch) {
	began, released := time.Now(), make(chan struct{})
	release := func(pause time.Duration) {
		q.mu.Lock()
		defer q.mu.Unlock()
		if chans.IsClosed(released) {
			return
		}
		close(released)
		q.inFlight--
		if q.endPauseLocked(); pause > 0 && len(q.waiting)+len(group) > 1 {
			q.beginPauseLocked(pause, len(q.waiting)+len(group))
		}
		q.dispatchLocked()
	}
	overdue := time.AfterFunc(q.overdue, func() { release(0) })
	q.call(group)
	overdue.Stop()
	release(min(time.Since(began)/2, q.maxPause))
	for _, b := range group {
		close(b.done)
	}
}

func (q batchLane) beginPauseLocked(d time.Duration, expected int) {
	var t *time.Timer
	t = time.AfterFunc(d, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.pause == t {
			q.pause = nil
			q.dispatchLocked()
		}
	})
	q.pause, q.expected = t, expected
}

// call sends a group, and sets the results.
func (q batchLane) call(group []*queuedBatch) {
	m, contents := message.Batches{List: make([]message.BlindBatch, len(group))}, make([][]byte, len(group))
	for i, b := range group {
		m.List[i], contents[i] = b.BlindBatch, b.content
	}
	data := contents[0]
	if len(group) > 1 {
		data = slices.Concat(contents...)
	}
	var a message.BatchesReply
	head, _, err := q.l.control.Call(q.fs.ctx, message.OpBatches, message.Marshal(&m), data, nil)
	if err == nil && (message.Unmarshal(head, &a) != nil || len(a.List) != len(group)) {
		err = fsapi.Errorf(fsapi.Other, "the server's reply to %d batches cannot be decoded", len(group))
	}
	if fsapi.KindOf(err) == fsapi.NotSupported {
		q.mu.Lock()
		q.unsupported = true
		q.mu.Unlock()
	}
	for i, b := range group {
		switch {
		case err != nil:
			b.err = err
		case a.List[i].Err != nil:
			e := a.List[i].Err
			b.err = &fsapi.Error{Kind: e.Kind, Code: e.Code, Msg: e.Msg}
		default:
			b.reply = a.List[i].Reply
		}
	}
}
