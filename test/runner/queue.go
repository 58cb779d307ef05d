package main

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	// sampleTime is how long a processor is watched before its width changes. It covers the short pauses of a busy test.
	sampleTime = 2 * time.Second
	// minIdle is the share of a processor's time, in percent, that must have been idle for a further job to start.
	minIdle = 10
)

// cpuID is a processor's number in the kernel.
type cpuID int

// anyCPU stands for a processor where the system does not let processes choose one.
const anyCPU cpuID = -1

// cpu is the part of the queue's work that one processor has.
type cpu struct {
	id      cpuID
	width   int // how many functions may run now
	running int
	ticks   ticks // at the last sample
}

// queue starts functions in the order of add, each on a processor that has time. Some tests compute and others wait,
// so no fixed width suits: too few leave the processors idle, and too many cost more in all, since servers and their
// clients work while they wait. It is safe for concurrent use.
type queue struct {
	mu      sync.Mutex
	cpus    []*cpu
	free    int // how many more functions may run on all processors together
	waiting []func(*cpu)
}

// newQueue returns a queue that runs one function on each processor, and more while that is idle, up to most in all.
// Call stop when all have returned.
func newQueue(most int) (q *queue, stop func()) {
	q = &queue{free: most}
	for id := range cpuID(len(readTicks())) {
		if len(q.cpus) < runtime.GOMAXPROCS(0) && exec.Command("taskset", "-c", strconv.Itoa(int(id)), "true").Run() == nil {
			q.cpus = append(q.cpus, &cpu{id: id, width: 1})
		}
	}
	for len(q.cpus) < runtime.GOMAXPROCS(0) {
		q.cpus = append(q.cpus, &cpu{id: anyCPU, width: 1})
	}
	stopped := make(chan struct{})
	go q.follow(stopped)
	return q, func() { close(stopped) }
}

// add queues fn without blocking. The channel is closed when fn has returned.
func (q *queue) add(fn func(cpuID)) <-chan struct{} {
	done := make(chan struct{})
	q.change(func() {
		q.waiting = append(q.waiting, func(c *cpu) {
			fn(c.id)
			close(done)
			q.change(func() { c.running, q.free = c.running-1, q.free+1 })
		})
	})
	return done
}

// change calls fn under the lock, and then starts what may start.
func (q *queue) change(fn func()) {
	q.mu.Lock()
	defer q.mu.Unlock()
	fn()
	for _, c := range q.cpus {
		for c.running < c.width && q.free > 0 && len(q.waiting) > 0 {
			c.running, q.free = c.running+1, q.free-1
			go q.waiting[0](c)
			q.waiting = q.waiting[1:]
		}
	}
}

// follow lets one more function run on a processor after a sample with idle time, and one fewer after a sample without.
func (q *queue) follow(stopped <-chan struct{}) {
	for {
		select {
		case <-stopped:
			return
		case <-time.After(sampleTime):
		}
		sample := readTicks()
		q.change(func() {
			for _, c := range q.cpus {
				before, now, step := c.ticks, sample[c.id], -1
				if 100*(now.idle-before.idle) >= minIdle*(now.all-before.all) {
					step = 1
				}
				c.ticks, c.width = now, max(c.running+step, 1)
			}
		})
	}
}

// ticks is the idle time and all time of a processor since boot. The zero value counts as idle.
type ticks struct{ idle, all int64 }

// readTicks returns nothing without /proc/stat.
func readTicks() map[cpuID]ticks {
	text, _ := os.ReadFile("/proc/stat")
	sample := map[cpuID]ticks{}
	_, rest, _ := strings.Cut(string(text), "\n") // the first line is the sum
	for line := range strings.Lines(rest) {
		var id cpuID
		var user, nice, system, idle, iowait, irq, softirq int64
		if _, err := fmt.Sscanf(line, "cpu%d %d %d %d %d %d %d %d", &id, &user, &nice, &system, &idle, &iowait, &irq, &softirq); err == nil {
			sample[id] = ticks{idle + iowait, user + nice + system + idle + iowait + irq + softirq}
		}
	}
	return sample
}
