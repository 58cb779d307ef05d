package chaos

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// disks are the file systems of the machine.
type disks struct {
	system *osfstest.Mem // has the data directory
	drives *osfstest.Mem // has all directory drives
}

// cloneDisk copies a disk, including what has not been synced.
func cloneDisk(m *osfstest.Mem) *osfstest.Mem { return m.CrashClone(newRand(0), osfstest.CrashKeep) }

// process is one run of a server or tool, as the hardware sees it. Goroutines cannot be killed, so a dead process keeps
// running, but without effect: its successor has copies of the disks, and buckets refuse its requests. Safe for
// concurrent use.
type process struct {
	seed     uint64
	started  time.Time
	dead     atomic.Bool
	pause    pause
	logFault atomic.Pointer[logFault]
	meta     atomic.Pointer[meta.Store] // nil until the store is open
	uploads  *provider.Memory
	// gaveVerdict says that a tool has reported the end of its check.
	gaveVerdict atomic.Bool
	// awaitsCommit says that calls do not count until a restore has committed.
	awaitsCommit atomic.Bool
	// noStrays says that no request arrives after the process has given it up.
	noStrays bool

	triggerMu sync.Mutex // held while the trigger runs, so that no other call begins
	countdown int        // calls until the trigger; guarded by triggerMu
	trigger   func()     // guarded by triggerMu

	mu       sync.Mutex
	yields   *rand.Rand        // guarded by mu
	draws    map[string]uint64 // how often draw was called, by key; guarded by mu
	failures map[string]int    // consecutive failures, by flaky drive; guarded by mu
}

func (s *sim) newProcess() *process {
	return &process{
		seed: s.rng.Uint64(), started: time.Now(), yields: newRand(s.schedule), draws: map[string]uint64{}, failures: map[string]int{},
		uploads: provider.NewMemory(6 * uploadPartBytes), // so that only some objects are sent in one request
	}
}

// draw returns a number in [0, n). It depends on the key and on how often that was used, but not on the order of goroutines.
func (p *process) draw(n int, key ...any) int {
	text := fmt.Sprint(key...)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.draws[text]++
	return rand.New(rand.NewPCG(p.seed^xxhash.Sum64String(text), p.draws[text])).IntN(n)
}

// after arranges for fn to run just before the nth call from now, counted from 1.
func (p *process) after(n int, fn func()) {
	p.triggerMu.Lock()
	defer p.triggerMu.Unlock()
	p.countdown, p.trigger = n, fn
}

// beginCall precedes each disk call and bucket request. Only those that count bring the trigger closer.
func (p *process) beginCall(counts bool) {
	p.mu.Lock()
	yield := p.yields.IntN(8) == 0
	p.mu.Unlock()
	if yield {
		runtime.Gosched()
	}
	p.triggerMu.Lock()
	defer p.triggerMu.Unlock()
	if !counts || p.awaitsCommit.Load() {
		return
	}
	if p.countdown--; p.countdown == 0 {
		p.trigger()
	}
}

// pause stops a process once, like SIGSTOP: its bucket requests block, whatever their deadline.
type pause struct {
	mu      sync.Mutex
	begun   bool          // guarded by mu
	resumed chan struct{} // nil unless the process is paused; guarded by mu
}

func (p *pause) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.begun {
		p.begun, p.resumed = true, make(chan struct{})
	}
}

func (p *pause) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.resumed != nil {
		close(p.resumed)
		p.resumed = nil
	}
}

// current returns a channel that is closed when the process resumes, or nil if it is running.
func (p *pause) current() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.resumed
}

func (p *pause) wait() {
	if resumed := p.current(); resumed != nil {
		<-resumed
	}
}
