package compound

import (
	"cmp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// userSpace is the only name space that the protocol has. It leaves the prefix out.
const userSpace = "user."

func xattrName(name string) (string, error) {
	if len(userSpace)+len(name) > fsapi.MaxXattrName {
		return "", nfs4.ErrNameTooLong
	}
	return userSpace + name, nil
}

func getXattr(c *compound, a *nfs4.GetXattrArgs) error {
	t, err := c.current.file(nfs4.ErrNoXattr)
	name, nameErr := xattrName(a.Name)
	if err = cmp.Or(err, nameErr); err != nil {
		return err
	}
	value, err := t.FS.Getxattr(&c.call, t.Who, t.Ino, name)
	if err == nil {
		c.reply(&nfs4.GetXattrRes{Value: value})
	}
	return fsal.Stale(err)
}

func setXattr(c *compound, a *nfs4.SetXattrArgs) error {
	switch {
	case a.Option > nfs4.XattrReplace:
		return nfs4.ErrInval
	case len(a.Value) > fsapi.MaxXattr:
		return nfs4.ErrXattr2Big
	}
	flags := [...]vfs.XattrFlags{nfs4.XattrCreate: vfs.XattrCreate, nfs4.XattrReplace: vfs.XattrReplace}[a.Option]
	return updateXattr(c, a.Name, func(t *fsal.Target, name string) error {
		return t.FS.Setxattr(&c.call, t.Who, t.Ino, name, a.Value, flags)
	})
}

func removeXattr(c *compound, a *nfs4.RemoveXattrArgs) error {
	return updateXattr(c, a.Name, func(t *fsal.Target, name string) error { return t.FS.Removexattr(&c.call, t.Who, t.Ino, name) })
}

func updateXattr(c *compound, name string, change func(t *fsal.Target, name string) error) error {
	name, err := xattrName(name)
	if err = cmp.Or(err, c.refresh(&c.current)); err != nil {
		return err
	}
	t, err := c.current.file(nfs4.ErrROFS)
	if err == nil {
		err = cmp.Or(export.MayChangeXattr(t.Who, name), c.change(t))
	}
	if err == nil {
		err = c.once(t, func(t *fsal.Target) error { return change(t, name) })
	}
	if err != nil {
		return fsal.Stale(err)
	}
	c.reply(new(c.changed(&c.current)))
	return c.settle(t)
}

// listXattrs counts names by its cookie.
func listXattrs(c *compound, a *nfs4.ListXattrsArgs) error {
	var all []string
	t, err := c.current.file(nil)
	if t != nil {
		all, err = t.FS.Listxattr(&c.call, t.Who, t.Ino)
	}
	if err != nil {
		return fsal.Stale(err)
	}
	// Programs copy what is listed, and a retention cannot be taken back.
	all = slices.DeleteFunc(all, func(name string) bool { return !strings.HasPrefix(name, userSpace) || name == vfs.RetentionXattr })
	const bare = 8 + 4 + 4 // the cookie, the number of names, EOF
	res := nfs4.ListXattrsRes{Cookie: min(a.Cookie, uint64(len(all))), EOF: true}
	room := int64(a.MaxCount) - bare
	for _, name := range all[res.Cookie:] {
		name = name[len(userSpace):]
		room -= int64(4 + (len(name)+3)&^3)
		if room < 0 {
			res.EOF = false
			break
		}
		res.Names = append(res.Names, name)
		res.Cookie++
	}
	if room < 0 && len(res.Names) == 0 {
		return nfs4.ErrTooSmall
	}
	c.reply(&res)
	return nil
}
