package localmount

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/vfs"
)

// kernel abstracts the mount commands and the mount table of macOS, so that tests can replace them.
type kernel interface {
	// run runs mountProgram or umountProgram, and returns when it or ctx has ended.
	run(ctx context.Context, program string, args ...string) error
	// writeBack sends the dirty buffers of the mount at dir, and returns when that or ctx has ended.
	writeBack(ctx context.Context, dir string) error
	table() ([]mountinfo.Mount, error)
}

const (
	mountProgram  = "/sbin/mount_nfs"
	umountProgram = "/sbin/umount"
)

const (
	commandTimeout = 30 * time.Second       // of each program; umount writes the kernel's dirty pages first
	tablePoll      = time.Second            // between checks for an external unmount
	umountRetry    = 200 * time.Millisecond // while the mount is in use
	freeWait       = 2 * time.Second        // for programs that are about to close their files
)

// nfsMount is a mount of a privateDoor.
type nfsMount struct {
	notRestartable
	kernel kernel
	fs     vfs.FS
	door   *privateDoor
	dir    string // without symlinks
	hides  bool
	log    *slog.Logger

	done <-chan struct{}
	end  func() // closes done

	unmount sync.Mutex // serializes Unmount
	gone    bool       // guarded by unmount
}

// mountArgs returns the arguments of mount_nfs(8). With the transport ticotsord, it accepts the path of a Unix
// socket in angle brackets as the host. Apple's source shows this, but the manual page does not. Other options:
//
//   - hard keeps a slow server from causing lost writes.
//   - locallocks is needed because the door has no lock manager.
//   - actimeo=1 limits stale attributes to a second, since NFSv3 cannot invalidate the client's cache.
//   - rsize and wsize replace the default of 32 KiB.
func mountArgs(o *Options, socket, dir string) []string {
	words := []string{
		"vers=3", "proto=ticotsord", "mountport=" + socket, "noresvport", "hard", "intr", "locallocks", "nfc",
		"rsize=1048576", "wsize=1048576", "noquota", "actimeo=1", "retrycnt=0",
	}
	for _, f := range []struct {
		on   bool
		word string
	}{{!o.Suid, "nosuid"}, {!o.Dev, "nodev"}, {o.NoExec, "noexec"}, {o.NoAtime, "noatime"}, {o.ReadOnly, "rdonly"}, {o.Sync, "sync"}} {
		if f.on {
			words = append(words, f.word)
		}
	}
	return []string{"-o", strings.Join(words, ","), "<" + socket + ">:/", dir}
}

func mountNFS(o *Options, k kernel) (Server, error) {
	if o.PlainCache != 0 {
		return nil, fsapi.Errorf(fsapi.NotSupported, "the mount option plain_cache works on Linux only: leave it out")
	}
	m := &nfsMount{kernel: k, fs: o.FS, log: cmp.Or(o.Log, slog.Default())}
	if err := m.prepare(o.Dir); err != nil {
		return nil, err
	}
	var err error
	if m.door, err = openDoor(o, m.log); err != nil {
		return nil, err
	}
	ctx, end := context.WithCancel(context.Background())
	m.done, m.end = ctx.Done(), end
	if spool, ok := o.FS.(Spool); ok {
		spool.TrackPageCache(ctx, m.writeBack)
	}
	if err := m.run(mountProgram, mountArgs(o, m.door.socket, m.dir)...); err != nil {
		defer m.end()
		err = fsapi.Errorf(fsapi.IO, "mount on %s, which must be a directory of this user: %w", o.Dir, err)
		return nil, errors.Join(err, m.forceUnmount(), m.door.close()) // it may be mounted although the program was too slow
	}
	go m.watch()
	return m, nil
}

func (m *nfsMount) run(program string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return m.kernel.run(ctx, program, args...)
}

// prepare creates and resolves the mount point. It removes a dead mount before it accesses the directory,
// because that access would block forever.
func (m *nfsMount) prepare(dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "mount point")
	}
	if parent, err := filepath.EvalSymlinks(filepath.Dir(dir)); err == nil {
		dir = filepath.Join(parent, filepath.Base(dir))
	}
	if err := m.clearDeadMount(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "make the mount point")
	}
	if m.dir, err = filepath.EvalSymlinks(dir); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "mount point "+dir)
	}
	if err := m.clearDeadMount(m.dir); err != nil {
		return err
	}
	names, err := osfs.Contents(osfs.OS{}, m.dir)
	m.hides = len(names) > 0
	return fsapi.Wrap(fsapi.IO, err, "mount point "+dir)
}

