package netfs

import (
	"path"

	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/test/nfs4c"
)

// callOn calls a procedure whose only argument is the filehandle of p.
func (d NFS) callOn(procedure uint32, p string) (*xdr.Decoder, error) {
	fh, err := d.lookup(p)
	if err != nil {
		return nil, err
	}
	return d.call(nfs3.Program, procedure, xdr.AppendOpaque(nil, fh))
}

// Mode returns the permission bits of a file.
func (d NFS) Mode(p string) (uint32, error) {
	results, err := d.callOn(nfs3.ProcGetattr, p)
	if err != nil {
		return 0, err
	}
	return nfs3.ReadAttr(results).Mode, results.End()
}

// Chmod sets the permission bits of a file.
func (d NFS) Chmod(p string, mode uint32) error {
	fh, err := d.lookup(p)
	if err != nil {
		return err
	}
	return d.do(nfs3.ProcSetattr, (&nfs3.SetattrArgs{Handle: fh, Set: nfs3.SetAttr{Mode: &mode}}).Append(nil))
}

// Symlink makes a symbolic link.
func (d NFS) Symlink(target, p string) error {
	name, err := d.name(p)
	if err != nil {
		return err
	}
	return d.do(nfs3.ProcSymlink, (&nfs3.SymlinkArgs{Name: name, Target: target}).Append(nil))
}

// Readlink returns the target of a symbolic link.
func (d NFS) Readlink(p string) (string, error) {
	results, err := d.callOn(nfs3.ProcReadlink, p)
	if err != nil {
		return "", err
	}
	nfs3.ReadPost(results)
	return results.String(nfsTransfer), results.End()
}

// Mode returns the permission bits of a file.
func (d *NFS4) Mode(p string) (uint32, error) {
	r, err := d.call(d.at(p, &nfs4.GetattrArgs{Want: nfs4.BitmapOf(nfs4.AttrMode)})...)
	if err != nil {
		return 0, err
	}
	attrs, err := nfs4c.Last[nfs4.Fattr](r).Attrs()
	return attrs.Mode, err
}

// Chmod sets the permission bits of a file.
func (d *NFS4) Chmod(p string, mode uint32) error {
	attrs := nfs4.Attrs{Mask: nfs4.BitmapOf(nfs4.AttrMode), Mode: mode}
	return d.change(d.at(p, &nfs4.SetattrArgs{Attrs: attrs.Fattr()})...)
}

// Readlink returns the target of a symbolic link.
func (d *NFS4) Readlink(p string) (string, error) {
	r, err := d.call(d.at(p, nfs4.Bare(nfs4.OpReadlink))...)
	if err != nil {
		return "", err
	}
	return nfs4c.Last[nfs4.ReadlinkRes](r).Target, nil
}

// Mode returns the permission bits of a file.
func (d NineP) Mode(p string) (uint32, error) {
	s := d.session()
	var reply ninep.Rgetattr
	s.call(&ninep.Tgetattr{Fid: s.walk(p), Mask: ninep.AttrBasic}, &reply)
	return reply.Mode & 0o7777, s.Close()
}

// Chmod sets the permission bits of a file.
func (d NineP) Chmod(p string, mode uint32) error {
	s := d.session()
	s.call(&ninep.Tsetattr{Fid: s.walk(p), Mask: ninep.SetMode, Mode: mode}, &ninep.Rsetattr{})
	return s.Close()
}

// Symlink makes a symbolic link.
func (d NineP) Symlink(target, p string) error {
	s := d.session()
	s.call(&ninep.Tsymlink{Fid: s.walk(path.Dir(p)), Name: path.Base(p), Target: target, Gid: d.UID}, &ninep.Rsymlink{})
	return s.Close()
}

// Readlink returns the target of a symbolic link.
func (d NineP) Readlink(p string) (string, error) {
	s := d.session()
	var reply ninep.Rreadlink
	s.call(&ninep.Treadlink{Fid: s.walk(p)}, &reply)
	return reply.Target, s.Close()
}
