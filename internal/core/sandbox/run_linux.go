//go:build amd64 || arm64

package sandbox

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// NewInput returns an empty, sparse file in memory. It fails with ErrUnavailable.
func NewInput() (*os.File, error) {
	fd, err := unix.MemfdCreate("input", unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return nil, fmt.Errorf("%w: memfd_create: %w", ErrUnavailable, err)
	}
	return os.NewFile(uintptr(fd), "input"), nil
}

// Run starts the program, passes its output to read, and kills it when read returns or ctx ends. Success
// depends only on read, not on the exit status. An error includes the first line of the program's standard
// error. The caller's main function must call Main.
func (c *Command) Run(ctx context.Context, read func(io.Reader) error) error {
	if _, err := unix.FcntlInt(c.Input.Fd(), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_GROW|unix.F_SEAL_SHRINK); err != nil {
		return fmt.Errorf("%w: sealing the input: %w", ErrUnavailable, err)
	}
	out, childOut, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	defer func() { _ = out.Close() }() // it was only read
	args := append([]string{mainFlag, strconv.FormatInt(c.Memory, 10), strconv.Itoa(int(c.Time.Seconds()) + 1), c.Path}, c.Args...)
	var stderr firstBytes
	cmd := exec.CommandContext(ctx, "/proc/self/exe", args...)
	cmd.Dir = cmp.Or(c.Dir, "/")
	// By default, these libraries reserve memory for each core. OpenBLAS, which some builds of ffmpeg link, does so
	// while it is loaded, and hangs if the memory limit refuses that. Its OpenMP build reads only OMP_NUM_THREADS.
	cmd.Env = []string{"MALLOC_ARENA_MAX=1", "OPENBLAS_NUM_THREADS=1", "OMP_NUM_THREADS=1"}
	cmd.Stderr = &stderr
	cmd.ExtraFiles = []*os.File{c.Input, childOut}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	runtime.LockOSThread() // Pdeathsig is sent when the thread ends
	defer runtime.UnlockOSThread()
	err = cmd.Start()
	_ = childOut.Close() // the program has its own
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnavailable, err)
	}
	err = read(out)
	_ = cmd.Process.Kill() // it may have ended
	_ = cmd.Wait()
	line, _, _ := strings.Cut(strings.TrimSpace(strings.ToValidUTF8(string(stderr), "")), "\n")
	switch {
	case err == nil:
		return nil
	case cmd.ProcessState.ExitCode() == exitUnconfined:
		return fmt.Errorf("%w: %s", ErrUnavailable, line)
	}
	return fmt.Errorf("%w (%s)", err, cmp.Or(line, cmd.ProcessState.String()))
}

// firstBytes keeps the beginning of what is written to it.
type firstBytes []byte

// Write implements io.Writer.
func (b *firstBytes) Write(p []byte) (int, error) {
	*b = append(*b, p[:min(len(p), 300-len(*b))]...)
	return len(p), nil
}
