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

// userPrefix is the only namespace of extended attributes that RFC 8276 exposes. Names on the wire omit it.
const userPrefix = "user."

func xattrName(name string) (string, error) {
	if len(userPrefix)+len(name) > fsapi.MaxXattrName {
		return "", nfs4.ErrNameTooLong
	}
	return userPrefix + name, nil
}

func getXattr(c *compound, a *nfs4.GetXattrArgs) error {
	t, err := c.current.file(nfs4.ErrNoXattr)
	name, nameErr := xattrName(a.Name)
	if err = cmp.Or(err, nameErr); err != nil {
		return err
	}
	value, err := t.FS.Getxattr(&c.call, t.Cred, t.Ino, name)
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
		return t.FS.Setxattr(&c.call, t.Cred, t.Ino, name, a.Value, flags)
	})
}

func removeXattr(c *compound, a *nfs4.RemoveXattrArgs) error {
	return updateXattr(c, a.Name, func(t *fsal.Target, name string) error { return t.FS.Removexattr(&c.call, t.Cred, t.Ino, name) })
}

func updateXattr(c *compound, name string, change func(t *fsal.Target, name string) error) error {
	name, err := xattrName(name)
	if err = cmp.Or(err, c.refresh(&c.current)); err != nil {
		return err
	}
	t, err := c.current.file(nfs4.ErrROFS)
	if err == nil {
		err = export.MayChangeXattr(t.Cred, name)
		if err == nil {
			err = c.beginChange(t)
		}
	}
	if err == nil {
		err = c.execOnce(t, func(t *fsal.Target) error { return change(t, name) })
	}
	if err != nil {
		return fsal.Stale(err)
	}
	c.reply(new(c.changeInfo(&c.current)))
	return c.syncMetadata(t)
}

// listXattrs implements LISTXATTRS. The cookie is the index of the next name.
func listXattrs(c *compound, a *nfs4.ListXattrsArgs) error {
	var all []string
	t, err := c.current.file(nil)
	if t != nil {
		all, err = t.FS.Listxattr(&c.call, t.Cred, t.Ino)
	}
	if err != nil {
		return fsal.Stale(err)
	}
	// Hide the retention attribute: copy tools copy every listed attribute, and a retention cannot be undone.
	all = slices.DeleteFunc(all, func(name string) bool { return !strings.HasPrefix(name, userPrefix) || name == vfs.RetentionXattr })
	const fixedSize = 8 + 4 + 4 // the cookie, the number of names, EOF
	res := nfs4.ListXattrsRes{Cookie: min(a.Cookie, uint64(len(all))), EOF: true}
	space := int64(a.MaxCount) - fixedSize
	for _, name := range all[res.Cookie:] {
		name = name[len(userPrefix):]
		space -= int64(4 + (len(name)+3)&^3)
		if space < 0 {
			res.EOF = false
			break
		}
		res.Names = append(res.Names, name)
		res.Cookie++
	}
	if space < 0 && len(res.Names) == 0 {
		return nfs4.ErrTooSmall
	}
	c.reply(&res)
	return nil
}
