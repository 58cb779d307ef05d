package nfs

import (
	"encoding/binary"

	"github.com/strakefs/strake/internal/core/fsapi"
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
	t, err := c.findReadable(nfs3.ReadHandle(&c.r.Args))
	if c.status(err); err == nil {
		n := attrOf(t.volume, &t.was)
		c.r.Results = n.Append(c.r.Results)
	}
}

func (c *call) setattr() {
	args := nfs3.ReadSetattr(&c.r.Args)
	t, err := c.change(args.Handle)
	if err == nil {
		err = c.set(t, &args)
	}
	c.status(stale(err))
	c.wcc(t, changes(err))
}

func (c *call) set(t *target, args *nfs3.SetattrArgs) error {
	if args.Guard != nil && *args.Guard != nfs3.TimeOf(t.was.Ctime) && !c.again {
		return fsapi.Errorf(fsapi.Precondition, "inode %d was changed", t.ino)
	}
	set := setOf(&args.Set)
	if set.Size != nil && t.was.Uid == t.who.Uid && t.fs.Access(c, t.who, t.ino, 2) != nil {
		if err := c.resize(t, &t.was, *set.Size); err != nil { // as open lets the owner write
			return err
		}
		set.Size = nil
	}
	if set != (vfs.SetAttr{}) {
		if _, err := t.fs.Setattr(c, t.who, t.ino, set); err != nil {
			return err
		}
	}
	if t.was.Type == fsapi.TypeRegular { // its times are stored with its data
		c.carried()
		return c.keep(t, &t.was)
	}
	return c.settle(t, nil)
}

// resize sets the size of a regular file.
func (c *call) resize(t *target, a *fsapi.Attr, size int64) error {
	f, err := c.open(t, a, true)
	if err != nil {
		return err
	}
	defer c.d.files.put(f)
	err = f.Truncate(c, size)
	f.note(err)
	return err
}

func (c *call) access() {
	args := nfs3.ReadAccess(&c.r.Args)
	t, err := c.findReadable(args.Handle)
	c.status(err)
	if c.post(t, t.attr(c)); err == nil {
		c.r.Results = xdr.AppendUint32(c.r.Results, args.Want&c.allowed(t))
	}
}

// allowed is what a user may do with a file.
func (c *call) allowed(t *target) (may uint32) {
	dir := t.was.Type == fsapi.TypeDirectory
	can := func(want uint32) bool { return t.fs.Access(c, t.who, t.ino, want) == nil }
	if can(4) {
		may |= nfs3.AccessRead
	}
	if can(1) {
		if dir {
			may |= nfs3.AccessLookup
		} else {
			may |= nfs3.AccessExecute
		}
	}
	if !t.x.ReadOnly && can(2) {
		may |= nfs3.AccessModify | nfs3.AccessExtend
		if dir {
			may |= nfs3.AccessDelete
		}
	}
	return may
}

func (c *call) readlink() {
	t, err := c.find(nfs3.ReadHandle(&c.r.Args))
	target := ""
	if err == nil {
		target, err = t.fs.Readlink(c, t.ino)
	}
	c.status(stale(err))
	if c.post(t, t.attr(c)); err == nil {
		c.r.Results = xdr.AppendOpaque(c.r.Results, target)
	}
}

func (c *call) fsstat() {
	t, err := c.find(nfs3.ReadHandle(&c.r.Args))
	var s fsapi.StatFS
	if err == nil {
		s, err = t.fs.Statfs(c, t.ino)
	}
	c.status(stale(err))
	if c.post(t, t.attr(c)); err != nil {
		return
	}
	for _, v := range [...]uint64{uint64(s.Total), uint64(s.Free), uint64(s.Avail), uint64(s.Inodes + s.InodesFree), uint64(s.InodesFree), uint64(s.InodesFree)} {
		c.r.Results = xdr.AppendUint64(c.r.Results, v)
	}
	c.r.Results = xdr.AppendUint32(c.r.Results, 0) // invarsec: it may change at any time
}

func (c *call) fsinfo() {
	t, err := c.find(nfs3.ReadHandle(&c.r.Args))
	c.status(err)
	if c.post(t, t.attr(c)); err != nil {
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
	t, err := c.find(nfs3.ReadHandle(&c.r.Args))
	c.status(err)
	if c.post(t, t.attr(c)); err != nil {
		return
	}
	c.r.Results = xdr.AppendUint32(xdr.AppendUint32(c.r.Results, maxLinks), fsapi.MaxName)
	// Long names are refused, chown(2) is for the superuser, and letters keep their case.
	for _, v := range [...]bool{true, true, false, true} {
		c.r.Results = xdr.AppendBool(c.r.Results, v)
	}
}

// maxLinks is what clients hear of LINK_MAX.
const maxLinks = 1<<31 - 1
