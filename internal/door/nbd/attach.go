package nbd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
)

// lockTimeout is how long a client waits for a device that another client has locked.
const lockTimeout = 2 * time.Second

// openDevice is a device file that one connection has opened.
type openDevice struct {
	fs          vfs.FS
	file        vfs.File
	attr        fsapi.Attr // when it was opened
	export      nbd.Export
	description string
	status      bool // the client has negotiated base:allocation for this export
	durable     bool // sync every change before replying
	// shared has the effect of durable, and is set once the device is also attached through another node. A
	// flush on that node could not detect that this node had lost buffered writes.
	shared atomic.Bool
}

// openUnlocked opens an export without locking it, for the options that only query it.
func (c *conn) openUnlocked(export string) (*openDevice, error) {
	t, err := parseTarget(export, c.d.o.Exclusive)
	if err != nil {
		return nil, err
	}
	return c.open(c.ctx, t)
}

// attach opens and locks an export for the transmission phase.
func (c *conn) attach(export string) (*openDevice, error) {
	t, err := parseTarget(export, c.d.o.Exclusive)
	if err != nil {
		return nil, err
	}
	dev, err := c.open(c.ctx, t)
	if err != nil {
		return nil, err
	}
	if c.d.o.Writers != nil && dev.export.Flags&nbd.ReadOnly == 0 {
		err = c.registerWriter(dev, t) // before locking: this releases the lock of a connection that the client has abandoned
	}
	if err == nil {
		err = c.lockDevice(dev, t)
	}
	if err != nil {
		return nil, errors.Join(err, dev.file.Close())
	}
	c.setDeviceName(strings.TrimPrefix(t.volume+"/"+t.name, "/"))
	dev.status = c.hasContext && c.contextOf == export
	return dev, nil
}

// lockDevice takes an flock on the device file, which other doors also see. It waits for up to lockTimeout,
// because a client may reconnect before its old connection has been closed.
func (c *conn) lockDevice(dev *openDevice, t target) error {
	f := dev.file
	typ := vfs.LockRead
	if t.exclusive && dev.export.Flags&nbd.ReadOnly == 0 {
		typ = vfs.LockWrite
	}
	ctx, cancel := context.WithTimeout(c.ctx, lockTimeout)
	defer cancel()
	err := f.SetLock(ctx, wholeFile(c.ID, typ), true)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fsapi.Errorf(fsapi.Busy, "device %s is in use by another client", t.name)
	}
	if err != nil {
		return err
	}
	a, err := f.Attr(c.ctx)
	if err == nil && a.Nlink == 0 {
		err = fsapi.Errorf(fsapi.NotExist, "device %s was just removed", t.name)
	}
	return err
}

// open opens a device, or a snapshot of one. It falls back to read-only if the file cannot be written.
func (c *conn) open(ctx context.Context, t target) (*openDevice, error) {
	fs, volume, err := c.d.o.Volumes.Volume(t.volume)
	if err != nil {
		return nil, err
	}
	_, a, err := find(ctx, fs, t.name)
	if errors.Is(err, fsapi.NotExist) {
		if snap, snapErr := findInSnapshot(ctx, fs, t.name); snapErr == nil {
			a, err = snap, nil
		}
	}
	if err != nil {
		return nil, err
	}
	dev := &openDevice{
		fs: fs, attr: a, durable: t.durable,
		description: fmt.Sprintf("%s/%s of volume %s", Dir, t.name, volume),
		export:      nbd.Export{Size: uint64(a.Size), Flags: c.flags(t)},
	}
	if !t.readOnly && a.Mode&0o222 != 0 {
		dev.file, err = fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenWrite|vfs.OpenNoAtime)
		if !errors.Is(err, fsapi.ReadOnly) && !errors.Is(err, fsapi.Immutable) {
			return dev, err
		}
	}
	dev.export.Flags |= nbd.ReadOnly
	dev.file, err = fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenNoAtime)
	return dev, err
}

// flags returns the transmission flags to advertise for t.
func (c *conn) flags(t target) nbd.ExportFlags {
	f := nbd.HasFlags | nbd.SendFlush | nbd.SendFUA | nbd.SendTrim | nbd.SendWriteZeroes | nbd.SendFastZero | nbd.SendCache
	if c.structured {
		f |= nbd.SendDF
	}
	if !t.exclusive {
		f |= nbd.CanMultiConn
	}
	return f
}
