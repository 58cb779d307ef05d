package keeper

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
)

// Name is the program name under which a keeper runs. A program that uses this package must then call Main.
const Name = "strake-keeper"

const (
	msgBusy   = 'b'
	msgTake   = 't'
	msgQuit   = 'q'
	msgEnding = 'e'
)

// takeTimeout is how long Take waits for a keeper, which waits for a dying owner.
const takeTimeout = 20 * time.Second

// Connection is a FUSE connection that this process owns. Safe for concurrent use.
type Connection struct {
	State *mountstate.State

	device, listener *os.File // listener is nil if the socket could not be made
	log              *slog.Logger
	ending           atomic.Bool // the keeper has sent msgEnding

	mu       sync.Mutex
	keeper   *os.File      // the socket to the keeper, or nil; guarded by mu
	process  *os.Process   // nil if another process has started the keeper; guarded by mu
	exited   chan struct{} // closed when process has ended; guarded by mu
	released bool          // guarded by mu
}

// socketDir does not depend on the environment, which may differ in the next process.
func socketDir() string {
	uid := os.Geteuid()
	if uid == 0 {
		return filepath.Join(host.RunDir, "strake")
	}
	return fmt.Sprint("/tmp/strake-", uid)
}

func socketPath(dev uint64) string {
	return filepath.Join(socketDir(), fmt.Sprintf("keeper-%d.sock", unix.Minor(dev)))
}

func listen(dev uint64) (*os.File, error) {
	var st unix.Stat_t
	dir := socketDir()
	if err := errors.Join(os.MkdirAll(dir, 0o700), unix.Lstat(dir, &st)); err != nil {
		return nil, err
	}
	if int(st.Uid) != os.Geteuid() || st.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil, fmt.Errorf("%s is not a directory of this user", dir)
	}
	_ = os.Remove(socketPath(dev)) // of an ended connection with that number
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: socketPath(dev), Net: "unix"})
	if err != nil {
		return nil, err
	}
	l.SetUnlinkOnClose(false)
	defer func() { _ = l.Close() }()
	return l.File()
}

// New starts a keeper for a new connection, and owns device. Without a socket or a state file it returns an error, and a
// Connection that cannot be parked.
func New(device int, state *mountstate.State, log *slog.Logger) (*Connection, error) {
	c := &Connection{State: state, device: os.NewFile(uintptr(device), "/dev/fuse"), log: log}
	if state.File() == nil {
		return c, errors.New("this process cannot create a memory file")
	}
	var err error
	if c.listener, err = listen(state.Dev); err != nil {
		state.Timeout.Store(0)
	}
	return c, errors.Join(err, c.Keep())
}

// Keep starts a keeper of this program, in place of the one from which the connection was taken.
func (c *Connection) Keep() error {
	if c.State.RestartTimeout() > 0 {
		device, state := storeNames(c.State)
		sdnotify.Store(device, rawFD(c.device))
		sdnotify.Store(state, rawFD(c.State.File()))
	} else {
		unstore(c.State)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.startLocked()
}

// rawFD is os.File.Fd, but leaves O_NONBLOCK as it is.
func rawFD(f syscall.Conn) (fd int) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(n uintptr) { fd = int(n) }) // f is open
	}
	return fd
}

// startLocked starts a keeper, and ends the previous one. REQUIRES c.mu.
func (c *Connection) startLocked() error {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return err
	}
	ours, theirs := os.NewFile(uintptr(pair[0]), "keeper"), os.NewFile(uintptr(pair[1]), "owner")
	defer theirs.Close()
	cmd := exec.Command("/proc/self/exe") // it works even after an upgrade has replaced the file
	cmd.Args, cmd.Dir, cmd.Env = []string{Name}, "/", []string{"GOMAXPROCS=1"}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals to the owner's process group must miss it
	cmd.ExtraFiles = []*os.File{c.device, c.State.File(), theirs, c.listener}
	if err := cmd.Start(); err != nil {
		return errors.Join(fmt.Errorf("start the keeper: %w", err), ours.Close())
	}
	c.dismissLocked()
	exited := make(chan struct{})
	c.keeper, c.process, c.exited = ours, cmd.Process, exited
	c.ending.Store(false)
	go func() {
		_ = cmd.Wait() // watch reports it
		close(exited)
	}()
	go c.watch(ours)
	return nil
}

