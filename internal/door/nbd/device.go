package nbd

import (
	"context"
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

var cred = disk.Cred

// Device is one disk of a volume.
type Device struct {
	Name string
	Attr fsapi.Attr
	Use  vfs.LockType // LockRead: attached, LockWrite: attached exclusively; also while its client may reconnect
	// Exclusive admits one client at a time, whatever the export name says.
	Exclusive bool
}

// wholeFile returns an flock of the given type.
func wholeFile(owner disk.ID, t vfs.LockType) vfs.Lock {
	return vfs.Lock{Owner: vfs.LockOwner{Door: disk.Door, Owner: uint64(owner)}, Flock: true, Type: t, End: 1<<63 - 1}
}

// find returns the attributes of disk.Dir and of the named device, or fsapi.NotExist.
func find(ctx context.Context, fs vfs.FS, name string) (dir, a fsapi.Attr, err error) {
	return findBelow(ctx, fs, fsapi.RootIno, name)
}

// findInSnapshot resolves a name of the form DEVICE@SNAPSHOT.
func findInSnapshot(ctx context.Context, fs vfs.FS, name string) (fsapi.Attr, error) {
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
	dir, err = fs.Lookup(ctx, cred, root, disk.Dir)
	if err == nil && dir.Type == fsapi.TypeDirectory {
		a, err = fs.Lookup(ctx, cred, dir.Ino, name)
	}
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Type != fsapi.TypeRegular {
		err = fsapi.Errorf(fsapi.NotExist, "there is no device %q (strake nbd list shows them)", name)
	}
	return dir, a, err
}

// List returns the devices of a volume, sorted by name. It does not set Use and Exclusive.
func List(ctx context.Context, fs vfs.FS) ([]Device, error) {
	dir, err := fs.Lookup(ctx, cred, fsapi.RootIno, disk.Dir)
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

// Describe returns the named device, including whether it is attached.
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
	held, err := f.GetLock(ctx, wholeFile(0, vfs.LockWrite))
	if err != nil {
		return Device{}, err
	}
	d := Device{Name: name, Attr: a, Use: held.Type}
	switch reserved, err := disk.Reservation(ctx, fs, a.Ino); {
	case err != nil:
		return Device{}, err
	case reserved == nil || d.Use != vfs.LockNone:
	case reserved.Exclusive:
		d.Use = vfs.LockWrite
	default:
		d.Use = vfs.LockRead
	}
	d.Exclusive, err = isExclusive(ctx, fs, a.Ino)
	return d, err
}

func isExclusive(ctx context.Context, fs vfs.FS, ino fsapi.Ino) (bool, error) {
	_, err := fs.Getxattr(ctx, cred, ino, disk.ExclusiveXattr)
	if errors.Is(err, fsapi.NoAttr) {
		return false, nil
	}
	return err == nil, err
}

// SetExclusive sets Device.Exclusive. Clients that are attached stay so.
func SetExclusive(ctx context.Context, fs vfs.FS, name string, exclusive bool) error {
	dir, a, err := find(ctx, fs, name)
	if err != nil {
		return err
	}
	if exclusive {
		err = fs.Setxattr(ctx, cred, a.Ino, disk.ExclusiveXattr, []byte("1"), 0)
	} else {
		err = fs.Removexattr(ctx, cred, a.Ino, disk.ExclusiveXattr)
	}
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	return vfs.SyncDir(ctx, fs, cred, dir.Ino)
}

// Release forgets the clients of a device that are not connected: it is no longer kept for them, and their lost writes fail
// no flush.
func Release(ctx context.Context, fs vfs.FS, name string) error {
	_, a, err := find(ctx, fs, name)
	if err != nil {
		return err
	}
	switch _, err := disk.States(ctx, fs, a.Ino); {
	case errors.Is(err, fsapi.NoAttr): // the volume knows no clients
		return nil
	case err != nil:
		return err
	}
	return disk.Apply(ctx, fs, a.Ino, disk.Update{Op: disk.OpRelease})
}

// Create creates a sparse device of size bytes, in one transaction with its Device.Exclusive. It returns fsapi.Exist if the
// name is taken.
func Create(ctx context.Context, fs vfs.FS, name string, size int64, exclusive bool) error {
	if err := checkName(name); err != nil {
		return err
	}
	if t, err := parseTarget(name, false); err != nil || t.name != name {
		return fsapi.Errorf(fsapi.Invalid, "the name %q ends in an export name option: choose another", name)
	}
	if size <= 0 {
		return fsapi.Errorf(fsapi.Invalid, "a device of %d bytes: give a size such as 10GiB", size)
	}
	dir, err := fs.Mknod(ctx, cred, fsapi.RootIno, disk.Dir, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	if errors.Is(err, fsapi.Exist) {
		dir, err = fs.Lookup(ctx, cred, fsapi.RootIno, disk.Dir)
	}
	if err != nil {
		return err
	}
	file := path.Join("/", disk.Dir, name)
	ops := []vfs.Op{
		{Kind: vfs.OpPut, Path: file, Mode: 0o600, IfAbsent: true},
		{Kind: vfs.OpSetattr, Path: file, Set: vfs.SetAttr{Size: &size}},
	}
	if exclusive {
		ops = append(ops, vfs.Op{Kind: vfs.OpXattr, Path: file, To: disk.ExclusiveXattr, Data: []byte("1")})
	}
	_, err = fs.Batch(ctx, cred, ops)
	if errors.Is(err, fsapi.Precondition) {
		return fsapi.Errorf(fsapi.Exist, "there is a device %q already", name)
	}
	if err != nil {
		return err
	}
	return vfs.SyncDir(ctx, fs, cred, dir.Ino)
}

// Resize sets a device's size in bytes. Clients see the new size when they next attach. Shrinking an attached
// device fails with fsapi.Busy unless force is set.
func Resize(ctx context.Context, fs vfs.FS, name string, size int64, force bool) error {
	if size <= 0 {
		return fsapi.Errorf(fsapi.Invalid, "a device of %d bytes: give a size such as 10GiB", size)
	}
	return withExclusiveLock(ctx, fs, name, func(a *fsapi.Attr) bool { return force || size >= a.Size }, func(_ fsapi.Attr, f vfs.File) error {
		if err := f.Truncate(ctx, size); err != nil {
			return err
		}
		return f.Sync(ctx, false)
	})
}

// Remove deletes a device, which goes to the trash if the volume has one. Removing an attached device fails
// with fsapi.Busy unless force is set.
func Remove(ctx context.Context, fs vfs.FS, name string, force bool) error {
	return withExclusiveLock(ctx, fs, name, func(*fsapi.Attr) bool { return force }, func(dir fsapi.Attr, _ vfs.File) error {
		if err := fs.Unlink(ctx, cred, dir.Ino, name); err != nil {
			return err
		}
		return vfs.SyncDir(ctx, fs, cred, dir.Ino)
	})
}

// withExclusiveLock calls do with the device locked. If the device is attached, it returns fsapi.Busy, unless
// okInUse returns true: do then runs without the lock.
func withExclusiveLock(ctx context.Context, fs vfs.FS, name string,
	okInUse func(*fsapi.Attr) bool, do func(dir fsapi.Attr, f vfs.File) error,
) error {
	dir, a, err := find(ctx, fs, name)
	if err != nil {
		return err
	}
	f, err := fs.Open(ctx, cred, a.Ino, vfs.OpenRead|vfs.OpenWrite|vfs.OpenNoAtime)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	if !okInUse(&a) {
		err = lockDetached(ctx, fs, f, 0)
	}
	if errors.Is(err, errInUse) {
		return fsapi.Errorf(fsapi.Busy, "disk %s is in use: detach it first, or repeat this with --force", name)
	}
	if err != nil {
		return err
	}
	return do(dir, f)
}

// LockForRestore locks the devices at or below target, a path in the volume, so that no client can attach them until
// unlock is called. It returns fsapi.Busy if one is attached: its client caches blocks, so a restore would corrupt the
// file system on the device.
func LockForRestore(ctx context.Context, fs vfs.FS, target string) (unlock func(), err error) {
	var files []vfs.File
	unlock = func() {
		for _, f := range files {
			_ = f.Close() // nothing was written
		}
	}
	target = path.Join("/", target)
	all := target == "/" || target == "/"+disk.Dir
	if !all && path.Dir(target) != "/"+disk.Dir {
		return unlock, nil
	}
	list, err := List(ctx, fs)
	if err != nil {
		return nil, err
	}
	owner := disk.ID(rand.Uint64()) // differs from that of any connection or other restore
	for _, d := range list {
		if !all && d.Name != path.Base(target) {
			continue
		}
		f, err := fs.Open(ctx, fsapi.Root, d.Attr.Ino, vfs.OpenRead|vfs.OpenNoAtime) // with cred, the lock would count as a client
		if err == nil {
			files = append(files, f)
			err = lockDetached(ctx, fs, f, owner)
		}
		if errors.Is(err, errInUse) {
			err = fsapi.Errorf(fsapi.Busy, "disk %s is in use, and a restore would corrupt it: detach it first, or restore a copy with --to", d.Name)
		}
		if err != nil {
			unlock()
			return nil, err
		}
	}
	return unlock, nil
}

var errInUse = errors.New("the disk is in use")

// lockDetached locks a device exclusively, or returns errInUse if it is attached or its client may reconnect. It waits
// for up to lockTimeout, because a client's disconnect returns before the server has seen it.
func lockDetached(ctx context.Context, fs vfs.FS, f vfs.File, owner disk.ID) error {
	wait, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	err := f.SetLock(wait, wholeFile(owner, vfs.LockWrite), true)
	if err != nil && errors.Is(wait.Err(), context.DeadlineExceeded) {
		return errInUse
	}
	if err != nil {
		return err
	}
	for {
		if reserved, err := disk.Reservation(ctx, fs, f.Ino()); err != nil || reserved == nil {
			return err
		}
		if clock.Sleep(wait, clock.Real, registerInterval) != nil {
			return errInUse
		}
	}
}
