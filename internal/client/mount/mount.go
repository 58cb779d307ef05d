package mount

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/core/sdnotify"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/door/localmount"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// Options describe a mount.
type Options struct {
	// Dial opens a session with the server.
	Dial        func(ctx context.Context, readOnly bool) (net.Conn, error)
	Server      string      // shown as the source of the mount
	HasFailover func() bool // reports whether Dial can find another leader
	Volume      string      // "": the default one
	Dir         string      // made if missing
	Options     string      // as of mount(8)
	AllowOther  bool
	Scale       memory.Scale // of caches and buffers; 0: 1
	// LocalUser is the local account that owns the files of the user whom Dial signs in as. It is nil if Dial
	// uses a token.
	LocalUser *LocalUser
	Embedded  bool // the mount is part of a larger process, which notifies systemd itself
	// BeforeMount, where set, is called when the session is open. It may wait; an error ends Run.
	BeforeMount func(context.Context) error
	// ServersChanged, where set, is called when Dial should ask for the addresses of the servers again. It must not block.
	ServersChanged func()
	// Revoked, where set, is called when the server has permanently revoked the mount's access. It must not
	// block.
	Revoked func()
	// Offline, where set, enables offline mode for laptops. The mount then starts without the server, fails calls
	// instead of waiting for it, and keeps unsent writes and offline folders in this directory. It needs
	// LocalUser.
	Offline OfflineDir
}

// LocalUser is the local owner of a user's files.
type LocalUser = remote.LocalUser

// OfflineDir has the unsent writes and offline folders of a mount, and OfflineSettings say which those folders are.
type (
	OfflineDir      = offline.Dir
	OfflineSettings = offline.Settings
)

// kernelCacheTimeout is how long the kernel caches names and attributes. Most changes invalidate them sooner.
// remote.Options.SelectiveNotices relies on its being short.
const kernelCacheTimeout = time.Second

// FailoverTimeout is how long a server may be silent before the mount dials again, if there are several.
const FailoverTimeout = 2500 * time.Millisecond

// In offline mode, the mount redials after the server has been silent for laptopIdleTimeout, and fails calls
// after a further unreachableTimeout. That is longer than a cluster takes to elect a leader.
const (
	laptopIdleTimeout  = 5 * time.Second
	unreachableTimeout = 7 * time.Second
)

// volume is a remote.FS, or an offline.FS.
type volume interface {
	vfs.FS
	Volume() string
	Close(ctx context.Context) error
}

// Run mounts the volume, calls ready, and serves until ctx ends or the volume is unmounted. It then waits
// until the server has made everything durable, and logs while that takes long. A value on again, sent when
// the user interrupts once more, gives up what is not saved. hides tells ready that the mount covers existing
// files.
func Run(ctx context.Context, again <-chan struct{}, a Options, ready func(hides bool)) error {
	log, err := telemetry.NewLogger(os.Stderr, "info", "text")
	if err != nil {
		return err
	}
	o := localmount.Options{Options: fuse.Options{Dir: a.Dir, AllowOther: a.AllowOther, Scale: a.Scale}}
	if a.LocalUser != nil {
		o.Owner = &a.LocalUser.Uid
	}
	if err := o.Set(a.Options); err != nil {
		return err
	}
	dir, err := filepath.Abs(a.Dir)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+a.Dir)
	}
	machine, err := os.Hostname()
	if err != nil {
		machine = "unknown"
	}
	var mounted atomic.Pointer[localmount.Server] // nil until the kernel has mounted the volume
	session := remote.Options{
		AwaitWatchers: func(ctx context.Context) error {
			if m := mounted.Load(); m != nil {
				return (*m).Settle(ctx)
			}
			return nil
		},
		IdleTimeout: func() time.Duration {
			if a.HasFailover() {
				return FailoverTimeout
			} else if a.Offline != "" {
				return laptopIdleTimeout
			}
			return 0
		},
		Dial: func(ctx context.Context) (net.Conn, error) { return a.Dial(ctx, o.ReadOnly) }, Volume: a.Volume, Host: machine, Dir: dir, Version: api.Version(),
		LocalUser: a.LocalUser, SinceBoot: host.Uptime, Log: log, ServersChanged: a.ServersChanged, OnRevoked: a.Revoked, MemoryScale: a.Scale,
	}
	localmount.Suit(&session, &o)
	var fs volume
	if a.Offline != "" {
		session.Soft = unreachableTimeout
		fs, err = offline.Open(ctx, offline.Disk{Dir: a.Offline}, session)
	} else {
		fs, err = offline.Open(ctx, offline.Disk{}, session)
	}
	if err != nil {
		return err
	}
	o.FS, o.Log, o.Shared = fs, log, true
	if o.Name == "" { // else fsname is among the options
		o.Name = a.Server
		if volume := cmp.Or(a.Volume, fs.Volume()); volume != "" { // unknown without the server
			o.Name += "/" + volume
		}
	}
	o.EntryTimeout, o.AttrTimeout, o.NegativeTimeout = kernelCacheTimeout, kernelCacheTimeout, kernelCacheTimeout
	o.Watched = func() bool { return true }
	if a.BeforeMount != nil {
		if err := a.BeforeMount(ctx); err != nil {
			return errors.Join(err, fs.Close(ctx))
		}
	}
	m, err := localmount.Mount(o)
	if err != nil {
		return errors.Join(err, fs.Close(ctx))
	}
	mounted.Store(&m)
	at := &remoteMount{fs: fs, mount: m, log: log, ended: make(chan struct{}), embedded: a.Embedded}
	if err := at.listen(dir); err != nil {
		log.Warn("strake umount will not wait until everything is saved", "err", err)
	}
	ready(m.Hides())
	at.notify("READY=1")
	return at.wait(ctx, again)
}

