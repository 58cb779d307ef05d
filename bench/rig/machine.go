package rig

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Machine is where one server runs. Not for concurrent use.
type Machine struct {
	Name      string
	Address   string
	Dir       string // of its data and log; it must exist
	Namespace string // as 'ip netns' calls it; "": that of this process

	server *exec.Cmd // nil: none runs
}

// Command is one that runs on the machine.
func (m *Machine) Command(ctx context.Context, args ...string) *exec.Cmd {
	if m.Namespace != "" {
		args = append([]string{"nsenter", "--net=/run/netns/" + m.Namespace}, args...)
	}
	return exec.CommandContext(ctx, args[0], args[1:]...)
}

// Serve starts the machine's server, which writes to the file log in its directory.
func (m *Machine) Serve(ctx context.Context, env []string, args ...string) error {
	log, err := os.Create(filepath.Join(m.Dir, "log"))
	if err != nil {
		return err
	}
	cmd := m.Command(ctx, args...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), env...), log, log
	if err = cmd.Start(); err == nil {
		m.server = cmd
	}
	return errors.Join(err, log.Close())
}

// Kill ends the server, if one runs.
func (m *Machine) Kill() {
	if m.server != nil {
		_ = m.server.Process.Kill() // it may have ended
		_ = m.server.Wait()
		m.server = nil
	}
}

// PeakMemory is the largest resident set that the running server has had, in MiB.
func (m *Machine) PeakMemory() (float64, error) { return statusMiB(m.server.Process.Pid, "VmHWM:") }

// Memory is the resident set of the running server and of the processes that it runs now, in MiB.
func (m *Machine) Memory() (sum float64, err error) {
	for _, pid := range WithChildren(m.server.Process.Pid) {
		mib, err := statusMiB(pid, "VmRSS:")
		if err != nil {
			return 0, err
		}
		sum += mib
	}
	return sum, nil
}

func statusMiB(pid int, field string) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	var kib float64
	_, rest, _ := strings.Cut(string(status), field)
	_, err = fmt.Sscan(rest, &kib)
	return kib / 1024, err
}

// CPUTime is the user and system time that the running server has used, with the processes that it runs now.
func (m *Machine) CPUTime() (sum time.Duration, err error) {
	const sched = 2 // the kind of clock that clock_getcpuclockid(3) names
	for _, pid := range WithChildren(m.server.Process.Pid) {
		var t unix.Timespec
		if err := unix.ClockGettime(int32(^pid<<3|sched), &t); err != nil {
			return 0, err
		}
		sum += time.Duration(t.Nano())
	}
	return sum, nil
}

// WithChildren lists a process and the children that it has now.
func WithChildren(parent int) []int {
	pids := []int{parent}
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", parent)) // the pattern is valid
	for _, list := range lists {
		text, _ := os.ReadFile(list) // the thread may have ended
		for field := range strings.FieldsSeq(string(text)) {
			pid, _ := strconv.Atoi(field)
			pids = append(pids, pid)
		}
	}
	return pids
}

// AwaitListener returns when a server takes connections, or fails after 30 seconds.
func AwaitListener(ctx context.Context, network, address string) error {
	waiting, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	return Until(waiting, func() error {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return err
		}
		return c.Close()
	})
}
