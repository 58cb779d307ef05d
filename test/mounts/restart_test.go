//go:build linux

package mounts

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/test/harness"
)

// site is a server that a test stops and starts, with one mount of its own. It stores nothing that was not synced.
type site struct {
	*rig
	dir, mnt string
	server   *harness.Process
}

// newSite starts a site. fuse has further lines for that section of the configuration.
func newSite(t *testing.T, fuse string) *site {
	t.Helper()
	harness.FUSE(t)
	dir, err := os.MkdirTemp("", "site") // a socket's path is bounded
	must(t, err)
	s := &site{rig: &rig{t: t, strake: harness.Program(t), data: dir + "/data"}, dir: dir, mnt: dir + "/mnt"}
	t.Cleanup(func() {
		for _, m := range slices.Backward(mountinfo.Table("self")) {
			if strings.HasPrefix(m.At, dir+"/") {
				unix.Unmount(m.At, unix.MNT_DETACH|unix.MNT_FORCE)
			}
		}
		os.RemoveAll(dir)
	})
	s.configure(fuse)
	s.server = harness.Serve(t, s.command())
	return s
}

func (s *site) configure(fuse string) {
	must(s.t, os.WriteFile(s.dir+"/strake.toml", []byte("[write]\nflush_age = \"1h\"\n[fuse]\n"+fuse+"\n"), 0o600))
}

func (s *site) command() *exec.Cmd {
	return exec.Command(s.strake, "serve", "--data", s.data, "--config", s.dir+"/strake.toml", "--listen", "off", "--mount", s.mnt)
}

// end ends the server with a signal.
func (s *site) end(signal syscall.Signal) {
	s.t.Helper()
	must(s.t, s.server.Signal(signal))
	harness.Until(s.t, "the server has ended", s.server.Exited)
}

func (s *site) start() {
	s.t.Helper()
	must(s.t, s.server.Restart(s.command()))
}

func (s *site) restart(signal syscall.Signal) {
	s.t.Helper()
	s.end(signal)
	s.start()
}

// bind binds a new folder of the mount to another directory, as a container's volume is, and returns that.
func (s *site) bind(name string) string {
	s.t.Helper()
	at := filepath.Join(s.dir, name)
	must(s.t, errors.Join(os.Mkdir(filepath.Join(s.mnt, name), 0o755), os.Mkdir(at, 0o755)))
	must(s.t, unix.Mount(filepath.Join(s.mnt, name), at, "", unix.MS_BIND, ""))
	return at
}

func isMounted(dir string) bool {
	_, ok := mountinfo.At(mountinfo.Table("self"), dir)
	return ok
}

// keeper returns the process id of the keeper of the server's only mount.
func (s *site) keeper() string {
	s.t.Helper()
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", s.server.Pid()))
	for _, list := range lists {
		children, _ := os.ReadFile(list) // the thread may have ended
		for _, pid := range strings.Fields(string(children)) {
			if isKeeper(pid) {
				return pid
			}
		}
	}
	s.t.Fatal("the mount has no keeper")
	return ""
}

func isKeeper(pid string) bool {
	command, _ := os.ReadFile("/proc/" + pid + "/cmdline") // empty for a zombie
	return string(command) == "strake-keeper\x00"
}

// waiter starts a shell command, and returns when that waits for a mount.
func waiter(t *testing.T, script string) *harness.Process {
	t.Helper()
	p := harness.Start(t, exec.Command("sh", "-c", script))
	must(t, p.Await(func() error {
		if at, _ := os.ReadFile(fmt.Sprintf("/proc/%d/wchan", p.Pid())); !bytes.Contains(at, []byte("request")) {
			return fmt.Errorf("it is in %q", at)
		}
		return nil
	}))
	return p
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want || err != nil {
		t.Errorf("%s has %.40q (%v), want %.40q", path, got, err, want)
	}
}

