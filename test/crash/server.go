package crash

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/strakefs/strake/test/harness"
)

// startServer starts `strake serve`; it is not ready yet.
func startServer(binary, data, mount string) (*harness.Process, error) {
	return harness.Launch(exec.Command(binary, "serve", "--data", data, "--mount", mount, "--listen", "off"))
}

// patience is how long anything may take before it counts as hanging.
const patience = time.Minute

// kill ends a server as a crash does, and takes down what is left of its mount.
func kill(s *harness.Process, mount string) error {
	if s.Exited() {
		return fmt.Errorf("the server ended before it was killed:\n%s", s.Output())
	}
	s.Kill()
	return unmount(mount)
}

// unmount takes down a mount whose server is gone, and fails the calls that wait for the next one. So that server
// has only what is stored, and repeats nothing. A mount that is not there is fine.
func unmount(dir string) error {
	err := syscall.Unmount(dir, syscall.MNT_FORCE|syscall.MNT_DETACH)
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOENT) {
		return nil
	}
	return err
}

// fsck checks a data directory that no server has open.
func fsck(ctx context.Context, binary, data string) error {
	out, err := exec.CommandContext(ctx, binary, "fsck", "--data", data).CombinedOutput()
	if err != nil {
		return fmt.Errorf("fsck: %w\n%s", err, out)
	}
	return nil
}

// process is a worker as a process.
type process struct {
	worker
	cmd     *exec.Cmd
	journal string
	ended   chan error
	log     strings.Builder // valid when ended
}

// startWorker starts this program as a worker.
func startWorker(kind, dir, journal string, seed uint64) (*process, error) {
	p := &process{worker: worker{kind: kind, dir: dir, seed: seed}, journal: journal, ended: make(chan error, 1)}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	p.cmd = exec.Command(os.Args[0])
	p.cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s %s %s %d", workEnv, kind, dir, journal, seed))
	p.cmd.Stderr = &p.log
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() { p.ended <- p.cmd.Wait() }() // ends with the process: waited for by end
	return p, nil
}

// running reports whether the worker still works, as it should while the server
// is there.
func (p *process) running() error {
	select {
	case err := <-p.ended:
		p.ended <- err
		j, _ := readJournal(p.journal)
		return errors.Join(fmt.Errorf("worker %s in %s ended although the server was there (%s)", p.kind, p.dir, j.end), err)
	default:
		return nil
	}
}

// end waits for the worker, whose server is gone.
func (p *process) end() error {
	select {
	case <-p.ended: //nolint:errcheck // a worker may fail once its server is gone
		return nil
	case <-time.After(patience):
		state := p.state()
		_ = p.cmd.Process.Signal(syscall.SIGQUIT) // for its goroutines
		select {
		case <-p.ended: //nolint:errcheck // a worker may fail once its server is gone
		case <-time.After(10 * time.Second):
			_ = p.cmd.Process.Kill()
		}
		return fmt.Errorf("worker %s in %s hangs, although its server is gone\n%s\n%s", p.kind, p.dir, state, p.log.String())
	}
}

// state is where the threads of a worker are in the kernel.
func (p *process) state() string {
	var b strings.Builder
	names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", p.cmd.Process.Pid))
	for _, name := range names {
		for _, file := range []string{"wchan", "syscall", "stack"} {
			text, _ := os.ReadFile(filepath.Join(name, file))
			fmt.Fprintf(&b, "%s/%s: %s\n", name, file, text)
		}
	}
	mounts, _ := os.ReadFile("/proc/self/mounts")
	b.Write(mounts)
	return b.String()
}

// proof checks what it was told to be durable.
func (p *process) proof() error {
	j, err := readJournal(p.journal)
	if err == nil {
		err = kinds[p.kind].proof(p.dir, j)
	}
	if err != nil {
		return fmt.Errorf("worker %s in %s: %w", p.kind, p.dir, err)
	}
	return nil
}
