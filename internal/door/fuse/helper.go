//go:build linux

package fuse

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/door/fuse/keeper"
)

// A thread that waits for its own mount cannot be killed, and keeps /dev/fuse open. So this program starts copies of itself:
// one under this name, which does the waiting, and a keeper, which ends the waits that remain.
const fsyncHelperName = "strake-writeback"

// init runs on the main thread, so the helper's requests carry its process ID.
func init() {
	switch os.Args[0] {
	case fsyncHelperName:
		runFsyncHelper()
		os.Exit(0)
	case keeper.Name:
		keeper.Main(keeper.Hooks{Dying: Dying, ExitsWithFailure: exitsWithFailure, IsForkOf: isForkOf, Abort: abortDevice})
		os.Exit(0)
	}
}

// helper is a running helper process, with its standard input and output.
type helper struct {
	cmd *exec.Cmd
	in  io.Writer
	out *bufio.Reader
}

func helperCommand(ctx context.Context, name string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "/proc/self/exe") // it works even after an upgrade has replaced the file
	cmd.Args, cmd.Dir = []string{name}, "/"
	cmd.Env = []string{"GODEBUG=asyncpreemptoff=1"}      // the runtime's signals would use up a request's only INTERRUPT
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals to the server's process group must miss it
	return cmd
}

func startHelper(cmd *exec.Cmd) (*helper, error) {
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &helper{cmd: cmd, in: in, out: bufio.NewReader(out)}, nil
}

// startFsyncHelper returns once the helper has answered a first request.
func startFsyncHelper(ctx context.Context) (*helper, error) {
	h, err := startHelper(helperCommand(ctx, fsyncHelperName))
	if err != nil {
		return nil, err
	}
	if _, err := h.fsync(""); err != nil {
		h.end()
		return nil, err
	}
	return h, nil
}

// fsync returns the result of runFsyncHelper for a path.
func (h *helper) fsync(path string) (byte, error) {
	if _, err := io.WriteString(h.in, path+"\x00"); err != nil {
		return 0, err
	}
	return h.out.ReadByte()
}

func (h *helper) end() {
	_ = h.cmd.Process.Kill() // it may have ended
	_ = h.cmd.Wait()
}

// notOpened is the fsync helper's result for a file that it could not open.
const notOpened = 255

// runFsyncHelper reads paths that end with NUL. For each it writes one byte: 0, the errno of fsync, or notOpened.
func runFsyncHelper() {
	for in := bufio.NewReader(os.Stdin); ; {
		path, err := in.ReadString(0)
		if err != nil {
			return
		}
		if _, err := os.Stdout.Write([]byte{fsyncAlias(strings.TrimSuffix(path, "\x00"))}); err != nil {
			return
		}
	}
}

func fsyncAlias(path string) byte {
	// A second lookup fails, which removes the alias from the kernel's cache.
	defer func() { _ = unix.Access(path, unix.F_OK) }()
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK, 0) // O_NONBLOCK: do not wait for the holder of a lease
	if err != nil {
		return notOpened
	}
	defer func() { _ = unix.Close(fd) }()
	cause, _ := errors.AsType[syscall.Errno](unix.Fsync(fd))
	return byte(cause)
}
