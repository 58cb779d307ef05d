package main

import (
	"fmt"
	"os"
	"sync"
	"time"
)

const (
	// sampleTime is how long the processors are watched before the width changes. It covers the short pauses of a busy test.
	sampleTime = 2 * time.Second
	// minIdle is the share of processor time, in percent, that must have been idle for a further job to start.
	minIdle = 10
)

// queue starts functions in the order of add. Some tests compute and others wait, so no fixed width suits: too few
// leave the processors idle, and too many cost more in all, since servers and their clients work while they wait.
// It is safe for concurrent use.
type queue struct {
	least, most int

	mu      sync.Mutex
	width   int // how many may run now
	running int
	waiting []func()
}

// newQueue returns a queue that runs least functions at a time, and up to most while processors are idle. Call stop
// when all have returned.
func newQueue(least, most int) (q *queue, stop func()) {
	q = &queue{least: least, most: most, width: least}
	stopped := make(chan struct{})
	go q.follow(stopped)
	return q, func() { close(stopped) }
}

// add queues fn without blocking. The channel is closed when fn has returned.
func (q *queue) add(fn func()) <-chan struct{} {
	done := make(chan struct{})
	q.change(func() {
		q.waiting = append(q.waiting, func() {
			fn()
			close(done)
			q.change(func() { q.running-- })
		})
	})
	return done
}

// change calls fn under the lock, and then starts what may start.
func (q *queue) change(fn func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	fn()
	for ; q.running < q.width && len(q.waiting) > 0; q.running++ {
		go q.waiting[0]()
		q.waiting = q.waiting[1:]
	}
}

// follow lets one more function run after a sample with idle time, and one fewer after a sample without.
func (q *queue) follow(stopped <-chan struct{}) {
	for idle, all := cpuTicks(); ; {
		select {
		case <-stopped:
			return
		case <-time.After(sampleTime):
		}
		idleBefore, allBefore := idle, all
		idle, all = cpuTicks()
		step := -1
		if 100*(idle-idleBefore) >= minIdle*(all-allBefore) {
			step = 1
		}
		q.change(func() { q.width = min(max(q.running+step, q.least), q.most) })
	}
}

// cpuTicks returns the idle time and all time of the processors since boot. Without /proc/stat both are 0, which counts
// as idle.
func cpuTicks() (idle, all int64) {
	text, _ := os.ReadFile("/proc/stat")
	var user, nice, system, iowait, irq, softirq int64
	_, _ = fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq)
	return idle + iowait, user + nice + system + idle + iowait + irq + softirq
}
