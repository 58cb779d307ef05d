package local

import (
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestQueueRetry: a node whose write-back failed comes back when its pause is over,
// and before that only where a writer waits for the room that it takes.
func TestQueueRetry(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	b := NewBudget(1 << 20)
	q := newFlushQueue(time.Second, func() time.Time { return now }, b, new(dirtySet))
	n := &node{ino: 1, flushErr: &writebackError{retryAt: now.Add(30 * time.Second)}}
	q.pushLocked(n, now)
	due := func() int {
		q.tick()
		q.mu.Lock()
		defer q.mu.Unlock()
		return len(q.popDueLocked())
	}
	for range 29 {
		if now = now.Add(time.Second); due() != 0 {
			t.Fatalf("tried again at %v, %v early", now, n.flushErr.retryAt.Sub(now))
		}
	}
	if now = now.Add(2 * time.Second); due() != 1 {
		t.Error("not tried again")
	}
	q.pushLocked(&node{ino: 2, flushErr: &writebackError{retryAt: now.Add(30 * time.Second)}}, now)
	b.charge(1 << 20)
	b.waiting.Add(1)
	if due() != 1 {
		t.Error("not tried though a writer waits")
	}
}

// TestQueueSleeps: a volume in which nothing is dirty needs no clock. A server may have
// thousands.
func TestQueueSleeps(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	q := newFlushQueue(time.Second, func() time.Time { return now }, NewBudget(1<<20), new(dirtySet))
	for range 3 {
		for ino := range fsapi.Ino(2) {
			q.pushLocked(&node{ino: 1 + ino}, now)
		}
		if len(q.startTicker) != 1 {
			t.Fatal("a node was put on the empty queue, and nobody is to look when it is due")
		}
		<-q.startTicker
		if !q.tick() {
			t.Fatal("what is on the queue is forgotten")
		}
		now = now.Add(2 * time.Second)
		q.mu.Lock()
		due := len(q.popDueLocked())
		q.mu.Unlock()
		if due != 2 {
			t.Fatalf("%d of 2 nodes are due", due)
		}
		if q.tick() {
			t.Fatal("the queue is empty, and the clock goes on")
		}
	}
}

// TestQueueGathers: a steady stream of files leaves in about one group per age, and none waits longer for that.
func TestQueueGathers(t *testing.T) {
	const age, files, pause = time.Second, 500, 20 * time.Millisecond
	now := time.Unix(1_700_000_000, 0)
	q := newFlushQueue(age, func() time.Time { return now }, NewBudget(1<<20), new(dirtySet))
	q.gather.Store(true)
	groups := 0
	for i := range fsapi.Ino(files) {
		q.pushLocked(&node{ino: 1 + i}, now)
		if now = now.Add(pause); time.Duration(i+1)*pause%q.tickInterval() != 0 {
			continue
		}
		if len(q.popDueLocked()) > 0 {
			groups++
		}
		if q.head == nil || now.Sub(q.head.queuedAt) >= age {
			t.Fatalf("after %d files, the youngest has been taken or a due one left", i+1)
		}
	}
	if want := int(files * pause / age); groups > want+want/4 {
		t.Errorf("%d groups in %d seconds", groups, want)
	}
}
