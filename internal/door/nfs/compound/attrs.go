package compound

import (
	"bytes"
	"cmp"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/acl"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

func writeOnly() nfs4.Bitmap {
	return nfs4.BitmapOf(nfs4.AttrTimeAccessSet, nfs4.AttrTimeModifySet, nfs4.AttrModeUmask)
}

func settable() nfs4.Bitmap {
	return writeOnly().Or(nfs4.BitmapOf(nfs4.AttrSize, nfs4.AttrACL, nfs4.AttrMode, nfs4.AttrOwner, nfs4.AttrOwnerGroup))
}

// exclusive are the attributes that an exclusive OPEN may set. The times keep its verifier.
func exclusive() nfs4.Bitmap {
	return settable().Without(nfs4.BitmapOf(nfs4.AttrTimeAccessSet, nfs4.AttrTimeModifySet))
}

func fixedAttrs(minor uint32, lease time.Duration) nfs4.FSAttrs {
	known := nfs4.Known(minor)
	return nfs4.FSAttrs{
		SupportedAttrs: known, SuppattrExcl: exclusive().And(known), LeaseTime: uint32(lease / time.Second),
		ACLSupport: nfs4.ACESupportAllow | nfs4.ACESupportDeny, TimeDelta: nfs4.Time{Nsec: 1},
		MaxLink: fsapi.MaxLinks, MaxName: fsapi.MaxName, MaxFileSize: fsapi.MaxFileSize,
		MaxRead: fsal.MaxTransfer, MaxWrite: fsal.MaxTransfer,
		LinkSupport: true, SymlinkSupport: true, CanSetTime: true, XattrSupport: true, CasePreserving: true, ChownRestricted: true,
		Homogeneous: true, NoTrunc: true,
	}
}

// readable are the supported ones among the attributes that a client asks for.
func readable(c *compound, want nfs4.Bitmap) (nfs4.Bitmap, error) {
	want = want.And(c.s.fixed[c.m.Minor].SupportedAttrs)
	if want.And(writeOnly()).Any() {
		return want, nfs4.ErrInval
	}
	return want, nil
}

func timeOf(t time.Time) nfs4.Time {
	if t.IsZero() {
		return nfs4.Time{}
	}
	return nfs4.Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}
}

// mountPoint is the fileid of the directory on which an export seems to be mounted. No file has it.
func mountPoint(sum uint64) uint64 { return 1<<62 | sum>>8 }

// fillAttrs sets the attributes of an object that are wanted, and some more.
func fillAttrs(c *compound, out *nfs4.Attrs, o *object, want nfs4.Bitmap) error {
	out.Mask, out.FSAttrs = want, c.s.fixed[c.m.Minor]
	if want.Has(nfs4.AttrFilehandle) {
		out.Filehandle = c.filehandle(o)
	}
	if o.Target == nil {
		return fillPseudo(c, out, o)
	}
	a := &o.Was
	out.Type, out.Mode, out.NumLinks = nfs4.Type(fsal.TypeOf(a.Type)), a.Mode, a.Nlink
	out.Change, out.Size, out.SpaceUsed = a.Change+changeOffset(c, o.Target), uint64(a.Size), uint64(a.Used)
	out.FSID, out.FileID, out.MountedOnFileID = fsidOf(o.Target), a.Serial(), a.Serial()
	if o.Ino == o.Root && want.Has(nfs4.AttrMountedOnFileID) && !isRoot(c, o.Target) {
		out.MountedOnFileID = mountPoint(uint64(o.Export)<<32 ^ uint64(o.Volume)<<8)
	}
	out.Owner, out.OwnerGroup = strconv.FormatUint(uint64(a.Uid), 10), strconv.FormatUint(uint64(a.Gid), 10)
	out.RawDev.Major, out.RawDev.Minor = fsal.SplitDev(a.Rdev)
	out.TimeAccess, out.TimeCreate, out.TimeMetadata, out.TimeModify = timeOf(a.Atime), timeOf(a.Btime), timeOf(a.Ctime), timeOf(a.Mtime)
	if want.Has(nfs4.AttrACL) {
		if err := fillACL(c, out, o.Target); err != nil {
			return fsal.Stale(err)
		}
	}
	space := nfs4.BitmapOf(nfs4.AttrFilesAvail, nfs4.AttrFilesFree, nfs4.AttrFilesTotal,
		nfs4.AttrSpaceAvail, nfs4.AttrSpaceFree, nfs4.AttrSpaceTotal)
	if !want.And(space).Any() {
		return nil
	}
	s, err := o.FS.Statfs(&c.call, o.Ino)
	out.FilesAvail, out.FilesFree, out.FilesTotal = uint64(s.InodesFree), uint64(s.InodesFree), uint64(s.Inodes+s.InodesFree)
	out.SpaceAvail, out.SpaceFree, out.SpaceTotal = uint64(s.Avail), uint64(s.Free), uint64(s.Total)
	return fsal.Stale(err)
}

