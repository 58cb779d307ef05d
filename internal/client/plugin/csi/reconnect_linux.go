package csi

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"

	"github.com/strakefs/strake/internal/core/clock"
)

// reconnectInterval is the pause between attempts to reconnect a device.
const reconnectInterval = 2 * time.Second

// reconnectLoop gives new connections to devices that have lost theirs, until ctx is done. The kernel reports a
// dead link only when it happens, so at startup every attached device is suspect until a read from it succeeds.
func (d *disks) reconnectLoop(ctx context.Context) {
	dead, healthy := make(chan int, 64), make(chan int, 64)
	go d.watchDeadLinks(ctx, dead)
	pending := map[int]string{} // devices to reconnect, each with the error that was last logged
	for index := range attachedExports() {
		pending[index] = ""
		go d.probe(ctx, index, healthy)
	}
	tick := time.NewTicker(reconnectInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case index := <-dead:
			pending[index] = ""
			continue
		case index := <-healthy:
			delete(pending, index)
			continue
		case <-tick.C:
		}
		for index, last := range pending {
			err := d.reconnect(ctx, index)
			if err == nil {
				delete(pending, index)
				continue
			}
			if last != err.Error() {
				pending[index] = err.Error()
				d.log.Warn("a disk lost its connection to the server: programs that use it are waiting",
					"device", device(index), "err", err)
			}
		}
	}
}

// probe reads one page from a device, bypassing the cache, and sends index to healthy if that succeeds. The
// read blocks while the device is disconnected.
func (d *disks) probe(ctx context.Context, index int, healthy chan<- int) {
	f, err := os.OpenFile(device(index), os.O_RDONLY|syscall.O_DIRECT, 0)
	if err != nil {
		return // the device stays suspect
	}
	defer func() { _ = f.Close() }()
	// O_DIRECT needs an aligned buffer.
	page, err := syscall.Mmap(-1, 0, os.Getpagesize(), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return
	}
	defer func() { _ = syscall.Munmap(page) }()
	if _, err := f.ReadAt(page, 0); err == nil {
		select {
		case healthy <- index:
		case <-ctx.Done():
		}
	}
}

// watchDeadLinks sends to dead the index of each device for which the kernel multicasts NBD_CMD_LINK_DEAD.
func (d *disks) watchDeadLinks(ctx context.Context, dead chan<- int) {
	var nbd *family
	for nbd == nil {
		if _, err := os.Stat("/sys/module/nbd"); err == nil { // the module may be loaded later
			nbd, _ = findFamily("nbd") // retried by the loop
		}
		if nbd == nil && clock.Sleep(ctx, clock.Real, reconnectInterval) != nil {
			return
		}
	}
	link, err := nl.Subscribe(syscall.NETLINK_GENERIC)
	if err == nil {
		defer link.Close()
		const solNetlink = 270 // Subscribe can join only the first 32 groups
		err = syscall.SetsockoptInt(link.GetFd(), solNetlink, syscall.NETLINK_ADD_MEMBERSHIP, int(nbd.groups["nbd_mc_group"]))
	}
	if err != nil {
		d.log.Error("the kernel does not report disks that lose their connection: they are not reconnected automatically", "err", err)
		return
	}
	for ctx.Err() == nil {
		messages, _, err := link.Receive()
		if err != nil {
			d.log.Warn("missed some of the kernel's reports about disks", "err", err)
			continue
		}
		for _, m := range messages {
			if len(m.Data) < nl.SizeofGenlmsg || m.Header.Type != nbd.id || m.Data[0] != nbdLinkDead {
				continue
			}
			if a := parseAttrs(m.Data[nl.SizeofGenlmsg:]); len(a[nbdIndex]) == 4 {
				dead <- int(native.Uint32(a[nbdIndex]))
			}
		}
	}
}

// reconnect offers the kernel a new connection for a device. It may return fsapi.Busy until the server has
// noticed that the old connection is dead.
func (d *disks) reconnect(ctx context.Context, index int) error {
	export := attachedExports()[index]
	if export == "" { // it was detached
		return nil
	}
	c, _, err := d.open(ctx, export)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	attrs := appendStringAttr(appendAttr(nil, nbdIndex, uint32Bytes(uint32(index))), nbdBackend, backendPrefix+export)
	_, err = d.call(nbdReconfigure, append(attrs, socketsAttr(c)...))
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EINVAL) { // still connected, or being detached
		return nil
	}
	if err == nil {
		d.log.Info("a disk is connected to its server again", "device", device(index), "export", export)
	}
	return err
}