// clearDeadMount unmounts a Strake mount on dir whose socket has no server. It returns fsapi.Busy for a live one.
func (m *nfsMount) clearDeadMount(dir string) error {
	table, err := m.kernel.table()
	if err != nil {
		return fsapi.Wrap(fsapi.IO, err, "list the mounts")
	}
	old, _ := mountinfo.At(table, dir)
	socket := old.Socket()
	if socket == "" {
		return nil
	}
	c, err := net.Dial("unix", socket)
	if err == nil {
		_ = c.Close()
	}
	if !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, os.ErrNotExist) {
		return fsapi.Errorf(fsapi.Busy, "a Strake volume is mounted on %s already: unmount it, or choose another directory", dir)
	}
	if err := m.run(umountProgram, "-f", dir); err != nil {
		return fsapi.Wrap(fsapi.Busy, err, "unmount what a dead server left on "+dir)
	}
	removeSocket(socket)
	return nil
}

// watch ends the mount when it has left the kernel's table, as after Eject in Finder.
func (m *nfsMount) watch() {
	for m.Attached() {
		select {
		case <-m.done:
		case <-time.After(tablePoll):
		}
	}
	m.end()
}

// Hides implements Server.
func (m *nfsMount) Hides() bool { return m.hides }

// Done implements Server.
func (m *nfsMount) Done() <-chan struct{} { return m.done }

// Settle implements Server. NFSv3 has no invalidations to wait for.
func (m *nfsMount) Settle(context.Context) error { return nil }

// Sync implements Server.
func (m *nfsMount) Sync(ctx context.Context) error {
	if err := m.writeBack(ctx); err != nil {
		return err
	}
	return m.fs.Syncfs(ctx)
}

// WriteBack implements Server.
func (m *nfsMount) WriteBack(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return m.writeBack(ctx)
}

func (m *nfsMount) writeBack(ctx context.Context) error {
	if !m.Attached() { // macOS has no lazy unmount, so no page is left
		return nil
	}
	return m.kernel.writeBack(ctx, m.dir)
}

// Attached implements Server. It returns true if the mount table cannot be read, because the door must stay
// open for as long as the kernel may call it.
func (m *nfsMount) Attached() bool {
	if chans.IsClosed(m.done) {
		return false
	}
	table, err := m.kernel.table()
	return err != nil || slices.ContainsFunc(table, func(o mountinfo.Mount) bool { return o.Socket() == m.door.socket })
}

// Expire implements Server.
func (m *nfsMount) Expire() bool {
	if m.Attached() && m.run(umountProgram, m.dir) != nil && m.Attached() {
		return false
	}
	m.end()
	return true
}

// detach retries a normal unmount until it succeeds, and returns false if ctx ends first. It tries at least
// once, because each attempt makes the kernel write its dirty pages.
func (m *nfsMount) detach(ctx context.Context) bool {
	for !m.Expire() {
		if clock.Sleep(ctx, clock.Real, umountRetry) != nil {
			return false
		}
	}
	return true
}

// Free implements Server.
func (m *nfsMount) Free() error {
	ctx, cancel := context.WithTimeout(context.Background(), freeWait)
	defer cancel()
	if !m.detach(ctx) {
		return fsapi.Errorf(fsapi.Busy, "programs use what is mounted at %s ('lsof %[1]s' names them): end them first. --force cuts them off", m.dir)
	}
	return nil
}

// forceUnmount unmounts the directory even if it is in use.
func (m *nfsMount) forceUnmount() error {
	if !m.Attached() {
		return nil
	}
	return fsapi.Wrap(fsapi.Busy, m.run(umountProgram, "-f", m.dir), "unmount "+m.dir)
}

// Unmount implements Server.
func (m *nfsMount) Unmount(ctx context.Context) error {
	m.unmount.Lock()
	defer m.unmount.Unlock()
	if m.gone {
		return nil
	}
	if !m.detach(ctx) {
		m.log.Warn("files are still open: cutting their users off", "dir", m.dir)
		if err := m.forceUnmount(); err != nil {
			return err
		}
	}
	m.end()
	m.gone = true
	return m.door.close()
}
