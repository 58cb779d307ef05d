package sdnotify

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

// beats runs a watchdog for a time, and returns after how long it told the supervisor that
// the server lives.
func beats(ctx context.Context, t *testing.T, whole time.Duration, answer func(context.Context)) (at []time.Duration) {
	t.Helper()
	start := time.Now()
	done := make(chan struct{})
	w := watchdog{every: 30 * time.Second, probe: answer, log: slog.New(slog.DiscardHandler)}
	w.notify = func(state string) {
		if state != "WATCHDOG=1" {
			t.Errorf("told %q", state)
		}
		if time.Since(start) >= whole {
			runtime.Goexit()
		}
		at = append(at, time.Since(start))
	}
	go func() {
		defer close(done)
		w.run(ctx)
	}()
	<-done
	time.Sleep(24 * time.Hour) // until the last answer has come
	return at
}

// longest is the longest time without a beat, until the last one.
func longest(at []time.Duration) (gap time.Duration) {
	for i := 1; i < len(at); i++ {
		gap = max(gap, at[i]-at[i-1])
	}
	return gap
}

func TestWatchdogOfBusyServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		at := beats(t.Context(), t, time.Hour, func(context.Context) { time.Sleep(100 * time.Second) })
		if gap := longest(at); len(at) != 120 || at[0] != 0 || gap != 30*time.Second {
			t.Errorf("%d beats in an hour, the first after %v, at most %v apart", len(at), at[0], gap)
		}
	})
}

func TestWatchdogOfDeadServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		at := beats(t.Context(), t, time.Hour, func(context.Context) {
			if asked++; asked == 3 { // hangs for half an hour, then goes on
				time.Sleep(30 * time.Minute)
			}
		})
		if gap := longest(at); gap < 27*time.Minute || gap > 29*time.Minute {
			t.Errorf("a server that does not answer for 30m0s was said to live but for %v", gap)
		}
	})
}

func TestWatchdogOfStoppingServer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		at := beats(ctx, t, 10*time.Hour, func(context.Context) { time.Sleep(20 * time.Hour) })
		if gap := longest(at); gap != 30*time.Second {
			t.Errorf("a server that saves for hours was not said to live for %v", gap)
		}
	})
}

func TestWatchdogEvery(t *testing.T) {
	own := strconv.Itoa(os.Getpid())
	for _, c := range []struct {
		usec, pid string
		want      time.Duration
	}{
		{"", "", 0}, {"60000000", "", 30 * time.Second}, {"60000000", own, 30 * time.Second}, {"60000000", "1", 0},
		{"0", "", 0}, {"-5", "", 0}, {"soon", "", 0}, {"9223372036854775807", "", 0},
	} {
		env := map[string]string{"WATCHDOG_USEC": c.usec, "WATCHDOG_PID": c.pid}
		if got := watchdogEvery(func(k string) string { return env[k] }); got != c.want {
			t.Errorf("WATCHDOG_USEC=%s WATCHDOG_PID=%s: every %v, want %v", c.usec, c.pid, got, c.want)
		}
	}
}
