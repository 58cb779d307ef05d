package vm

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// Nudge interrupts a machine again and again, until enough returns true or the machine has ended. User-mode Linux 6.1
// misses a packet that arrives just as it goes idle, and sleeps until its next tick, up to 10 ms later. That hits the
// server that answers soonest. A missed packet then waits for at most every.
//
// The machine must have come to its script: until it handles the signal, that ends it.
func Nudge(machine *os.Process, every time.Duration, enough func() bool) {
	pause := unix.NsecToTimespec(every.Nanoseconds()) // time.Sleep takes a millisecond
	for !enough() && machine.Signal(syscall.SIGIO) == nil {
		_ = unix.Nanosleep(&pause, nil) // a shorter pause does no harm
	}
}

const (
	tick       = 10 * time.Millisecond // of a machine's clock
	nudgeEvery = 300 * time.Microsecond
	alarmEvery = 250 * time.Millisecond
)

// keepAwake nudges a machine while its network device is busy, until it ends. An idle one costs next to nothing.
// On one processor it does nothing: no server can answer while the machine is going idle.
func (m *Machine) keepAwake(device string) {
	for seen := ""; runtime.NumCPU() > 1 && !m.Ended(); {
		before := seen
		seen = m.traffic(device)
		if !m.begun() || seen == before {
			time.Sleep(tick)
			continue
		}
		end := time.Now().Add(tick)
		Nudge(m.cmd.Process, nudgeEvery, func() bool { return time.Now().After(end) })
	}
}

// traffic returns the counters of a device in the machine's network, or nothing once that has ended.
func (m *Machine) traffic(device string) string {
	table, _ := os.ReadFile("/proc/" + strconv.Itoa(m.cmd.Process.Pid) + "/net/dev")
	_, rest, _ := strings.Cut(string(table), device+":")
	counters, _, _ := strings.Cut(rest, "\n")
	return counters
}

// keepTime repeats the timer interrupt of a machine until it ends. User-mode Linux 6.1 loses one that arrives while
// unblock_signals clears its pending signals. The timer is armed only by its own interrupt, so a process that spins then keeps
// the processor for ever. An interrupt too many is harmless.
func (m *Machine) keepTime() {
	for ; !m.Ended(); time.Sleep(alarmEvery) {
		if m.begun() {
			_ = m.cmd.Process.Signal(syscall.SIGALRM) // it has ended meanwhile
		}
	}
}
