package harness

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// Process is a server that a test has started. On Linux it dies with the test
// binary, even if that panics or times out.
// Its methods are safe for concurrent use; only Field and URL may run during a Restart.
type Process struct {
	cmd *exec.Cmd
	// Unlinked files, not pipes: the server's own children may outlive it and keep them open.
	stdout, stderr *os.File
	from           int64 // where its standard output begins in stdout
	exited         chan struct{}
	err            error                  // of cmd.Wait; valid once exited is closed
	announced      atomic.Pointer[string] // standard output when the server was last ready; nil: it never was
}

// Launch starts cmd and records its output. The caller must stop or kill it.
func Launch(cmd *exec.Cmd) (*Process, error) {
	p := &Process{}
	var err error
	if p.stderr, err = unlinked(); err != nil {
		return nil, err
	}
	return p, p.launch(cmd)
}

// LaunchLogged is Launch with all output appended to log, which other programs may write to as well.
// log must be open for reading, too.
func LaunchLogged(cmd *exec.Cmd, log *os.File) (*Process, error) {
	from, err := log.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, err
	}
	p := &Process{stdout: log, stderr: log, from: from}
	return p, p.run(cmd)
}

func unlinked() (*os.File, error) {
	f, err := os.CreateTemp("", "output")
	if err == nil {
		_ = os.Remove(f.Name()) // fails where an open file cannot be removed
	}
	return f, err
}

func (p *Process) launch(cmd *exec.Cmd) error {
	stdout, err := unlinked()
	if err != nil {
		return err
	}
	p.stdout, p.from = stdout, 0
	return p.run(cmd)
}

func (p *Process) run(cmd *exec.Cmd) error {
	p.cmd, p.exited = cmd, make(chan struct{})
	cmd.Stdout, cmd.Stderr = p.stdout, p.stderr
	endWithThread(cmd)
	started := make(chan error)
	go func() {
		defer close(p.exited)
		runtime.LockOSThread() // for endWithThread
		defer runtime.UnlockOSThread()
		p.err = cmd.Start()
		started <- p.err
		if p.err == nil {
			p.err = cmd.Wait()
		}
	}()
	return <-started
}

// Start launches cmd and kills it when the test ends. If the test has failed, it
// logs the end of the output.
func Start(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p, err := Launch(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.Kill()
		if out := p.Output(); t.Failed() {
			t.Logf("output of %s:\n%s", cmd, out[max(0, len(out)-8<<10):])
		}
	})
	return p
}

// Serve starts cmd, a "strake serve", and waits until it is ready. The test
// stops or kills it, or else it is killed when the test ends.
func Serve(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := Start(t, cmd)
	if err := p.Ready(); err != nil {
		t.Fatal(err)
	}
	return p
}

// ServeUntilEnd is Serve for a server that runs until the test ends, and must
// then stop cleanly.
func ServeUntilEnd(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := Serve(t, cmd)
	t.Cleanup(func() {
		if err := p.Stop(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// Restart kills the server if it still runs, starts cmd in its place and waits until
// that is ready. The test's cleanup keeps its order, and standard error is continued.
func (p *Process) Restart(cmd *exec.Cmd) error {
	p.Kill()
	if err := p.launch(cmd); err != nil {
		return err
	}
	return p.Ready()
}

// Await polls try until it returns nil. It fails at once if the process exits,
// and otherwise after Timeout.
func (p *Process) Await(try func() error) error {
	var gone error
	err := Poll(Timeout, func() error {
		exited := p.Exited()
		err := try()
		if err != nil && exited {
			gone = fmt.Errorf("it exited (%s): %w", p.cmd.ProcessState, err)
			return nil
		}
		return err
	})
	if err != nil {
		p.Dump()
	}
	return p.explain(errors.Join(gone, err))
}

// Ready waits until "strake serve" prints that all its doors answer.
func (p *Process) Ready() error {
	return p.Await(func() error {
		text := read(p.stdout, p.from)
		if !strings.Contains("\n"+text, "\nready") {
			return errors.New("the server is not ready")
		}
		p.announced.Store(&text)
		return nil
	})
}

// Field returns the word that follows name at the start of a line of standard
// output, such as the address after "nfs", or "" if there is none. During a Restart
// it answers from the previous start, so that clients can keep trying.
func (p *Process) Field(name string) string {
	var text string
	if announced := p.announced.Load(); announced != nil {
		text = *announced
	} else {
		text = read(p.stdout, p.from)
	}
	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == name {
			return f[1]
		}
	}
	return ""
}

// URL returns the scheme, host and port that the server printed for a door, such
// as "rest", or "" if the door is off.
func (p *Process) URL(door string) string {
	return regexp.MustCompile(`^https?://[^/]+`).FindString(p.Field(door))
}

// Output returns standard output and then standard error, as far as they are written.
func (p *Process) Output() string {
	if p.stderr == p.stdout {
		return read(p.stdout, p.from)
	}
	return read(p.stdout, p.from) + read(p.stderr, 0)
}

func read(f *os.File, from int64) string {
	b, _ := io.ReadAll(io.NewSectionReader(f, from, math.MaxInt64-from)) // after an error, what there is
	return string(b)
}

// Pid returns the process ID.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Signal sends a signal, without waiting for its effect.
func (p *Process) Signal(sig os.Signal) error { return p.cmd.Process.Signal(sig) }

// Exited reports whether the process has exited.
func (p *Process) Exited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// Kill ends the process as a crash does, and waits for it. It may have exited already.
func (p *Process) Kill() {
	if !p.Exited() {
		_ = p.cmd.Process.Kill()
	}
	<-p.exited
}

// Stop sends SIGTERM and waits. It fails unless the process exits, or has
// exited, with status 0; one that hangs is ended after Timeout.
func (p *Process) Stop() error {
	if !p.signal(syscall.SIGTERM, Timeout) {
		p.Dump()
		return p.explain(errors.New("it does not exit on SIGTERM"))
	}
	return p.explain(p.err)
}

// Dump ends a process that hangs; a Go program first prints its goroutines.
func (p *Process) Dump() {
	p.signal(syscall.SIGQUIT, 10*time.Second)
	p.Kill()
}

// signal sends sig and reports whether the process exits within timeout.
func (p *Process) signal(sig os.Signal, timeout time.Duration) bool {
	if !p.Exited() {
		_ = p.cmd.Process.Signal(sig)
	}
	select {
	case <-p.exited:
		return true
	case <-time.After(timeout):
		return false
	}
}

// explain adds the command and its output to an error. nil stays nil.
func (p *Process) explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w\n%s", p.cmd, err, p.Output())
}
