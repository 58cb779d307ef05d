package nfs

import (
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// open is a regular file to read or write, with the liberties that the package comment names.
func (c *call) open(t *target, a *fsapi.Attr, write bool) (*openFile, error) {
	if a.Type != fsapi.TypeRegular {
		return nil, fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file", a.Ino)
	}
	return c.d.files.take(t.fs, inode{t.volume, a.Ino}, write, t.who, func() (vfs.File, error) {
		flags := vfs.OpenRead
		if write {
			flags = vfs.OpenWrite
		}
		f, err := t.fs.Open(c, t.who, a.Ino, flags)
		switch {
		case err == nil || fsapi.KindOf(err) != fsapi.Access:
			return f, err
		case a.Uid == t.who.Uid:
			owner := *t.who
			owner.Checked = true
			return t.fs.Open(c, &owner, a.Ino, flags)
		case write:
			return nil, err
		}
		return t.fs.Open(c, t.who, a.Ino, vfs.OpenExec)
	})
}

// readHeader is the length of the results of a READ before the data.
const readHeader = 4 + 4 + nfs3.AttrSize + 4 + 4 + 4

func (c *call) read() {
	args := nfs3.ReadRead(&c.r.Args)
	t, err := c.findReadable(args.Handle)
	var f *openFile
	if err == nil {
		f, err = c.open(t, &t.was, false)
	}
	if err != nil {
		c.status(stale(err))
		c.post(t, t.attr(c))
		return
	}
	defer c.d.files.put(f)
	if t.was.Nlink == 0 {
		f.replaced.Store(true)
	}
	// The data goes where it is sent from, behind a header that is written after it.
	at, count := len(c.r.Results), int(min(args.Count, MaxTransfer))
	b := slices.Grow(c.r.Results, readHeader+count+3)[:at+readHeader+count]
	n := 0
	if args.Offset < 1<<63 {
		n, err = f.ReadAt(c, b[at+readHeader:], int64(args.Offset))
	}
	var a fsapi.Attr
	if err == nil {
		a, err = f.Attr(c)
	}
	if f.note(err); err != nil {
		c.status(stale(err))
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
	var f *openFile
	if err == nil {
		f, err = c.open(t, &t.was, true)
	}
	if err != nil {
		c.status(stale(err))
		c.wcc(t, 0)
		return
	}
	defer c.d.files.put(f)
	verf := c.d.verf.Load() // of before the write: if it is lost, the next one differs
	n := 0
	if args.Offset > 1<<63-1 {
		err = fsapi.Errorf(fsapi.FileTooBig, "offset %d", args.Offset)
	} else {
		n, err = f.WriteAt(c, args.Data, int64(args.Offset))
		f.dirty.Store(true) // a COMMIT from before the write did not cover it
		f.note(err)
	}
	if err == nil && args.Stable != nfs3.Unstable {
		err = c.d.files.stable(c, f)
		if err == nil && c.d.verf.Load() != verf { // a file reports a loss once, and another call may have got it
			err = errResend
		}
	}
	c.status(err)
	if c.wcc(t, 1); err != nil {
		return
	}
	c.r.Results = xdr.AppendUint32(xdr.AppendUint32(c.r.Results, uint32(n)), uint32(args.Stable))
	c.r.Results = xdr.AppendUint64(c.r.Results, verf)
}

func (c *call) commit() {
	args := nfs3.ReadRead(&c.r.Args) // they are the same
	t, err := c.writable(args.Handle)
	if err == nil {
		err = c.keep(t, &t.was)
	}
	c.status(stale(err))
	if c.wcc(t, 0); err == nil {
		c.r.Results = xdr.AppendUint64(c.r.Results, c.d.verf.Load())
	}
}

// keep makes a regular file durable with its attributes. Everybody may ask for it.
func (c *call) keep(t *target, a *fsapi.Attr) error {
	if a.Type != fsapi.TypeRegular {
		return fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file", a.Ino)
	}
	return c.d.files.commit(c, inode{t.volume, a.Ino}, func() (vfs.File, error) {
		return t.fs.Open(c, &fsapi.Cred{Checked: true, NoTime: true, Door: door}, a.Ino, vfs.OpenRead)
	})
}