func fsidOf(t *fsal.Target) [2]uint64 { return [2]uint64{uint64(t.Volume), 1<<32 | uint64(t.Export)} }

// fillPseudo is fillAttrs for a pseudo directory, or a link to a volume.
func fillPseudo(c *compound, out *nfs4.Attrs, o *object) error {
	out.Owner, out.OwnerGroup, out.FileID = "0", "0", mountPoint(pathSum(o.pseudo))
	out.MountedOnFileID = out.FileID
	if o.link != nil {
		out.Type, out.Mode, out.NumLinks, out.Size, out.FSID = nfs4.Symlink, 0o777, 1, uint64(len(o.linkTarget())), fsidOf(o.link)
		out.ACL = acl.FromPOSIX(out.Mode, false, nil, nil)
		return nil
	}
	out.Type, out.Mode, out.NumLinks = nfs4.Directory, 0o555, 2
	out.ACL = acl.FromPOSIX(out.Mode, true, nil, nil)
	names, err := pseudoNames(c, o.pseudo)
	out.Change = pathSum(strings.Join(names, "/"))
	return err
}

// The extended attributes that hold POSIX ACLs.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

func fillACL(c *compound, out *nfs4.Attrs, t *fsal.Target) error {
	var lists [2]vfs.ACL
	for i, name := range [...]string{accessACL, defaultACL} {
		value, err := t.FS.Getxattr(&c.call, t.Who, t.Ino, name)
		if err == nil {
			lists[i], err = vfs.ParseACL(value)
		}
		if err != nil && !errors.Is(err, fsapi.NoAttr) {
			return err
		}
	}
	out.ACL = acl.FromPOSIX(t.Was.Mode, t.Was.Type == fsapi.TypeDirectory, lists[0], lists[1])
	return nil
}

// currentAttrs is fillAttrs for the current filehandle.
func currentAttrs(c *compound, out *nfs4.Attrs, want nfs4.Bitmap) error {
	if c.current.none() {
		return nfs4.ErrNoFileHandle
	}
	want, err := readable(c, want)
	if err = cmp.Or(err, c.refresh(&c.current)); err != nil {
		return err
	}
	return fillAttrs(c, out, &c.current, want)
}

func getattr(c *compound, a *nfs4.GetattrArgs) error {
	var out nfs4.Attrs
	err := currentAttrs(c, &out, a.Want)
	if err == nil {
		c.r.Results = out.Append(c.r.Results)
	}
	return err
}

// verify is VERIFY if the attributes are to be the same, and NVERIFY if not.
func verify(c *compound, theirs *nfs4.Fattr, same bool) error {
	var ours nfs4.Attrs
	switch err := currentAttrs(c, &ours, theirs.Mask); {
	case err != nil:
		return err
	case ours.Mask != theirs.Mask:
		return nfs4.ErrAttrNotSupp
	case theirs.Mask.Has(nfs4.AttrRdattrError):
		return nfs4.ErrInval
	case bytes.Equal(ours.Fattr().Values, theirs.Values) == same:
		return nil
	case same:
		return nfs4.ErrNotSame
	}
	return nfs4.ErrSame
}

func access(c *compound, a *nfs4.AccessArgs) error {
	if c.current.none() {
		return nfs4.ErrNoFileHandle
	}
	known := uint32(2*fsal.AccessExecute - 1)  // all bits up to ACCESS4_EXECUTE
	may := fsal.AccessRead | fsal.AccessLookup // for pseudo directories and volume links
	if t := c.current.Target; t != nil {
		may = c.call.Allowed(t)
	}
	allowed := uint32(may)
	if c.m.Minor >= 2 {
		known |= nfs4.AccessXARead | nfs4.AccessXAWrite | nfs4.AccessXAList
		allowed |= nfs4.AccessXAList
		if may&fsal.AccessRead != 0 {
			allowed |= nfs4.AccessXARead
		}
		if may&fsal.AccessModify != 0 {
			allowed |= nfs4.AccessXAWrite
		}
	}
	c.reply(&nfs4.AccessRes{Supported: a.Want & known, Allowed: a.Want & allowed})
	return nil
}
