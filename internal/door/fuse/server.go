//go:build linux

package fuse

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	"github.com/strakefs/strake/internal/door/fuse/keeper"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/transport/fuseconn"
)

// connOptions returns the options of the connection to the kernel.
func (s *Server) connOptions() fuseconn.Options {
	o := &s.r.o
	return fuseconn.Options{
		Capabilities: o.capabilities(),
		MaxWrite:     o.MaxWrite, MaxReadAhead: o.MaxWrite, MaxBackground: 64, MaxMemory: o.inflight(),
		OnPanic: func(v any) fuse.Status {
			o.Log.Error("a request panicked: this is a defect", "panic", v, "stack", stack())
			return fuse.EIO
		},
		OnReply: s.r.state.Requests.End, Notifying: &s.r.state.Notifying, Log: o.Log, Trace: o.Trace,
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
	r        *raw
	kernel   *fuseconn.Conn
	kept     *keeper.Connection // nil if the connection could not be shared
	at       string             // Dir without symlinks, as the kernel's table of mounts has it
	hides    bool               // Dir was not empty
	outdated bool
	unwatch  func() // ends the watch
	leave    func() // ends the wait of other doors for this mount
	served   chan struct{}

	unmount   sync.Mutex // serializes Start, Park and Unmount
	started   bool       // guarded by unmount
	gone      bool       // guarded by unmount
	parked    bool       // guarded by unmount
	abortOnce sync.Once
}

// Mount mounts o.FS on o.Dir, and serves it until Unmount or Park is called, or the directory is unmounted externally.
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
	state, err := mountstate.New(o.writeLogBytes())
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "mounting on "+o.Dir)
	}
	s := newServer(o, state)
	s.hides = hasFiles(s.at)
	if err := s.mount(); err != nil {
		state.Close()
		return nil, err
	}
	s.watch()
	s.Start()
	if err := s.finishSetup(); err != nil {
		return nil, errors.Join(err, s.Unmount(context.Background()))
	}
	return s, nil
}

func newServer(o Options, state *mountstate.State) *Server {
	r := &raw{
		o: o, fs: o.FS, log: o.Log, creds: creds{door: fsapi.ParseDoor(o.Door)}, aborted: make(chan struct{}),
		state: state, restartable: o.Restart.Timeout > 0, writeLocked: map[fsapi.Ino]int{},
	}
	r.pages.r, r.pages.running = r, make(chan struct{}, 1)
	r.folded = &foldedNames{fs: o.FS, max: maxFolded}
	r.held.r, r.held.owners, r.names.r = r, map[lockHolder][]*mountstate.Slot[mountstate.Lock]{}, r
	r.unsynced.init(r)
	r.cached.init(r)
	return &Server{r: r, at: mountinfo.Resolve(mountinfo.Table("self"), o.Dir), served: make(chan struct{})}
}

// mount creates the mount and performs the FUSE_INIT handshake.
func (s *Server) mount() error {
	o := &s.r.o
	fd, err := mountDevice(o)
	if err != nil {
		return err
	}
	s.kernel, err = fuseconn.Open(fd, s.r, s.connOptions())
	if err != nil {
		return fsapi.Wrap(fsapi.IO, errors.Join(err, detachStale(o.Dir)), "mounting on "+o.Dir)
	}
	s.attachKernel()
	if err = s.openPlain(); err == nil {
		err = s.startKeeper()
	}
	if err != nil {
		return errors.Join(err, detachStale(o.Dir), s.kernel.Close())
	}
	return nil
}

// attachKernel sets up what depends on the connection.
func (s *Server) attachKernel() {
	r := s.r
	r.conn, r.inval = s.kernel, newInvalidator(s.kernel, r.o.Door)
	r.inval.k = filteredKernel{s.kernel, r.inval.history}
	r.inval.open = r.openInodes
	r.inval.history.inodes = (*keySet)(&r.state.Inodes)
	r.inval.history.noteInode(fsapi.RootIno)
	r.writeback = s.kernel.Capabilities()&fuse.CAP_WRITEBACK_CACHE != 0
	r.directMmap = s.kernel.Capabilities()&fuse.CAP_DIRECT_IO_ALLOW_MMAP != 0
}

