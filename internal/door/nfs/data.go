package nfs

import (
	"slices"

	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// readHeader is the length of the results of a READ before the data.
const readHeader = 4 + 4 + nfs3.AttrSize + 4 + 4 + 4

func (c *call) read() {
	args := nfs3.ReadRead(&c.r.Args)
	t, err := c.findReadable(args.Handle)
	var f *fsal.File
	if err == nil {
		f, err = c.fsal.Open(t, vfs.OpenRead)
	}
	if err != nil {
		c.status(fsal.Stale(err))
		c.post(t, t.Attr(c))
		return
	}
	defer f.Put()
	// The data goes where it is sent from, behind a header that is written after it.
	at, count := len(c.r.Results), int(min(args.Count, MaxTransfer))
	b := slices.Grow(c.r.Results, readHeader+count+3)[:at+readHeader+count]
	n, a, err := c.fsal.Read(t, f, b[at+readHeader:], args.Offset)
	if err != nil {
		c.status(err)
		c.post(t, nil)
		return
	}
	c.status(nil)
	c.post(t, &a)
	r := xdr.AppendUint32(c.r.Results, uint32(n))
	r = xdr.AppendBool(r, args.Offset+uint64(n) >= uint64(a.Size))
	_ = xdr.AppendUint32(r, uint32(n))
	c.r.Results = append(b[:at+readHeader+n], 0, 0, 0)[:at+readHeader+n+(-n&3)]
}

func (c *call) write() {
	args := nfs3.ReadWrite(&c.r.Args)
	t, err := c.change(args.Handle)
	var f *fsal.File
	if err == nil {
		f, err = c.fsal.Open(t, vfs.OpenWrite)
	}
	if err != nil {
		c.status(fsal.Stale(err))
		c.wcc(t, 0)
		return
	}
	defer f.Put()
	verf, err := c.fsal.Write(f, args.Data, args.Offset, args.Stable != nfs3.Unstable)
	c.status(err)
	c.wcc(t, 1)
	if err != nil {
		return
	}
	c.r.Results = xdr.AppendUint32(xdr.AppendUint32(c.r.Results, uint32(len(args.Data))), uint32(args.Stable))
	c.r.Results = xdr.AppendUint64(c.r.Results, verf)
}

func (c *call) commit() {
	args := nfs3.ReadRead(&c.r.Args) // they are the same
	t, err := c.writable(args.Handle)
	if err == nil {
		err = c.fsal.Commit(t)
	}
	c.status(fsal.Stale(err))
	c.wcc(t, 0)
	if err == nil {
		c.r.Results = xdr.AppendUint64(c.r.Results, c.d.layer.Verifier())
	}
}
