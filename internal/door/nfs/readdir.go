package nfs

import (
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

func (c *call) readdir()     { c.list(false) }
func (c *call) readdirplus() { c.list(true) }

// list implements READDIR and READDIRPLUS. An error discards the entries that were already encoded.
func (c *call) list(plus bool) {
	args := nfs3.ReadReaddir(&c.r.Args, plus)
	t, err := c.find(args.Dir)
	start := len(c.r.Results)
	if err == nil {
		err = c.appendEntries(t, &args, plus)
	}
	if err == nil {
		return
	}
	c.r.Results = c.r.Results[:start]
	if errors.Is(err, errTooSmall) {
		c.r.Results = xdr.AppendUint32(c.r.Results, uint32(nfs3.TooSmall))
	} else {
		c.appendStatus(fsal.Stale(err))
	}
	c.appendPostOp(t, t.CurrentAttrs(c))
}

// errTooSmall means that not even one entry fits in the reply.
var errTooSmall = errors.New("reply too small for a directory entry")

// Encoded sizes, in bytes.
const (
	listEnd  = 8                                                  // the list terminator and eof
	nameSize = 4 + 8 + 4 + 8                                      // an entry without its name
	plusSize = 4 + nfs3.AttrSize + 4 + 4 + (fsal.HandleSize+3)&^3 // the attributes and filehandle of READDIRPLUS
)

// appendEntries appends a successful result with as many entries as the client's limits allow.
func (c *call) appendEntries(t *fsal.Target, args *nfs3.ReaddirArgs, plus bool) error {
	start, maxCount := len(c.r.Results), int(min(args.MaxCount, MaxTransfer))
	c.appendStatus(nil)
	c.appendPostOp(t, t.CurrentAttrs(c))
	c.r.Results = xdr.AppendFixed(c.r.Results, args.Verf[:])
	eof, nonEmpty := true, false
	dirBytes := 0 // bytes that count against dircount
	add := func(e fsapi.Dirent) bool {
		size := nameSize + (len(e.Name)+3)&^3
		dirBytes += size
		if plus {
			size += plusSize
		}
		overMaxCount := len(c.r.Results)-start+size+listEnd > maxCount
		overDirCount := plus && nonEmpty && dirBytes > int(args.DirCount)
		if overMaxCount || overDirCount {
			eof = false
			return false
		}
		nonEmpty = true
		c.appendEntry(t, &e, plus)
		return true
	}
	switch err := c.fsal.List(t, args.Cookie, plus, add); {
	case err != nil:
		return err
	case !nonEmpty && !eof:
		return errTooSmall
	}
	c.r.Results = xdr.AppendBool(xdr.AppendBool(c.r.Results, false), eof)
	return nil
}

func (c *call) appendEntry(t *fsal.Target, e *fsapi.Dirent, plus bool) {
	if e.Name == ".." { // must not lead out of the mount
		a, err := export.Lookup(c, t.FS, fsapi.Root, t.Root, t.Ino, "..")
		if err != nil {
			a = t.Attrs
		}
		e.Ino, e.Attr = a.Ino, a
	}
	b := xdr.AppendUint64(xdr.AppendBool(c.r.Results, true), fileIDOf(e))
	c.r.Results = xdr.AppendUint64(xdr.AppendOpaque(b, e.Name), e.Cookie)
	if plus && e.Attr.Ino == 0 { // the attributes are unknown, as in an offline folder: the client sends LOOKUP
		c.appendPostOp(t, nil)
		c.r.Results = xdr.AppendBool(c.r.Results, false)
	} else if plus {
		c.appendPostOp(t, &e.Attr)
		c.r.Results = xdr.AppendOpaque(xdr.AppendBool(c.r.Results, true), c.filehandle(t, e.Ino))
	}
}

// fileIDOf returns the fileid that GETATTR reports for the entry.
func fileIDOf(e *fsapi.Dirent) uint64 {
	if e.Attr.Ino != 0 {
		return e.Attr.Serial()
	}
	return e.Ino.Serial()
}
