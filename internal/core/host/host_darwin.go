package host

import (
	"time"

	"golang.org/x/sys/unix"
)

const runDir = "/var/run"

// uptime is mach_continuous_time. Go's clock is mach_absolute_time, which stops during sleep.
func uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &t); err != nil {
		panic(err) // macOS has had it since 10.12
	}
	return time.Duration(t.Nano())
}

func bootID() string {
	id, _ := unix.Sysctl("kern.bootsessionuuid") // unknown is empty
	return id
}

func memory() int64 {
	n, _ := unix.SysctlUint64("hw.memsize") // unknown is 0
	return int64(n)
}