// remoteMount is a running mount.
type remoteMount struct {
	fs       volume
	mount    localmount.Server
	log      *slog.Logger
	l        net.Listener // the control socket; nil: there is none
	requests chan bool    // unmount requests; true forces the unmount even if data is lost
	ended    chan struct{}
	err      error          // of the unmount; valid once ended is closed
	replies  sync.WaitGroup // to clients of the control socket
	embedded bool           // see Options.Embedded
}

// notify reports a state to systemd, unless the mount is embedded.
func (a *remoteMount) notify(state string) {
	if !a.embedded {
		sdnotify.Notify(state)
	}
}

// wait serves until the mount has ended.
func (a *remoteMount) wait(ctx context.Context, again <-chan struct{}) error {
	force := make(chan struct{}, 1)
	select {
	case <-ctx.Done():
	case <-a.mount.Done():
	case now := <-a.requests:
		if now {
			force <- struct{}{}
		}
	}
	a.notify("STOPPING=1")
	a.err = a.unmount(again, force)
	close(a.ended)
	if a.l != nil {
		_ = a.l.Close()
		a.replies.Wait()
	}
	return a.err
}

// progressInterval is how often a slow unmount logs that it waits.
const progressInterval = 5 * time.Second

// unmount unmounts, and waits for the server to save everything. Programs that use the mount get the same
// grace as requests to a stopping server.
func (a *remoteMount) unmount(again <-chan struct{}, force chan struct{}) error {
	busy, cancel := context.WithTimeout(context.Background(), stream.ShutdownGrace)
	defer cancel()
	err := a.mount.Unmount(busy)
	saving, giveUp := context.WithCancel(context.Background())
	defer giveUp()
	saved := make(chan error, 1)
	go func() { saved <- a.fs.Close(saving) }()
	for {
		select {
		case serr := <-saved:
			return errors.Join(err, serr)
		case <-again:
			giveUp()
		case <-force:
			giveUp()
		case now := <-a.requests:
			if now {
				giveUp()
			}
		case <-time.After(progressInterval):
			if !a.embedded {
				sdnotify.ExtendStop()
			}
			a.log.Warn("waiting for the server, to save what was written: ask again, or use strake umount --force, to lose it")
		}
	}
}

