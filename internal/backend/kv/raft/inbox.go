package raft

import (
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/strakefs/strake/internal/backend/kv"
)

// inbox is what others want of the loop.
type inbox struct {
	most int64 // bytes of messages that may wait; beyond, they are lost, as the network may lose them

	wake chan struct{} // of one: something has come

	mu sync.Mutex
	work
}

// work is what came since the loop last looked. All guarded by inbox.mu until taken.
type work struct {
	messages []*pb.Message
	bytes    int64 // of messages
	batches  []batch
	confirms *confirm // all who ask until the next look share one
	calls    []func()
}

// batch is a proposal of a leader.
type batch struct {
	t    *term
	seq  kv.Seq
	size int64
	data []byte // of the entry; nil once that is in the log
}

// confirm is closed when a majority has said that this node leads.
type confirm struct {
	t    *term
	done chan struct{}
}

func (i *inbox) change(f func()) {
	i.mu.Lock()
	f()
	i.mu.Unlock()
	select {
	case i.wake <- struct{}{}:
	default:
	}
}

// receive queues a message of some size, unless there are too many.
func (i *inbox) receive(m *pb.Message, size int) {
	i.change(func() {
		if i.bytes < i.most {
			i.messages = append(i.messages, m)
			i.bytes += int64(size)
		}
	})
}

func (i *inbox) propose(t *term, seq kv.Seq, data []byte) {
	i.change(func() { i.batches = append(i.batches, batch{t, seq, int64(len(data)), data}) })
}

func (i *inbox) confirm(t *term) <-chan struct{} {
	var c *confirm
	i.change(func() {
		if i.confirms == nil || i.confirms.t != t {
			i.confirms = &confirm{t, make(chan struct{})}
		}
		c = i.confirms
	})
	return c.done
}

// call has the loop run f.
func (i *inbox) call(f func()) {
	i.change(func() { i.calls = append(i.calls, f) })
}

func (i *inbox) take() work {
	i.mu.Lock()
	defer i.mu.Unlock()
	w := i.work
	i.work = work{}
	return w
}
