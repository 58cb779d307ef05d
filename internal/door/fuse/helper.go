//go:build linux

package fuse

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// A thread that waits for its own mount cannot be killed, and keeps /dev/fuse open. If the process were killed then,
// nothing would ever answer the thread or end the connection. So this program starts copies of itself, under these
// names, which either do the waiting or end it.
const (
	fsyncHelperName = "strake-writeback"
	watchdogName    = "strake-watchdog"
)

// init runs on the main thread, so the helper's requests carry its process ID.
func init() {
	switch os.Args[0] {
	case fsyncHelperName:
		runFsyncHelper()
		os.Exit(0)
	case watchdogName:
		runWatchdog()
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

// startWatchdog starts a process that aborts a FUSE connection if this process dies before stop is called.
func startWatchdog(connection string) (stop func(), err error) {
	abort, err := openAbortFile(connection)
	if err != nil {
		return nil, err
	}
	defer abort.Close()
	cmd := helperCommand(context.Background(), watchdogName)
	cmd.ExtraFiles = []*os.File{abort}
	cmd.SysProcAttr.Pdeathsig = syscall.SIGUSR1
	ready, stopped := make(chan error), make(chan struct{})
	go func() {
		// A pipe would stay open while one thread is stuck. Pdeathsig comes when the thread that started the
		// child ends, so that thread must do nothing else.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		h, err := startHelper(cmd)
		if err != nil {
			ready <- err
			return
		}
		defer h.end()
		_, err = h.out.ReadByte()
		ready <- err
		if err == nil {
			<-stopped
		}
	}()
	if err := <-ready; err != nil {
		return nil, err
	}
	return func() { close(stopped) }, nil
}

// runWatchdog writes a byte when it is ready. Descriptor 3 is the connection's abort file.
func runWatchdog() {
	signal.Ignore(syscall.SIGTERM) // systemd sends it to all processes of a service that stops
	parentDied := make(chan os.Signal, 1)
	signal.Notify(parentDied, syscall.SIGUSR1)
	if _, err := os.Stdout.Write([]byte{0}); err != nil {
		return
	}
	go func() { // the signal is missed if the parent died before Notify
		_, _ = io.Copy(io.Discard, os.Stdin)
		parentDied <- syscall.SIGUSR1
	}()
	<-parentDied
	_, _ = unix.Write(3, []byte("1")) // nobody is left to report to
}
