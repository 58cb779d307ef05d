package host

import (
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const runDir = "/run"

func uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(err) // Linux has had it since 2.6.39
	}
	return time.Duration(t.Nano())
}

func bootID() string {
	b, _ := os.ReadFile("/proc/sys/kernel/random/boot_id") // unknown is empty
	return strings.TrimSpace(string(b))
}

func memory() int64 { return 0 }
