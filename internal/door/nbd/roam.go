package nbd

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/vfs"
)

// registerWriter registers a writable connection with package roam, and waits for the device's connections on
// other nodes. This keeps a delayed write of an abandoned connection from overwriting newer data. No
// vfs.SessionFence is needed: when the node's session ends, it loses the flock and the handle fails.
func (c *conn) registerWriter(dev *openDevice) error {
	var share func(context.Context) error
	if !dev.exclusive {
		share = func(ctx context.Context) error {
			dev.shared.Store(true) // set first, so that the Sync covers every write that saw false
			if err := dev.attachment.syncFile(ctx); err != nil {
				return err
			}
			dev.attachment.settle() // the new connection waits until the mark is cleared
			return nil
		}
	}
	g := c.d.o.Writers.Join(dev.key(), c.Conn.Conn, share)
	dev.file, dev.ordered = &orderedFile{dev.file, g}, g
	ctx, cancel := context.WithTimeout(c.ctx, handshakeTimeout)
	defer cancel()
	in, err := g.Arrive(ctx, dev.fs)
	if in.MultiConnElsewhere {
		dev.shared.Store(true)
	}
	return err
}

// orderedFile reports each change in flight to roam, so that other nodes can wait for it to finish.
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

// lostLock reports whether err means that the node has permanently lost its handle and lock on the device.
func (s *session) lostLock(err error) bool {
	if !errors.Is(err, fsapi.Lost) {
		return false
	}
	_, err = s.dev.file.Attr(s.c.ctx)
	return errors.Is(err, fsapi.Lost)
}
