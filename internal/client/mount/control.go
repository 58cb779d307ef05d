package mount

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/transport/stream"
)

// State is the status that a running mount reports on its control socket.
type State struct {
	Saved   bool               `json:"saved"`             // all writes before the request are durable on the server
	Saving  bool               `json:"saving,omitempty"`  // Saved is false because the sync outlasted saveTimeout
	Spool   OfflineDir         `json:"spool,omitempty"`   // tells two mounts apart that have used one socket
	Error   string             `json:"error,omitempty"`   // why the sync failed
	Changes api.OfflineStatus  `json:"changes"`           // empty from mounts before 0.26.0
	Offline *api.OfflineStatus `json:"offline,omitempty"` // Changes again; nil without Options.Offline
}

// Requests whose reply is a State. They end with EOF and not with a newline, because mounts of earlier releases treat
// every complete line as a request to unmount. A mount closes the connection if it does not know the request.
const (
	statusRequest  = "status"  // changes nothing
	stateRequest   = "state"   // first syncs, for at most saveTimeout
	syncRequest    = "sync"    // first syncs, for as long as the caller waits
	refreshRequest = "refresh" // first waits for offline.FS.Refresh, and is then like stateRequest
	parkRequest    = "park"    // leaves the mount to the caller, and ends the process
)

// Requests to unmount. The reply is sent when the mount has ended: an empty line on success or else the error, and then
// the final State.
const (
	unmountRequest = "umount\n"
	forceRequest   = "force\n"
	// busyPrefix begins the reply if the mount is in use and stays.
	busyPrefix = "busy: "
)

// saveTimeout is how long a state request waits for the server to make earlier writes durable.
const saveTimeout = 2 * time.Second

// socketDir returns the directory of this user's control sockets.
func socketDir() string {
	uid, run := os.Getuid(), os.Getenv("XDG_RUNTIME_DIR")
	switch {
	case uid == 0:
		return filepath.Join(host.RunDir, "strake")
	case run == "":
		return filepath.Join(os.TempDir(), fmt.Sprint("strake-", uid))
	}
	return filepath.Join(run, "strake")
}

// controlSocket returns where the process that has mounted dir listens.
func controlSocket(dir string) string {
	sum := sha256.Sum256([]byte(dir + "\x00" + namespace("mnt"))) // containers may share the socket directory and use the same mount point
	return filepath.Join(socketDir(), namePrefix+hex.EncodeToString(sum[:8])+".sock")
}

// LogPath returns the log file of a background mount at dir.
func LogPath(dir string) string { return strings.TrimSuffix(controlSocket(dir), ".sock") + ".log" }

// listen opens the control socket. Call stop after the mount has ended.
func (m *remoteMount) listen() (stop func(), err error) {
	socket := m.rec.Socket
	l, err := stream.ListenSocket(socket)
	if err != nil {
		return nil, err
	}
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	own, _ := os.Stat(socket) // on failure the socket stays, as after a kill
	if err := os.WriteFile(socketRecord(socket), m.rec.encode(), 0o600); err != nil {
		m.log.Warn("strake flush may not find this mount", "err", err)
	}
	m.replies.Go(func() { // until the listener is closed
		for {
			c, err := l.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil { // temporary, as with too many open files
				time.Sleep(100 * time.Millisecond)
				continue
			}
			m.replies.Go(func() { m.serveControl(c) })
		}
	})
	return func() {
		// While this mount waited for its server, another one may have taken over the directory and the socket.
		if now, err := os.Stat(socket); err == nil && os.SameFile(own, now) {
			_ = os.Remove(socketRecord(socket))
			_ = os.Remove(socket)
		}
		_ = l.Close()
	}, nil
}

// serveControl serves one connection to the control socket.
func (m *remoteMount) serveControl(c net.Conn) {
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	request, _ := bufio.NewReader(c).ReadString('\n') // an incomplete one matches no case
	switch request {
	case unmountRequest, forceRequest:
		m.serveUnmount(c, request == forceRequest)
	case statusRequest:
		reply(c, "", m.state())
	case syncRequest:
		m.serveSync(c)
	case refreshRequest:
		select {
		case <-m.fs.Refresh():
			m.serveState(c)
		case <-m.ended:
		}
	case parkRequest:
		m.servePark(c)
	case stateRequest:
		m.serveState(c)
	}
}

// reply sends text and then s. It ignores errors, since the caller may have gone.
func reply(c net.Conn, text string, s State) {
	_ = c.SetDeadline(time.Now().Add(time.Second))
	_, _ = io.WriteString(c, text)
	_ = json.NewEncoder(c).Encode(s)
}

func (m *remoteMount) serveState(c net.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), saveTimeout)
	defer cancel()
	reply(c, "", m.syncedState(ctx))
}

// serveSync gives up when the caller has gone. Only a write shows that, so it sends blanks, which JSON ignores.
func (m *remoteMount) serveSync(c net.Conn) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	done := make(chan State, 1)
	go func() { done <- m.syncedState(ctx) }()
	for {
		select {
		case s := <-done:
			reply(c, "", s)
			return
		case <-time.After(time.Second):
			_ = c.SetDeadline(time.Now().Add(time.Second))
			if _, err := io.WriteString(c, " "); err != nil {
				return
			}
		}
	}
}

func (m *remoteMount) state() State {
	if final := m.final.Load(); final != nil {
		return *final
	}
	s := State{Spool: m.rec.Spool, Changes: m.fs.Status()}
	s.Changes.Conflicts = append(m.orphans.conflictCopies(), s.Changes.Conflicts...)
	if m.rec.Laptop {
		s.Offline = new(s.Changes)
	}
	return s
}

func (m *remoteMount) syncedState(ctx context.Context) State {
	err := m.sync(ctx)
	s := m.state()
	s.Saved = err == nil
	if err != nil {
		s.Error, s.Saving = err.Error(), ctx.Err() != nil
	}
	return s
}

func (m *remoteMount) serveUnmount(c net.Conn, force bool) {
	if !force {
		if err := m.free(); err != nil {
			reply(c, busyPrefix+oneLine(err), State{})
			return
		}
	}
	select {
	case m.requests <- force:
	case <-m.ended:
	}
	<-m.ended
	reply(c, oneLine(m.err), m.state())
}

// oneLine returns the text of err, which may be nil, with a newline only at its end.
func oneLine(err error) string {
	if err == nil {
		return "\n"
	}
	return strings.ReplaceAll(err.Error(), "\n", "; ") + "\n"
}

// free calls localmount.Server.Free, unless ending the mount would lose unsent writes.
func (m *remoteMount) free() error {
	if err := m.fs.CanClose(); err != nil {
		return fmt.Errorf("%w: free some space or connect to the server, and try again", err)
	}
	if m.o.Embedded && m.server.Attached() {
		there, _ := mountinfo.At(mountinfo.Table("self"), m.rec.Dir)
		for _, b := range mountinfo.Binds(there.Dev, m.rec.Dir) { // as the Docker plugin makes
			// A container with the machine's root at /host, as the managed plugin, has a copy that goes with the mount.
			if isCopy := b.Root == "/" && b.At != m.rec.Dir && strings.HasSuffix(b.At, m.rec.Dir); !isCopy {
				return fmt.Errorf("%s is bound at %s, where a container may use it: end that first. --force cuts it off", m.rec.Dir, b.At)
			}
		}
	}
	return m.server.Free()
}
