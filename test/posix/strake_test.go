package posix

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/test/harness"
)

// server is a real server with its defaults.
type server struct {
	*testing.T
	bin, dir, data string
	process        *harness.Process
	rest           string // URL of the REST door; "": it is off
}

// serve starts a server. Its store is checked at the end of the test.
func serve(t *testing.T, args ...string) *server {
	t.Helper()
	harness.FUSE(t)
	dir, err := os.MkdirTemp("", "posix")
	if err == nil {
		err = os.Chmod(dir, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	s := &server{T: t, bin: harness.Program(t), dir: dir, data: filepath.Join(dir, "data")}
	t.Cleanup(func() {
		unix.Unmount(s.mnt(), unix.MNT_DETACH)
		os.RemoveAll(dir)
	})
	s.process = harness.Serve(t, exec.Command(s.bin, append([]string{"serve", "--data", s.data}, args...)...))
	s.rest = s.process.URL("rest")
	return s
}

func (s *server) mnt() string { return filepath.Join(s.dir, "mnt") }

// run runs the program, which must succeed.
func (s *server) run(args ...string) {
	s.Helper()
	if out, err := exec.Command(s.bin, args...).CombinedOutput(); err != nil {
		s.Errorf("strake %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

// end stops the server, and checks what it leaves.
func (s *server) end() {
	s.Helper()
	if err := s.process.Stop(); err != nil {
		s.Fatal(err)
	}
	s.run("fsck", "--data", s.data)
}

// TestStrake runs the table on the mount of a real server with its defaults,
// and checks what the server leaves.
func TestStrake(t *testing.T) {
	harness.Slow(t)
	s := serve(t, "--listen", "off")
	names := harness.Size(1000, 5000)
	if os.Getenv("STRAKE_LONG") != "" {
		names = 50_000
	}
	s.run("mount", "--data", s.data, s.mnt())
	Run(t, s.mnt(), Options{Names: names, Rounds: harness.Size(100, 400)})
	s.end()
}

// TestStrakeRemote runs it where a server is mounted over the network.
func TestStrakeRemote(t *testing.T) {
	harness.Slow(t)
	s := serve(t, "--listen", "127.0.0.1:0")
	s.run("mount", "--data", s.data, "--server", s.rest, "--token-file", filepath.Join(s.data, "token"), s.mnt())
	Run(t, s.mnt(), Options{Names: 1000, Rounds: harness.Size(100, 400)})
	s.run("umount", s.mnt())
	s.end()
}

// TestShared: two machines share files. A lock protects what it is held for, and lines that both append stay whole.
func TestShared(t *testing.T) {
	harness.Slow(t)
	s := serve(t, "--listen", "127.0.0.1:0")
	other := filepath.Join(s.dir, "other")
	t.Cleanup(func() { unix.Unmount(other, unix.MNT_DETACH) })
	for _, dir := range []string{s.mnt(), other} {
		s.run("mount", "--data", s.data, "--server", s.rest, "--token-file", filepath.Join(s.data, "token"), dir)
	}
	const times = 100
	var both sync.WaitGroup
	for i, dir := range []string{s.mnt(), other} {
		both.Go(func() {
			if err := increase(filepath.Join(dir, "counter"), times); err != nil {
				t.Error(err)
			}
		})
		both.Go(func() {
			if err := writeLines(filepath.Join(dir, "lines"), fmt.Sprintf("line of %d\n", i), times*5); err != nil {
				t.Error(err)
			}
		})
	}
	both.Wait()
	if text, err := os.ReadFile(filepath.Join(other, "counter")); err != nil || string(text) != fmt.Sprintf("%08d", 2*times) {
		t.Errorf("%d increments make %q, %v", 2*times, text, err)
	}
	text, err := os.ReadFile(filepath.Join(other, "lines"))
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(strings.TrimSuffix(string(text), "\n"), "\n") {
		if line != "line of 0" && line != "line of 1" {
			t.Fatalf("line %d is %q", i+1, line)
		}
	}
	if n := strings.Count(string(text), "\n"); n != 2*5*times {
		t.Errorf("%d lines of %d", n, 2*5*times)
	}

	f, err := os.Open(filepath.Join(other, "lines"))
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(s.bin, "umount", other).CombinedOutput(); err == nil || !strings.Contains(string(out), "programs use") {
		t.Errorf("unmounted under an open file: %v, %s", err, out)
	}
	f.Close()
	for _, dir := range []string{s.mnt(), other} {
		s.run("umount", dir)
	}
	s.end()
}

// increase adds 1 to the number in a file so many times, with a lock.
func increase(path string, times int) error {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for range times {
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
			return err
		}
		text, n := make([]byte, 8), 0
		if _, err := f.ReadAt(text, 0); err != nil && err != io.EOF {
			return err
		}
		_, _ = fmt.Sscanf(string(text), "%d", &n) // nothing is there at first
		if _, err := f.WriteAt(fmt.Appendf(nil, "%08d", n+1), 0); err != nil {
			return err
		}
		if err := unix.Flock(int(f.Fd()), unix.LOCK_UN); err != nil {
			return err
		}
	}
	return nil
}

func writeLines(path, line string, times int) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	for range times {
		if _, err := f.WriteString(line); err != nil {
			return err
		}
	}
	return nil
}