func wantContent(t *testing.T, f *os.File, want string) {
	t.Helper()
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	if got, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<30)); string(got) != want || err != nil {
		t.Errorf("the open file %s has %.40q (%v), want %.40q", f.Name(), got, err, want)
	}
}

func write(t *testing.T, f *os.File, text string) {
	t.Helper()
	_, err := f.WriteString(text)
	must(t, err)
}

// lockOpenFile takes a lock that belongs to the open file, so that it conflicts within this process.
func lockOpenFile(f *os.File, start, n int64) error {
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: start, Len: n})
}

var endings = map[string]syscall.Signal{"stop": syscall.SIGTERM, "kill": syscall.SIGKILL}

// All that a program can have of a mount lasts through restarts. This process holds it while it starts the servers.
func TestProgramsOnlyWait(t *testing.T) {
	t.Parallel()
	for name, signal := range endings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, "")
			s.run("policy", "set", "/", "trash=off")
			volume := s.bind("volume")
			file, log, deleted := open(t, volume, "file", 0), open(t, volume, "log", os.O_APPEND), open(t, volume, "deleted", 0)
			locked, flocked, mapped := open(t, volume, "locked", 0), open(t, volume, "flocked", 0), open(t, volume, "mapped", 0)
			must(t, errors.Join(os.Remove(deleted.Name()), lockOpenFile(locked, 10, 10), unix.Flock(int(flocked.Fd()), unix.LOCK_EX), mapped.Truncate(4)))
			memory, err := unix.Mmap(int(mapped.Fd()), 0, 4, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
			must(t, err)
			defer unix.Munmap(memory)
			const names = 600 // more than one reply has
			for i := range names {
				must(t, os.MkdirAll(fmt.Sprintf("%s/many/%040d", volume, i), 0o755))
			}
			listing, err := os.Open(volume + "/many")
			must(t, err)
			defer listing.Close()
			listed, err := listing.Readdirnames(1)
			must(t, err)

			for round, letter := range []string{"a", "b"} {
				for _, f := range []*os.File{file, log, deleted} {
					write(t, f, letter)
				}
				memory[round] = letter[0]
				must(t, unix.Msync(memory, unix.MS_SYNC)) // else the next child would write the page when it closes the file
				s.end(signal)
				p := waiter(t, fmt.Sprintf("cd %s && echo %s >>meanwhile", volume, letter))
				s.start()
				harness.Until(t, "the waiting program has ended", p.Exited)
			}

			for _, f := range []*os.File{file, log, deleted} {
				write(t, f, "c")
				must(t, f.Sync())
				wantContent(t, f, "abc")
			}
			copy(memory[2:], "cd")
			must(t, unix.Msync(memory, unix.MS_SYNC))
			rest, err := listing.Readdirnames(0)
			listed = slices.Sorted(slices.Values(append(listed, rest...)))
			if n := len(listed); err != nil || n != names || len(slices.Compact(listed)) != names {
				t.Errorf("the open directory has listed %d names of %d: %v", n, names, err)
			}
			other := s.dir + "/other"
			s.run("mount", other)
			other += "/volume"
			wantFile(t, other+"/mapped", "abcd")
			wantFile(t, other+"/meanwhile", "a\nb\n")
			rival, flockRival := open(t, other, "locked", 0), open(t, other, "flocked", 0)
			tryBoth := func() (error, error) {
				return lockOpenFile(rival, 19, 1), unix.Flock(int(flockRival.Fd()), unix.LOCK_EX|unix.LOCK_NB)
			}
			if a, b := tryBoth(); !errors.Is(a, unix.EAGAIN) || !errors.Is(b, unix.EAGAIN) {
				t.Errorf("locks from before the restart are not held: %v, %v", a, b)
			}
			must(t, errors.Join(lockOpenFile(rival, 20, 1), locked.Close(), flocked.Close()))
			harness.Eventually(t, "the locks have ended with their files", func() error { return errors.Join(tryBoth()) })
		})
	}
}

