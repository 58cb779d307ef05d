package localmount

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs"
)

// privateDoor is an NFS door for one mount. NFS believes what a client says of its user, so the door has no port: its
// socket is in a directory that only this user and the kernel can enter.
type privateDoor struct {
	socket string
	door   *nfs.Door
	server *oncrpc.Server
}

// socketsDir is not $TMPDIR, whose name may be too long for a socket or have a comma, which mount_nfs cannot take.
const socketsDir = "/tmp"

func openDoor(o *Options, log *slog.Logger) (*privateDoor, error) {
	door, err := nfs.New(nfs.Options{
		Volumes: oneVolume{o.FS}, Exports: []export.Export{{Path: "/", Squash: export.SquashNone, ReadOnly: o.ReadOnly}},
		Key: []byte(rand.Text()), Users: o.users(), Remote: o.Shared, Log: log,
	})
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(socketsDir, "strake-")
	if err != nil {
		return nil, errors.Join(fsapi.Wrap(fsapi.IO, err, "make the directory of the socket"), door.Close())
	}
	d := &privateDoor{socket: filepath.Join(dir, mountinfo.NFSSocket), door: door}
	l, err := stream.ListenSocket(d.socket)
	if err != nil {
		return nil, errors.Join(err, door.Close(), os.Remove(dir))
	}
	d.server = oncrpc.NewServer(oncrpc.Options{Name: "NFS", Programs: door.Programs(), MaxRecord: nfs.MaxTransfer + 64<<10, MaxConnections: 16, Log: log})
	d.server.Serve(wideListener{l})
	return d, nil
}

// users are the local users who may use the mount; nil: all. The kernel itself calls as root. It leaves permissions to
// the door, so an FS that acts for its Owner would give everybody the Owner's rights.
func (o *Options) users() []uint32 {
	switch {
	case o.Owner != nil:
		return []uint32{0, *o.Owner}
	case o.AllowOther:
		return nil
	}
	return []uint32{0, uint32(os.Geteuid())}
}

// close makes durable what was written. It gives up waiting for an FS that does not answer: closing that ends the calls.
func (d *privateDoor) close() error {
	defer removeSocket(d.socket)
	closed := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), stream.ShutdownGrace)
		defer cancel()
		closed <- errors.Join(d.server.Shutdown(ctx), d.door.Close())
	}()
	select {
	case err := <-closed:
		return err
	case <-time.After(commandTimeout):
		return nil // the owner of the FS waits for what is unsaved, and reports its loss
	}
}

// removeSocket removes a socket and its directory, where they are left.
func removeSocket(socket string) {
	_ = os.Remove(socket)
	_ = os.Remove(filepath.Dir(socket))
}

// wideListener gives its connections buffers for a whole call: those of macOS have 8 KiB.
type wideListener struct{ net.Listener }

// Accept implements net.Listener.
func (l wideListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if u, ok := c.(*net.UnixConn); ok {
		_, _ = u.SetReadBuffer(nfs.MaxTransfer), u.SetWriteBuffer(nfs.MaxTransfer) // small ones are only slower
	}
	return c, err
}

// oneVolume implements export.Volumes.
type oneVolume struct{ fs vfs.FS }

// Numbered implements export.Volumes.
func (v oneVolume) Numbered(fsapi.VolumeID) (vfs.FS, error) { return v.fs, nil }

// Number implements export.Volumes.
func (v oneVolume) Number(name string) (fsapi.VolumeID, error) {
	if name != "" {
		return 0, fsapi.Errorf(fsapi.NotExist, "this mount has no volume %s", name)
	}
	return 1, nil
}