// watch replaces a keeper that dies. It returns when the socket is closed.
func (c *Connection) watch(keeper *os.File) {
	for b := make([]byte, 1); ; c.ending.Store(true) {
		if _, err := keeper.Read(b); errors.Is(err, os.ErrClosed) {
			return
		} else if err != nil {
			break
		}
	}
	c.ending.Store(true)
	time.Sleep(time.Second) // it may die at once again
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keeper != keeper {
		return
	}
	c.log.Warn("the keeper of a mount has ended; starting another")
	if err := c.startLocked(); err != nil {
		c.log.Error("a mount will not survive a restart", "err", err)
	}
}

// dismissLocked ends the keeper, if there is one. REQUIRES c.mu.
func (c *Connection) dismissLocked() {
	if c.keeper == nil {
		return
	}
	if c.process != nil {
		_ = c.process.Kill() // it may have ended
		<-c.exited
	} else {
		_, _ = c.keeper.Write([]byte{msgQuit}) // likewise
	}
	_ = c.keeper.Close()
	c.keeper, c.process = nil, nil
}

// CanPark reports whether the connection would outlive this process.
func (c *Connection) CanPark() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.State.RestartTimeout() > 0 && c.keeper != nil && (!c.ending.Load() || sdnotify.Supervised())
}

// Device returns a new descriptor of the connection, which the caller owns.
func (c *Connection) Device() (int, error) {
	return unix.FcntlInt(uintptr(rawFD(c.device)), unix.F_DUPFD_CLOEXEC, 0)
}

// Park leaves the connection to the keeper. Nothing may read from it or change State afterwards.
func (c *Connection) Park() {
	c.State.Deadline.CompareAndSwap(0, int64(host.Uptime()+c.State.RestartTimeout()))
	c.mu.Lock()
	defer c.mu.Unlock()
	_ = c.keeper.Close()
	c.keeper = nil
	c.releaseLocked()
}

// Doom makes the connection end with this process.
func (c *Connection) Doom() {
	if c.State.Timeout.Swap(0) > 0 {
		unstore(c.State)
	}
}

// Close ends the keeper, and closes this process's descriptors, except those from Device.
func (c *Connection) Close() {
	c.Doom()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released {
		return
	}
	if c.listener != nil {
		defer removeUnusedSocket(c.State.Dev)
	}
	c.dismissLocked()
	c.releaseLocked()
}

func (c *Connection) releaseLocked() {
	c.released = true
	_, _ = c.device.Close(), c.listener.Close()
	c.State.Close()
}

// probe returns EPROTOTYPE if a socket has a listener, and ECONNREFUSED if it has none. No keeper sees a connection.
func probe(dev uint64) error {
	c, err := net.Dial("unixgram", socketPath(dev))
	if err == nil {
		_ = c.Close()
	}
	return err
}

// removeUnusedSocket removes a keeper's socket, unless a new mount has the device number and listens there.
func removeUnusedSocket(dev uint64) {
	if errors.Is(probe(dev), unix.ECONNREFUSED) {
		_ = os.Remove(socketPath(dev))
	}
}

// IsKept reports whether this user has a served or parked mount with a device number, given as in the mount table.
func IsKept(device string) bool {
	_, ok := keptDevice(device)
	return ok
}

func keptDevice(device string) (dev uint64, ok bool) {
	var major, minor uint32
	_, err := fmt.Sscanf(device, "%d:%d", &major, &minor)
	dev = unix.Mkdev(major, minor)
	return dev, err == nil && errors.Is(probe(dev), unix.EPROTOTYPE)
}

