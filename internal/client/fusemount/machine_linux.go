package fusemount

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Group is the cgroup in which mount processes run on a host without systemd. See cgroups(7).
const Group = "/sys/fs/cgroup/strake-mounts"

// machine describes the host, as seen from this process, which may be in a container.
type machine struct {
	spaces  []string // the host's namespaces that this process is not in, such as "mnt"
	systemd bool
}

// thisMachine inspects the host through PID 1. It returns fsapi.NotSupported if this process is PID 1 itself,
// which means that its container has a private PID namespace.
func thisMachine() (m machine, err error) {
	if os.Getpid() == 1 {
		return m, fsapi.Errorf(fsapi.NotSupported, "this container does not see the processes of its machine, where mounts must outlive it: "+
			"set hostPID: true (Docker: --pid host)")
	}
	for _, name := range []string{"mnt", "net", "uts", "cgroup"} {
		of, err := os.Readlink(filepath.Join("/proc/1/ns", name))
		own, oerr := os.Readlink(filepath.Join("/proc/self/ns", name))
		if err == nil && oerr == nil && of != own {
			m.spaces = append(m.spaces, name)
		}
	}
	_, err = os.Stat("/proc/1/root/run/systemd/system") // sd_booted(3)
	if errors.Is(err, fs.ErrPermission) {
		_, err = os.Stat("/run/systemd/system")
	}
	m.systemd = err == nil
	return m, nil
}

// contained reports whether this process is in a different mount namespace than the host.
func (m machine) contained() bool { return slices.Contains(m.spaces, "mnt") }

// run runs a command on the host and returns its output. If the command fails, its output becomes the error. A daemon
// that the command starts outlives this process.
func (m machine) run(ctx context.Context, env []string, command ...string) (string, error) {
	var output bytes.Buffer
	started := make(chan *exec.Cmd, 1)
	failed := make(chan error, 1)
	go onOwnThread(func() { // start may move the thread into the host's namespaces
		cmd, err := m.start(ctx, &output, env, command)
		if err != nil {
			failed <- err
			return
		}
		started <- cmd
	})
	select {
	case err := <-failed:
		return "", fsapi.Wrap(fsapi.IO, err, "start "+command[0]+" on this machine")
	case cmd := <-started:
		err := cmd.Wait()
		if err == nil {
			return output.String(), nil
		}
		if text := strings.TrimSpace(output.String()); text != "" {
			return "", fsapi.Errorf(fsapi.IO, "%s", strings.TrimPrefix(text, "strake: "))
		}
		return "", fsapi.Wrap(fsapi.IO, err, command[0])
	}
}

// start starts a command in the host's namespaces. It must be called through onOwnThread.
func (m machine) start(ctx context.Context, output *bytes.Buffer, env, command []string) (*exec.Cmd, error) {
	if m.contained() {
		out, err := openNamespaces("1", m.spaces...)
		if err != nil {
			return nil, err
		}
		defer out.close()
		if err := out.enter(); err != nil {
			return nil, err
		}
	}
	attr := &syscall.SysProcAttr{Setsid: true}
	switch {
	case m.systemd:
		// A scope survives the service or container that created it. At shutdown, systemd stops this one before
		// the network, so that the mount can still flush its writes.
		command = append([]string{"systemd-run", "--scope", "--quiet", "--collect", "--description=Strake volumes",
			"--property=After=network-online.target", "--"}, command...)
	case m.contained():
		if err := os.Mkdir(Group, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
			return nil, fsapi.Errorf(fsapi.NotSupported,
				"this machine has neither systemd nor control groups of version 2, by which mounts outlive a container: %w", err)
		}
		group, err := os.Open(Group)
		if err != nil {
			return nil, err
		}
		defer group.Close()
		attr.UseCgroupFD, attr.CgroupFD = true, int(group.Fd())
	}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env, cmd.Dir, cmd.SysProcAttr, cmd.Stdout, cmd.Stderr = env, "/", attr, output, output
	return cmd, cmd.Start()
}
