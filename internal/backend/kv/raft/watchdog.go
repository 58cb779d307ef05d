package raft

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// OverloadedText appears in the text of a Status.Failure that is caused by CPU starvation and not by the disk.
const OverloadedText = "the processor is overloaded"

// runWatchdog ends the local Leader's term if the loop hangs. A loop that is blocked on the disk sends no heartbeats,
// and cannot learn that the others have elected a new leader. The watchdog does no I/O. It counts its own punctual
// wake-ups instead of elapsed time, which also passes while the whole process is frozen or starved. It reports such
// stalls, and those of a CPU-starved loop, to timeouts.
func (l *loop) runWatchdog(ctx context.Context) {
	o := &l.node.opts
	var iterations uint64
	var stuck, onDisk, busy int // heartbeats without progress: all, and the punctual ones inside and outside disk I/O
	for pause := o.Heartbeat; clock.Sleep(ctx, o.Clock, pause) == nil; {
		if pause = o.Heartbeat; l.idle.on.Load() && stuck < 2 { // an idle loop may run just before one look and just after the next
			pause = clock.Align(o.Clock.Now(), idleBeats*o.Heartbeat)
		}
		late := l.timeouts.recordWake(pause)
		if now := l.iterations.Load(); now != iterations {
			l.timeouts.recordStall(time.Duration(busy) * o.Heartbeat)
			iterations, stuck, onDisk, busy = now, 0, 0, 0
			l.hangErr.Store(nil)
			continue
		}
		switch stuck++; {
		case late:
		case l.inDiskIO.Load():
			onDisk++
		default:
			busy++
		}
		if l.hangErr.Load() != nil {
			continue
		}
		strain, _ := l.timeouts.strain(l.node.status.Load().Leader)
		switch {
		case onDisk >= strain.stretch*o.ElectionTicks && strain.Stall > 0:
			l.markHung(fsapi.Errorf(fsapi.TimedOut, "kv: %s, and a write to %s has not ended after %v", OverloadedText, o.Dir, strain.Stretch(o.electionTimeout())))
		case onDisk >= strain.stretch*o.ElectionTicks:
			l.markHung(fsapi.Errorf(fsapi.TimedOut, "kv: the disk of %s does not answer", o.Dir))
		case stuck > maxStretch*o.ElectionTicks:
			l.markHung(fsapi.Errorf(fsapi.TimedOut, "kv: %s: Raft has not run for %v", OverloadedText, maxStretch*o.electionTimeout()))
		}
	}
}

// markHung takes the node out of service until the loop makes progress.
func (l *loop) markHung(cause error) {
	l.hangErr.Store(&cause)
	l.node.replica.updateAndWake(func(r *replica) {
		if r.term != nil && r.term.failure() == nil {
			r.term.end(cause)
			l.timeouts.recordDeposal()
		}
	})
}

// beginDiskIO shows the watchdog that the loop is in disk I/O until done is called.
func (l *loop) beginDiskIO() (done func()) {
	was := l.inDiskIO.Swap(true)
	return func() { l.inDiskIO.Store(was) }
}
