//go:build linux

package fuse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/test/harness"
)

// mapEnv names a file that this process, started by a test, changes through a mapping.
const mapEnv = "STRAKE_FUSE_TEST_MAP"

// stuckEnv names a file that the server creates when it gets a write, which it never answers.
const stuckEnv = "STRAKE_FUSE_TEST_STUCK"

const mappedBytes = 256 << 10

// dirtyMapping fills a mapping whose descriptor is closed, and waits to be killed.
func dirtyMapping(path string) {
	fd, _ := unix.Open(path, unix.O_RDWR|unix.O_CREAT, 0o600)
	unix.Ftruncate(fd, mappedBytes)
	m, err := unix.Mmap(fd, 0, mappedBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	unix.Close(fd)
	copy(m, bytes.Repeat([]byte("x"), mappedBytes))
	fmt.Println("ready")
	for {
		unix.Pause()
	}
}

func startMapper(t *testing.T, path string) {
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = append(os.Environ(), mapEnv+"="+path)
	ready(t, cmd)
}

// watchedFS counts the bytes that were written to created files, and those that a Syncfs has covered.
type watchedFS struct {
	vfs.FS
	onWrite, onFlush func(context.Context) error
	written, durable atomic.Int64
}

type watchedFile struct {
	vfs.File
	fs *watchedFS
}

func newWatchedFS() *watchedFS {
	succeed := func(context.Context) error { return nil }
	return &watchedFS{FS: model.New(model.Options{}), onWrite: succeed, onFlush: succeed}
}

func (fs *watchedFS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	a, f, err := fs.FS.Create(ctx, c, dir, name, n, flags)
	return a, watchedFile{f, fs}, err
}

func (fs *watchedFS) Syncfs(context.Context) error {
	fs.durable.Store(fs.written.Load())
	return nil
}

func (f watchedFile) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.fs.onWrite(ctx); err != nil {
		return 0, err
	}
	f.fs.written.Add(int64(len(p)))
	return f.File.WriteAt(ctx, p, off)
}

func (f watchedFile) Flush(ctx context.Context, _ vfs.LockOwner) error { return f.fs.onFlush(ctx) }

func TestBarrierReachesMappedPages(t *testing.T) {
	detach := func(t *testing.T, s *Server) { must(t, unix.Unmount(s.Dir(), unix.MNT_DETACH)) }
	for name, before := range map[string]func(*testing.T, *Server){
		"renamed":  func(t *testing.T, s *Server) { must(t, os.Rename(s.Dir()+"/f", s.Dir()+"/g")) },
		"unlinked": func(t *testing.T, s *Server) { must(t, os.Remove(s.Dir()+"/f")) },
		"detached": detach,
		"bound": func(t *testing.T, s *Server) {
			other := mountPoint(t)
			must(t, os.Mkdir(other, 0o755))
			must(t, os.Mkdir(s.Dir()+"/d", 0o755))
			must(t, unix.Mount(s.Dir()+"/d", other, "", unix.MS_BIND, ""))
			detach(t, s)
		},
		"cut off": func(t *testing.T, s *Server) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			must(t, s.Unmount(ctx))
		},
	} {
		for _, writeback := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " writeback=", writeback), func(t *testing.T) {
				fs := newWatchedFS()
				s := mountFS(t, fs, func(o *Options) { o.Writeback = writeback })
				startMapper(t, s.Dir()+"/f")
				before(t, s)
				must(t, s.Sync(t.Context()))
				if n := fs.durable.Load(); n < mappedBytes {
					t.Errorf("%d of %d bytes are durable", n, mappedBytes)
				}
			})
		}
	}
}

func TestBarrierKeepsTheCache(t *testing.T) {
	s := mountFS(t, newWatchedFS(), nil)
	startMapper(t, s.Dir()+"/f")
	must(t, s.Sync(t.Context()))
	f, err := os.Open(s.Dir() + "/f")
	must(t, err)
	defer f.Close()
	m, err := unix.Mmap(int(f.Fd()), 0, 1, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(m)
	var cached byte
	unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&m[0])), 1, uintptr(unsafe.Pointer(&cached)))
	if cached&1 == 0 {
		t.Error("the barrier dropped the file's pages")
	}
}

// The server has files open on its drives, and one of those may be on a network mount that hangs.
func TestBarrierWhileAnotherMountHangs(t *testing.T) {
	harness.Slow(t)
	fs, nas := newWatchedFS(), newWatchedFS()
	back := make(chan struct{})
	nas.onFlush = func(context.Context) error { <-back; return nil }
	s := mountFS(t, fs, nil)
	startMapper(t, s.Dir()+"/f")
	segment, err := os.Create(mountFS(t, nas, nil).Dir() + "/segment")
	must(t, err)
	defer segment.Close()
	defer close(back)

	ctx, cancel := context.WithTimeout(t.Context(), harness.Timeout)
	defer cancel()
	for range 2 { // the second finds the first one's helper still stuck
		must(t, s.Sync(ctx))
	}
	if n := fs.durable.Load(); n < mappedBytes {
		t.Errorf("%d of %d bytes are durable", n, mappedBytes)
	}
}