// watch begins to follow the changes of other doors.
func (s *Server) watch() {
	r := s.r
	s.leave = func() {}
	s.unwatch = sync.OnceFunc(r.fs.Watch(func(c fsapi.Change) {
		r.unsynced.changed(&c)
		r.inval.changed(c)
	}))
}

// Start begins to serve a resumed mount. Further calls do nothing.
func (s *Server) Start() {
	s.unmount.Lock()
	defer s.unmount.Unlock()
	s.startLocked()
}

// startLocked is Start. REQUIRES s.unmount.
func (s *Server) startLocked() {
	if s.started || s.gone {
		return
	}
	s.started, s.leave = true, s.r.joinCaches()
	s.r.state.Deadline.Store(0)
	s.r.expireInheritedRequests()
	go s.r.inval.run()
	go func() {
		defer close(s.served)
		if s.kernel.Serve(); !s.kernel.Suspended() && s.kept != nil {
			s.kept.Close()
		}
	}()
}

// finishSetup probes the mount and sets its read-ahead. Requests must already be served.
func (s *Server) finishSetup() error {
	if err := fuseconn.Probe(s.r.o.Dir); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "first request to "+s.r.o.Dir)
	}
	var st unix.Stat_t
	if err := unix.Stat(s.r.o.Dir, &st); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "first request to "+s.r.o.Dir)
	}
	if err := setReadAhead(st.Dev, s.r.o.ReadAhead); err != nil {
		s.r.log.Debug("read-ahead stays at the kernel's default", "dir", s.r.o.Dir, "err", err)
	}
	return nil
}

// connectionName returns a mount's name in fusectl, which is its minor device number.
func connectionName(dev uint64) string { return strconv.FormatUint(uint64(unix.Minor(dev)), 10) }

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
	return ok && m.Dev == s.device()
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
	if s.startLocked(); s.kept != nil {
		s.kept.Doom()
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
	s.leave()
	s.unwatch()
	s.r.unsynced.stopPolling()
	s.r.unsynced.forgetAll()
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
	// A detached mount is out of reach of umount2(2), as is that of another mount namespace.
	err = errors.Join(err, abortDevice(s.r.state.Dev))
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

// Prepare does the first steps of Mount: it removes dead and parked mounts from dir, and creates dir if it is missing. It
// returns fsapi.Busy if a live Strake mount is there.
func Prepare(dir string) error {
	if m, ok := mountAt(dir); ok {
		switch p, err := FindParked(m.Dev, slog.Default()); {
		case err == nil && len(mountinfo.Binds(m.Dev, m.At)) > 0: // the others go on waiting
			if p.Return(); detachStale(dir) != nil {
				return errMounted(dir)
			}
		case err == nil:
			p.Abandon()
		case errors.Is(err, fsapi.Busy):
			return errMounted(dir)
		}
	}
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
	}
	if _, ok := mountAt(dir); ok {
		return errMounted(dir)
	}
	return nil
}

func errMounted(dir string) error {
	return fsapi.Errorf(fsapi.Busy, "a Strake volume is mounted on %s already: unmount it, or choose another directory", dir)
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

// mountAt returns the Strake mount on dir, without calling into it.
func mountAt(dir string) (mountinfo.Mount, bool) {
	table := mountinfo.Table("self")
	dir, _ = filepath.Abs(dir) // without a working directory nothing is found
	m, ok := mountinfo.At(table, mountinfo.Resolve(table, dir))
	return m, ok && m.Strake()
}

func hasFiles(dir string) bool {
	d, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer func() { _ = d.Close() }()
	names, _ := d.Readdirnames(1)
	return len(names) > 0
}
