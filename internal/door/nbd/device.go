package nbd

import (
	"context"
	"errors"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Dir is the directory in a volume's root that holds its devices. Each regular file in it is a device.
const Dir = ".nbd"

var cred = &fsapi.Cred{Door: fsapi.ParseDoor("nbd")}

// Device is one disk of a volume.
type Device struct {
	Name string
	Attr fsapi.Attr
	Use  vfs.LockType // LockRead: attached, LockWrite: attached exclusively
}

// wholeFile returns an flock of the given type.
func wholeFile(owner uint64, t vfs.LockType) vfs.Lock {
	return vfs.Lock{Owner: vfs.LockOwner{Door: "nbd", Owner: owner}, Flock: true, Type: t, End: 1<<63 - 1}
}

// find returns the attributes of Dir and of the named device, or fsapi.NotExist.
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
	dir, err = fs.Lookup(ctx, cred, root, Dir)
	if err == nil && dir.Type == fsapi.TypeDirectory {
		a, err = fs.Lookup(ctx, cred, dir.Ino, name)
	}
	if errors.Is(err, fsapi.NotExist) || err == nil && a.Type != fsapi.TypeRegular {
		err = fsapi.Errorf(fsapi.NotExist, "there is no device %q (strake nbd list shows them)", name)
	}
	return dir, a, err
}

// List returns the devices of a volume, sorted by name. It does not set Use.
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
	return Device{Name: name, Attr: a, Use: held.Type}, err
}

// Create creates a sparse device of size bytes. It returns fsapi.Exist if the name is taken.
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
	err = f.SetLock(ctx, wholeFile(0, vfs.LockWrite), false)
	if errors.Is(err, fsapi.WouldBlock) {
		err = nil
		if !okInUse(&a) {
			err = fsapi.Errorf(fsapi.Busy, "disk %s is in use: detach it first, or repeat this with --force", name)
		}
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
	all := target == "/" || target == "/"+Dir
	if !all && path.Dir(target) != "/"+Dir {
		return unlock, nil
	}
	list, err := List(ctx, fs)
	if err != nil {
		return nil, err
	}
	owner := rand.Uint64() // differs from that of any connection or other restore
	for _, d := range list {
		if !all && d.Name != path.Base(target) {
			continue
		}
		f, err := fs.Open(ctx, cred, d.Attr.Ino, vfs.OpenRead|vfs.OpenNoAtime)
		if err == nil {
			files = append(files, f)
			err = lockDetached(ctx, f, owner, d.Name)
		}
		if err != nil {
			unlock()
			return nil, err
		}
	}
	return unlock, nil
}

// lockDetached locks a device exclusively. It waits for up to lockTimeout, because a client's disconnect returns
// before the server has released its lock.
func lockDetached(ctx context.Context, f vfs.File, owner uint64, name string) error {
	ctx, cancel := context.WithTimeout(ctx, lockTimeout)
	defer cancel()
	err := f.SetLock(ctx, wholeFile(owner, vfs.LockWrite), true)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fsapi.Errorf(fsapi.Busy, "disk %s is in use, and a restore would corrupt it: detach it first, or restore a copy with --to", name)
	}
	return err
}
