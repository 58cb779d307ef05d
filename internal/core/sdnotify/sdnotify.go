// Package sdnotify reports a process's state to its service manager, feeds its watchdog, and uses its
// file descriptor store (sd_notify(3)). It must not know what the process serves.
package sdnotify

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// Notify sends a state, such as "READY=1", to the service manager. It does nothing if there is none, and ignores
// errors.
func Notify(state string) { notify(state, nil) }

// notify is Notify with ancillary data.
func notify(state string, control []byte) {
	addr := os.Getenv("NOTIFY_SOCKET")
	if addr == "" {
		return
	}
	c, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram"}) // Go sends ancillary data only on an unconnected socket
	if err != nil {
		return
	}
	_, _, _ = c.WriteMsgUnix([]byte(state), control, &net.UnixAddr{Name: addr, Net: "unixgram"})
	_ = c.Close()
}

// ExtendStop asks the supervisor for a minute more, beyond TimeoutStopSec, to save unsaved data.
func ExtendStop() { Notify(fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d", time.Minute.Microseconds())) }

// probeTimeout is how long a liveness probe may take before the server counts as hung. A busy server needs only
// seconds.
const probeTimeout = 2 * time.Minute

// FeedWatchdog sends keep-alives in the background, if the service manager has asked for them (WatchdogSec). It
// calls probe repeatedly, and withholds them while a call hangs. Once ctx has ended it sends them
// unconditionally, since saving unsaved data at shutdown may take any time.
func FeedWatchdog(ctx context.Context, log *slog.Logger, probe func(context.Context)) {
	if every := watchdogEvery(os.Getenv); every > 0 {
		w := watchdog{every: every, probe: probe, notify: Notify, log: log}
		go w.run(ctx)
	}
}

// watchdogEvery returns the keep-alive interval, which is half of the watchdog's timeout
// (sd_watchdog_enabled(3)), or 0 if the watchdog is off.
func watchdogEvery(getenv func(string) string) time.Duration {
	if pid := getenv("WATCHDOG_PID"); pid != "" && pid != strconv.Itoa(os.Getpid()) {
		return 0 // the watchdog is for another process
	}
	usec, err := strconv.ParseInt(getenv("WATCHDOG_USEC"), 10, 64)
	if err != nil || usec <= 0 || usec > math.MaxInt64/int64(time.Microsecond) {
		return 0
	}
	return time.Duration(usec) * time.Microsecond / 2
}

// watchdog probes the server periodically, and sends keep-alives unless a probe exceeds probeTimeout.
type watchdog struct {
	every  time.Duration
	probe  func(ctx context.Context) // returns when the server has responded, even with an error
	notify func(state string)
	log    *slog.Logger
}

func (w *watchdog) run(ctx context.Context) {
	probeDone := make(chan struct{}, 1)
	var probeStart time.Time // zero while no probe is running
	hung := false
	for {
		if probeStart.IsZero() && ctx.Err() == nil {
			probeStart = clock.Real.Now()
			go func() {
				w.probe(context.WithoutCancel(ctx))
				probeDone <- struct{}{}
			}()
		}
		was := hung
		hung = ctx.Err() == nil && clock.Real.Now().Sub(probeStart) > probeTimeout
		if hung && !was {
			w.log.Error("the server does not answer itself any more: the service manager will restart it, unless it does soon", "since", probeStart)
		}
		if !hung {
			w.notify("WATCHDOG=1")
		}
		next := clock.Real.After(w.every)
		for waiting := true; waiting; {
			select {
			case <-probeDone:
				probeStart = time.Time{}
			case <-next:
				waiting = false
			}
		}
	}
}
