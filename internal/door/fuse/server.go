//go:build linux

package fuse

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/transport/fuseconn"
)

// connOptions returns the options of the connection to the kernel.
func (o *Options) connOptions() fuseconn.Options {
	return fuseconn.Options{
		Capabilities: o.capabilities(),
		MaxWrite:     o.MaxWrite, MaxReadAhead: o.MaxWrite, MaxBackground: 64, MaxMemory: o.inflight(),
		OnPanic: func(v any) fuse.Status {
			o.Log.Error("a request panicked: this is a defect", "panic", v, "stack", stack())
			return fuse.EIO
		},
		Log: o.Log, Trace: o.Trace,
	}
}

// capabilities returns the flags to request in FUSE_INIT (linux/fuse.h).
func (o *Options) capabilities() uint64 {
	c := uint64(fuse.CAP_ASYNC_READ | fuse.CAP_BIG_WRITES | fuse.CAP_MAX_PAGES | fuse.CAP_FILE_OPS | fuse.CAP_PARALLEL_DIROPS |
		fuse.CAP_POSIX_LOCKS | fuse.CAP_FLOCK_LOCKS | fuse.CAP_POSIX_ACL | fuse.CAP_CACHE_SYMLINKS |
		fuse.CAP_DONT_MASK | fuse.CAP_ATOMIC_O_TRUNC | fuse.CAP_READDIRPLUS | fuse.CAP_READDIRPLUS_AUTO |
		fuse.CAP_HANDLE_KILLPRIV_V2 | fuse.CAP_SETXATTR_EXT | fuse.CAP_DIRECT_IO_ALLOW_MMAP | fuse.CAP_EXPORT_SUPPORT)
	if o.Shared || o.ReadOnly {
		// The kernel may learn a new size before Watch reports the new data. It must then drop its pages by
		// itself, or it would show zeros there. A read-only server also applies the writer's changes before it
		// reports them.
		c |= fuse.CAP_AUTO_INVAL_DATA
	} else {
		c |= fuse.CAP_EXPLICIT_INVAL_DATA
	}
	if o.Writeback && !o.ReadOnly { // a read-only mount has no writes to buffer
		c |= fuse.CAP_WRITEBACK_CACHE
	}
	if o.AsyncDirect {
		c |= fuse.CAP_ASYNC_DIO
	}
	if o.PlainCache > 0 {
		c |= fuse.CAP_PASSTHROUGH
	}
	if machineSyncEnabled() && !o.ReadOnly && !o.SyncHooked {
		c |= fuseconn.CapSyncfs
	}
	return c
}

// Server is a mounted volume. Safe for concurrent use.
type Server struct {
	r       *raw
	kernel  *fuseconn.Conn
	conn    string // the connection's name in fusectl; "" where not known
	at      string // Dir without symlinks, as the kernel's table of mounts has it
	hides   bool   // Dir was not empty
	unwatch func() // ends the watch
	served  chan struct{}

	unmount   sync.Mutex // serializes Unmount
	gone      bool       // guarded by unmount
	abortOnce sync.Once
}

// Mount mounts o.FS on o.Dir, and serves it until Unmount is called or the directory is unmounted externally.
// It first removes a mount that a dead server has left there. It returns fsapi.Busy if a live Strake mount is
// there.
func Mount(o Options) (*Server, error) {
	if err := o.setDefaults(); err != nil {
		return nil, err
	}
	if err := o.validate(); err != nil {
		return nil, err
	}
	if err := Prepare(o.Dir); err != nil {
		return nil, err
	}
	r := &raw{o: o, fs: o.FS, log: o.Log, creds: creds{door: fsapi.ParseDoor(o.Door)}, aborted: make(chan struct{})}
	s := &Server{r: r, served: make(chan struct{})}
	r.pages.r, r.pages.running = r, make(chan struct{}, 1)
	r.folded = &foldedNames{fs: o.FS, max: maxFolded}
	s.at, s.hides = inspectMountPoint(o.Dir)
	if err := s.mount(); err != nil {
		return nil, err
	}
	unwatch, leave := o.FS.Watch(r.inval.changed), r.joinCaches()
	s.unwatch = func() { leave(); unwatch() }
	go r.inval.run()
	go func() {
		defer close(s.served)
		s.kernel.Serve()
	}()
	if err := s.finishSetup(); err != nil {
		return nil, errors.Join(err, s.Unmount(context.Background()))
	}
	return s, nil
}

