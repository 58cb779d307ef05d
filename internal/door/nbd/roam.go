package nbd

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/vfs"
)

// arrive makes a connection that may write wait for the device's connections at other nodes. Its changes need no
// vfs.SessionFence: the claim ends with the node's session, and the file with it.
func (c *conn) arrive(dev *attached, t target) error {
	var share func(context.Context) error
	if file := dev.file; !t.exclusive {
		share = func(ctx context.Context) error {
			dev.shared.Store(true) // first: a write that does not see it has ended before the Sync
			return file.Sync(ctx, true)
		}
	}
	// The birth time tells the devices of different volumes apart, whatever their names and numbers are at other nodes.
	g := c.d.o.Writers.Join(fmt.Sprint("nbd ", dev.attr.Ino, " ", dev.attr.Btime.UnixNano()), c.Conn.Conn, share)
	dev.file = &orderedFile{dev.file, g}
	ctx, cancel := context.WithTimeout(c.ctx, handshakeTime)
	defer cancel()
	in, err := g.Arrive(ctx, dev.fs)
	if in.MultiConnElsewhere {
		dev.shared.Store(true)
	}
	return err
}

// orderedFile is a device whose changes other nodes can wait for.
type orderedFile struct {
	vfs.File
	conn *roam.Conn
}

// WriteAt implements vfs.File.
func (f *orderedFile) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.conn.Begin(); err != nil {
		return 0, err
	}
	defer f.conn.End()
	return f.File.WriteAt(ctx, p, off)
}

// Allocate implements vfs.File.
func (f *orderedFile) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	if err := f.conn.Begin(); err != nil {
		return err
	}
	defer f.conn.End()
	return f.File.Allocate(ctx, mode, off, n)
}

// Close implements vfs.File.
func (f *orderedFile) Close() error {
	defer f.conn.Leave()
	return f.File.Close()
}

// lostClaim reports whether a request failed because the node has lost the device for good.
func (s *session) lostClaim(err error) bool {
	if !errors.Is(err, fsapi.Lost) {
		return false
	}
	_, err = s.dev.file.Attr(s.c.ctx)
	return errors.Is(err, fsapi.Lost)
}
