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

// verfTimes encodes the verifier of an exclusive create as the file's times, where it survives a restart. The
// client sets the real times afterwards.
func verfTimes(v nfs3.Verf) nfs3.SetAttr {
	return nfs3.SetAttr{
		Atime: nfs3.SetTime{To: &nfs3.Time{Sec: binary.BigEndian.Uint32(v[:4])}},
		Mtime: nfs3.SetTime{To: &nfs3.Time{Sec: binary.BigEndian.Uint32(v[4:])}},
	}
}

func (c *call) getattr() {
	t, err := c.findIf(nfs3.ReadHandle(&c.r.Args), c.fsal.CheckReadable)
	c.appendStatus(err)
	if err == nil {
		n := attrOf(t, &t.Attrs)
		c.r.Results = n.Append(c.r.Results)
	}
}

func (c *call) setattr() {
	args := nfs3.ReadSetattr(&c.r.Args)
	t, err := c.findForChange(args.Handle)
	if err == nil {
		err = c.applySetattr(t, &args)
	}
	c.appendStatus(fsal.Stale(err))
	c.appendWcc(t, changeCount(err))
}

// applySetattr checks the ctime guard, sets the attributes and makes them durable.
func (c *call) applySetattr(t *fsal.Target, args *nfs3.SetattrArgs) error {
	if args.Guard != nil && *args.Guard != nfs3.TimeOf(t.Attrs.Ctime) {
		if _, err := t.FS.CachedResult(c, c.requestID()); err == nil { // a retransmission: the first attempt changed the ctime
			return c.fsal.SyncAttrs(t)
		}
		return fsapi.Errorf(fsapi.Precondition, "inode %d was changed", t.Ino)
	}
	set := setAttrOf(&args.Set)
	// Storing a request ID with a new size or time forces a write-back of the file. That is worthwhile only
	// with a guard, because an unguarded call can safely be executed again.
	if args.Guard != nil || set == (vfs.SetAttr{Mode: set.Mode, Uid: set.Uid, Gid: set.Gid}) {
		t = t.WithRequest(c.requestID())
	}
	if err := c.fsal.Setattr(t, set); err != nil {
		return err
	}
	return c.fsal.SyncAttrs(t)
}

func (c *call) access() {
	args := nfs3.ReadAccess(&c.r.Args)
	t, err := c.findReadable(args.Handle)
	var may fsal.Access
	if err == nil {
		may, err = c.fsal.Allowed(t)
	} else if t != nil && errors.Is(err, fsapi.Access) { // the user may not search a directory above the mount: grant no rights
		err = nil
	}
	c.appendStatus(err)
	c.appendPostOp(t, t.CurrentAttrs(c))
	if err == nil {
		c.r.Results = xdr.AppendUint32(c.r.Results, args.Want&uint32(may))
	}
}

func (c *call) readlink() {
	t, err := c.find(nfs3.ReadHandle(&c.r.Args))
	target := ""
	if err == nil {
		target, err = t.FS.Readlink(c, t.Ino)
	}
	c.appendStatus(fsal.Stale(err))
	c.appendPostOp(t, t.CurrentAttrs(c))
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
	c.appendStatus(fsal.Stale(err))
	c.appendPostOp(t, t.CurrentAttrs(c))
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
	c.appendStatus(err)
	c.appendPostOp(t, t.CurrentAttrs(c))
	if err != nil {
		return
	}
	const block = 4096
	// rtmax, rtpref, rtmult, wtmax, wtpref, wtmult, dtpref
	for _, v := range [...]uint32{MaxTransfer, MaxTransfer, block, MaxTransfer, MaxTransfer, block, 64 << 10} {
		c.r.Results = xdr.AppendUint32(c.r.Results, v)
	}
	c.r.Results = xdr.AppendUint64(c.r.Results, uint64(fsapi.MaxFileSize))
	for _, v := range [...]uint32{0, 1, nfs3.AllProperties} { // time_delta of 1 ns, properties
		c.r.Results = xdr.AppendUint32(c.r.Results, v)
	}
}

func (c *call) pathconf() {
	t, err := c.findAttrs(nfs3.ReadHandle(&c.r.Args))
	c.appendStatus(err)
	c.appendPostOp(t, t.CurrentAttrs(c))
	if err != nil {
		return
	}
	c.r.Results = xdr.AppendUint32(xdr.AppendUint32(c.r.Results, fsapi.MaxLinks), fsapi.MaxName)
	// no_trunc, chown_restricted, case_insensitive, case_preserving
	for _, v := range [...]bool{true, true, false, true} {
		c.r.Results = xdr.AppendBool(c.r.Results, v)
	}
}