// mount creates the mount and performs the FUSE_INIT handshake.
func (s *Server) mount() error {
	o := &s.r.o
	fd, err := mountDevice(o)
	if err != nil {
		return err
	}
	s.kernel, err = fuseconn.Open(fd, s.r, o.connOptions())
	if err != nil {
		return fsapi.Wrap(fsapi.IO, errors.Join(err, detachStale(o.Dir)), "mounting on "+o.Dir)
	}
	s.r.inval = newInvalidator(s.kernel, o.Door)
	s.r.inval.k = filteredKernel{s.kernel, s.r.inval.history}
	s.r.inval.open = s.r.openInodes
	s.r.writeLocked = map[fsapi.Ino]int{}
	s.r.writeback = s.kernel.Capabilities()&fuse.CAP_WRITEBACK_CACHE != 0
	s.r.directMmap = s.kernel.Capabilities()&fuse.CAP_DIRECT_IO_ALLOW_MMAP != 0
	if err := s.openPlain(); err != nil {
		return errors.Join(err, detachStale(o.Dir), s.kernel.Close())
	}
	return nil
}

// finishSetup probes the mount, learns its device number and sets its read-ahead. Requests must already be served.
func (s *Server) finishSetup() error {
	if err := fuseconn.Probe(s.r.o.Dir); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "first request to "+s.r.o.Dir)
	}
	var st unix.Stat_t
	if err := unix.Stat(s.r.o.Dir, &st); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "first request to "+s.r.o.Dir)
	}
	s.r.dev.Store(st.Dev)
	s.conn = s.r.connection()
	if err := setReadAhead(st.Dev, s.r.o.ReadAhead); err != nil {
		s.r.log.Debug("read-ahead stays at the kernel's default", "dir", s.r.o.Dir, "err", err)
	}
	return nil
}

// connection returns the mount's name in fusectl, which is its minor device number.
func (r *raw) connection() string { return strconv.FormatUint(uint64(unix.Minor(r.dev.Load())), 10) }

// setReadAhead sets the kernel's read-ahead for a device to n bytes (Documentation/ABI/testing/sysfs-class-bdi).
func setReadAhead(dev uint64, n int64) error {
	f := fmt.Sprintf("/sys/class/bdi/%d:%d/read_ahead_kb", unix.Major(dev), unix.Minor(dev))
	return os.WriteFile(f, fmt.Appendf(nil, "%d", n>>10), 0)
}

// Dir returns the absolute path of the mount point.
func (s *Server) Dir() string { return s.r.o.Dir }

// Hides reports whether the mount point contained files, which the mount now hides.
func (s *Server) Hides() bool { return s.hides }

// Wait returns when the mount has ended.
func (s *Server) Wait() { <-s.served }

// Attached reports whether the volume is reachable at Dir: it has not been unmounted, not even lazily, and no
// other mount covers it.
func (s *Server) Attached() bool {
	if chans.IsClosed(s.served) {
		return false
	}
	m, ok := mountinfo.At(mountinfo.Table("self"), s.at)
	return ok && (s.conn == "" || m.Dev == "0:"+s.conn)
}

// Done returns a channel that is closed when the mount has ended.
func (s *Server) Done() <-chan struct{} { return s.served }

// Settle waits until the kernel's caches reflect all changes that other doors made before the call.
func (s *Server) Settle(ctx context.Context) error { return s.r.inval.settle(ctx) }

// freeWait is how long Free waits for programs that are about to close their files.
const freeWait = 2 * time.Second

