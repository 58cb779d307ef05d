//go:build linux

package model

import (
	"cmp"
	"context"
	"net"

	"github.com/strakefs/strake/test/netfs"
)

// export is a whole volume, for the superuser, at a port of any node.
func (w *world) export(port, root string) netfs.Export {
	return netfs.Export{Root: cmp.Or(root, "/"), Dial: func(ctx context.Context) (net.Conn, error) { return w.nextNode().dial(ctx, port) }}
}

// netDoor is the door of NFSv3, and most of those of NFSv4 and 9P.
type netDoor struct {
	c    netfs.Client
	root string // prefix of the paths in its volume
}

func (netDoor) reaches(string) bool                 { return true }
func (d netDoor) read(p string) ([]byte, error)     { return d.c.Read(d.root + p) }
func (d netDoor) truncate(p string, size int) error { return d.c.Truncate(d.root+p, size) }
func (d netDoor) remove(p string) error             { return d.c.Remove(d.root + p) }
func (d netDoor) rename(from, to string) error      { return d.c.Rename(d.root+from, d.root+to) }
func (d netDoor) link(from, to string) error        { return d.c.Link(d.root+from, d.root+to) }

func (d netDoor) create(p string, data []byte, sync bool) error {
	return d.c.Create(d.root+p, data, sync)
}

func (d netDoor) patch(p string, off int, data []byte, sync bool) error {
	return d.c.Patch(d.root+p, off, data, sync)
}

func (d netDoor) chmod(p string, mode uint32) error { return d.c.Chmod(d.root+p, mode) }
func (d netDoor) symlink(target, p string) error    { return d.c.Symlink(target, d.root+p) }
func (d netDoor) readlink(p string) (string, error) { return d.c.Readlink(d.root + p) }

func (d netDoor) attributes(p string) (attributes, error) {
	mode, err := d.c.Mode(d.root + p)
	return attributes{mode: mode}, err
}

func (d netDoor) list(dir string) ([]string, error) {
	return walk(dir, func(dir string) (list []entry, err error) {
		entries, err := d.c.ReadDir(d.root + dir)
		for _, e := range entries {
			list = append(list, entry{e.Name, e.Dir})
		}
		return list, err
	})
}

// ninepDoor is the 9P door, which also has open files and locks.
type ninepDoor struct {
	netDoor
	ninep netfs.NineP
}

func newNinepDoor(w *world, root string) ninepDoor {
	c := netfs.NineP{Export: w.export("564", root)}
	return ninepDoor{netDoor{c, root}, c}
}

func (d ninepDoor) open(p string) (handle, error) {
	f, err := d.ninep.Open(d.root + p)
	return netFile{f}, err
}

type netFile struct{ netfs.Handle }

func (f netFile) tryLock() (bool, error)             { return f.TryLock() }
func (f netFile) unlock() error                      { return f.Unlock() }
func (f netFile) size() (int, error)                 { return f.Size() }
func (f netFile) readAt(off, n int) ([]byte, error)  { return f.Pread(off, n) }
func (f netFile) writeAt(off int, data []byte) error { return f.Pwrite(off, data) }