// lostBytes is a LossRecord that counts.
type lostBytes struct{ atomic.Int64 }

func (l *lostBytes) RecordLoss(_ fsapi.Ino, _, n int64, _ error) { l.Add(n) }

func (l *lostBytes) CheckIntact(context.Context) error {
	if l.Load() > 0 {
		return fsapi.Lost
	}
	return nil
}

func TestBarrierReportsRefusedPages(t *testing.T) {
	fs := newWatchedFS()
	fs.onWrite = func(context.Context) error { return fsapi.Errorf(fsapi.NoSpace, "full") }
	var lost lostBytes
	s := mountFS(t, fs, func(o *Options) { o.Losses = &lost })
	startMapper(t, s.Dir()+"/f")
	must(t, s.SyncForMachine(t.Context()))
	for range 2 {
		if err := s.Sync(t.Context()); !errors.Is(err, fsapi.Lost) {
			t.Errorf("Sync: %v", err)
		}
	}
	if n := lost.Swap(0); n < mappedBytes {
		t.Errorf("%d of %d bytes are on record", n, mappedBytes)
	}
	must(t, s.Sync(t.Context()))
}

func TestMachineSyncLeavesAStuckBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := serveMachineSync(func(context.Context) error { <-t.Context().Done(); return nil })
		if took := time.Since(began); !errors.Is(err, fsapi.TimedOut) || took != machineSyncTimeout {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

// losingFS reports a loss at its first Syncfs.
type losingFS struct {
	vfs.FS
	calls atomic.Int32
}

func (fs *losingFS) Syncfs(context.Context) error {
	if fs.calls.Add(1) == 1 {
		return fsapi.Errorf(fsapi.Lost, "lost")
	}
	return nil
}

func TestSyncForMachine(t *testing.T) {
	s := mountFS(t, &losingFS{FS: model.New(model.Options{})}, func(o *Options) { o.Shared = true })
	must(t, s.SyncForMachine(t.Context())) // an idle mount does not call its server
	must(t, os.Mkdir(s.Dir()+"/d", 0o755))
	for _, sync := range []func(context.Context) error{s.SyncForMachine, s.Sync} {
		if err := sync(t.Context()); !errors.Is(err, fsapi.Lost) {
			t.Errorf("the loss is not reported: %v", err)
		}
	}
}

func TestStopWaitsForPages(t *testing.T) {
	harness.NightlyOnly(t)
	fs := newWatchedFS()
	outage, cancel := context.WithTimeout(t.Context(), 3*stallTimeout)
	defer cancel()
	fs.onWrite = func(context.Context) error { <-outage.Done(); return nil }
	s := mountFS(t, fs, func(o *Options) { o.AwaitPages = func() bool { return true } })
	startMapper(t, s.Dir()+"/f")
	grace, end := context.WithCancel(t.Context())
	end()
	must(t, s.Unmount(grace))
	if n := fs.written.Load(); n < mappedBytes {
		t.Errorf("%d of %d bytes were written", n, mappedBytes)
	}
}

func TestSyncCommand(t *testing.T) {
	for _, command := range []string{"sync .", "sync -f .", "dd if=. iflag=sync count=0"} {
		fs := newWatchedFS()
		s := mountFS(t, fs, nil)
		must(t, os.WriteFile(s.Dir()+"/closed", []byte{1}, 0o600))
		startMapper(t, s.Dir()+"/f")
		top, err := os.Open(s.Dir())
		must(t, err)
		must(t, top.Sync())
		top.Close()
		if fs.durable.Load() != 0 {
			t.Error("a database's fsync of the top directory waits for other files")
		}
		must(t, exec.Command("sh", "-c", `cd "$0" && `+command, s.Dir()).Run())
		if n := fs.durable.Load(); n <= mappedBytes {
			t.Errorf("%s: only %d bytes are durable", command, n)
		}
	}
}

// awaitExit waits until all threads of a process have ended.
func awaitExit(t *testing.T, cmd *exec.Cmd) {
	harness.Until(t, "the process has ended", func() bool {
		var info unix.Siginfo
		must(t, unix.Waitid(unix.P_PID, cmd.Process.Pid, &info, unix.WEXITED|unix.WNOHANG|unix.WNOWAIT, nil))
		return info.Signo != 0
	})
}

func TestKillDuringBarrier(t *testing.T) {
	harness.FUSE(t)
	for _, detached := range []bool{false, true} {
		dir, stuck := mountPoint(t), filepath.Join(t.TempDir(), "stuck")
		server := startServer(t, dir, stuckEnv+"="+stuck)
		startMapper(t, dir+"/f")
		var st unix.Stat_t
		must(t, unix.Stat(dir, &st))
		abort, err := openAbortFile(fmt.Sprint(unix.Minor(st.Dev)))
		must(t, err)
		t.Cleanup(func() { abort.WriteString("1"); abort.Close() }) // frees the server if the test fails
		if detached {
			must(t, unix.Unmount(dir, unix.MNT_DETACH))
		}
		must(t, server.Process.Signal(unix.SIGTERM))
		harness.Eventually(t, "the barrier writes", func() error { return unix.Access(stuck, unix.F_OK) })
		must(t, server.Process.Kill())
		awaitExit(t, server)
	}
}

func TestWaitingCloseEndsWithItsProgram(t *testing.T) {
	for name, script := range map[string]string{
		"caught signal": `$SIG{TERM} = sub {}; open F, ">", shift; close F; exit !$!{EIO}`,
		"killed":        `open F, ">", shift; kill KILL => $$`,
	} {
		fs := newWatchedFS()
		var waiting atomic.Bool
		fs.onFlush = func(ctx context.Context) error {
			waiting.Store(true)
			<-ctx.Done()
			return ctx.Err()
		}
		cmd := exec.Command("perl", "-e", script, mountFS(t, fs, nil).Dir()+"/f")
		must(t, cmd.Start())
		harness.Until(t, "close waits", waiting.Load)
		must(t, cmd.Process.Signal(unix.SIGTERM))
		awaitExit(t, cmd)
		if cmd.Wait(); cmd.ProcessState.ExitCode() > 0 {
			t.Errorf("%s: close did not fail with EIO", name)
		}
	}
}

// PostgreSQL asks its checkpointer for a checkpoint with SIGINT, and panics if close fails.
func TestWaitingCloseOfADaemonOutlastsCaughtSignals(t *testing.T) {
	for _, c := range []struct {
		handler string
		signal  unix.Signal
		want    string
	}{
		{"sub {}", unix.SIGINT, "exit status 0"},
		{"sub {}", unix.SIGTERM, "exit status 0"},
		{"'DEFAULT'", unix.SIGTERM, "signal: terminated"},
	} {
		fs := newWatchedFS()
		var waiting atomic.Bool
		stored := make(chan struct{})
		fs.onFlush = func(ctx context.Context) error {
			waiting.Store(true)
			select {
			case <-stored:
			case <-ctx.Done():
			}
			return ctx.Err()
		}
		script := `$SIG{INT} = $SIG{TERM} = ` + c.handler + `; open F, ">", shift; exit !close F`
		cmd := exec.Command("perl", "-e", script, mountFS(t, fs, nil).Dir()+"/f")
		cmd.SysProcAttr = &unix.SysProcAttr{Setsid: true}
		must(t, cmd.Start())
		harness.Until(t, "close waits", waiting.Load)
		must(t, cmd.Process.Signal(c.signal))
		if c.handler == "sub {}" {
			time.Sleep(3 * killPoll)
			close(stored)
		}
		awaitExit(t, cmd)
		if cmd.Wait(); cmd.ProcessState.String() != c.want {
			t.Errorf("%v with the handler %s: %v, want %s", c.signal, c.handler, cmd.ProcessState, c.want)
		}
	}
}

// openableRoot lets a test call syncfs(2) on the hook. sync(2) takes the same path, but would disturb other tests.
type openableRoot struct{ fuse.RawFileSystem }

func (openableRoot) OpenDir(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.OK }

func TestSyncHook(t *testing.T) {
	harness.FUSE(t)
	if !kernelAtLeast(6, 18) || unix.Access("/dev/loop-control", unix.W_OK) != nil {
		t.Skip("it needs Linux 6.18 and loop devices")
	}
	var reached atomic.Bool
	fs := &hookFS{openableRoot{fuse.NewDefaultRawFileSystem()}, func(context.Context) error { reached.Store(true); return nil }, quiet()}
	m, err := fs.mount()
	must(t, err)
	go func() { m.conn.Serve(); m.conn.Close() }()
	defer unix.Close(m.fd)
	must(t, exec.Command("sync", "-f", fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), m.fd)).Run())
	if !reached.Load() {
		t.Error("the barrier was not called")
	}
	for _, visible := range mountinfo.Table("self") {
		if visible.Type == "fuseblk.strake-sync" {
			t.Errorf("the hook is visible at %s", visible.At)
		}
	}
}
