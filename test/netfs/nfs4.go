package netfs

import (
	"errors"
	"math"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/test/nfs4c"
)

// at walks from the server's root through the export to a path, and then has some operations.
func (d *NFS4) at(p string, then ...nfs4.Args) []nfs4.Args {
	ops := []nfs4.Args{nfs4.Bare(nfs4.OpPutRootFH)}
	for _, name := range slices.Concat(strings.Split(d.export.Prefix+d.export.Root, "/"), d.export.names(p)) {
		switch name {
		case "":
		case "..":
			ops = append(ops, nfs4.Bare(nfs4.OpLookupP))
		default:
			ops = append(ops, &nfs4.LookupArgs{Name: name})
		}
	}
	return append(ops, then...)
}

// call is do for those who do not hold mu.
func (d *NFS4) call(ops ...nfs4.Args) (nfs4.Reply, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.do(ops...)
}

func (d *NFS4) change(ops ...nfs4.Args) error {
	_, err := d.call(ops...)
	return err
}

// lookup returns a filehandle. REQUIRES mu.
func (d *NFS4) lookup(p string) ([]byte, error) {
	r, err := d.do(d.at(p, nfs4.Bare(nfs4.OpGetFH))...)
	if err != nil {
		return nil, err
	}
	return nfs4c.Last[nfs4.GetFHRes](r).Handle, nil
}

// known is the content of a file if a delegation vouches for it, else nil.
func (d *NFS4) known(p string) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	handle, err := d.lookup(p)
	if has := d.delegations[string(handle)]; has != nil {
		return has.data, nil
	}
	return nil, err
}

// learn notes the content of a file that has had its delegation since before that was read or written.
func (f *File4) learn(data []byte) {
	f.d.mu.Lock()
	defer f.d.mu.Unlock()
	f.remember(append([]byte{}, data...))
}

// Read returns the content of a file.
func (d *NFS4) Read(p string) ([]byte, error) {
	if data, err := d.known(p); data != nil || err != nil {
		return data, err
	}
	f, err := d.Open(p, nfs4.ShareRead)
	if err != nil {
		return nil, err
	}
	data, err := f.Pread(0, math.MaxInt32)
	if err == nil {
		f.learn(data)
	}
	return data, errors.Join(err, f.Close())
}

// ReadDir lists a directory that fits one reply, without the links to other volumes.
func (d *NFS4) ReadDir(dir string) (list []Entry, err error) {
	r, err := d.call(d.at(dir, &nfs4.ReaddirArgs{MaxCount: nfsTransfer, Want: nfs4.BitmapOf(nfs4.AttrType, nfs4.AttrFileID)})...)
	if err != nil {
		return nil, err
	}
	for _, e := range nfs4c.Last[nfs4.ReaddirRes](r).Entries {
		attrs, err := e.Attrs.Attrs()
		if err != nil {
			return nil, err
		}
		if attrs.Type != nfs4.Symlink || attrs.FileID <= fsapi.MaxSerial {
			list = append(list, Entry{e.Name, attrs.Type == nfs4.Directory})
		}
	}
	return list, nil
}

// Create opens a file with O_CREAT and O_TRUNC, writes it, and with sync makes it durable.
func (d *NFS4) Create(p string, data []byte, sync bool) error {
	f, err := d.OpenNew(p)
	if err != nil {
		return err
	}
	if err = f.Finish(0, data, sync); err == nil {
		f.learn(data)
	}
	return err
}

// Patch writes into an existing file, and with sync makes that durable.
func (d *NFS4) Patch(p string, off int, data []byte, sync bool) error {
	f, err := d.Open(p, nfs4.ShareWrite)
	if err != nil {
		return err
	}
	return f.Finish(off, data, sync)
}

// With calls fn while a file is open.
func (d *NFS4) With(p string, access nfs4.Share, fn func(*File4) error) error {
	f, err := d.Open(p, access)
	if err != nil {
		return err
	}
	return errors.Join(fn(f), f.Close())
}

// Truncate sets the size of a file without opening it, as truncate(2) does.
func (d *NFS4) Truncate(p string, size int) error {
	f, err := d.Unopened(p)
	if err != nil {
		return err
	}
	return f.Truncate(size)
}

// Copy does as cp, by COPY.
func (d *NFS4) Copy(from, to string) error {
	return d.With(from, nfs4.ShareRead, func(source *File4) error {
		f, err := d.OpenNew(to)
		if err != nil {
			return err
		}
		return errors.Join(f.Copy(source, 0), f.Close())
	})
}

// Remove unlinks a file.
func (d *NFS4) Remove(p string) error {
	return d.change(d.at(path.Dir(p), &nfs4.RemoveArgs{Name: path.Base(p)})...)
}

// Rename is rename(2).
func (d *NFS4) Rename(from, to string) error {
	rename := d.at(path.Dir(to), &nfs4.RenameArgs{From: path.Base(from), To: path.Base(to)})
	return d.change(append(d.at(path.Dir(from), nfs4.Bare(nfs4.OpSaveFH)), rename...)...)
}

// Link makes a hard link.
func (d *NFS4) Link(from, to string) error {
	return d.change(append(d.at(from, nfs4.Bare(nfs4.OpSaveFH)), d.at(path.Dir(to), &nfs4.LinkArgs{Name: path.Base(to)})...)...)
}

// Mkdir makes a directory.
func (d *NFS4) Mkdir(p string) error {
	return d.change(d.at(path.Dir(p), &nfs4.CreateArgs{Type: nfs4.Directory, Name: path.Base(p)})...)
}

// Symlink makes a symbolic link.
func (d *NFS4) Symlink(target, p string) error {
	return d.change(d.at(path.Dir(p), &nfs4.CreateArgs{Type: nfs4.Symlink, Target: target, Name: path.Base(p)})...)
}

// SetACL replaces the ACL of a file or directory.
func (d *NFS4) SetACL(p string, acl []nfs4.ACE) error {
	attrs := nfs4.Attrs{Mask: nfs4.BitmapOf(nfs4.AttrACL), ACL: acl}
	return d.change(d.at(p, &nfs4.SetattrArgs{Attrs: attrs.Fattr()})...)
}

// userSpace begins the names of all extended attributes that the protocol has.
const userSpace = "user."

// Getxattr reads an extended attribute.
func (d *NFS4) Getxattr(p, name string) ([]byte, error) {
	r, err := d.call(d.at(p, &nfs4.GetXattrArgs{Name: strings.TrimPrefix(name, userSpace)})...)
	if err != nil {
		return nil, err
	}
	return nfs4c.Last[nfs4.GetXattrRes](r).Value, nil
}

// Setxattr makes or replaces an extended attribute.
func (d *NFS4) Setxattr(p, name string, value []byte) error {
	return d.change(d.at(p, &nfs4.SetXattrArgs{Name: strings.TrimPrefix(name, userSpace), Value: value})...)
}

// Removexattr removes an extended attribute.
func (d *NFS4) Removexattr(p, name string) error {
	return d.change(d.at(p, &nfs4.RemoveXattrArgs{Name: strings.TrimPrefix(name, userSpace)})...)
}
