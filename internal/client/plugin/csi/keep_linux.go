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

// retryTime is between attempts to connect a disk again.
const retryTime = 2 * time.Second

// keep connects disks again whose server was away, until ctx ends: those that lost their
// connection while no driver ran, and those of which the kernel tells from now on.
func (d *disks) keep(ctx context.Context) {
	dead, well := make(chan int, 64), make(chan int, 64)
	go d.listen(ctx, dead)
	waits := map[int]string{} // with the last error of each
	for index := range exports() {
		waits[index] = ""
		go d.probe(ctx, index, well)
	}
	tick := time.NewTicker(retryTime)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case index := <-dead:
			waits[index] = ""
			continue
		case index := <-well:
			delete(waits, index)
			continue
		case <-tick.C:
		}
		for index, last := range waits {
			err := d.revive(ctx, index)
			if err == nil {
				delete(waits, index)
				continue
			}
			if waits[index] = err.Error(); last != err.Error() {
				d.log.Warn("a disk lost its connection to the server: programs that use it are waiting", "device", device(index), "err", err)
			}
		}
	}
}

// probe says so if a disk has its server: it reads a little, which otherwise waits.
func (d *disks) probe(ctx context.Context, index int, well chan<- int) {
	f, err := os.OpenFile(device(index), os.O_RDONLY|syscall.O_DIRECT, 0)
	if err != nil {
		return // it is tried to connect it
	}
	defer func() { _ = f.Close() }()
	page, err := syscall.Mmap(-1, 0, os.Getpagesize(), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE) // aligned
	if err != nil {
		return
	}
	defer func() { _ = syscall.Munmap(page) }()
	if _, err := f.ReadAt(page, 0); err == nil {
		select {
		case well <- index:
		case <-ctx.Done():
		}
	}
}

// listen says which disks lose their connection.
func (d *disks) listen(ctx context.Context, dead chan<- int) {
	var nbd *family
	for nbd == nil {
		if _, err := os.Stat("/sys/module/nbd"); err == nil { // it may be loaded later
			nbd, _ = findFamily("nbd") // it is tried again
		}
		if nbd == nil && clock.Sleep(ctx, clock.Real, retryTime) != nil {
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
			if a := attributes(m.Data[nl.SizeofGenlmsg:]); len(a[nbdIndex]) == 4 {
				dead <- int(native.Uint32(a[nbdIndex]))
			}
		}
	}
}

// revive gives a disk of ours a new connection if it has lost its own. The server may take a
// while to see that the old one is dead: until then the disk is in use (fsapi.Busy).
func (d *disks) revive(ctx context.Context, index int) error {
	export := exports()[index]
	if export == "" { // it was detached
		return nil
	}
	c, _, err := d.open(ctx, export)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }()
	attrs := text(attribute(nil, nbdIndex, word(uint32(index))), nbdBackend, ours+export)
	_, err = d.call(nbdReconfigure, append(attrs, sockets(c)...))
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EINVAL) { // it has its connection, or is being detached
		return nil
	}
	if err == nil {
		d.log.Info("a disk is connected to its server again", "device", device(index), "export", export)
	}
	return err
}
