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

// claimTime is how long a client waits for a device that another has.
const claimTime = 2 * time.Second

// attached is an open device.
type attached struct {
	fs      vfs.FS
	file    vfs.File
	attr    fsapi.Attr // when it was opened
	export  nbd.Export
	about   string
	status  bool // the client may ask for the state of blocks
	durable bool // all changes are, before they are answered
	// shared is durable for a device that is attached at another node, too. A flush there could not tell what this node lost.
	shared atomic.Bool
}

// look opens a device without claiming it.
func (c *conn) look(export string) (*attached, error) {
	t, err := parseTarget(export, c.d.o.Exclusive)
	if err != nil {
		return nil, err
	}
	return c.open(c.ctx, t)
}

// attach opens a device and claims it.
func (c *conn) attach(export string) (*attached, error) {
	t, err := parseTarget(export, c.d.o.Exclusive)
	if err != nil {
		return nil, err
	}
	dev, err := c.open(c.ctx, t)
	if err != nil {
		return nil, err
	}
	if c.d.o.Writers != nil && dev.export.Flags&nbd.ReadOnly == 0 {
		err = c.arrive(dev, t) // first: it frees the claim of a connection that its client has left
	}
	if err == nil {
		err = c.claim(dev, t)
	}
	if err != nil {
		return nil, errors.Join(err, dev.file.Close())
	}
	c.uses(strings.TrimPrefix(t.volume+"/"+t.name, "/"))
	dev.status = c.hasContext && c.contextOf == export
	return dev, nil
}

// claim takes the flock of a device, which other doors see. A client that lost its
// connection may be back before the old one has ended, and is given claimTime.
func (c *conn) claim(dev *attached, t target) error {
	f := dev.file
	typ := vfs.LockRead
	if t.exclusive && dev.export.Flags&nbd.ReadOnly == 0 {
		typ = vfs.LockWrite
	}
	ctx, cancel := context.WithTimeout(c.ctx, claimTime)
	defer cancel()
	err := f.SetLock(ctx, everything(c.ID, typ), true)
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

// open opens a device, for reading only where it cannot be written.
func (c *conn) open(ctx context.Context, t target) (*attached, error) {
	fs, volume, err := c.d.o.Volumes.Volume(t.volume)
	if err != nil {
		return nil, err
	}
	_, a, err := find(ctx, fs, t.name)
	if errors.Is(err, fsapi.NotExist) {
		if past, pastErr := findPast(ctx, fs, t.name); pastErr == nil {
			a, err = past, nil
		}
	}
	if err != nil {
		return nil, err
	}
	dev := &attached{fs: fs, attr: a, durable: t.durable, about: fmt.Sprintf("%s/%s of volume %s", Dir, t.name, volume), export: nbd.Export{Size: uint64(a.Size), Flags: c.flags(t)}}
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

// flags say what a device can do.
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
