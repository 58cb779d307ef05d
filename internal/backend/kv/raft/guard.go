package raft

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Overloaded is in the text of a Status.Failure that is not the fault of the disk.
const Overloaded = "the processor is overloaded"

// guard is a goroutine that touches no disk. While the loop hangs in a call of one, the node
// says nothing, and others choose another leader, of whom the loop cannot hear. So guard ends
// the term of the leader here. It counts how often it wakes on time, and not the time, which
// also goes by while the whole process is frozen or starved. It reports those stalls, and
// those of a loop that gets no processor, to timeouts.
func (l *loop) guard(ctx context.Context) {
	o := &l.n.o
	var turns uint64
	var still, onDisk, busy int // heartbeats without a turn: all, and the punctual ones by where the loop was
	for clock.Sleep(ctx, o.Clock, o.Heartbeat) == nil {
		late := l.timeouts.woke()
		if now := l.turns.Load(); now != turns {
			l.timeouts.stalled(time.Duration(busy) * o.Heartbeat)
			turns, still, onDisk, busy = now, 0, 0, 0
			l.hangs.Store(nil)
			continue
		}
		switch still++; {
		case late:
		case l.onDisk.Load():
			onDisk++
		default:
			busy++
		}
		if l.hangs.Load() != nil {
			continue
		}
		strain, _ := l.timeouts.strain(l.n.status.Load().Leader)
		switch {
		case onDisk >= strain.stretch*o.Election && strain.Stall > 0:
			l.hung(fsapi.Errorf(fsapi.TimedOut, "kv: %s, and a write to %s has not ended after %v", Overloaded, o.Dir, strain.Stretch(o.patience())))
		case onDisk >= strain.stretch*o.Election:
			l.hung(fsapi.Errorf(fsapi.TimedOut, "kv: the disk of %s does not answer", o.Dir))
		case still > maxStretch*o.Election:
			l.hung(fsapi.Errorf(fsapi.TimedOut, "kv: %s: Raft has not run for %v", Overloaded, maxStretch*o.patience()))
		}
	}
}

// hung takes the node out of service until the loop turns again.
func (l *loop) hung(why error) {
	l.hangs.Store(&why)
	l.n.replica.want(func(r *replica) {
		if r.term != nil && r.term.failure() == nil {
			r.term.end(why)
			l.timeouts.deposed()
		}
	})
}

// disk tells the guard that the loop waits for the disk, until done is called.
func (l *loop) disk() (done func()) {
	was := l.onDisk.Swap(true)
	return func() { l.onDisk.Store(was) }
}
