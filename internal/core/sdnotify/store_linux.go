package sdnotify

import (
	"context"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// Store has the service manager keep a copy of a descriptor, and pass it to the next process of the service. It does
// nothing without FileDescriptorStoreMax.
func Store(name string, fd int) {
	if !slices.Contains(storedNames(), name) {
		// Without FDPOLL=0, every event on the descriptor would wake the service manager.
		notify("FDSTORE=1\nFDPOLL=0\nFDNAME="+name, syscall.UnixRights(fd))
	}
}

// Unstore undoes Store.
func Unstore(name string) { Notify("FDSTOREREMOVE=1\nFDNAME=" + name) }

// Stored returns the descriptors that the service manager has passed to this process, by name (sd_listen_fds(3)). The
// caller must close them. Later calls return none.
func Stored() map[string]int {
	const firstFD = 3
	n, _ := strconv.Atoi(os.Getenv("LISTEN_FDS"))
	names, fds := storedNames(), map[string]int{}
	for i, name := range names[:min(len(names), max(n, 0))] {
		syscall.CloseOnExec(firstFD + i)
		fds[name] = firstFD + i
	}
	_ = os.Unsetenv("LISTEN_FDS")
	return fds
}

func storedNames() []string {
	if os.Getenv("LISTEN_PID") != strconv.Itoa(os.Getpid()) {
		return nil
	}
	return strings.Split(os.Getenv("LISTEN_FDNAMES"), ":")
}

// Supervised reports whether this is the main process of a service. Its children then end with it.
func Supervised() bool {
	return os.Getenv("NOTIFY_SOCKET") != "" || os.Getenv("SYSTEMD_EXEC_PID") == strconv.Itoa(os.Getpid())
}

// Restarting reports whether systemd stops this service in order to start it again, and has stored descriptors for the
// next process. The signal alone does not tell a restart from a stop. It returns an error if systemd does not answer.
func Restarting() (bool, error) {
	cgroups, _ := os.ReadFile("/proc/self/cgroup") // without it there is no unit
	unit, scope := unitOf(string(cgroups))
	if unit == "" {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	systemctl := func(args ...string) ([]string, error) {
		for {
			cmd := exec.CommandContext(ctx, "systemctl", append([]string{scope}, args...)...)
			cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "NOTIFY_SOCKET=") })
			out, err := cmd.Output()
			// systemd signals the service's other processes after this one, and may find the command among them.
			if signalled := cmd.ProcessState != nil && !cmd.ProcessState.Exited(); !signalled {
				return strings.Fields(string(out)), err
			}
		}
	}
	job, err := systemctl("list-jobs", "--no-legend", "--", unit)
	if !slices.Contains(job, "restart") && !slices.Contains(job, "start") {
		return false, err
	}
	stored, err := systemctl("show", "--value", "--property=NFileDescriptorStore", "--", unit)
	return len(stored) == 1 && stored[0] != "0", err
}

// unitOf returns the service that a process with this /proc/PID/cgroup belongs to, and the flag of systemctl that
// selects its manager. unit is "" if there is none.
func unitOf(cgroups string) (unit, scope string) {
	for line := range strings.Lines(cgroups) {
		line = strings.TrimSpace(line)
		if name := path.Base(line); strings.HasSuffix(name, ".service") && (strings.HasPrefix(line, "0::") || strings.Contains(line, ":name=systemd:")) {
			if strings.Contains(path.Dir(line), "/user@") {
				return name, "--user"
			}
			return name, "--system"
		}
	}
	return "", ""
}
