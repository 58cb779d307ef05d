package age

import (
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	staUnsync = 0x40 // STA_UNSYNC in adjtimex(2)
	// maxRTCLag allows for a real-time clock that keeps local time.
	maxRTCLag = 24 * time.Hour
)

// MachineUnverified reports whether this machine has booted without a clock battery, and no time server has confirmed its
// date. Neither suffices alone: many virtual machines and containers have the right date without ever synchronizing it.
func MachineUnverified() bool {
	if !machineLacksBattery() {
		return false
	}
	var t syscall.Timex // without modes, the call only reads
	if _, err := syscall.Adjtimex(&t); err == nil {
		return t.Status&staUnsync != 0
	}
	_, err := os.Stat("/run/systemd/timesync/synchronized") // the service's ProtectClock= forbids the call
	return err != nil
}

var machineLacksBattery = sync.OnceValue(func() bool { return lacksBattery(os.DirFS("/sys"), time.Now()) })

// lacksBattery reports whether sysfs shows that the date now did not come from a hardware clock.
func lacksBattery(sys fs.FS, now time.Time) bool {
	clocks, _ := fs.Glob(sys, "class/rtc/*/since_epoch") // the pattern is valid
	for _, name := range clocks {
		text, _ := fs.ReadFile(sys, name) // a clock that has lost power may refuse to be read
		seconds, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		if err == nil && now.Sub(time.Unix(seconds, 0)) < maxRTCLag {
			return false
		}
	}
	// A PC gets the date from its firmware or hypervisor even without a driver, but a board with a device tree does not.
	// The link is not followed, because containers mask its target.
	_, err := fs.Lstat(sys, "devices/system/cpu/cpu0/of_node")
	return len(clocks) > 0 || err == nil
}