// Take returns the parked connection with a device number, which the caller must Keep, Park or Close. It returns
// fsapi.NotExist if this user has no keeper for it, and fsapi.Busy if another process serves it.
func Take(dev uint64, log *slog.Logger) (*Connection, error) {
	closeInherited(dev)
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socketPath(dev), Net: "unix"})
	if err != nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "no process keeps the mount")
	}
	defer func() { _ = conn.Close() }()
	if !isOwnUser(rawFD(conn)) {
		return nil, fsapi.Errorf(fsapi.NotExist, "another user listens on %s", socketPath(dev))
	}
	_ = conn.SetDeadline(time.Now().Add(takeTimeout))
	reply, rights := make([]byte, 1), make([]byte, unix.CmsgSpace(3*4))
	_, n, _, _, err := conn.ReadMsgUnix(reply, rights)
	if errors.Is(err, os.ErrDeadlineExceeded) || reply[0] == msgBusy {
		return nil, fsapi.Errorf(fsapi.Busy, "another process serves the mount")
	}
	var fds []int
	if messages, _ := unix.ParseSocketControlMessage(rights[:max(n, 0)]); len(messages) == 1 {
		fds, _ = unix.ParseUnixRights(&messages[0]) // checked below
	}
	c := &Connection{log: log}
	if c.keeper, err = conn.File(); err != nil || len(fds) != 3 {
		for _, fd := range fds {
			_ = unix.Close(fd)
		}
		_ = c.keeper.Close()
		return nil, fsapi.Errorf(fsapi.NotExist, "the keeper of the mount has ended")
	}
	_ = unix.SetNonblock(fds[0], false) // or Go would poll it, and wake at each request
	c.device, c.listener = os.NewFile(uintptr(fds[0]), "/dev/fuse"), os.NewFile(uintptr(fds[2]), "keeper socket")
	if c.State, err = mountstate.Open(os.NewFile(uintptr(fds[1]), "mount state")); err != nil {
		c.dismissLocked()
		return nil, errors.Join(err, c.device.Close(), c.listener.Close())
	}
	return c, nil
}

func isOwnUser(socket int) bool {
	peer, err := unix.GetsockoptUcred(socket, unix.SOL_SOCKET, unix.SO_PEERCRED)
	return err == nil && int(peer.Uid) == os.Geteuid()
}

const devicePrefix, statePrefix = "fuse-", "state-"

func storeNames(s *mountstate.State) (device, state string) {
	return fmt.Sprintf("%s%x", devicePrefix, s.Nonce), fmt.Sprintf("%s%x", statePrefix, s.Nonce)
}

func unstore(s *mountstate.State) {
	if sdnotify.Supervised() {
		device, state := storeNames(s)
		sdnotify.Unstore(device)
		sdnotify.Unstore(state)
	}
}

// Revive starts a keeper for each connection in the service's file descriptor store, and drops those that have ended or
// waited too long. Call it first in a process, since a start that fails again and again must not keep programs waiting.
func Revive() {
	files := map[string]*os.File{}
	for name, fd := range sdnotify.Stored() {
		if strings.HasPrefix(name, devicePrefix) || strings.HasPrefix(name, statePrefix) {
			_ = unix.SetNonblock(fd, false) // as in Take
			files[name] = os.NewFile(uintptr(fd), name)
		}
	}
	var revived []string
	for name, device := range files {
		nonce, isDevice := strings.CutPrefix(name, devicePrefix)
		if state := files[statePrefix+nonce]; isDevice && state != nil && revive(device, state) {
			revived = append(revived, name, statePrefix+nonce)
		}
	}
	for name, f := range files {
		if !slices.Contains(revived, name) {
			sdnotify.Unstore(name)
			_ = f.Close() // revive may have done so
		}
	}
}

func revive(device, stateFile *os.File) bool {
	state, err := mountstate.Observe(stateFile)
	if err != nil || hasEnded(rawFD(device)) || isOverdue(state.Header) {
		return false
	}
	c := &Connection{State: state, device: device, log: slog.Default()}
	c.mu.Lock()
	if c.listener, err = listen(state.Dev); err == nil {
		err = c.startLocked()
	}
	c.mu.Unlock()
	if err == nil {
		c.Park()
	}
	return err == nil
}

func isOverdue(h *mountstate.Header) bool {
	deadline := time.Duration(h.Deadline.Load())
	return deadline != 0 && host.Uptime() >= deadline
}

// hasEnded reports whether a connection was unmounted or aborted.
func hasEnded(device int) bool {
	p := []unix.PollFd{{Fd: int32(device)}}
	_, err := unix.Poll(p, 0)
	return err == nil && p[0].Revents&unix.POLLERR != 0
}

// StopByTerm returns what SIGTERM means for this process. It may run systemctl.
func StopByTerm() Stop {
	first, _ := os.ReadFile("/proc/1/comm") // without it, assume a machine
	inits := []string{"tini\n", "docker-init\n", "dumb-init\n", "catatonit\n"}
	switch endsContainer := os.Getpid() == 1 || os.Getppid() == 1 && slices.Contains(inits, string(first)); {
	case endsContainer:
		return StopLasting
	case !sdnotify.Supervised():
		return StopUnknown
	}
	switch restarts, err := sdnotify.Restarting(); {
	case err != nil: // a dead mount point after a stop does less harm than dead containers after a restart
		return StopUnknown
	case restarts:
		return StopRestart
	}
	return StopLasting
}
