package nbd

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Dir is the directory in the root of a volume that holds its devices. Each regular file
// there is one.
const Dir = ".nbd"

var cred = &fsapi.Cred{Door: fsapi.ParseDoor("nbd")}

// Device is one disk of a volume.
type Device struct {
	Name string
	Attr fsapi.Attr
	Use  vfs.LockType // LockRead: attached, LockWrite: attached exclusively
}

// everything is an flock of the given type.
func everything(owner uint64, t vfs.LockType) vfs.Lock {
	return vfs.Lock{Owner: vfs.LockOwner{Door: "nbd", Owner: owner}, Flock: true, Type: t, End: 1<<63 - 1}
}

// find is a device of a volume: fsapi.NotExist.
func find(ctx context.Context, fs vfs.FS, name string) (dir, a fsapi.Attr, err error) {
	return findBelow(ctx, fs, fsapi.RootIno, name)
}

// findPast is a device as a snapshot has it, by the name DEVICE@SNAPSHOT.
func findPast(ctx context.Context, fs vfs.FS, name string) (fsapi.Attr, error) {
	i := strings.LastIndexByte(name, '@')
	if i < 0 || checkName(name[i+1:]) != nil {
		return fsapi.Attr{}, fsapi.NotExist
	}
	root, err := vfs.Walk(ctx, fs, cred, vfs.VirtualName+"/snapshots/"+name[i+1:], false)
	if err != nil {
		return root, err
	}
	_, a, err := findBelow(ctx, fs, root.Ino, name[:i])
	return a, err
}

func findBelow(ctx context.Context, fs vfs.FS, root fsapi.Ino, name string) (dir, a fsapi.Attr, err error) {
	if err := checkName(name); err != nil {
		return dir, a, err
	}
	dir, err = fs.Lookup(ctx, cred, root, Dir)
	if err == nil && dir.Type == fsapi.TypeDirectory {
		a, err = fs.Lookup(ctx, cred, dir.Ino, name)
	}
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Type != fsapi.TypeRegular {
		err = fsapi.Errorf(fsapi.NotExist, "there is no device %q (strake nbd list shows them)", name)
	}
	return dir, a, err
}

// List gives the devices of a volume by name.
func List(ctx context.Context, fs vfs.FS) ([]Device, error) {
	dir, err := fs.Lookup(ctx, cred, fsapi.RootIno, Dir)
	if errors.Is(err, fsapi.NotExist) || err == nil && dir.Type != fsapi.TypeDirectory {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	d, err := fs.OpenDir(ctx, cred, dir.Ino)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	var list []Device
	err = d.Read(ctx, 0, true, func(e fsapi.Dirent) bool {
		if e.Type == fsapi.TypeRegular {
			list = append(list, Device{Name: e.Name, Attr: e.Attr})
		}
		return true
	})
	slices.SortFunc(list, func(a, b Device) int { return strings.Compare(a.Name, b.Name) })
	return list, err
}

// Describe finds a device and says whether it is in use.
func Describe(ctx context.Context, fs vfs.FS, name string) (Device, error) {
	_, a, err := find(ctx, fs, name)
	if err != nil {
		return Device{}, err
	}
	f, err := fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenNoAtime)
	if err != nil {
		return Device{}, err
	}
	defer func() { _ = f.Close() }()
	held, err := f.GetLock(ctx, everything(0, vfs.LockWrite))
	return Device{Name: name, Attr: a, Use: held.Type}, err
}

// Create makes a device of zeros that takes no space yet: fsapi.Exist.
func Create(ctx context.Context, fs vfs.FS, name string, size int64) error {
	if err := checkName(name); err != nil {
		return err
	}
	if t, err := parseTarget(name, false); err != nil || t.name != name {
		return fsapi.Errorf(fsapi.Invalid, "the name %q ends in an export name option: choose another", name)
	}
	if size <= 0 {
		return fsapi.Errorf(fsapi.Invalid, "a device of %d bytes: give a size such as 10GiB", size)
	}
	dir, err := fs.Mknod(ctx, cred, fsapi.RootIno, Dir, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	if errors.Is(err, fsapi.Exist) {
		dir, err = fs.Lookup(ctx, cred, fsapi.RootIno, Dir)
	}
	if err != nil {
		return err
	}
	_, f, err := fs.Create(ctx, cred, dir.Ino, name, vfs.NewNode{Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if errors.Is(err, fsapi.Exist) {
		return fsapi.Errorf(fsapi.Exist, "there is a device %q already", name)
	}
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if err := f.Truncate(ctx, size); err != nil {
		return errors.Join(err, fs.Unlink(ctx, cred, dir.Ino, name))
	}
	return f.Sync(ctx, false)
}

// Resize changes a device's size. Clients see it when they attach the device again. One in
// use is not made smaller (fsapi.Busy) unless forced.
func Resize(ctx context.Context, fs vfs.FS, name string, size int64, force bool) error {
	if size <= 0 {
		return fsapi.Errorf(fsapi.Invalid, "a device of %d bytes: give a size such as 10GiB", size)
	}
	return alone(ctx, fs, name, func(a *fsapi.Attr) bool { return force || size >= a.Size }, func(_ fsapi.Attr, f vfs.File) error {
		if err := f.Truncate(ctx, size); err != nil {
			return err
		}
		return f.Sync(ctx, false)
	})
}

// Remove deletes a device, to the trash where the volume has one. One in use stays
// (fsapi.Busy) unless forced.
func Remove(ctx context.Context, fs vfs.FS, name string, force bool) error {
	return alone(ctx, fs, name, func(*fsapi.Attr) bool { return force }, func(dir fsapi.Attr, _ vfs.File) error {
		return fs.Unlink(ctx, cred, dir.Ino, name)
	})
}

// alone calls do while nobody uses the device, or whoever does where that may be.
func alone(ctx context.Context, fs vfs.FS, name string, may func(*fsapi.Attr) bool, do func(dir fsapi.Attr, f vfs.File) error) error {
	dir, a, err := find(ctx, fs, name)
	if err != nil {
		return err
	}
	f, err := fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenWrite|vfs.OpenNoAtime)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	err = f.SetLock(ctx, everything(0, vfs.LockWrite), false)
	if errors.Is(err, fsapi.WouldBlock) {
		err = nil
		if !may(&a) {
			err = fsapi.Errorf(fsapi.Busy, "device %s is in use: detach it first, or repeat this with --force", name)
		}
	}
	if err != nil {
		return err
	}
	return do(dir, f)
}
