package nfs

import (
	"slices"

	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// readHeader is the size of a READ reply before the data: status, post_op_attr, count, eof and data length.
const readHeader = 4 + 4 + nfs3.AttrSize + 4 + 4 + 4

func (c *call) read() {
	args := nfs3.ReadRead(&c.r.Args)
	t, err := c.findReadable(args.Handle)
	var f *fsal.File
	if err == nil {
		f, err = c.fsal.Open(t, vfs.OpenRead)
	}
	if err != nil {
		c.appendStatus(fsal.Stale(err))
		c.appendPostOp(t, t.CurrentAttrs(c))
		return
	}
	defer f.Unref()
	// To avoid a copy, read directly into the reply buffer, and fill in the header afterwards.
	at, count := len(c.r.Results), int(min(args.Count, MaxTransfer))
	c.r.Results = slices.Grow(c.r.Results, readHeader+count+3) // header and data must share one array
	b := c.r.Results[:at+readHeader+count]
	n, a, err := c.fsal.Read(t, f, b[at+readHeader:], args.Offset)
	if err != nil {
		c.appendStatus(err)
		c.appendPostOp(t, nil)
		return
	}
	c.appendStatus(nil)
	c.appendPostOp(t, &a)
	r := xdr.AppendUint32(c.r.Results, uint32(n))
	r = xdr.AppendBool(r, args.Offset+uint64(n) >= uint64(a.Size))
	_ = xdr.AppendUint32(r, uint32(n))
	c.r.Results = append(b[:at+readHeader+n], 0, 0, 0)[:at+readHeader+n+(-n&3)]
}

func (c *call) write() {
	args := nfs3.ReadWrite(&c.r.Args)
	var t *fsal.Target
	var verf, changes uint64
	err := c.fsal.GuardWrite(args.Handle, args.Data, args.Offset, func() (err error) {
		if t, err = c.findForChange(args.Handle); err != nil {
			return fsal.Stale(err)
		}
		f, err := c.fsal.Open(t, vfs.OpenWrite)
		if err != nil {
			return fsal.Stale(err)
		}
		defer f.Unref()
		changes = 1
		verf, err = c.fsal.Write(f, args.Data, args.Offset, args.Stable != nfs3.Unstable)
		return err
	})
	c.appendStatus(err)
	c.appendWcc(t, changes)
	if err != nil {
		return
	}
	c.r.Results = xdr.AppendUint32(xdr.AppendUint32(c.r.Results, uint32(len(args.Data))), uint32(args.Stable))
	c.r.Results = xdr.AppendUint64(c.r.Results, verf)
}

func (c *call) commit() {
	args := nfs3.ReadRead(&c.r.Args) // COMMIT has the same arguments as READ
	t, err := c.findWritable(args.Handle)
	if err == nil {
		err = c.fsal.Commit(t)
	}
	c.appendStatus(fsal.Stale(err))
	c.appendWcc(t, 0)
	if err == nil {
		c.r.Results = xdr.AppendUint64(c.r.Results, c.d.layer.Verifier())
	}
}
