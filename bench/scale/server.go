package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/client"
)

// startTime bounds a start.
const startTime = 30 * time.Minute

// server is the strake that is measured: one whose default volume is mounted, or the nodes of a cluster.
type server struct {
	o       *options
	client  *client.Client
	cmd     *exec.Cmd
	nodes   []*node // nil: it is no cluster
	said    bytes.Buffer
	exited  chan error
	ended   time.Duration // computed by servers that have ended
	peak    float64       // VmHWM of the one that ended last, bytes
	counted counts        // by servers that have ended
	large   largeStore
}

func newServer(o *options) *server {
	return &server{o: o, client: client.Dial("", "", o.dir+"/data")}
}

func (s *server) mnt() string { return s.o.dir + "/mnt" }

// path is that of a file of the store below the mount.
func (s *server) path(name string) string { return filepath.Join(s.mnt(), name) }

// start starts the server and waits until it has mounted.
func (s *server) start(ctx context.Context) error {
	for _, d := range []string{s.o.dir + "/data", s.mnt()} {
		if err := os.MkdirAll(d, 0o755); err != nil {
			return err
		}
	}
	args := append([]string{"serve", "--data", s.o.dir + "/data", "--mount", s.mnt(), "--listen", "off"}, s.o.serve...)
	s.cmd = exec.Command(s.o.strake, args...)
	if s.o.large {
		s.cmd = exec.Command("/proc/self/exe", serveTinyArg, s.o.dir, s.o.drives, strconv.Itoa(s.o.chunks))
	}
	s.said.Reset()
	s.cmd.Stderr = &s.said
	if err := s.cmd.Start(); err != nil {
		return err
	}
	s.exited = make(chan error, 1)
	go func(cmd *exec.Cmd) { s.exited <- cmd.Wait() }(s.cmd)
	for deadline := time.Now().Add(startTime); time.Now().Before(deadline); {
		var a, b syscall.Stat_t
		if syscall.Stat(s.mnt(), &a) == nil && syscall.Stat(s.o.dir, &b) == nil && a.Dev != b.Dev {
			return nil
		}
		select {
		case err := <-s.exited:
			s.cmd = nil
			return fmt.Errorf("the server ended: %w\n%s", errors.Join(err), s.said.Bytes())
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(5 * time.Millisecond):
		}
	}
	return fmt.Errorf("the server did not mount within %v\n%s", startTime, s.said.Bytes())
}

// stop ends the server in order.
func (s *server) stop() error {
	if s.cmd == nil {
		return s.stopNodes()
	}
	s.peak = s.memory()
	return errors.Join(s.keepCounts(), s.cmd.Process.Signal(syscall.SIGTERM), s.wait())
}

// kill ends the server as a crash does.
func (s *server) kill() error {
	err := errors.Join(s.keepCounts(), s.cmd.Process.Kill())
	_ = s.wait()
	return errors.Join(err, syscall.Unmount(s.mnt(), syscall.MNT_FORCE|syscall.MNT_DETACH))
}

// keepCounts notes the counts of a server that is about to end.
func (s *server) keepCounts() (err error) {
	s.counted, err = s.count(context.Background()) // also after an interrupt
	return err
}

// command runs the program on the server's data directory.
func (s *server) command(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, s.o.strake, append(args, "--data", s.o.dir+"/data")...).CombinedOutput(); err != nil {
		return fmt.Errorf("strake %v: %w\n%s", args, err, out)
	}
	return nil
}

func (s *server) wait() error {
	err := <-s.exited
	if st := s.cmd.ProcessState; st != nil {
		s.ended += st.UserTime() + st.SystemTime()
	}
	s.cmd = nil
	if err != nil {
		return fmt.Errorf("the server ended: %w\n%s", err, s.said.Bytes())
	}
	return nil
}

// pids are the processes that are measured.
func (s *server) pids() (list []int) {
	if s.cmd != nil {
		return []int{s.cmd.Process.Pid}
	}
	for _, n := range s.nodes {
		list = append(list, n.pids()...)
	}
	return list
}

// cpu is the time that the servers have computed.
func (s *server) cpu() time.Duration { return s.ended + computed(s.pids()) }

// memory is the most that the server had since forget, in bytes: of a cluster, what the processes of one node had.
func (s *server) memory() (most float64) {
	if s.cmd != nil {
		return peak(s.pids())
	}
	for _, n := range s.nodes {
		most = max(most, peak(n.pids()))
	}
	return max(most, s.peak)
}

// forget lets VmHWM begin anew (proc(5), clear_refs).
func (s *server) forget() (err error) {
	for _, pid := range s.pids() {
		err = errors.Join(err, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", pid), []byte("5"), 0))
	}
	return err
}

// rest waits until the server has nothing to do: what follows from a piece of
// work, as compaction of tables and copies of the metadata, belongs to its cost.
func (s *server) rest(ctx context.Context, most time.Duration) error {
	const look = 250 * time.Millisecond
	for begun, quiet := time.Now(), 0; len(s.pids()) > 0 && quiet < 4 && time.Since(begun) < most; {
		before := s.cpu()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(look):
		}
		if quiet++; s.cpu()-before > look/10*time.Duration(max(len(s.nodes), 1)) {
			quiet = 0
		}
	}
	return nil
}