// A script that has a file open passes it on to each server that it starts.
func TestServerInheritsOpenFile(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	f := open(t, s.mnt, "file", 0)
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL, syscall.SIGTERM} {
		write(t, f, "x")
		s.end(signal)
		cmd := s.command()
		cmd.ExtraFiles = []*os.File{f}
		must(t, s.server.Restart(cmd))
	}
	must(t, f.Close())
	wantFile(t, f.Name(), "xxx")
}

// A supervisor that has an unsynced file open can start the server, although the thread that opened the file has ended.
func TestStartAfterOpeningThreadEnded(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	var f *os.File
	for thread := os.Getpid(); thread == os.Getpid(); { // the main thread never ends
		opened := make(chan error)
		go func() {
			runtime.LockOSThread() // and never unlocked, which ends the thread
			var err error
			if thread = unix.Gettid(); thread != os.Getpid() {
				f, err = os.Create(s.mnt + "/file")
			}
			opened <- err
		}()
		must(t, <-opened)
		harness.Eventually(t, "the thread has ended", func() error {
			if _, err := os.Stat(fmt.Sprint("/proc/self/task/", thread)); err == nil && thread != os.Getpid() {
				return errors.New("it runs")
			}
			return nil
		})
	}
	write(t, f, "x")
	s.restart(syscall.SIGKILL)
	must(t, f.Close())
	wantFile(t, f.Name(), "x")
}

// A program that waits for a lock goes on waiting, and gets it.
func TestLockWaitLastsThroughRestart(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	holder := open(t, s.mnt, "file", 0)
	must(t, unix.Flock(int(holder.Fd()), unix.LOCK_EX))
	p := waiter(t, "exec flock "+holder.Name()+" echo locked")
	s.restart(syscall.SIGTERM)
	s.restart(syscall.SIGKILL)
	if p.Exited() {
		t.Fatalf("the second program has not waited: %s", p.Output())
	}
	must(t, holder.Close())
	harness.Until(t, "the second program has ended", p.Exited)
	if got := p.Output(); got != "locked\n" {
		t.Errorf("it prints %q", got)
	}
}

func TestLastingStopLeavesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	stop := func(signal syscall.Signal) {
		t.Helper()
		keeper := s.keeper()
		if s.end(signal); isMounted(s.mnt) || isKeeper(keeper) {
			t.Errorf("after %v, mounted: %v, keeper: %v", signal, isMounted(s.mnt), isKeeper(keeper))
		}
	}
	must(t, os.WriteFile(s.mnt+"/file", []byte("closed"), 0o644))
	stop(syscall.SIGTERM)
	s.start()
	volume := s.bind("volume")
	stop(syscall.SIGINT) // even if the mount is in use
	s.start()
	wantFile(t, s.mnt+"/file", "closed")
	if status, _ := s.try("status"); !strings.Contains(status, volume+" shows an earlier mount") {
		t.Errorf("the status does not name the dead bind mount:\n%s", status)
	}
}

func TestCallsFailAfterTimeout(t *testing.T) {
	t.Parallel()
	for name, signal := range endings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, `restart_timeout = "1s"`)
			f, keeper := open(t, s.mnt, "file", 0), s.keeper()
			must(t, f.Sync())
			s.end(signal)
			if _, err := f.WriteString("late"); err == nil {
				t.Error("a write succeeds without a server")
			}
			harness.Until(t, "the keeper has ended", func() bool { return !isKeeper(keeper) })
			if err := os.WriteFile(s.mnt+"/stray", nil, 0o644); !errors.Is(err, unix.ENOTCONN) {
				t.Errorf("a new file in the mount point: %v, want ENOTCONN", err)
			}
			s.start()
			wantFile(t, s.mnt+"/file", "")
		})
	}
}