// controlSocket returns where the process that has mounted dir listens.
func controlSocket(dir string) string {
	base := filepath.Join(host.RunDir, "strake")
	if uid := os.Getuid(); uid != 0 {
		if base = os.Getenv("XDG_RUNTIME_DIR"); base == "" {
			base = filepath.Join(os.TempDir(), fmt.Sprint("strake-", uid))
		} else {
			base = filepath.Join(base, "strake")
		}
	}
	space, _ := os.Readlink("/proc/self/ns/mnt") // containers may share the socket directory and use the same mount point
	sum := sha256.Sum256([]byte(dir + "\x00" + space))
	return filepath.Join(base, "mount-"+hex.EncodeToString(sum[:8])+".sock")
}

// LogPath returns the log file of a background mount at dir.
func LogPath(dir string) string { return strings.TrimSuffix(controlSocket(dir), ".sock") + ".log" }

// listen opens the control socket.
func (a *remoteMount) listen(dir string) error {
	a.requests = make(chan bool)
	l, err := stream.ListenSocket(controlSocket(dir))
	if err != nil {
		return err
	}
	a.l = l
	go func() { // until the listener is closed
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			a.replies.Go(func() { a.serveControl(c) })
		}
	}()
	return nil
}

// busyPrefix begins the reply if the mount is in use and stays.
const busyPrefix = "busy: "

// serveControl serves one connection to the control socket. An unmount request is one line, "umount" or "force".
// The reply is sent when the mount has ended, and is an empty line on success or else the error.
func (a *remoteMount) serveControl(c net.Conn) {
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(time.Second))
	word, err := bufio.NewReader(c).ReadString('\n')
	if word == stateRequest || word == refreshRequest {
		a.serveState(c, word == refreshRequest)
	}
	if err != nil { // includes state requests, which end without a newline
		return
	}
	force := word == "force\n"
	if !force {
		if err := a.free(); err != nil {
			_ = c.SetDeadline(time.Now().Add(time.Second))
			_, _ = fmt.Fprintln(c, busyPrefix+err.Error())
			return
		}
	}
	select {
	case a.requests <- force:
	case <-a.ended:
	}
	<-a.ended
	_ = c.SetDeadline(time.Now().Add(time.Second))
	text := ""
	if a.err != nil {
		text = strings.ReplaceAll(a.err.Error(), "\n", "; ")
	}
	_, _ = fmt.Fprintln(c, text) // the caller may have gone
}

// free calls localmount.Server.Free, unless ending the mount would lose unsent writes.
func (a *remoteMount) free() error {
	if laptop, ok := a.fs.(*offline.FS); ok {
		if err := laptop.CanClose(); err != nil {
			return fmt.Errorf("%w: free some space or connect to the server, and try again", err)
		}
	}
	return a.mount.Free()
}

// Running reports whether Run serves dir, an absolute path, in a process of this user.
func Running(dir string) bool {
	c, err := net.DialTimeout("unix", controlSocket(dir), time.Second)
	if err == nil {
		_ = c.Close()
	}
	return err == nil
}

// Unmount ends a mount that Run serves in another process, and returns when everything is saved. With force it
// gives up what cannot be saved now. fsapi.NotExist if no such process has mounted dir.
func Unmount(ctx context.Context, dir string, force bool) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "find mount directory "+dir)
	}
	c, err := (&net.Dialer{}).DialContext(ctx, "unix", controlSocket(dir))
	if err != nil {
		return fsapi.Errorf(fsapi.NotExist, "no volume of another machine is mounted at %s by this user", dir)
	}
	defer func() { _ = c.Close() }()
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	word := map[bool]string{false: "umount", true: "force"}[force]
	if _, err := fmt.Fprintln(c, word); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "ask for the end of the mount")
	}
	line, err := bufio.NewReader(c).ReadString('\n')
	switch line = strings.TrimSpace(line); {
	case ctx.Err() != nil:
		return fsapi.Errorf(fsapi.Interrupted, "%s is being unmounted: it ends when everything is saved", dir)
	case err != nil:
		return fsapi.Wrap(fsapi.IO, err, "wait for the end of the mount")
	case strings.HasPrefix(line, busyPrefix):
		return fsapi.Errorf(fsapi.Busy, "%s", strings.TrimPrefix(line, busyPrefix))
	case line != "":
		return fsapi.Errorf(fsapi.Lost, "%s", line)
	}
	return nil
}
