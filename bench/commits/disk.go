package main

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/bench/rig"
)

const diskBytes = 64 << 30 // sparse

// slowImage is a disk image that serves one write or cache flush at a time, as a hard disk without a command queue does.
// A control group's limit would not do: it exempts the file system's journal, and works in slices of 100 ms.
type slowImage struct {
	fs.Inode
	file    *os.File
	rate    float64 // bytes per second
	flush   time.Duration
	busy    sync.Mutex
	written atomic.Int64 // bytes
}

// mountSlowDisk mounts an ext4 on such an image at dir/name.
func (t *turn) mountSlowDisk(ctx context.Context, name string) error {
	disk := t.dir + "/" + name
	file, err := os.Create(disk + ".image")
	if err != nil {
		return err
	}
	t.cleanup(func() { _ = file.Close() })
	if err := errors.Join(file.Truncate(diskBytes), rig.Commands(ctx, "mkdir "+disk+".slow "+disk,
		"mkfs.ext4 -q -E nodiscard,assume_storage_prezeroed=1 "+file.Name())); err != nil {
		return err
	}
	root, image := &fs.Inode{}, &slowImage{file: file, rate: t.diskMB * 1e6, flush: t.flush}
	t.sent = func() (int64, error) { return image.written.Load(), nil }
	_, err = fs.Mount(disk+".slow", root, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMount: true, MaxWrite: 1 << 20},
		OnAdd: func(ctx context.Context) {
			root.AddChild("image", root.NewPersistentInode(ctx, image, fs.StableAttr{}), false)
		},
	})
	if err != nil {
		return err
	}
	t.unmountLater(name + ".slow")
	t.unmountLater(name)
	return rig.Commands(ctx, "mount -o loop "+disk+".slow/image "+disk)
}

func (d *slowImage) occupy(duration time.Duration) {
	d.busy.Lock()
	defer d.busy.Unlock()
	time.Sleep(duration)
}

// Getattr implements fs.NodeGetattrer.
func (d *slowImage) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, diskBytes
	return 0
}

// Open implements fs.NodeOpener.
func (d *slowImage) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

// Read implements fs.NodeReader.
func (d *slowImage) Read(_ context.Context, _ fs.FileHandle, p []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	return fuse.ReadResultFd(d.file.Fd(), off, len(p)), 0
}

// Write implements fs.NodeWriter.
func (d *slowImage) Write(_ context.Context, _ fs.FileHandle, p []byte, off int64) (uint32, syscall.Errno) {
	d.occupy(time.Duration(float64(len(p)) / d.rate * float64(time.Second)))
	n, err := d.file.WriteAt(p, off)
	d.written.Add(int64(n))
	return uint32(n), fs.ToErrno(err)
}

// Fsync implements fs.NodeFsyncer.
func (d *slowImage) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.occupy(d.flush)
	return 0
}
