package nfs

import (
	"encoding/binary"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// verfTimes keeps the verifier of an exclusive creation in the times of the file, until the
// client sets them: so it is there after a restart.
func verfTimes(v nfs3.Verf) nfs3.SetAttr {
	return nfs3.SetAttr{
		Atime: nfs3.SetTime{To: &nfs3.Time{Sec: binary.BigEndian.Uint32(v[:4])}},
		Mtime: nfs3.SetTime{To: &nfs3.Time{Sec: binary.BigEndian.Uint32(v[4:])}},
	}
}

func (c *call) getattr() {
	t, err := c.findIf(nfs3.ReadHandle(&c.r.Args), c.fsal.Readable)
	c.status(err)
	if err == nil {
		n := attrOf(t.Volume, &t.Was)
		c.r.Results = n.Append(c.r.Results)
	}
}

func (c *call) setattr() {
	args := nfs3.ReadSetattr(&c.r.Args)
	t, err := c.change(args.Handle)
	if err == nil {
		err = c.set(t, &args)
	}
	c.status(fsal.Stale(err))
	c.wcc(t, changes(err))
}

func (c *call) set(t *fsal.Target, args *nfs3.SetattrArgs) error {
	if args.Guard != nil && *args.Guard != nfs3.TimeOf(t.Was.Ctime) {
		if _, err := t.FS.CachedResult(c, c.request()); err == nil { // this very call has changed it
			return c.fsal.Keep(t)
		}
		return fsapi.Errorf(fsapi.Precondition, "inode %d was changed", t.Ino)
	}
	set := setOf(&args.Set)
	// Without a guard a repeat cannot fail, so it is not worth a write-back of the file.
	if args.Guard != nil || set == (vfs.SetAttr{Mode: set.Mode, Uid: set.Uid, Gid: set.Gid}) {
		t = t.WithRequest(c.request())
	}
	if err := c.fsal.Setattr(t, set); err != nil {
		return err
	}
	return c.fsal.Keep(t)
}

func (c *call) access() {
	args := nfs3.ReadAccess(&c.r.Args)
	t, err := c.findReadable(args.Handle)
	if t != nil && errors.Is(err, fsapi.Access) { // a directory above the mounted one is closed to the user
		args.Want, err = 0, nil
	}
	c.status(err)
	c.post(t, t.Attr(c))
	if err == nil {
		c.r.Results = xdr.AppendUint32(c.r.Results, args.Want&uint32(c.fsal.Allowed(t)))
	}
}

func (c *call) readlink() {
	t, err := c.find(nfs3.ReadHandle(&c.r.Args))
	target := ""
	if err == nil {
		target, err = t.FS.Readlink(c, t.Ino)
	}
	c.status(fsal.Stale(err))
	c.post(t, t.Attr(c))
	if err == nil {
		c.r.Results = xdr.AppendOpaque(c.r.Results, target)
	}
}

func (c *call) fsstat() {
	t, err := c.findAttrs(nfs3.ReadHandle(&c.r.Args))
	var s fsapi.StatFS
	if err == nil {
		s, err = t.FS.Statfs(c, t.Ino)
	}
	c.status(fsal.Stale(err))
	c.post(t, t.Attr(c))
	if err != nil {
		return
	}
	for _, v := range [...]uint64{
		uint64(s.Total), uint64(s.Free), uint64(s.Avail),
		uint64(s.Inodes + s.InodesFree), uint64(s.InodesFree), uint64(s.InodesFree),
	} {
		c.r.Results = xdr.AppendUint64(c.r.Results, v)
	}
	c.r.Results = xdr.AppendUint32(c.r.Results, 0) // invarsec: it may change at any time
}

func (c *call) fsinfo() {
	t, err := c.findAttrs(nfs3.ReadHandle(&c.r.Args))
	c.status(err)
	c.post(t, t.Attr(c))
	if err != nil {
		return
	}
	const block = 4096
	for _, v := range [...]uint32{MaxTransfer, MaxTransfer, block, MaxTransfer, MaxTransfer, block, 64 << 10} {
		c.r.Results = xdr.AppendUint32(c.r.Results, v)
	}
	c.r.Results = xdr.AppendUint64(c.r.Results, uint64(fsapi.MaxFileSize))
	for _, v := range [...]uint32{0, 1, nfs3.AllProperties} { // times are exact to a nanosecond
		c.r.Results = xdr.AppendUint32(c.r.Results, v)
	}
}

func (c *call) pathconf() {
	t, err := c.findAttrs(nfs3.ReadHandle(&c.r.Args))
	c.status(err)
	c.post(t, t.Attr(c))
	if err != nil {
		return
	}
	c.r.Results = xdr.AppendUint32(xdr.AppendUint32(c.r.Results, fsapi.MaxLinks), fsapi.MaxName)
	// Long names are refused, chown(2) is for the superuser, and letters keep their case.
	for _, v := range [...]bool{true, true, false, true} {
		c.r.Results = xdr.AppendBool(c.r.Results, v)
	}
}
