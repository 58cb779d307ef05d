package raft

import (
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
)

// inbox queues work for the Raft loop. Senders never block, and only network messages may be dropped.
type inbox struct {
	maxBytes int64 // limit of queued messages; Raft tolerates the loss of further ones

	wake chan struct{} // capacity 1

	mu sync.Mutex
	queuedWork
}

// queuedWork is everything that arrived since the last take. inbox.mu guards it until then.
type queuedWork struct {
	messages  []*pb.Message
	bytes     int64 // of messages
	proposals []proposal
	readIndex *readIndexRequest // shared by all callers until the next take
	calls     []func()
}

// proposal is a batch that the leader has applied and that Raft has yet to commit.
type proposal struct {
	term *leaderTerm
	seq  kv.Seq
	size int64
	data []byte // the encoded entry; nil once it is in the log

	reads []*readIndexRequest // that its commit confirms
}

// readIndexRequest asks a majority to confirm that this node still leads the term. done is closed on success.
type readIndexRequest struct {
	term *leaderTerm
	done chan struct{}
}

func (i *inbox) updateAndWake(f func()) {
	i.mu.Lock()
	f()
	i.mu.Unlock()
	chans.Wake(i.wake)
}

// receive queues a message of size bytes, or drops it if the queue is full.
func (i *inbox) receive(m *pb.Message, size int) {
	i.updateAndWake(func() {
		if i.bytes < i.maxBytes {
			i.messages = append(i.messages, m)
			i.bytes += int64(size)
		}
	})
}

func (i *inbox) propose(t *leaderTerm, seq kv.Seq, data []byte) {
	i.updateAndWake(func() {
		i.proposals = append(i.proposals, proposal{term: t, seq: seq, size: int64(len(data)), data: data})
	})
}

func (i *inbox) requestReadIndex(t *leaderTerm) <-chan struct{} {
	var c *readIndexRequest
	i.updateAndWake(func() {
		if i.readIndex == nil || i.readIndex.term != t {
			i.readIndex = &readIndexRequest{t, make(chan struct{})}
		}
		c = i.readIndex
	})
	return c.done
}

// call queues f to run on the loop.
func (i *inbox) call(f func()) {
	i.updateAndWake(func() { i.calls = append(i.calls, f) })
}

func (i *inbox) take() queuedWork {
	i.mu.Lock()
	defer i.mu.Unlock()
	w := i.queuedWork
	i.queuedWork = queuedWork{}
	return w
}