// Free unmounts the directory. If files are open there, it returns fsapi.Busy and leaves the mount as it is.
// After Free has succeeded, Unmount must still be called to release the Server.
func (s *Server) Free() error {
	for end := time.Now().Add(freeWait); s.Attached(); time.Sleep(50 * time.Millisecond) {
		err := unmountOnce(s.r.o.Dir)
		if err != nil && time.Now().After(end) {
			return fsapi.Errorf(fsapi.Busy,
				"programs use what is mounted at %s ('fuser -vm %[1]s' names them): end them first. --force cuts them off", s.r.o.Dir)
		}
	}
	return nil
}

// Expire unmounts the directory if it is unused, and reports whether it did. The mount must also have been
// unused since the previous call, so that a program is not caught between two files. For root the kernel checks
// that (MNT_EXPIRE in umount(2)). For other users Expire checks that no request has arrived; every change
// causes one.
func (s *Server) Expire() bool {
	if os.Geteuid() == 0 {
		if err := unix.Unmount(s.r.o.Dir, unix.MNT_EXPIRE|unix.UMOUNT_NOFOLLOW); !errors.Is(err, unix.EINVAL) {
			return err == nil
		}
	}
	return !s.kernel.Used() && unmountOnce(s.r.o.Dir) == nil
}

// abortTimeout is how long the kernel may take to end a connection that was aborted.
const abortTimeout = 10 * time.Second

// Unmount ends the mount, and returns when all requests have finished. While files are open it retries until
// ctx ends. It then detaches the mount and aborts the connection, so that programs get ENOTCONN. It returns
// fsapi.Busy if even that does not end the connection, and may be called again.
//
// The kernel's dirty pages reach the FS first (D33), which the caller must then sync or close. Those that it refuses
// go to Options.Losses. If it stalls, Unmount ends the mount all the same, and returns fsapi.Lost.
func (s *Server) Unmount(ctx context.Context) error {
	s.unmount.Lock()
	defer s.unmount.Unlock()
	if s.gone {
		return nil
	}
	// A supervisor may kill this process while it waits for programs. If this fails, the pages get another chance below.
	_ = s.r.pages.untilStalled(ctx, stallTimeout, s.r.pages.writeBack)
	ended := s.detach(ctx)
	var stalled error
	if !ended {
		stalled = s.writeBackBeforeAbort()
	}
	untold := s.r.lost.take() // before the abort, which also fails a helper that waits for a clean file
	if !ended {
		if err := s.abort(); err != nil {
			return errors.Join(stalled, untold, err)
		}
	}
	s.r.pages.close()
	s.unwatch()
	s.r.folded.close()
	if s.r.plain != nil {
		s.r.plain.Close()
	}
	close(s.r.inval.stop)
	<-s.r.inval.done
	s.gone = true
	err := s.kernel.Close()
	return errors.Join(stalled, untold, err)
}

// detach retries a normal unmount until the mount has ended, and returns false if ctx ends first.
func (s *Server) detach(ctx context.Context) bool {
	for wait := time.Millisecond; ; wait = min(2*wait, 100*time.Millisecond) {
		var retry <-chan time.Time
		if s.Attached() {
			if err := unmountOnce(s.r.o.Dir); err != nil {
				retry = time.After(wait)
			}
		} // a detached mount may still be held by programs or another mount namespace: just wait
		select {
		case <-s.served:
			return true
		case <-retry:
		case <-ctx.Done():
			return false
		}
	}
}

// abort ends the connection although it is in use (Documentation/filesystems/fuse.rst, "Aborting a filesystem
// connection"), and cancels all uninterruptible calls.
func (s *Server) abort() error {
	dir := s.r.o.Dir
	s.r.log.Warn("files are still open: cutting their users off", "dir", dir)
	s.abortOnce.Do(func() { close(s.r.aborted) })
	var err error
	if s.Attached() {
		err = unix.Unmount(dir, unix.MNT_DETACH|unix.MNT_FORCE)
		if err != nil && os.Geteuid() != 0 {
			err = fusermount("-u", "-z", dir)
		}
	}
	if s.conn != "" {
		// A detached mount is out of reach of umount2(2), as is that of another mount
		// namespace.
		err = errors.Join(err, abortConnection(s.conn))
	}
	select {
	case <-s.served:
		return nil
	case <-time.After(abortTimeout):
		held := errors.New("the connection did not end: a process or another mount namespace holds it")
		return fsapi.Wrap(fsapi.Busy, errors.Join(held, err), "unmounting "+dir)
	}
}

