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

// privateDoor is an NFS server for one mount. NFS trusts the uid that a client sends, so the server has no TCP
// port. It listens on a Unix socket in a directory that only this user and the kernel can enter.
type privateDoor struct {
	socket string
	door   *nfs.Door
	server *oncrpc.Server
}

// socketsDir is not $TMPDIR, whose name may be too long for a socket or have a comma, which mount_nfs cannot take.
const socketsDir = "/tmp"

func openDoor(o *Options, log *slog.Logger) (*privateDoor, error) {
	spool, _ := o.FS.(Spool)
	door, err := nfs.New(nfs.Options{
		Volumes: oneVolume{o.FS}, Exports: []export.Export{{Path: "/", Squash: export.SquashNone, ReadOnly: o.ReadOnly}},
		Key: []byte(rand.Text()), Users: o.users(), Remote: o.Shared, Spool: spool, Log: log,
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
	d.server.Serve(largeBufferListener{l})
	return d, nil
}

// users returns the local uids that may use the mount, or nil for all. Root is included because the kernel
// itself calls as root. The kernel leaves permission checks to the server, so an FS that always acts as Owner
// must be restricted to that user, even with AllowOther.
func (o *Options) users() []uint32 {
	switch {
	case o.Owner != nil:
		return []uint32{0, *o.Owner}
	case o.AllowOther:
		return nil
	}
	return []uint32{0, uint32(os.Geteuid())}
}

// close stops the server and syncs the written data. If the FS does not respond within commandTimeout, close
// returns anyway; closing the FS then ends the blocked calls.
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
		return nil // the caller closes the FS next, which waits for unsaved data and reports its loss
	}
}

// removeSocket removes a socket and its directory, if they still exist.
func removeSocket(socket string) {
	_ = os.Remove(socket)
	_ = os.Remove(filepath.Dir(socket))
}

// largeBufferListener enlarges the socket buffers of its connections to fit a whole call. The default on macOS
// is 8 KiB.
type largeBufferListener struct{ net.Listener }

// Accept implements net.Listener.
func (l largeBufferListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if u, ok := c.(*net.UnixConn); ok {
		_, _ = u.SetReadBuffer(nfs.MaxTransfer), u.SetWriteBuffer(nfs.MaxTransfer) // a failure only costs speed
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
