package fusemount

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
)

// patience is how long a mount may take to answer before it counts as one whose server is away.
const patience = time.Second

// Probe asks whether the processes behind mounts are there. Safe for concurrent use.
type Probe struct {
	mu    sync.Mutex
	asked map[string]bool // without an answer yet; guarded by mu
}

// Alive reports whether the process behind a mount is there. One that waits for its server does not answer, and is.
func (p *Probe) Alive(dir string) bool {
	if !p.begin(dir) {
		return true
	}
	answer := make(chan bool, 1)
	go func() { // it ends when the server is back, or the process gone
		defer p.end(dir)
		answer <- answers(dir)
	}()
	select {
	case alive := <-answer:
		return alive
	case <-time.After(patience):
		return true
	}
}

// begin reports whether no earlier question waits for its answer.
func (p *Probe) begin(dir string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.asked[dir] {
		return false
	}
	if p.asked == nil {
		p.asked = map[string]bool{}
	}
	p.asked[dir] = true
	return true
}

func (p *Probe) end(dir string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.asked, dir)
}

func answers(dir string) bool {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	for _, dead := range []error{unix.ENOTCONN, unix.ECONNABORTED, unix.ECONNRESET, unix.EIO, unix.EPIPE, unix.EREMOTEIO} {
		if errors.Is(err, dead) {
			return false
		}
	}
	return true
}

// Detach takes the uppermost mount of a directory away. Whoever has it open, or has it elsewhere,
// keeps it.
func Detach(dir string) error {
	err := unix.Unmount(dir, 0) // which waits until all is written
	if errors.Is(err, unix.EBUSY) {
		err = unix.Unmount(dir, unix.MNT_DETACH)
	}
	if _, there := mountinfo.At(mountinfo.Table("self"), dir); errors.Is(err, unix.EINVAL) && !there { // somebody else was faster
		return nil
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// openIn opens a directory of a mounted volume. Who writes to the volume may have made symlinks, which must not lead out of
// it.
func openIn(volume, name string) (*os.File, error) {
	root, err := os.OpenRoot(volume)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }()
	dir, err := root.Open(path.Join(".", name))
	if err != nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "there is no %s in the Strake volume: %w", name, err)
	}
	if i, err := dir.Stat(); err != nil || !i.IsDir() {
		_ = dir.Close()
		return nil, fsapi.Errorf(fsapi.NotDir, "%s of the Strake volume is not a directory", name)
	}
	return dir, nil
}

// Show mounts a directory of a volume that is mounted here at another place, which is made if it is missing.
func Show(volume, name, at string) error {
	dir, err := openIn(volume, name)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := os.MkdirAll(at, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(held(dir), at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s: %w", at, err)
	}
	return nil
}

// held is a path of an open file, whatever becomes of its name.
func held(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

// onOwnThread runs fn, which may enter other namespaces, on a thread that ends with the calling
// goroutine. That is never the main thread: it cannot end, and /proc/self shows its namespaces.
func onOwnThread(fn func()) {
	runtime.LockOSThread()
	if unix.Gettid() != unix.Getpid() {
		fn()
		return
	}
	defer runtime.UnlockOSThread()
	done := make(chan struct{})
	go func() {
		defer close(done)
		onOwnThread(fn)
	}()
	<-done
}

// place is where a process is: in namespaces, and below a directory that it takes for the root.
type place struct {
	spaces []*os.File
	root   *os.File
}

// openPlace finds some namespaces of a process, that of mounts among them.
func openPlace(pid string, spaces ...string) (p place, err error) {
	if p.root, err = os.Open(filepath.Join("/proc", pid, "root")); err != nil {
		return p, err
	}
	for _, name := range spaces {
		f, err := os.Open(filepath.Join("/proc", pid, "ns", name))
		if err != nil {
			p.close()
			return p, err
		}
		p.spaces = append(p.spaces, f)
	}
	return p, nil
}

func (p place) close() {
	_ = p.root.Close()
	for _, f := range p.spaces {
		_ = f.Close()
	}
}

// enter takes the thread to the place. Other threads stay where they are.
func (p place) enter() error {
	if err := unix.Unshare(unix.CLONE_FS); err != nil { // which a thread with files of its own must not share
		return os.NewSyscallError("unshare", err)
	}
	for _, f := range p.spaces {
		if err := unix.Setns(int(f.Fd()), 0); err != nil {
			return os.NewSyscallError("setns", err)
		}
	}
	if err := unix.Fchdir(int(p.root.Fd())); err != nil {
		return os.NewSyscallError("fchdir", err)
	}
	return os.NewSyscallError("chroot", unix.Chroot("."))
}
