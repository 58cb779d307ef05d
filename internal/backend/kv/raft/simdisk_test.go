package raft

import (
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// simDisk is the disk of a simulated node: it loses what was not synced when the power
// fails, and can be full, slow or broken for a time.
type simDisk struct {
	*osfstest.Mem
	fault *osfstest.Fault
	trip  atomic.Pointer[syscall.Errno] // what writes are answered with; nil: they work
	slow  atomic.Int64                  // nanoseconds that a sync takes longer
	dead  atomic.Bool                   // the machine is off
}

func newSimDisk(m *osfstest.Mem) *simDisk {
	d := &simDisk{Mem: m}
	d.fault = osfstest.NewFault(m, d.rule)
	return d
}

func (d *simDisk) rule(c osfstest.Call) osfstest.Outcome {
	if d.dead.Load() {
		return osfstest.Outcome{Err: syscall.EIO}
	}
	o := osfstest.Outcome{}
	// Pebble syncs some files with a mutex held, and time stands still in a bubble while
	// somebody waits for a mutex. So only the log and copies are slow.
	if c.Op == osfstest.OpSync && !strings.Contains(c.Name, "/tables-") {
		o.Delay = time.Duration(d.slow.Load())
	}
	errno := d.trip.Load()
	if errno == nil {
		return o
	}
	switch c.Op {
	case osfstest.OpWrite:
		o.Err, o.Short = *errno, c.Len/2
	case osfstest.OpSync, osfstest.OpSyncDir:
		if *errno == syscall.EIO { // what was to be written is gone, and the next sync says that all is well
			o.Err, o.Forget = *errno, true
		}
	}
	return o
}

// powerOff is the disk as a power cut at this moment leaves it.
func (d *simDisk) powerOff(r *rand.Rand, mode osfstest.CrashMode) *simDisk {
	d.dead.Store(true)
	return newSimDisk(d.CrashClone(r, mode))
}
