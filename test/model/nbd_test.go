//go:build linux

package model

import (
	"bytes"
	"context"
	"errors"
	"net"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/test/netfs"
)

// nbdDoor is a client of NBD with one connection for each operation.
type nbdDoor struct{ w *world }

func (d nbdDoor) reaches(p string) bool { return p == diskPath && d.w.files[p] != nil }

// The addresses of two client machines.
var (
	guestAddress    = net.IPv4(127, 0, 0, 1)
	strangerAddress = net.IPv4(127, 0, 0, 2)
)

var diskName = path.Base(diskPath)

// attach connects to an export of the current volume at a node.
func (d nbdDoor) attach(at *machine, from net.IP, export string) (netfs.Disk, error) {
	c, err := at.dialFrom(context.Background(), from, "10809")
	if err != nil {
		return netfs.Disk{}, err
	}
	return netfs.Attach(c, path.Join(d.w.prefix(""), export))
}

// attached calls fn with the disk.
func (d nbdDoor) attached(fn func(netfs.Disk) error) error {
	disk, err := d.attach(d.w.nextNode(), guestAddress, diskName)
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

// restartUnderDisk writes through one of two connections to the node s.n, and ends that node as s.how says. With s.name
// "flushed", the other connection has flushed first. With "twice", the server ends again after the client has reconnected.
// In a cluster, the client moves to another node.
func restartUnderDisk(w *world, s step) error {
	f, d, m := w.files[diskPath], nbdDoor{w}, w.node(s)
	if f == nil || s.off+s.size > diskSize {
		return errSkip
	}
	if err := syncAll(w); err != nil {
		return err
	}
	var disks [2]netfs.Disk
	reconnect := func(at *machine) {
		for i := range disks {
			w.await("the disk is attached", func() (err error) {
				disks[i], err = d.attach(at, guestAddress, diskName)
				return err
			})
		}
	}
	reconnect(m)
	data := content(s.salt, s.size)
	err := disks[0].Pwrite(s.off, data, false)
	if err == nil && s.name == "flushed" {
		err = disks[1].Flush()
	}
	if err != nil {
		return err
	}
	signal, restarts := syscall.SIGTERM, 1
	if s.how == "kill" {
		signal = syscall.SIGKILL
	}
	if s.name == "twice" {
		restarts = 2
	}
	for range restarts {
		m.stop(signal)
		_, _ = disks[0].Close(), disks[1].Close()
		if err := start(w, m); err != nil {
			return err
		}
		if (restDoor{w}).remove(diskPath) == nil {
			return violated("disk", "the disk was deleted before its client could reconnect")
		}
		m = w.nodes[(slices.Index(w.nodes, m)+1)%len(w.nodes)]
		reconnect(m)
	}

	got, err := disks[0].Pread(s.off, s.size)
	if err != nil {
		return err
	}
	mayFail := s.how == "kill" && s.name != "flushed"
	for _, disk := range disks {
		switch err := disk.Flush(); {
		case err == nil && !bytes.Equal(got, data):
			return violated("disk", "a flush succeeds, and a write before it is lost")
		case err != nil && (!mayFail || !errors.Is(err, syscall.EIO)):
			return violated("disk", "a flush fails needlessly: %v", err)
		}
		if err := disk.Close(); err != nil {
			return err
		}
	}
	f.data = patched(f.data, s.off, got)
	if !bytes.Equal(got, data) && d.attached(netfs.Disk.Flush) == nil {
		return violated("disk", "one client at an address has taken the error of another")
	}
	if mayFail {
		if err := post(w.front, "/v1/admin/devices/release", api.DeviceChange{Volume: w.volumeName, Name: diskName}); err != nil {
			return err
		}
	}
	if err := d.attached(netfs.Disk.Flush); err != nil {
		return violated("disk", "a loss is reported again: %v", err)
	}
	return nil
}

// changeAttachedDisk has s.door, or else every door, try to take the disk from its client at the node s.n, or with s.how "exclusive" to
// write to it. s.path is a file to replace it with.
func changeAttachedDisk(w *world, s step) error {
	if w.files[diskPath] == nil || !w.ordinary(s.path) {
		return errSkip
	}
	disk, err := nbdDoor{w}.attach(w.node(s), guestAddress, diskName+":"+s.how)
	if err != nil {
		return err
	}
	attempts := map[string]func() error{}
	for name, d := range w.doors {
		if name == "nbd" || s.door != "" && name != s.door || !d.reaches(diskPath) {
			continue
		}
		if d, ok := d.(putter); ok {
			attempts[name+" puts a small file"] = func() error { return d.put(diskPath, content(1, 100)) }
			attempts[name+" puts a large file"] = func() error { return d.put(diskPath, content(1, 2<<20)) }
		}
		if d, ok := d.(creator); ok {
			attempts[name+" overwrites it"] = func() error { return d.create(diskPath, content(1, 100), true) }
		}
		if d, ok := d.(truncater); ok {
			attempts[name+" truncates it"] = func() error { return d.truncate(diskPath, 512) }
		}
		if d, ok := d.(remover); ok {
			attempts[name+" removes it"] = func() error { return d.remove(diskPath) }
		}
		if d, ok := d.(renamer); ok {
			attempts[name+" renames it"] = func() error { return d.rename(diskPath, diskPath+"2") }
			attempts[name+" renames over it"] = func() error { return d.rename(s.path, diskPath) }
			attempts[name+" renames its directory"] = func() error { return d.rename(path.Dir(diskPath), "/disks") }
		}
		if d, ok := d.(patcher); ok && s.how == "exclusive" {
			attempts[name+" writes to it"] = func() error { return d.patch(diskPath, 0, content(1, 100), true) }
		}
	}
	for _, what := range sorted(attempts) {
		if attempts[what]() == nil {
			return violated("disk", "the disk is attached, and %s", what)
		}
	}
	if err := disk.Close(); err != nil {
		return err
	}
	return look(w, "nbd", diskPath)
}

// attachTwoWriters attaches a clone of the disk from two machines: while it is exclusive, and then while it is shared.
func attachTwoWriters(w *world, _ step) error {
	if w.files[diskPath] == nil {
		return errSkip
	}
	const clone = "clone"
	d := nbdDoor{w}
	set := func(name string, exclusive bool) error {
		return post(w.front, "/v1/admin/devices/set", api.DeviceChange{Volume: w.volumeName, Name: name, Exclusive: exclusive})
	}
	if err := set(diskName, true); err != nil {
		return err
	}
	if err := w.front.command("clone", "--volume", w.volumeName, diskPath, path.Join(path.Dir(diskPath), clone)); err != nil {
		return err
	}
	for range 2 { // one machine may have several connections
		disk, err := d.attach(w.nextNode(), guestAddress, clone+":shared")
		if err != nil {
			return err
		}
		defer disk.Close()
	}
	if _, err := d.attach(w.nextNode(), strangerAddress, clone+":shared"); err == nil {
		return violated("disk", "a second machine has attached the clone of an exclusive disk")
	}
	if err := errors.Join(set(diskName, false), set(clone, false)); err != nil {
		return err
	}
	second, err := d.attach(w.nextNode(), strangerAddress, clone)
	if err != nil {
		return err
	}
	if err := second.Close(); err != nil {
		return err
	}
	awaitStatus(w, "the second writer is reported", func(s api.Status) bool {
		return strings.Contains(strings.Join(s.Problems, " "), strangerAddress.String())
	})
	return post(w.front, "/v1/admin/devices/remove", api.DeviceChange{Volume: w.volumeName, Name: clone, Force: true})
}

// moveLocked has WebDAV try to delete and move s.path and its directory while s.door has the file locked.
func moveLocked(w *world, s step) error {
	if !w.ordinary(s.path) || s.door == "webdav" {
		return errSkip
	}
	f, err := w.doors[s.door].(opener).open(s.path)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := awaitLock(w, s.door, f); err != nil {
		return err
	}
	dav := davDoor{w}
	for _, p := range []string{s.path, path.Dir(s.path)} {
		if dav.rename(p, p+"-moved") == nil || dav.remove(p) == nil {
			return violated("lock", "%s has locked %s, and WebDAV moves or deletes %s", s.door, s.path, p)
		}
	}
	return f.unlock()
}
