package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/units"
)

// limitMemory gives the server and fsck a configuration with nothing but a memory.limit; 0: none.
func (r *rig) limitMemory(limit units.Size) error {
	if limit == 0 {
		return nil
	}
	file := filepath.Join(r.out, "strake.toml")
	r.limit, r.config = limit, []string{"--config", file}
	return os.WriteFile(file, fmt.Appendf(nil, "memory.limit = %q\n", limit), 0o644)
}

// notePeak counts the peak resident memory of a process that is about to end, or has ended.
func (r *rig) notePeak(c *exec.Cmd) {
	if c.Process == nil {
		return
	}
	if c.ProcessState == nil {
		now, _ := highWater(c.Process.Pid) // takePeak reports a system that does not tell
		r.peak = max(r.peak, now)
		return
	}
	// A child's figure starts at that of its parent, and says nothing unless it is higher.
	own, _ := highWater(os.Getpid())
	if u, ok := c.ProcessState.SysUsage().(*syscall.Rusage); ok && units.Size(u.Maxrss)<<10 > own {
		r.peak = max(r.peak, units.Size(u.Maxrss)<<10)
	}
}

// takePeak returns the peak resident memory of the running server, and of the processes that have ended since the
// last call. The error says that it is unknown or above the limit, if there is one.
func (r *rig) takePeak() (units.Size, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	peak := r.peak
	r.peak = 0
	if r.server != nil {
		now, err := highWater(r.server.Process.Pid)
		if peak = max(peak, now); err != nil && r.limit != 0 {
			return peak, fmt.Errorf("read the peak memory of the server: %w", err)
		}
	}
	if r.limit != 0 && peak > r.limit {
		return peak, fmt.Errorf("the peak memory of %s is above memory.limit, %v", peak.Short(), r.limit)
	}
	return peak, nil
}

// highWater is VmHWM of proc_pid_status(5).
func highWater(pid int) (units.Size, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kib int64
	_, err = fmt.Sscan(rest, &kib)
	return units.Size(kib << 10), err
}