func TestWaitingProgramCanBeKilled(t *testing.T) {
	t.Parallel()
	s := newSite(t, `restart_timeout = "1h"`)
	must(t, os.WriteFile(s.mnt+"/file", nil, 0o644))
	writer := harness.Start(t, exec.Command("sh", "-c", "exec 3>>"+s.mnt+"/file; while echo line >&3; do :; done"))
	harness.Until(t, "the writer has begun", func() bool {
		info, err := os.Stat(s.mnt + "/file")
		return err == nil && info.Size() > 0
	})
	keeper := s.keeper()
	s.end(syscall.SIGKILL)
	for _, p := range []*harness.Process{writer, waiter(t, "exec mkdir "+s.mnt+"/new")} {
		must(t, p.Signal(syscall.SIGKILL))
		harness.Until(t, "the killed program has ended", p.Exited)
	}
	s.run("umount", s.mnt)
	harness.Until(t, "the keeper has ended", func() bool { return !isKeeper(keeper) })
	if isMounted(s.mnt) {
		t.Error("the mount is still there")
	}
}

// The only unlock that the kernel sends for a byte-range lock is the close, which the keeper answers.
func TestCloseWithoutServerReleasesLock(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	kept, closed := open(t, s.mnt, "file", 0), open(t, s.mnt, "file", 0)
	must(t, unix.FcntlFlock(kept.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
	s.end(syscall.SIGTERM)
	must(t, closed.Close())
	s.start()
	must(t, lockOpenFile(open(t, s.mnt, "file", 0), 0, 0))
}

// Mounts that a command has made are there after a restart, or the status says why not.
func TestFurtherMountsReturn(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	must(t, os.WriteFile(s.mnt+"/file", []byte("text"), 0o644))
	kept, removed, blocked := s.dir+"/kept", s.dir+"/removed", s.dir+"/blocked"
	for _, dir := range []string{kept, removed, blocked} {
		s.run("mount", dir, "-o", "ro")
	}
	s.run("umount", removed)
	if s.end(syscall.SIGUSR2); !isMounted(kept) {
		t.Error("a restart has unmounted an unused mount")
	}
	s.start()
	s.restart(syscall.SIGKILL)
	wantFile(t, blocked+"/file", "text")

	s.end(syscall.SIGTERM)
	must(t, errors.Join(os.Remove(blocked), os.WriteFile(blocked, nil, 0o644)))
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	failing := s.command()
	failing.Args[slices.Index(failing.Args, "off")] = taken.Addr().String()
	if out, err := failing.CombinedOutput(); err == nil {
		t.Fatalf("a server has started on a port that is taken: %s", out)
	}
	s.start()
	wantFile(t, kept+"/file", "text")
	if err := os.Mkdir(kept+"/new", 0o755); !errors.Is(err, unix.EROFS) {
		t.Errorf("the mount has lost its options: %v", err)
	}
	if isMounted(removed) {
		t.Error("an unmounted directory is mounted again")
	}
	if status, _ := s.try("status"); !strings.Contains(status, blocked+" was mounted before the restart") {
		t.Errorf("the status does not name the missing mount:\n%s", status)
	}
	s.run("umount", blocked)
	if status, _ := s.try("status"); strings.Contains(status, blocked) {
		t.Errorf("the status still names it:\n%s", status)
	}
}

// The descriptors of a mount must never reach the files of another store with the same inode numbers.
func TestOtherStoreDoesNotResume(t *testing.T) {
	t.Parallel()
	s := newSite(t, "")
	f := open(t, s.mnt, "file", 0)
	s.end(syscall.SIGTERM)
	must(t, os.Rename(s.data, s.data+".old"))
	must(t, errors.Join(os.MkdirAll(s.data+"/run", 0o700), os.Rename(s.data+".old/run/mounts", s.data+"/run/mounts")))
	s.start()
	must(t, os.WriteFile(s.mnt+"/new", []byte("new"), 0o644))
	if _, err := f.WriteString("old"); err == nil {
		t.Error("a descriptor from the earlier store can be written to")
	}
	wantFile(t, s.mnt+"/new", "new")
}
