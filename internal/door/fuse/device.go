//go:build linux

package fuse

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime/debug"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// mountDevice mounts o.Dir and returns the descriptor of /dev/fuse. Users other than root go through fusermount(1).
func mountDevice(o *Options) (fd int, err error) {
	if os.Geteuid() != 0 {
		fd, err = mountWithHelper(o)
	} else {
		fd, err = mountDirectly(o)
	}
	return fd, fsapi.Wrap(fsapi.IO, err, "mounting on "+o.Dir)
}

// mountDirectly mounts by mount(2). The options are those of fuse_fs_parameters in fs/fuse/inode.c.
func mountDirectly(o *Options) (int, error) {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("opening /dev/fuse: %w", err)
	}
	words := []string{
		fmt.Sprintf("fd=%d", fd), "rootmode=40000", "user_id=0", "group_id=0", "default_permissions", fmt.Sprintf("max_read=%d", o.MaxWrite),
	}
	if o.AllowOther {
		words = append(words, "allow_other")
	}
	if err := unix.Mount(o.Name, o.Dir, "fuse.strake", mountFlags(o), strings.Join(words, ",")); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// mountWithHelper mounts by fusermount(1), which sends the descriptor over a socket.
func mountWithHelper(o *Options) (int, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "fusermount"), os.NewFile(uintptr(pair[1]), "fusermount")
	defer ours.Close()
	cmd, err := fusermountCommand("-o", strings.Join(fusermountOptions(o), ","), "--", o.Dir)
	if err == nil {
		cmd.Env = append(os.Environ(), "_FUSE_COMMFD=3")
		cmd.ExtraFiles = []*os.File{theirs}
		err = runFusermount(cmd)
	}
	_ = theirs.Close()
	if err != nil {
		return -1, err
	}
	return receiveDevice(int(ours.Fd()))
}

// receiveDevice takes a descriptor from a socket (SCM_RIGHTS in unix(7)).
func receiveDevice(socket int) (int, error) {
	var data [1]byte
	rights := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(socket, data[:], rights, unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return -1, err
	}
	messages, err := unix.ParseSocketControlMessage(rights[:n])
	if err != nil || len(messages) == 0 {
		return -1, errors.Join(errors.New("fusermount sent no descriptor"), err)
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) == 0 {
		return -1, errors.Join(errors.New("fusermount sent no descriptor"), err)
	}
	return fds[0], nil
}

// fusermount runs the helper that may mount and unmount for users.
func fusermount(args ...string) error {
	cmd, err := fusermountCommand(args...)
	if err != nil {
		return err
	}
	return runFusermount(cmd)
}

func fusermountCommand(args ...string) (*exec.Cmd, error) {
	for _, name := range []string{"fusermount3", "/bin/fusermount3", "fusermount", "/bin/fusermount"} {
		if path, err := exec.LookPath(name); err == nil {
			return exec.Command(path, args...), nil
		}
	}
	return nil, errors.New("fusermount3 is not installed, which users who are not root need: install the package fuse3")
}

func runFusermount(cmd *exec.Cmd) error {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd.Path, err, bytes.TrimSpace(stderr.Bytes()))
	}
	return nil
}

// stack returns the stack trace of the calling goroutine.
func stack() string { return string(debug.Stack()) }

// mountFlags converts o to the flags of mount(2).
func mountFlags(o *Options) uintptr {
	var bits uintptr
	for _, f := range []struct {
		on  bool
		bit uintptr
	}{
		{!o.Suid, unix.MS_NOSUID}, {!o.Dev, unix.MS_NODEV}, {o.NoExec, unix.MS_NOEXEC},
		{o.NoAtime, unix.MS_NOATIME}, {o.NoDirAtime, unix.MS_NODIRATIME}, {o.ReadOnly, unix.MS_RDONLY}, {o.Sync, unix.MS_SYNCHRONOUS},
	} {
		if f.on {
			bits |= f.bit
		}
	}
	return bits
}