// abortConnection aborts a connection through fusectl.
func abortConnection(name string) error {
	f, err := openAbortFile(name)
	if errors.Is(err, unix.ENOENT) && os.Geteuid() == 0 { // it has ended
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.WriteString("1")
	return err
}

// openAbortFile opens the file of fusectl that aborts a connection. It mounts fusectl temporarily if necessary.
func openAbortFile(name string) (*os.File, error) {
	open := func(at string) (*os.File, error) {
		return os.OpenFile(filepath.Join(at, name, "abort"), os.O_WRONLY, 0)
	}
	f, err := open("/sys/fs/fuse/connections")
	if !errors.Is(err, unix.ENOENT) || os.Geteuid() != 0 {
		return f, err
	}
	at, err := os.MkdirTemp("", "strake-fusectl")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.Remove(at) }()
	if err := unix.Mount("none", at, "fusectl", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return nil, fmt.Errorf("mount fusectl: %w", err)
	}
	defer func() { _ = unix.Unmount(at, unix.MNT_DETACH) }()
	return open(at)
}

// unmountOnce makes one attempt to unmount dir, which fails if the mount is in use.
func unmountOnce(dir string) error {
	if os.Geteuid() != 0 {
		return fusermount("-u", dir)
	}
	err := unix.Unmount(dir, unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EINVAL) { // not mounted any more
		return nil
	}
	return err
}

// Prepare does the first steps of Mount: it removes dead mounts from dir, and creates dir if it is missing. It
// returns fsapi.Busy if a live Strake mount is there.
func Prepare(dir string) error {
	if dead(dir) {
		if err := detachStale(dir); err != nil {
			return fsapi.Wrap(fsapi.Busy, err, "unmounting what a dead server left on "+dir)
		}
		return Prepare(dir) // there may be one more below it
	}
	var st unix.Stat_t
	err := unix.Stat(dir, &st)
	switch {
	case errors.Is(err, unix.ENOENT):
		return fsapi.Wrap(fsapi.IO, os.MkdirAll(dir, 0o755), "making the mount point")
	case err != nil:
		return fsapi.Wrap(fsapi.IO, err, "mount point "+dir)
	case st.Mode&unix.S_IFMT != unix.S_IFDIR:
		return fsapi.Errorf(fsapi.NotDir, "mount point %s is not a directory", dir)
	case mounted(dir):
		return fsapi.Errorf(fsapi.Busy, "a Strake volume is mounted on %s already: unmount it, or choose another directory", dir)
	}
	return nil
}

// dead reports whether dir is a FUSE mount whose server is gone. It uses statfs, because the kernel may still
// serve stat from its cache.
func dead(dir string) bool {
	var st unix.Statfs_t
	err := unix.Statfs(dir, &st)
	return errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
}

// detachStale takes a dead mount out of the tree.
func detachStale(dir string) error {
	if os.Geteuid() == 0 {
		return unix.Unmount(dir, unix.MNT_DETACH)
	}
	return fusermount("-u", "-z", dir)
}

// mounted reports whether a live Strake mount is on dir.
func mounted(dir string) bool {
	if at, err := filepath.EvalSymlinks(dir); err == nil {
		dir = at
	}
	m, ok := mountinfo.At(mountinfo.Table("self"), dir)
	return ok && m.Type == "fuse.strake"
}

// inspectMountPoint resolves the symlinks in dir, and reports whether the directory contains files.
func inspectMountPoint(dir string) (at string, files bool) {
	at, err := filepath.EvalSymlinks(dir)
	if err != nil {
		at = dir
	}
	d, err := os.Open(at)
	if err != nil {
		return at, false
	}
	defer func() { _ = d.Close() }()
	names, _ := d.Readdirnames(1)
	return at, len(names) > 0
}
