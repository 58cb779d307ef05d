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

// list answers with the names after a cookie, as many as there is room for.
func (c *call) list(plus bool) {
	args := nfs3.ReadReaddir(&c.r.Args, plus)
	t, err := c.find(args.Dir)
	start := len(c.r.Results)
	if err == nil {
		err = c.entries(t, &args, plus)
	}
	if err == nil {
		return
	}
	c.r.Results = c.r.Results[:start]
	if errors.Is(err, errNoRoom) {
		c.r.Results = xdr.AppendUint32(c.r.Results, uint32(nfs3.TooSmall))
	} else {
		c.status(fsal.Stale(err))
	}
	c.post(t, t.Attr(c))
}

// errNoRoom says that not even one name fits into a reply.
var errNoRoom = errors.New("no room")

// Bytes of a reply's parts.
const (
	listEnd  = 8                                                  // there is no other entry, and whether that is all
	nameSize = 4 + 8 + 4 + 8                                      // of an entry, without its name
	plusSize = 4 + nfs3.AttrSize + 4 + 4 + (fsal.HandleSize+3)&^3 // what READDIRPLUS adds
)

func (c *call) entries(t *fsal.Target, args *nfs3.ReaddirArgs, plus bool) error {
	start, most := len(c.r.Results), int(min(args.Most, MaxTransfer))
	c.status(nil)
	c.post(t, t.Attr(c))
	c.r.Results = xdr.AppendFixed(c.r.Results, args.Verf[:])
	end, some := true, false
	names := 0 // bytes that count against dircount
	add := func(e fsapi.Dirent) bool {
		size := nameSize + (len(e.Name)+3)&^3
		names += size
		if plus {
			size += plusSize
		}
		overMaxCount := len(c.r.Results)-start+size+listEnd > most
		overDirCount := plus && some && names > int(args.Names)
		if overMaxCount || overDirCount {
			end = false
			return false
		}
		some = true
		c.entry(t, &e, plus)
		return true
	}
	switch err := c.fsal.List(t, args.Cookie, plus, add); {
	case err != nil:
		return err
	case !some && !end:
		return errNoRoom
	}
	c.r.Results = xdr.AppendBool(xdr.AppendBool(c.r.Results, false), end)
	return nil
}

func (c *call) entry(t *fsal.Target, e *fsapi.Dirent, plus bool) {
	if e.Name == ".." {
		a, err := export.Lookup(c, t.FS, fsapi.Root, t.Root, t.Ino, "..")
		if err != nil {
			a = t.Was
		}
		e.Ino, e.Attr = a.Ino, a
	}
	b := xdr.AppendUint64(xdr.AppendBool(c.r.Results, true), serialOf(e))
	c.r.Results = xdr.AppendUint64(xdr.AppendOpaque(b, e.Name), e.Cookie)
	if plus {
		c.post(t, &e.Attr)
		c.r.Results = xdr.AppendOpaque(xdr.AppendBool(c.r.Results, true), c.seal(t, e.Ino))
	}
}

// serialOf is the number of a file as GETATTR shows it.
func serialOf(e *fsapi.Dirent) uint64 {
	if e.Attr.Ino != 0 {
		return e.Attr.Serial()
	}
	return e.Ino.Serial()
}
