package device

import (
	"context"
	"os/exec"
	"strings"
	"sync"
	"time"
)

const (
	zpoolTimeout = 5 * time.Second
	zpoolAge     = 10 * time.Minute // for which an answer is reused
)

// zpools asks zpool(8) for the devices of pools, which sysfs does not show. Safe for concurrent use.
type zpools struct {
	mu    sync.Mutex
	known map[string]zpoolAnswer // guarded by mu
}

type zpoolAnswer struct {
	devices []string
	at      time.Time
}

// devices returns the device nodes that hold a pool's data; none: they are not known.
func (z *zpools) devices(pool string) []string {
	z.mu.Lock()
	defer z.mu.Unlock()
	a := z.known[pool]
	if time.Since(a.at) < zpoolAge {
		return a.devices
	}
	ctx, cancel := context.WithTimeout(context.Background(), zpoolTimeout)
	defer cancel()
	if out, err := exec.CommandContext(ctx, "zpool", "status", "-PL", pool).Output(); err == nil { // else the last answer holds
		a.devices = zpoolDevices(string(out))
	}
	z.known[pool] = zpoolAnswer{a.devices, time.Now()}
	return a.devices
}

// zpoolDevices reads the output of 'zpool status -PL'. A pool survives the loss of its logs, caches and spares.
func zpoolDevices(status string) (list []string) {
	vital := false
	for line := range strings.Lines(status) {
		switch f := strings.Fields(line); {
		case len(f) == 0:
		case f[0] == "config:", len(f) == 1 && (f[0] == "special" || f[0] == "dedup"):
			vital = true
		case f[0] == "errors:", len(f) == 1:
			vital = false
		case vital && strings.HasPrefix(f[0], "/"):
			list = append(list, f[0])
		}
	}
	return list
}
