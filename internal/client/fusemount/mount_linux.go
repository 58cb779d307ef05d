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

// probeTimeout is how long Probe waits for statfs before it assumes that the mount is waiting for its server.
const probeTimeout = time.Second

// Probe detects FUSE mounts whose connection has ended. The zero value is ready, and safe for concurrent use.
type Probe struct {
	mu      sync.Mutex
	pending map[string]*statfsCall // by directory; guarded by mu
}

// statfsCall is a statfs in progress, which all probes of its directory share.
type statfsCall struct {
	deadline time.Time
	done     chan struct{} // closed when alive is set
	alive    bool
}

// Alive reports whether dir is served or parked. A dead mount fails at once, so a mount that hangs counts as alive. At most
// one goroutine is left blocked on each directory.
func (p *Probe) Alive(dir string) bool {
	alive, _ := p.check(dir)
	return alive
}

// check is Alive, and also reports whether the mount hangs.
func (p *Probe) check(dir string) (alive, hangs bool) {
	c := p.begin(dir)
	select {
	case <-c.done:
		return c.alive, false
	case <-time.After(time.Until(c.deadline)):
		return true, true
	}
}

// begin returns the call for dir that is in progress, or starts one.
func (p *Probe) begin(dir string) *statfsCall {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.pending[dir]; c != nil {
		return c
	}
	if p.pending == nil {
		p.pending = map[string]*statfsCall{}
	}
	c := &statfsCall{deadline: time.Now().Add(probeTimeout), done: make(chan struct{})}
	p.pending[dir] = c
	go func() { // blocks until the server is reachable or the connection ends
		c.alive = connected(dir)
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.pending, dir)
		close(c.done)
	}()
	return c
}

// connected calls statfs on dir, and returns false if the error shows that the FUSE connection is broken.
func connected(dir string) bool {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	for _, dead := range []error{unix.ENOTCONN, unix.ECONNABORTED, unix.ECONNRESET, unix.EIO, unix.EPIPE, unix.EREMOTEIO} {
		if errors.Is(err, dead) {
			return false
		}
	}
	return true
}

// Detach unmounts the topmost mount at dir, lazily if it is busy. Open files and other bind mounts keep working.
func Detach(dir string) error {
	err := unix.Unmount(dir, 0) // unlike MNT_DETACH, this waits for writeback
	if errors.Is(err, unix.EBUSY) {
		err = unix.Unmount(dir, unix.MNT_DETACH)
	}
	if _, there := mountinfo.At(mountinfo.Table("self"), dir); errors.Is(err, unix.EINVAL) && !there { // already unmounted
		return nil
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// openIn opens the directory name below the mount point volume. Users of the volume can create symlinks, so it
// follows none that leads out of the volume.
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

// Show bind-mounts the directory name, below the mount point volume, at the path at. It creates at if necessary.
func Show(volume, name, at string) error {
	dir, err := openIn(volume, name)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := os.MkdirAll(at, 0o755); err != nil {
		return err
	}
	if err := unix.Mount(fdPath(dir), at, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s: %w", at, err)
	}
	return nil
}

// fdPath returns a path that refers to the open file even if the file is renamed or replaced.
func fdPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }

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

// namespaces holds open descriptors of a process's namespaces and of its root directory.
type namespaces struct {
	spaces []*os.File
	root   *os.File
}

// openNamespaces opens the root directory and the named namespaces of a process. spaces must include "mnt".
func openNamespaces(pid string, spaces ...string) (p namespaces, err error) {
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

func (p namespaces) close() {
	_ = p.root.Close()
	for _, f := range p.spaces {
		_ = f.Close()
	}
}

// enter moves the calling thread, and no other, into the namespaces and the root directory.
func (p namespaces) enter() error {
	if err := unix.Unshare(unix.CLONE_FS); err != nil { // setns refuses a thread that shares its root and working directory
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
