package cluster

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// seat is a mount, with the clients that work there.
type seat struct {
	c       *chronicle
	number  int
	machine *machine
	dir     string
	mount   *exec.Cmd
	steps   [5]atomic.Int64 // that each client has done, by its place in clients
	grip    atomic.Pointer[grip]

	mu     sync.Mutex
	silent []silence // guarded by mu
}

// grip has a client keep a lock.
type grip struct {
	held, free chan struct{} // closed when it has the lock, and when it may go on
}

// silence is a time in which the server did not hear of a mount.
type silence struct{ from, to time.Duration } // to: -1 while it lasts

// clients are what works at each seat.
var clients = [5]struct {
	name string
	step func(*client) error
}{{"names", (*client).names}, {"cell", (*client).cell}, {"log", (*client).log}, {"flock", (*client).flock}, {"fcntl", (*client).fcntl}}

// sit mounts the files on a machine. The mount runs as a process of the test, so that it can be stopped.
func (c *chronicle) sit(m, home *machine) *seat {
	c.t.Helper()
	s := &seat{c: c, number: len(c.seats), machine: m, dir: filepath.Join(c.t.TempDir(), "files")}
	s.mount = m.command(context.Background(), "mount", s.dir, "--foreground", "--data", m.data, "--server", "http://"+home.address+":7420", "--token", c.token)
	s.mount.Stdout, s.mount.Stderr = m.log, m.log
	if err := s.mount.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		_ = s.mount.Process.Signal(syscall.SIGCONT)
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		_ = m.command(ctx, "umount", "--force", s.dir).Run()
		_ = exec.Command("umount", "-l", s.dir).Run()
		_ = s.mount.Process.Kill()
		_ = s.mount.Wait()
	})
	c.until("the files are mounted on "+m.host, func() string {
		var here, above syscall.Stat_t
		if err := errors.Join(syscall.Stat(s.dir, &here), syscall.Stat(filepath.Dir(s.dir), &above)); err != nil {
			return err.Error()
		}
		if here.Dev == above.Dev {
			return "no"
		}
		return ""
	})
	c.seats = append(c.seats, s)
	return s
}

// hush notes that the server hears of the mount no more, or again.
func (s *seat) hush(yes bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if yes {
		s.silent = append(s.silent, silence{s.c.now(), -1})
	} else {
		s.silent[len(s.silent)-1].to = s.c.now()
	}
}

// silences are those that had not ended at a moment.
func (s *seat) silences(at time.Duration) []silence {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.silent), func(x silence) bool { return x.to >= 0 && x.to < at })
}
