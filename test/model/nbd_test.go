//go:build linux

package model

import (
	"context"
	"errors"
	"path"

	"github.com/strakefs/strake/test/netfs"
)

// nbdDoor is a client of NBD with one connection for each operation.
type nbdDoor struct{ w *world }

func (d nbdDoor) reaches(p string) bool { return p == diskPath && d.w.files[p] != nil }

// attached calls fn with the disk.
func (d nbdDoor) attached(fn func(netfs.Disk) error) error {
	c, err := d.w.nextNode().dial(context.Background(), "10809")
	if err != nil {
		return err
	}
	disk, err := netfs.Attach(c, path.Join(d.w.prefix(""), path.Base(diskPath)))
	if err != nil {
		return err
	}
	return errors.Join(fn(disk), disk.Close())
}

func (d nbdDoor) read(string) (data []byte, err error) {
	err = d.attached(func(disk netfs.Disk) (err error) {
		data, err = disk.Pread(0, diskSize)
		return err
	})
	return data, err
}

func (d nbdDoor) patch(_ string, off int, data []byte, sync bool) error {
	return d.attached(func(disk netfs.Disk) error { return disk.Pwrite(off, data, sync) })
}
