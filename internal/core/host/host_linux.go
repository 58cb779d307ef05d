package host

import (
	"os"
	"path/filepath"
	"strconv"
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

func hardwareID() []byte {
	ids, _ := os.ReadFile("/sys/class/dmi/id/product_uuid") // readable only by root
	cards, _ := filepath.Glob("/sys/class/net/*/device")
	for _, card := range cards {
		address, _ := os.ReadFile(filepath.Join(filepath.Dir(card), "address"))
		ids = append(ids, address...)
	}
	return ids
}

func pidNamespace() string {
	name, _ := os.Readlink("/proc/self/ns/pid") // unknown is empty
	return name
}

// processStart reads proc_pid_stat(5).
func processStart(pid int) (start string, zombie bool) {
	name := strconv.Itoa(pid)
	if pid == os.Getpid() { // /proc may belong to another namespace
		name = "self"
	}
	b, _ := os.ReadFile("/proc/" + name + "/stat")
	text := string(b)
	fields := strings.Fields(text[strings.LastIndexByte(text, ')')+1:]) // the name may have spaces
	if len(fields) < 20 {
		return "", false
	}
	return fields[19], fields[0] == "Z"
}
