package nbd

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// lockTimeout is how long a client waits for a device that another client has locked.
const lockTimeout = 2 * time.Second

// registerInterval is the pause between its attempts to register within that time.
const registerInterval = 100 * time.Millisecond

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

	exclusive bool // no other connection is admitted
	oneClient bool // the disk is marked exclusive, so no other writing client is admitted

	attachment *attachment // nil if the device is only queried
	ordered    *roam.Conn  // nil unless registerWriter was called
}

// key identifies the device at all nodes. The birth time distinguishes devices in different volumes, whose names and IDs
// can differ between nodes.
func (dev *openDevice) key() string {
	return fmt.Sprint("nbd ", dev.attr.Ino, " ", dev.attr.Btime.UnixNano())
}

func (dev *openDevice) readOnly() bool { return dev.export.Flags&nbd.ReadOnly != 0 }

// close releases the device: see attachment.close.
func (dev *openDevice) close(mayReturn bool) error {
	if dev.attachment == nil {
		return dev.file.Close()
	}
	if dev.ordered != nil {
		defer dev.ordered.Leave()
	}
	return dev.attachment.close(mayReturn)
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
	c.d.attachments.awaitLeaving(c.ctx, dev.key())
	id := disk.ID(rand.Uint64() | 1)
	dev.attachment = &attachment{
		ctx: c.ctx, fs: dev.fs, file: dev.file, key: dev.key(), table: &c.d.attachments, id: id, left: make(chan struct{}),
		record: disk.Attachment{
			ID: id, Client: c.client(), ReadOnly: dev.readOnly(), Shared: t.shared,
			Exclusive: (dev.exclusive || dev.oneClient) && !dev.readOnly(),
		},
	}
	c.d.attachments.add(dev.attachment)
	if err := c.claim(dev, t.name); err != nil {
		return nil, errors.Join(err, dev.close(false))
	}
	c.setDeviceName(strings.TrimPrefix(t.volume+"/"+t.name, "/"))
	dev.status = c.hasContext && c.contextOf == export
	return dev, nil
}

// claim makes the connection a user of the device. It waits for another one for up to lockTimeout, because a client may
// reconnect before its old connection has been closed.
func (c *conn) claim(dev *openDevice, name string) error {
	if c.d.o.Writers != nil && !dev.readOnly() {
		// Before locking: this releases the lock of a connection that the client has abandoned.
		if err := c.registerWriter(dev); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(c.ctx, lockTimeout)
	defer cancel()
	for {
		if err := dev.lock(ctx, name); err != nil {
			return err
		}
		refusal := dev.attachment.register(dev.durable)
		if refusal == nil {
			return dev.checkCurrent(c.ctx, name)
		}
		if !errors.Is(refusal, fsapi.Busy) {
			return refusal
		}
		// The lock must not keep out the client for which the disk is reserved.
		if err := dev.file.SetLock(c.ctx, wholeFile(dev.attachment.id, vfs.LockNone), false); err != nil {
			return err
		}
		if clock.Sleep(ctx, clock.Real, registerInterval) != nil {
			return refusal
		}
	}
}

// lock takes an flock on the device file, which other doors also see. It waits until the deadline of ctx.
func (dev *openDevice) lock(ctx context.Context, name string) error {
	typ := vfs.LockRead
	if dev.exclusive && !dev.readOnly() {
		typ = vfs.LockWrite
	}
	err := dev.file.SetLock(ctx, wholeFile(dev.attachment.id, typ), true)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fsapi.Errorf(fsapi.Busy, "device %s is in use by another client", name)
	}
	return err
}

// checkCurrent detects what has happened to the device between its lookup and its registration.
func (dev *openDevice) checkCurrent(ctx context.Context, name string) error {
	if dev.attr.Ino >= fsapi.FirstSnapshotIno {
		return nil
	}
	a, err := dev.file.Attr(ctx)
	if err != nil {
		return err
	}
	_, named, err := find(ctx, dev.fs, name)
	if err != nil {
		return err
	}
	if a.Nlink == 0 || named.Ino != a.Ino {
		return fsapi.Errorf(fsapi.NotExist, "device %s was just removed or replaced", name)
	}
	dev.export.Size = uint64(a.Size)
	return nil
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
	marked, err := isExclusive(ctx, fs, a.Ino)
	if err != nil {
		return nil, err
	}
	if marked && !t.shared && !t.readOnly {
		t.exclusive = true
	}
	dev := &openDevice{
		fs: fs, attr: a, durable: t.durable, exclusive: t.exclusive, oneClient: marked,
		description: fmt.Sprintf("%s/%s of volume %s", disk.Dir, t.name, volume),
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
