package host

import (
	"strconv"
	"syscall"
	"time"
	"unsafe"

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

// hardwareID is gethostuuid(2), for which Go has no wrapper. The addresses of a Mac's network cards are partly random.
func hardwareID() []byte {
	var id [16]byte
	timeout := syscall.Timespec{Sec: 5}
	if _, _, errno := syscall.Syscall(syscall.SYS_GETHOSTUUID, uintptr(unsafe.Pointer(&id)), uintptr(unsafe.Pointer(&timeout)), 0); errno != 0 {
		return nil
	}
	return id[:]
}

// pidNamespace is constant, because macOS has only one.
func pidNamespace() string { return "host" }

func processStart(pid int) (start string, zombie bool) {
	const szomb = 5 // sys/proc.h
	info, err := unix.SysctlKinfoProc("kern.proc.pid", pid)
	if err != nil {
		return "", false
	}
	return strconv.FormatInt(info.Proc.P_starttime.Nano(), 10), info.Proc.P_stat == szomb
}
